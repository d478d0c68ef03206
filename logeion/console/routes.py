"""How a route of the admin HTTP is declared. This module does not import the web server."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator, Mapping
from typing import Protocol

import msgspec

from logeion.admin_api.access import Caller, Need
from logeion.wire.errors import LogeionError

BODY_MAX = 65_536


class HttpError(LogeionError):
    """A route's refusal. The client gets ``status`` and ``{"error": …, "hint": …}``."""

    def __init__(self, status: int, error: str, hint: str = "") -> None:
        super().__init__(error)
        self.status: int = status
        self.hint: str = hint


class Call(msgspec.Struct, frozen=True):
    """One request. Names of topics, groups and actors belong in the query, because they can contain any character."""

    parameters: Mapping[str, str] = {}
    content: bytes = b""
    caller: Caller = Caller()
    # The commands of 0.6.0 send no ``User-Agent``.
    has_agent: bool = True

    def parse_query[Shape](self, shape: type[Shape]) -> Shape:
        """The query's parameters as this Struct. Raises ``HttpError``."""
        try:
            return msgspec.convert(dict(self.parameters), shape, strict=False)
        except msgspec.ValidationError as error:
            raise HttpError(400, f"bad query: {error}".replace("`$.", "`")) from error

    def parse_body[Shape](self, shape: type[Shape]) -> Shape:
        """The JSON body as this Struct. Raises ``HttpError``."""
        try:
            return msgspec.json.decode(self.content or b"{}", type=shape)
        except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
            raise HttpError(400, f"bad body: {error}".replace("`$.", "`")) from error


class Reply(msgspec.Struct, frozen=True):
    """An answer that is not JSON with status 200. A generator is sent piece by piece, until the client leaves.

    If the generator raises ``HttpError``, the connection ends before the answer does.
    """

    content: bytes | AsyncGenerator[bytes]
    content_type: str = "application/json"
    status: int = 200


class Route(msgspec.Struct, frozen=True):
    """One route. Its method is POST if it needs ``WRITE`` or says ``post``, else GET.

    ``answer`` returns a ``Reply``, or any value that msgspec can write as JSON. It runs in Node's event loop, so it
    must not compute for more than a few milliseconds between two awaits.

    A user with a login reaches only the routes ``for_users``. Such a route must obey the user's ACLs.
    """

    path: str
    need: Need
    answer: Callable[[Call], Awaitable[object]]
    for_users: bool = False
    post: bool = False
    body_max: int = BODY_MAX

    @property
    def method(self) -> str:
        """GET or POST."""
        return "POST" if self.post or self.need is Need.WRITE else "GET"


class Users(Protocol):
    """The users of the cluster, as the application needs them. The node implements it."""

    def user_for_login_token(self, login: str) -> str:
        """The user who has this login; empty if the login has ended."""

    def access_info(self, caller: Caller) -> dict[str, object]:
        """The fields of ``/api/access`` about logins and rights."""


@contextlib.contextmanager
def refuse_bad_values() -> Iterator[None]:
    """Turns the ValueError for something that a person has typed into an ``HttpError``."""
    try:
        yield
    except ValueError as error:
        raise HttpError(400, str(error)) from None
