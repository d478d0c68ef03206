"""Reads and searches for consumers."""
