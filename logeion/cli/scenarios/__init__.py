"""The parts of ``logeion chaos run``."""
