"""JSON Schema. jsonschema-rs checks schemas and payloads; the comparison of two schemas is ours."""
