"""The base classes of all errors, and the errors that brokers answer. The client's own errors are in ``logeion``."""

from __future__ import annotations

from typing import TYPE_CHECKING

from .wire.errors import *  # noqa: F403

if not TYPE_CHECKING:
    from .wire.errors import __all__ as __all__
