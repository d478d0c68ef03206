"""Tiered storage: the object stores, and the format of the objects."""
