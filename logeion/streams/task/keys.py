"""Notices equal keys that do not meet, from a bounded sample of records and of calls. Pure.

Records show where keys lie. Calls show which inputs use which state by the record's key: only these must agree.
"""

from __future__ import annotations

import contextlib
import dataclasses
import itertools
import math
from collections.abc import Hashable, Iterable, Mapping
from typing import Any, NamedTuple

import msgspec

from logeion.client.partitioner import by_murmur2
from logeion.client.producer.placement import PARTITIONERS
from logeion.client.topics import Topic

from ..errors import StreamsError
from ..processor import Processor
from ..routes import Repartitioned, partitioning_key_encoder
from ..state.rows import Rows
from ..tables import TableOf

# A task samples the first calls for each input, and then one in ``EVERY_CALLS``. A prime falls in step with few inputs.
FIRST_CALLS, EVERY_CALLS = 300, 211
KEYS_MAX, KEY_BYTES_MAX = 10_000, 1000
# A partitioner counts as an input's rule once chance would fit it only once in 2**30 times.
RULE_BITS, RULE_KEYS = 30, 64
UNCHECKED = "If this is intended: Processor(…, check_keys=False)"
BY_THAT_KEY = "read the input through processor.repartition(topic, by=lambda record: …, key=…), by that key"


class Seen(NamedTuple):
    """A key, the partition or task that had it, and its bytes there."""

    key: Any
    partition: int
    encoded: bytes


class Sample:
    """Keys of one input, and the known partitioners that fit all of them."""

    def __init__(self, topic: Topic[Any, Any], partitions: int) -> None:
        self.topic: Topic[Any, Any] = topic
        self.keys: dict[Hashable, Seen] = {}
        self.rules: list[str] = list(PARTITIONERS)
        self._partitions = partitions
        self._placed = partitioning_key_encoder(topic.types[0], topic.types[2]).coders[0]
        # What stands before our own bytes of a key, such as a schema's id. None: the writer spells the key otherwise.
        self._prefixes: set[bytes | None] = set()

    def add_key(self, identity: Hashable, seen: Seen) -> None:
        """Notes a new key."""
        _bounded_setdefault(self.keys, identity, seen)
        if self.rules and not isinstance(self.topic, Repartitioned):
            self.rules = [
                name for name in self.rules if PARTITIONERS[name](seen.encoded, self._partitions) == seen.partition
            ]
            if len(self._prefixes) < 2:
                with contextlib.suppress(TypeError, ValueError):
                    own = self.topic.coders[0](seen.key)
                    self._prefixes.add(seen.encoded.removesuffix(own) if seen.encoded.endswith(own) else None)

    @property
    def detected_partitioner(self) -> str | None:
        """The partitioner of the input's writers, if that is certain."""
        certain = len(self.keys) * math.log2(self._partitions) >= RULE_BITS
        return self.rules[0] if self.rules and certain and self._prefixes else None

    @property
    def is_already_partitioned(self) -> bool:
        """Whether the keys are known to lie where ``repartition`` puts them."""
        if isinstance(self.topic, Repartitioned):
            return True
        return self.detected_partitioner is not None and not any(map(self._repartition_would_move, self.keys.values()))

    def maps_to_other_partition(self, seen: Seen) -> bool:
        """Whether this input's rule is known, and puts the key into another partition."""
        if isinstance(self.topic, Repartitioned):
            return self._repartition_would_move(seen)
        if (
            (rule := self.detected_partitioner)
            and len(self._prefixes) == 1
            and (prefix := next(iter(self._prefixes))) is not None
        ):
            with contextlib.suppress(TypeError, ValueError):
                return PARTITIONERS[rule](prefix + self.topic.coders[0](seen.key), self._partitions) != seen.partition
        return False

    def _repartition_would_move(self, seen: Seen) -> bool:
        """Whether ``repartition`` puts the key into another partition."""
        with contextlib.suppress(TypeError, ValueError):
            return by_murmur2(self._placed(seen.key), self._partitions) != seen.partition
        return False


class Use(msgspec.Struct):
    """How calls use one state: the inputs that use it by the record's key, its keys, and those that are no record's."""

    inputs: set[str] = set()
    keys: dict[Hashable, Seen] = {}
    others: dict[Hashable, Seen] = {}
    leads: dict[str, int] = {}  # by input, its calls that use the record's key, less those that use only other keys

    def record_access(self, name: str, *, by_own_key: bool) -> bool:
        """Returns whether ``inputs`` has changed. The majority decides: an order's id may equal its user's."""
        self.leads[name] = lead = self.leads.get(name, 0) + (1 if by_own_key else -1)
        if changed := (lead > 0) != (name in self.inputs):
            self.inputs ^= {name}
        return changed


class KeyCheck:
    """The sample of one process. The caller logs and empties ``warnings``, of which each state gets at most one."""

    def __init__(self, processor: Processor, partitions: int) -> None:
        self.warnings: list[str] = []
        self._processor = processor
        self._samples = {name: Sample(source.topic, partitions) for name, source in processor.handled.items()}
        self._uses = {state: Use() for state in processor.states}
        for name, source in processor.handled.items():
            for state in source.dependent_state_stores:
                self._uses[state].inputs.add(name)
        self._apart: dict[tuple[str, str], tuple[Seen, Seen]] = {}  # by two inputs, or one twice
        self._warned: set[object] = set()
        self._error: StreamsError | None = None
        self._has_news = False

    def on_record_key(self, name: str, seen: Seen) -> None:
        """Notes the key of a record of this input."""
        if seen.key is None or len(seen.encoded) > KEY_BYTES_MAX:
            return
        identity = _hashable_key(seen.key)
        for other, sample in self._samples.items():
            known = sample.keys.get(identity)
            if known is None and other == name:
                sample.add_key(identity, seen)
                self._has_news = True
            elif known is not None and known.partition != seen.partition and (other, name) not in self._apart:
                self._apart[other, name] = known, seen
                self._has_news = True

    def on_handler_called(
        self, name: str, record: Seen, used: Iterable[tuple[Any, Any]], rows: Mapping[object, Rows]
    ) -> None:
        """Notes the (state, key) that a call has used for a record of this input. A timer's record has no key."""
        task = record.partition
        self.on_record_key(name, record)
        by_own_key: dict[Any, bool] = {}
        for state, key in used:
            try:
                use, seen = self._uses[state], Seen(key, task, state.encoded_key(key))
            except KeyError, TypeError, ValueError:  # a table that is everywhere, or a key that it has refused
                continue
            # A total under task.partition may equal the record's key by chance.
            if seen.encoded == b"%d" % task and not isinstance(state, TableOf):
                continue
            if len(seen.encoded) > KEY_BYTES_MAX:
                continue
            identity = _hashable_key(key)
            known = _bounded_setdefault(use.keys, identity, seen)
            if known.encoded != seen.encoded and known.key == key:
                self._record_error(
                    f"{state!r} has the equal keys {known.encoded!r:.80} and {seen.encoded!r:.80} with different bytes",
                    "give each key one form: processor.repartition(topic, by=lambda record: …)",
                )
            by_own_key.setdefault(state, False)
            if key == record.key:
                by_own_key[state] = True
            elif not isinstance(state, TableOf) and known.partition != task:
                self._warn_once(state, f"the tasks {known.partition} and {task} each have their own key {key!r:.80}")
            elif not isinstance(state, TableOf) or rows[state].get(seen.encoded)[0] is None:
                self._has_news |= _bounded_setdefault(use.others, (identity, task), seen, 4 * FIRST_CALLS) is seen
        for state, own in by_own_key.items():
            self._has_news |= self._uses[state].record_access(name, by_own_key=own)

    def check_copartitioning(self) -> None:
        """Raises StreamsError, from the first finding on. Call it before each commit."""
        if self._has_news:
            self._has_news = False
            for state, use in self._uses.items():
                # A table_of that nobody reads by the record's key may have a key in several partitions.
                if len(use.inputs) > 1 or not isinstance(state, TableOf):
                    self._check_inputs_copartitioned(state, sorted(use.inputs))
                for name in use.inputs:
                    self._check_foreign_keys(state, use.others, name)
        if self._error is not None:
            raise self._error

    def _check_inputs_copartitioned(self, state: object, names: list[str]) -> None:
        for first, second in itertools.product(names, repeat=2):
            if finding := self._find_partition_mismatch(first, second):
                moved = [
                    name
                    for name in names
                    if (name, name) in self._apart or not self._samples[name].is_already_partitioned
                ]
                self._record_error(
                    f"{finding}, so equal keys do not meet in {state!r}",
                    f"read {' and '.join(moved or names)} through processor.repartition(topic)",
                )

    def _find_partition_mismatch(self, first: str, second: str) -> str | None:
        if apart := self._apart.get((first, second)):
            here, there = apart
            places = f"the key {here.key!r:.80} lies in {first}[{here.partition}] and in {second}[{there.partition}]"
            differ = here.encoded and there.encoded and here.encoded != there.encoded
            return f"{places}, as {here.encoded!r:.80} and as {there.encoded!r:.80}" if differ else places
        if first == second:
            return None
        # The samples of large inputs may have no key in common.
        sample, other = self._samples[first], self._samples[second]
        if (
            sample.detected_partitioner
            and other.detected_partitioner
            and sample.detected_partitioner != other.detected_partitioner
        ):
            return (
                f"the keys of {first} are placed by {sample.detected_partitioner}, "
                f"and those of {second} by {other.detected_partitioner}"
            )
        newest = list(itertools.islice(reversed(other.keys.values()), RULE_KEYS))
        missed = list(filter(sample.maps_to_other_partition, newest))
        if len(missed) > max(len(newest) // 8, 1):
            key, partition, _ = missed[0]
            return f"the key {key!r:.80} lies in {second}[{partition}], but {first} places its keys by another rule"
        return None

    def _check_foreign_keys(self, state: object, others: Mapping[Any, Seen], name: str) -> None:
        sample = self._samples[name]
        for age, ((identity, task), seen) in enumerate(reversed(list(others.items()))):
            known = sample.keys.get(identity)
            if known.partition == task if known else age >= RULE_KEYS or not sample.maps_to_other_partition(seen):
                continue
            finding = f"task {task} asks for the key {seen.key!r:.80}, which belongs to another partition of {name}"
            if known and isinstance(state, TableOf) and (name, name) not in self._apart:
                self._record_error(
                    f"{finding}, so the look-up misses", f"{BY_THAT_KEY}; or use table_of(…, everywhere=True)"
                )
            else:
                self._warn_once(state, finding)

    def _record_error(self, finding: str, repair: str) -> None:
        self._error = self._error or StreamsError(f"{self._processor!r}: {finding}", f"{repair}. {UNCHECKED}")

    def _warn_once(self, state: object, finding: str) -> None:
        if state not in self._warned:
            self._warned.add(state)
            self.warnings.append(
                f"{self._processor!r} uses {state!r} by another key than the record's, but each task has only its own "
                f"part: {finding}; {BY_THAT_KEY}. {UNCHECKED}"
            )


def _bounded_setdefault[T](kept: dict[Hashable, T], identity: Hashable, new: T, limit: int = KEYS_MAX) -> T:
    """``setdefault``. A full dict drops its newer half, so it has early keys and recent ones."""
    if len(kept) >= limit and identity not in kept:
        for _ in range(limit // 2):
            kept.popitem()
    return kept.setdefault(identity, new)


def _hashable_key(key: Any) -> Any:
    """What is equal for equal keys, and can be hashed."""
    if isinstance(key, str | int | bytes):
        return key
    if isinstance(key, dict):
        return frozenset((name, _hashable_key(part)) for name, part in key.items())
    if isinstance(key, list | tuple):
        return tuple(map(_hashable_key, key))
    if isinstance(key, set):
        return frozenset(key)
    if isinstance(key, msgspec.Struct):
        return type(key), _hashable_key(msgspec.structs.astuple(key))
    if dataclasses.is_dataclass(key):
        return type(key), _hashable_key([getattr(key, field.name, None) for field in dataclasses.fields(key)])
    if hasattr(key, "model_dump"):
        return type(key), _hashable_key(dict(key))
    try:
        return frozenset([key])
    except TypeError:
        return repr(key)
