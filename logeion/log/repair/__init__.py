"""The repair of a damaged log."""
