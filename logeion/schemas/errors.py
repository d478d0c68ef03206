"""What can be wrong with a schema or a payload."""

from __future__ import annotations

import json


class SchemaError(ValueError):
    """The base of all errors of this room."""


class InvalidSchemaError(SchemaError):
    """The text is no schema of its format."""


class SchemaLimitError(SchemaError):
    """The schema, or the work on it, is past a limit of ``limits.py``."""


class CompilerStoppedError(SchemaLimitError):
    """protoc was ended, at its deadline or by the kernel. On a calmer host the same schema may compile."""


class MissingExtraError(SchemaError):
    """The libraries of a format are not installed."""

    def __init__(self, what: str, extra: str) -> None:
        super().__init__(what, extra)
        self.what: str = what
        self.extra: str = extra

    def __str__(self) -> str:
        return f"{self.what} needs the extra '{self.extra}': pip install 'logeion[{self.extra}]'"


class PayloadError(SchemaError):
    """Bytes or a value do not fit a schema. ``field`` is a path such as ``lines[2].price``, and empty for the whole."""

    def __init__(self, reason: str, field: str = "") -> None:
        super().__init__(reason, field)
        self.reason: str = reason
        self.field: str = field

    def prepend_path(self, step: str | int) -> PayloadError:
        """Puts a field's name, or an item's index, in front of the path."""
        rest = self.field if self.field[:1] in ("", "[") else f".{self.field}"
        self.field = f"[{step}]{rest}" if isinstance(step, int) else f"{shorten_text(step)}{rest}"
        return self

    def __str__(self) -> str:
        return f"field {shorten_text(self.field, 300)}: {self.reason}" if self.field else self.reason


def locate_error(error: Exception, step: str | int) -> Exception:
    """Puts the step in front of the path, if the error has one."""
    return error.prepend_path(step) if isinstance(error, PayloadError) else error


def shorten_text(text: str, length: int = 80) -> str:
    """The start of a user's text, safe to print on one line."""
    start = "".join(letter if letter.isprintable() else ascii(letter)[1:-1] for letter in text[:length])
    return start if len(text) <= length else f"{start}…"


def format_json_preview(value: object) -> str:
    """The start of a user's value, as JSON."""
    try:
        return shorten_text(json.dumps(value, ensure_ascii=False, default=repr))
    except RecursionError:
        return "a deeply nested value"
