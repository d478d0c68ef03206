"""The base class of the messages between actors; the package ``messages`` has the messages themselves."""

from __future__ import annotations

import msgspec


class Message(msgspec.Struct, frozen=True, kw_only=True, tag=True, omit_defaults=True, gc=False):
    """The base class of all messages; the tag is the class's name, or its first name if it was renamed."""
