"""Makes the reason of an acknowledgement from a program's text or exception. Pure."""

from __future__ import annotations

from functools import lru_cache

from logeion.wire.reasons import Reason, make_bounded_reason

from ..address_secrets import remove_address_secrets


def acknowledgement_reason(cause: object) -> Reason | None:
    """Never raises, because the job must end in any case."""
    if cause is None:
        return None
    name = name_exception(type(cause)) if isinstance(cause, BaseException) else ""
    try:
        text = str(cause)
    except Exception:
        text = ""
    return make_bounded_reason(name, remove_address_secrets(text))


def name_exception(kind: type[BaseException]) -> str:
    """The class as a reason names it."""
    return _bound_name(
        kind.__name__ if kind.__module__ in ("builtins", "__main__") else f"{kind.__module__}.{kind.__name__}"
    )


@lru_cache(maxsize=64)
def _bound_name(name: str) -> str:
    return make_bounded_reason(name, "").exception
