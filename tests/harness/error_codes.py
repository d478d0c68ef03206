"""Kafka's error codes by their names: ``Code.INVALID_REQUEST`` is 42.

tests/wire/test_errors.py compares the names and numbers with those of another implementation.
"""

from types import SimpleNamespace

from logeion.wire.errors import ERRORS

Code = SimpleNamespace(**{error.name: code for code, error in ERRORS.items()})
