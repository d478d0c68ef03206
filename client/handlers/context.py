"""What a handler inherits from the context variables of ``run``'s caller: all but the objects made for one thread.

A copy of a context holds the same objects. So two handlers would share a session of Flask-SQLAlchemy, or the socket of
a cache. This module imports none of the libraries that it knows.
"""

from __future__ import annotations

import contextlib
import contextvars
import sys
from typing import Any

# The name of the variable behind each ``asgiref.local.Local``, in which Django keeps its caches and its language.
ASGIREF_LOCAL = "asgiref.local"
_NO_APP_CONTEXT = contextlib.nullcontext()


class HandlerContexts:
    """Makes a context for each call, from the one in which this object was made."""

    def __init__(self, *, for_threads: bool) -> None:
        self._base = contextvars.Context()
        # Their values are changed in place: decimal's settings, and the dict of a ``Local`` in asgiref 3.8.
        self._mutable: list[contextvars.ContextVar[Any]] = []
        decimal_context = getattr(sys.modules.get("decimal"), "Context", ())
        for variable, value in contextvars.copy_context().items():
            is_local = variable.name == ASGIREF_LOCAL
            if is_local and for_threads:  # asgiref does that itself only from 3.12 on
                continue
            if isinstance(value, dict if is_local else decimal_context):
                self._mutable.append(variable)
                value = value.copy()
            self._base.run(variable.set, value)
        self._base.run(_forget_django_caches)

    def make_context(self) -> contextvars.Context:
        """Any thread may call this."""
        context = self._base.copy()
        for variable in self._mutable:
            context.run(variable.set, context[variable].copy())
        return context


def _forget_django_caches() -> None:
    caches: Any = getattr(sys.modules.get("django.core.cache"), "caches", None)
    if caches is not None and "settings" in vars(caches):  # else they are unused, and Django may not be configured
        for alias in caches:
            with contextlib.suppress(AttributeError):  # it has no backend yet
                del caches[alias]


def own_app_context() -> contextlib.AbstractContextManager[object]:
    """A block around each call. If Flask has an application context, the call gets a new one, as a request does."""
    flask: Any = sys.modules.get("flask")
    if flask is None or not getattr(flask, "has_app_context", bool)():  # another thread may be importing it
        return _NO_APP_CONTEXT
    context: contextlib.AbstractContextManager[object] = flask.current_app.app_context()
    return context
