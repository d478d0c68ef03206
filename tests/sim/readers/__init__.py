"""The parts of ``reader_world``."""
