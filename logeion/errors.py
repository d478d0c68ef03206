"""Every error that Logeion raises; ``logeion.wire.errors`` shows the tree."""

from __future__ import annotations

from typing import TYPE_CHECKING

from .wire.errors import *  # noqa: F403

if not TYPE_CHECKING:
    from .wire.errors import __all__ as __all__
