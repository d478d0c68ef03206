"""The parts of ``logeion shell``."""
