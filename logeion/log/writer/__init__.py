"""The parts of ``Log``."""
