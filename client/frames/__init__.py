"""Reads a part of a topic as Arrow. Only ``rows`` imports pyarrow, and only a scan loads that module."""
