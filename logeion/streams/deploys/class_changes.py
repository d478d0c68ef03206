"""The changes of a type that are refused by its outlines alone, whatever the rows hold. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import product

from ..state.outlines import Class, Kinds, Outline

# Their rows cannot be compared without their classes, so the outlines must show that the codec reads them rightly.
BINARY = ("avro", "protobuf")
# Avro itself refuses to read a stored float as an int.
_WIDER = {
    ("int", "float"),
    ("float", "int"),
    ("int32", "int64"),
    ("uint32", "uint64"),
    ("sint32", "sint64"),
    ("set", "list"),
}
_ARRAYS = ("list", "set", "tuple")  # one form in JSON and MessagePack


def find_incompatible_change(old: Outline, new: Outline, *, is_rollback: bool) -> str | None:
    """The reason, or None. A rollback may take several steps back at once, so it is never taken for a rename."""
    if old.form != new.form:
        return f"it was stored as {old.form}, and is now read as {new.form}"
    pairs = _Pairs(old, new)
    if (
        reason := next(pairs.find_incompatibilities(old.kinds, new.kinds, "the type"), None)
    ) is not None or is_rollback:
        return reason
    for owner, lost in pairs.lost:
        for other_owner, gained in pairs.gained:
            if owner == other_owner or lost == gained:
                return (
                    f"{owner}.{lost} is gone and {other_owner}.{gained} is new. If that is a rename, keep the stored "
                    "name as an alias; if not, add and remove in two deploys"
                )
    return None


def widens_int_to_float(old: Outline, new: Outline) -> bool:
    """Whether an int has become a float."""
    pairs = _Pairs(old, new)
    return not any(pairs.find_incompatibilities(old.kinds, new.kinds, "")) and pairs.widens_ints


def changed_fields(old: Outline, new: Outline) -> tuple[set[str], bool]:
    """The names of the fields that are new or have another type, and whether a field is gone. Both at any depth."""
    pairs = _Pairs(old, new)
    list(pairs.find_incompatibilities(old.kinds, new.kinds, ""))
    return {attribute for _, attribute in pairs.gained} | pairs.retyped, bool(pairs.lost)


class _Pairs:
    """Walks two outlines side by side. ``lost`` and ``gained`` get (class, attribute)."""

    def __init__(self, old: Outline, new: Outline) -> None:
        self.lost: list[tuple[str, str]] = []
        self.gained: list[tuple[str, str]] = []
        self.retyped: set[str] = set()
        self.widens_ints: bool = False
        self._old, self._new = old, new
        self._binary = old.form in BINARY
        self._met: set[tuple[str, str]] = set()

    def find_incompatibilities(self, old: Kinds, new: Kinds, where: str) -> Iterator[str]:
        for before in old:
            alike = [kind for kind in new if kind.label == before.label or (before.label, kind.label) in _WIDER]
            if not self._binary and not alike and before.label in _ARRAYS:
                alike = [kind for kind in new if kind.label in _ARRAYS]
            if self._binary and not alike and before.label != "NoneType":
                yield f"{where} was {before.name or before.label}"
            self.widens_ints |= before.label == "int" and [kind.label for kind in alike] == ["float"]
            unknown = [kind for kind in alike if kind.name not in (other.name for other in old)]
            for now in [kind for kind in alike if kind.name == before.name] or unknown:
                if before.label == "class" and (before.name, now.name) not in self._met:
                    self._met.add((before.name, now.name))
                    yield from self._compare_classes(self._old.classes[before.name], self._new.classes[now.name])
                if self._binary and before.label == "enum":
                    moved = [name for name, value in before.choices if dict(now.choices).get(name, value) != value]
                    yield from (f"{name} of {where} has another value" for name in moved)
                sides = before.parts, now.parts
                for parts in zip(*sides, strict=False) if before.label == now.label else product(*sides):
                    yield from self.find_incompatibilities(*parts, where)

    def _compare_classes(self, old: Class, new: Class) -> Iterator[str]:
        kept = {field.attribute: field for field in new.fields}
        gained = [field for field in new.fields if field.attribute not in (each.attribute for each in old.fields)]
        for before in old.fields:
            now = kept.get(before.attribute)
            if now is None and not old.array:
                now = next((field for field in gained if {*field.names} & {*before.names}), None)
                gained = [field for field in gained if field is not now]
            if now is None:
                self.lost.append((new.name, before.attribute))
                continue
            if before.kinds != now.kinds:
                self.retyped.add(now.attribute)
            where = f"{new.name}.{now.attribute}"
            if self._binary and not {*before.names} & {*now.names}:
                yield f"{where} was stored as {before.names[0]!r}, and is now read from {now.names[0]!r}"
            yield from self.find_incompatibilities(before.kinds, now.kinds, where)
        self.gained += [(new.name, field.attribute) for field in gained]
