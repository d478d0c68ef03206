"""End-to-end measurements: the published tables, and the promised limits."""
