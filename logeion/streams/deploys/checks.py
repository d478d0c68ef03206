"""Checks that this version of a program reads the rows of other versions rightly. Pure.

Rows are never rewritten. The newest stored schema has passed this check, so it tells what each row means.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any

from ..errors import StreamsError
from ..state.stored_schemas import Schema, Schemas, schema_digest
from ..tables import Everywhere, State
from .class_changes import changed_fields, find_incompatible_change, widens_int_to_float
from .misreadings import Comparison, decode_untyped, may_contain_rounded_int, normalize_decoded_value

_SELF_DESCRIBING = ("json", "msgpack")


def check_state_in_steps(states: Iterable[State[Any, Any]], schemas: Schemas) -> Iterator[None]:
    """Reads all rows of each state whose types have changed, and notes its schema. Raises StreamsError, StoreError.

    Yields after each row, because a large table takes longer than the group waits for a member.
    """
    for state in states:
        if schemas.writer_schemas(state.name).schemas[-1:] == (schema_digest(state.schema),):
            continue
        reading, first_rows = (
            Reading(state, schemas, _format_recovery_hint(state, schemas)),
            schemas.store.read_page(state.topic.name, b""),
        )
        if first_rows:
            reading.check_types_compatible(first_rows)
        for row in schemas.store.items(state.topic.name):
            key, values = state.parts(*row)
            if reading.has_other_keys:
                reading.check_key_compatible(key)
            for value in values if reading.has_other_values else ():
                reading.decode_and_check_value(value)
            yield
        schemas.record_writer_schema(state.name, state.schema, alone=not first_rows)
        if state.avro is not None:
            schemas.record_first_avro_schema(state.name, state.avro.source)


def check_state_at_once(states: Iterable[State[Any, Any]], schemas: Schemas) -> None:
    """``check_state_in_steps`` in one step."""
    for _ in check_state_in_steps(states, schemas):
        pass


def _format_recovery_hint(state: State[Any, Any], schemas: Schemas) -> str:
    back = "go back to the earlier type, and give new fields a default"
    if isinstance(state, Everywhere):
        return f"{back}; or, if the topic still has all keys, delete {schemas.store.path} to read it again"
    if state.copy_of is not None:
        return f"{back}; or, if the topic still has all keys, give the processor a new name"
    return f"{back}; or give {state.name!r} a new name, so that it begins empty"


class Reading:
    """The types of ``state`` on the rows of one task. The methods raise StreamsError with ``hint``."""

    def __init__(self, state: State[Any, Any], schemas: Schemas, hint: str) -> None:
        self._state, self._hint = state, hint
        self._decode = partial(state.value_in, schemas)
        own, foreign = state.schema, state.copy_of is not None
        self._earlier = [
            schemas.schema_by_digest(digest, Schema) for digest in reversed(schemas.writer_schemas(state.name).schemas)
        ]
        self._last = last = self._earlier[0] if self._earlier else own
        self.has_other_keys: bool = (last.key, last.avro_key) != (own.key, own.avro_key)
        # A release without schemas could decode all that it stored, except what a table_of had encoded as JSON.
        self.has_other_values: bool = last.value != own.value if self._earlier else not foreign or bool(state.avro)
        self._keys = Comparison(last.key, own.key, foreign=False)
        self._key_changes = changed_fields(last.key, own.key) if self.has_other_keys else (set(), False)
        self._decode_key = state.topic.decode_key
        if self.has_other_keys and last.avro_key and own.avro_key:
            self._decode_key = state.topic.schemas["key"].build_decoder(last.avro_key)
        compared = self._earlier if self.has_other_values and own.value.form in _SELF_DESCRIBING else []
        self._values = [Comparison(old.value, own.value, foreign=foreign, outdated=old is not last) for old in compared]
        self._rounds = state.avro is not None and widens_int_to_float(last.value, own.value)

    def check_types_compatible(self, some_rows: list[tuple[bytes, bytes]]) -> None:
        """The first check of state that has rows."""
        own = self._state.schema
        for part, old, new in (("keys", self._last.key, own.key), ("values", self._last.value, own.value)):
            if old != new and (reason := find_incompatible_change(old, new, is_rollback=own in self._earlier)):
                raise self._incompatible_state_error(f"the type of its {part} has changed: {reason}")
        if self._earlier:
            return
        # A release without schemas checked neither a key nor a table_of's value, so a single misfit proves no change.
        parts = [self._state.parts(*row) for row in some_rows]
        self._require_one_decodable("key", self._decode_key, [key for key, _ in parts])
        if not self.has_other_values:
            self._require_one_decodable("value", self._decode, [value for _, values in parts for value in values])

    def _require_one_decodable(self, part: str, decode: Callable[[bytes], Any], some: list[bytes]) -> None:
        for left, stored in reversed(list(enumerate(some))):
            try:
                self._decode_or_raise(part, decode, stored)
                return
            except StreamsError:
                if not left:
                    raise

    def check_key_compatible(self, stored: bytes) -> None:
        """A key must keep its meaning, and also its bytes."""
        key, form = self._decode_or_raise("key", self._decode_key, stored), self._last.key.form
        if form in _SELF_DESCRIBING and (fault := self._keys.find_mismatch(decode_untyped(form, stored), key)):
            raise self._incompatible_state_error(f"key{fault}")
        if any(self._key_changes):
            normalize_decoded_value(key, *self._key_changes)
        if (again := self._decode_or_raise("key", lambda _: self._state.encoded_key(key), stored)) != stored:
            raise self._incompatible_state_error(
                f"the key {stored[:80]!r} is now encoded as {again[:80]!r}, and would not be found"
            )

    def decode_and_check_value(self, stored: bytes) -> Any:
        """The checked value."""
        value = self._decode_or_raise("value", self._decode, stored)
        if self._rounds and may_contain_rounded_int(value):
            raise self._incompatible_state_error(f"an int has become a float, and may be rounded in {value!r:.200}")
        if self._values:
            data = self._decode_or_raise("value", partial(decode_untyped, self._last.value.form), stored)
            for comparison in self._values:
                if fault := comparison.find_mismatch(data, value):
                    raise self._incompatible_state_error(f"value{fault}")
                if not comparison.reads_more:
                    break
        return value

    def _decode_or_raise(self, part: str, decode: Callable[[bytes], Any], stored: bytes) -> Any:
        try:
            return decode(stored)
        except (ValueError, TypeError) as cause:
            raise self._incompatible_state_error(f"the {part} {stored[:80]!r} cannot be decoded: {cause}") from cause

    def _incompatible_state_error(self, reason: str) -> StreamsError:
        return StreamsError(f"{self._state!r} does not fit its rows in {self._state.topic.name}: {reason}", self._hint)
