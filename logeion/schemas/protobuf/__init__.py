"""Protobuf. protoc compiles text, and Google's library reads payloads; printing and comparing are ours."""
