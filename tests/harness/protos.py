"""Protobuf classes from protoc. Each call has a pool of its own, so two versions of a message can be used together."""

from __future__ import annotations

import tempfile
from pathlib import Path
from typing import Any

import grpc_tools
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from grpc_tools import protoc


def message_class(name: str, files: dict[str, str]) -> Any:
    """The class of the message with this full name. ``files`` are texts by their names, without the line of syntax."""
    with tempfile.TemporaryDirectory() as folder:
        for file, text in files.items():
            Path(folder, file).parent.mkdir(exist_ok=True)
            Path(folder, file).write_text(f'syntax = "proto3"; {text}')
        googles, out = Path(grpc_tools.__file__).with_name("_proto"), Path(folder, "out")
        assert protoc.main(["protoc", f"-I{folder}", f"-I{googles}", "--include_imports", f"-o{out}", *files]) == 0
        pool = descriptor_pool.DescriptorPool()
        for described in descriptor_pb2.FileDescriptorSet.FromString(out.read_bytes()).file:
            pool.Add(described)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(name))
