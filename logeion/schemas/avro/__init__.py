"""Avro. fastavro parses a schema; the rules of resolution and the reading of foreign bytes are ours."""
