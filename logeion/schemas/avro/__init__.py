"""Avro: its schemas, its rules of resolution, and its binary encoding."""
