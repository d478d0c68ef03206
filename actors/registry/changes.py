"""The changes that any node may ask of the writer. A subject of None stands for all subjects. Pure."""

from __future__ import annotations

from typing import Any, ClassVar

import msgspec

from .records import Content


class Basis(msgspec.Struct, frozen=True):
    """What a new schema was checked against: level, policy, and the ids of the compared and of the referred schemas."""

    level: str
    policy: str
    compared: list[int]
    referred: list[int]


class _Change(msgspec.Struct, frozen=True, tag=True):
    repeatable: ClassVar[bool] = True
    """Whether the change may be sent again when it is not known what became of it."""


class Register(_Change, frozen=True):
    """Make this content the next version, if ``basis`` still holds. A ``version`` other than 0 must be the next one."""

    subject: str
    content: Content
    basis: Basis
    version: int = 0
    # The metadata and rules that the subject had to pass on.
    inherited: tuple[bytes, bytes] | None = None


class Import(_Change, frozen=True):
    """Store a version of another registry under its id. ``version`` 0 is the next one."""

    subject: str
    content: Content
    id: int
    version: int = 0
    guid: str = ""


class DeleteVersion(_Change, frozen=True):
    subject: str
    version: int
    permanent: bool = False
    repeatable: ClassVar[bool] = False


class DeleteSubject(_Change, frozen=True):
    subject: str
    permanent: bool = False
    repeatable: ClassVar[bool] = False


class SetConfig(_Change, frozen=True):
    """Set these fields, and keep the others."""

    subject: str | None
    fields: dict[str, Any]


class DeleteConfig(_Change, frozen=True):
    subject: str | None
    repeatable: ClassVar[bool] = False


class SetMode(_Change, frozen=True):
    subject: str | None
    mode: str
    force: bool = False


class DeleteMode(_Change, frozen=True):
    subject: str | None
    repeatable: ClassVar[bool] = False


Change = Register | Import | DeleteVersion | DeleteSubject | SetConfig | DeleteConfig | SetMode | DeleteMode
