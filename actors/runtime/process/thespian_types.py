"""Thespian's ``Actor`` for type checkers. The library has no types, so its subclasses would be untyped too."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:

    class Actor:
        """The methods that Logeion uses; see Thespian's own documentation."""

        def send(self, target: Any, message: Any) -> None:
            """Tell another actor; may wait for the peer's socket."""

        def createActor(self, kind: type, *, targetActorRequirements: dict[str, Any] | None = None) -> Any:
            """Fork a child, and return its address."""

        def wakeupAfter(self, period: Any, payload: Any = None) -> None:
            """Have a ``WakeupMessage`` with this payload sent to this actor after ``period``."""

else:
    from thespian.actors import Actor as Actor
