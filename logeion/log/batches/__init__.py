"""Checks and compression of single batches."""
