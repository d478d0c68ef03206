"""The definition of a processor: its inputs, their handlers, and its state. Pure."""

from __future__ import annotations

import contextlib
import inspect
import re
from collections.abc import Callable
from types import UnionType
from typing import TYPE_CHECKING, Any, Literal, cast, overload

import msgspec

from logeion.client.arguments import with_argument_checks
from logeion.client.topics import Topic
from logeion.wire.errors import ConfigError
from logeion.wire.letter_topics import default_dead_letter_topic

from .draft import Record, Task
from .history import HistoryOf, Versions
from .routes import Repartitioned
from .tables import Everywhere, Lookup, State, Table, TableOf, Timer
from .windows import (
    Aggregation,
    DailyWindows,
    FixedWindows,
    Hopping,
    Session,
    SessionWindows,
    Tumbling,
    Window,
    check_duration,
)

if TYPE_CHECKING:
    from typing_extensions import TypeForm

type Handler[K, V] = Callable[[Record[K, V], Task], object]
type EventTime[K, V] = Callable[[Record[K, V]], int]


class ProcessorInput(msgspec.Struct):
    """An input, with its handlers in the order of their definition.

    ``routes`` are the repartitioned inputs that are made of it. With ``read_ahead`` its records come before all others.
    """

    topic: Topic[Any, Any]
    is_table: bool
    time: EventTime[Any, Any] | None = None
    handlers: list[Handler[Any, Any]] = []
    routes: dict[str, ProcessorInput] = {}
    read_ahead: bool = False

    @property
    def dependent_state_stores(self) -> list[State[Any, Any]]:
        """The windows, or the ``table_of``, that take its records."""
        return [state for handler in self.handlers if isinstance(state := getattr(handler, "__self__", None), State)]


class Processor:
    """Handlers with their state. ``name`` is the consumer group, and begins the names of the changelogs.

    ``on_error`` says what follows a handler's exception or a record that cannot be decoded: "stop", "skip" or
    "dead-letter:<topic>". After ``idle`` seconds at the end of all inputs, stream time runs on by the clock; None: it
    never does. With ``check_keys`` it stops when a sample shows equal keys that do not meet.

    Two errors of a handler override ``on_error``. RejectError makes a dead letter, in the topic that ``on_error``
    names, or else in ``dlq.<name>``. After RetryLaterError the task waits, and then repeats the call.

    All methods raise ConfigError.

    A topic's own ``on_decode_error`` overrides ``on_error``. A value or output of more than 1,048,000 bytes raises in
    its call.

    ``check_keys`` notes which inputs use which state mostly by the record's key. Only these inputs must be partitioned
    alike, by any partitioner. The processor raises StreamsError if the sample shows:

    - an equal key in two partitions of such inputs, or of one;
    - one such input partitioned by murmur2 or CRC32, and another not in the same way;
    - equal keys that would be two rows, such as ``Decimal("1.0")`` and ``Decimal("1.00")``;
    - a lookup by another key that misses, while another partition of the ``table_of`` has that key.

    Any other use of a key that belongs to another task gets one warning. Results from before the error stay committed.
    Turn the check off if keys lie in several partitions on purpose: for partial sums, or for a table that was written
    to every partition, or written again after its topic grew.

    Each process samples up to 500 of the newest records in every partition, at its start and then at least once a
    minute. It also samples a task's first 300 calls for each input, and then one in 211. It keeps 10,000 keys for each
    input. So the check can miss:

    - a few misplaced keys among many, a rare path of a handler, and keys of more than 1,000 bytes;
    - two partitioners in one input, or two unknown partitioners, if no key comes twice in the sample;
    - a key that handlers derive, if the tasks that use it are in different processes;
    - keys of the type ``bytes`` that mean the same but differ.

    All records of a ``table_of`` count. A stream's records do not count if they lie before the processor's first start
    or a reset of its offsets, or if a release without this check has processed them.
    """

    @with_argument_checks
    def __init__(
        self, name: str, *, on_error: str = "stop", idle: float | None = 10.0, check_keys: bool = True
    ) -> None:
        _check_name(name)
        policy, _, dead_letters = on_error.partition(":")
        if policy not in ("stop", "skip", "dead-letter") or (policy == "dead-letter") != bool(dead_letters):
            raise ConfigError(f"on_error={on_error!r}: must be 'stop', 'skip' or 'dead-letter:<topic>'")
        if idle is not None and not 0 <= idle < 1e9:
            raise ConfigError(f"idle={idle!r}: must be seconds from 0 on, or None")
        self.name: str = name
        self.policy: str = policy
        self.dead_letters: str = dead_letters
        self.letters_topic: str = dead_letters or default_dead_letter_topic(name)  # for late and rejected records
        self.idle_s: float | None = idle
        self.check_keys: bool = check_keys
        self.sources: dict[str, ProcessorInput] = {}  # the topics of which each task reads one partition
        self.routes: dict[str, ProcessorInput] = {}  # the repartitioned inputs
        self.exchange: str = f"{name}-repartition"  # one of the sources, if there are routes
        self._repartitioned: dict[str, Repartitioned[Any, Any]] = {}
        self.states: list[State[Any, Any]] = []  # those with a changelog
        self.everywhere: list[Everywhere[Any, Any]] = []
        self.fed: list[str] = []
        self.checkpoints: str = f"{name}-checkpoints"

    def __repr__(self) -> str:
        return f"Processor({self.name!r})"

    def on[K, V](
        self, topic: Topic[K, V], *, time: EventTime[K, V] | None = None
    ) -> Callable[[Handler[K, V]], Handler[K, V]]:
        """Decorates a handler of this topic's records. ``time`` gives a record's event time; default: its timestamp."""

        def register_handler(handler: Handler[K, V]) -> Handler[K, V]:
            self._get_or_add_source(topic, time, is_table=False).handlers.append(
                _require_plain_function(handler, "record", "task")
            )
            return handler

        return register_handler

    @overload
    def table[K, V](self, name: str, *, key: type[K], value: type[V], ttl: int | None = None) -> Table[K, V]: ...

    @overload
    def table[K, V](
        self, name: str, *, key: TypeForm[K], value: TypeForm[V], ttl: int | None = None
    ) -> Table[K, V]: ...

    def table(self, name: str, *, key: Any, value: Any, ttl: int | None = None) -> Table[Any, Any]:
        """A table of the handlers. A key is deleted ``ttl`` milliseconds of stream time after its last assignment.

        A changed ``ttl`` applies to each key only with its next write. Tables, windows and timers raise TypeError for a
        key or value that would not come back equal, also where no type is stated. So ``{200: 1}`` needs
        ``value=dict[int, int]``: a bare ``dict`` would return ``{"200": 1}``.
        """
        if ttl is not None:
            check_duration("ttl", ttl)
        table = Table(name, Topic(self._new_changelog_name(name), key=key, value=value), ttl)
        self.states.append(table)
        return table

    @with_argument_checks
    def table_of[K, V](
        self,
        topic: Topic[K, V],
        *,
        everywhere: bool = False,
        history: int | None = None,
        time: EventTime[K, V] | None = None,
    ) -> Lookup[K, V]:
        """The newest value of each key of ``topic``, in the task's partition or ``everywhere``. A tombstone deletes.

        With ``history``, a look-up gets the value at the time of its record, which may be up to ``history`` ms behind
        stream time. ``time`` gives the time from which a value holds; default: its timestamp.

        A table that is ``everywhere`` is loaded first, and then follows the topic regardless of time.

        Create the topic with ``cleanup.policy=compact``. ``run`` raises StreamsError instead of loading a table from a
        topic whose retention deletes records. A table that is ``everywhere`` is loaded again on each new host, so each
        start checks that. Any other table is loaded once, and then lives in its changelog. A table that is behind for
        longer than the topic's ``delete.retention.ms`` may keep deleted keys, and the processor warns of that.

        A task does not wait for records that have not reached the broker. So without ``history``, a stream that arrives
        seconds behind its table sees later values than a replay does, also with ``idle=None``. Timers and out-of-order
        records can see later values too.

        With ``history``, the table's records may be in any order and arbitrarily far ahead. Tombstones always go by
        their timestamp. A value is deleted once it has been outdated for ``history`` of stream time, and a lookup from
        before that raises ValueError. Tombstones expire too, so an older value that arrives after that brings its key
        back. Views and ``Driver.table`` show the values that were read last. When you add ``history``, the topic is
        read again; for a repartitioned table that is refused.

        The table keeps its input's payloads, and with Avro their writers' schemas. A changed class therefore gets what
        a consumer would get, also the fields that the old class lacked. The input is not read again for that. Avro and
        Protobuf follow their own rules, such as an Enum's ``UNKNOWN``. In all codecs, new validators apply to old rows,
        and may change their values.
        """
        name = f"of-{_require_typed_topic(topic).name}"
        changelog = self._new_changelog_name(name)
        if everywhere:
            if history is not None or time is not None:
                raise ConfigError(
                    "a table that is everywhere knows no time: for history= or time=, repartition(…) the input"
                )
            if isinstance(topic, Repartitioned):
                raise ConfigError(f"everywhere=True takes the topic itself, {topic.origin!r}, without repartition(…)")
            self._check_topic_unused(topic.name)
            whole = topic.with_tombstones()
            self.everywhere.append(Everywhere(name, whole, whole))
            return self.everywhere[-1]
        key, value, codec = topic.types
        source = self._get_or_add_source(
            topic.with_tombstones(),
            time and _tombstone_safe_event_time(_require_plain_function(time, "record")),
            is_table=True,
        )
        origin = self.sources[(topic.origin if isinstance(topic, Repartitioned) else topic).name].topic
        table: TableOf[K, V] = TableOf(name, Topic(changelog, key=key, value=value, codec=codec), origin)
        if history is not None:
            check_duration("history", history)
            rows: Topic[K, V] = Topic(self._new_changelog_name(f"history-{name}"), key=key, value=value, codec=codec)
            table = HistoryOf(name, table.topic, origin, Versions(f"history-{name}", rows, history))
            self.states.append(table.versions)
            source.read_ahead = True
        source.handlers.append(table.on_record)
        self.states.append(table)
        return table

    def timer[K](
        self, name: str, *, key: type[K], clock: Literal["event", "wall"] = "event"
    ) -> Callable[[Callable[[K, Task], object]], Timer[K]]:
        """Turns a function into a Timer, which fires by stream time or by the wall clock.

        A timer fires before the record that has moved the stream time. Timers and windows that are due at the same time
        come in the order of their definition.
        """
        if clock not in ("event", "wall"):
            raise ConfigError(f"clock={clock!r}: must be 'event' or 'wall'")

        def register_timer(fire: Callable[[K, Task], object]) -> Timer[K]:
            timer = Timer(
                name,
                Topic(self._new_changelog_name(name), key=key),
                clock,
                _require_plain_function(fire, "key", "task"),
            )
            self.states.append(timer)
            return timer

        return register_timer

    def window[K, V, A](
        self,
        name: str,
        topic: Topic[K, V],
        kind: Tumbling | Hopping | Session,
        *,
        start: A,
        to: Topic[K, A] | Callable[[Window[K, A], Task], object],
        value: type[A] | UnionType | None = None,
        merge: Callable[[A, A], A] | None = None,
        late: Topic[K, V] | None = None,
        time: EventTime[K, V] | None = None,
    ) -> Callable[[Callable[[A, V], A]], Callable[[A, V], A]]:
        """Decorates a function that adds a record's value to the total of its key and window, and returns the total.

        A total begins as ``start``, and has the type ``value``; default: that of ``start``. A closed window goes
        ``to`` a topic or a function. Sessions need ``merge``, which adds two totals.

        A record whose windows are all closed is late. It becomes a dead letter, in the topic that ``on_error`` names,
        or else in ``dlq.<name>``. With ``late``, that topic gets the record instead. A processor that may not write
        the letters goes on, and logs the offsets of these records.

        A topic gets the key and the total, with the timestamp end - 1 and the headers ``logeion.window.start`` and
        ``logeion.window.end``. A total that is a list or a dict needs its type in ``value``.

        The log warns of late records, at most once a minute. Late records and dead letters get the current time, so
        retention keeps them as long as new records. Their own timestamps are in the headers ``logeion.late.timestamp``
        and ``logeion.dead-letter.timestamp``.

        Without a ``zone``, days are those of UTC. With one, a day may have 23 or 25 hours, and windows need whole days,
        which count from Thursday, 1 January 1970. A session ends 1 ms after its last record.

        The windows equal the final results of Kafka Streams 4.3.1, with two differences in sessions. There a session
        ends at its last record. And with its default retention, Kafka Streams adds no record to a session in the last
        millisecond before the session closes.
        """
        if value is None and (start is None or isinstance(start, list | dict | set | frozenset | tuple)):
            raise ConfigError(f"window {name!r}: start={start!r} does not tell its type; add value=, such as list[int]")

        def register_aggregation(function: Callable[[A, V], A]) -> Callable[[A, V], A]:
            changelog: Topic[Any, Any] = Topic(
                self._new_changelog_name(name),
                key=_require_typed_topic(topic).types[0],
                value=cast(Any, value or type(start)),
            )
            aggregation = Aggregation(
                start,
                _require_plain_function(function, "total", "value"),
                merge and _require_plain_function(merge, "total", "other_total"),
                to if isinstance(to, Topic) else _require_plain_function(to, "window", "task"),
                late and _require_typed_topic(late),
            )
            windows = (
                SessionWindows(name, changelog, kind, aggregation)
                if isinstance(kind, Session)
                else (DailyWindows if kind.zone else FixedWindows)(name, changelog, kind, aggregation)
            )
            self._get_or_add_source(topic, time, is_table=False).handlers.append(windows.on_record)
            self.states.append(windows)
            return function

        return register_aggregation

    @overload
    def repartition[K, V](
        self, topic: Topic[K, V], *, by: Callable[[Record[K, V]], K | None] | None = None, name: str | None = None
    ) -> Topic[K, V]: ...

    @overload
    def repartition[K, V, A](
        self, topic: Topic[K, V], *, by: Callable[[Record[K, V]], A | None], key: type[A], name: str | None = None
    ) -> Topic[A, V]: ...

    def repartition[V](
        self, topic: Topic[Any, V], *, by: Callable[[Any], Any] | None = None, key: Any = None, name: str | None = None
    ) -> Topic[Any, V]:
        """An input for ``on``, ``window`` and ``table_of``, in which equal keys meet wherever they lie in ``topic``.

        ``by`` gives each record a new key, of the type ``key``; default: that of the topic. A second repartition of
        one topic needs a ``name``.

        A task takes the records of all partitions in timestamp order, so a slow partition makes no record late. The
        tasks therefore wait for any stopped task that has unread input. Processes with ``until="end"`` each stop at the
        end that they saw, and the records between their ends can be out of order.

        A record keeps its topic, partition, offset, timestamp and headers. With the key None it stays in its task. Its
        size limit is about 1,046,000 bytes. For a table, ``by`` also gets the tombstones, and a row whose new key
        changes leaves its old row. The new keys of a table must fit the topic's codec.

        Keys are partitioned by murmur2 of their text or JSON. Repartition each input of a join that is partitioned
        differently, also one with Avro or MessagePack keys. All inputs still need the same number of partitions, which
        cannot grow.

        The records pass through ``<name>-repartition`` exactly once, and the tasks delete what they have processed. In
        a replay that topic can grow as large as the backlog. Never reset its offsets; ``on_error`` can skip a bad
        record. When a record stops the processor, the records before it may still wait in that topic.

        When you add a repartition, a stream continues at its offsets, and a table is read again. The processor refuses
        to start if keys could be separated from their state, and if a repartition is removed. It cannot see a changed
        ``by``, or a handler that moves to a repartition while another stays: give their state a new name.
        """
        if isinstance(_require_typed_topic(topic), Repartitioned):
            raise ConfigError(f"{topic.name} is repartitioned already: give repartition(…) the topic itself")
        if key is not None and by is None:
            raise ConfigError("repartition(…, key=) is the type of the new keys: give their function as by=")
        name = f"{topic.name.lstrip('._-')}-repartitioned" if name is None else name
        _check_name(name)
        new = Repartitioned(
            name, topic, key or topic.types[0], None if by is None else _require_plain_function(by, "record")
        )
        known = self._repartitioned.setdefault(name, new)
        if (known.origin.name, known.types, known.by) != (topic.name, new.types, by):
            raise ConfigError(f"processor {self.name!r} has another repartition named {name!r}: give this one a name=")
        return known

    def feeds(self, topic: Topic[Any, Any]) -> None:
        """Says that the handlers send to ``topic`` under new keys, for another processor.

        Each task then also sends its stream time there, and the other processor's time waits for the slowest task.

        The stream time travels in records without key and value. The other processor does not wait for an idle task.
        With ``until="end"`` no task becomes idle, but the other processor does not wait for a partition that has never
        had a record. If that partition gets old records later, they are late.

        The other processor's time stops while this one is down, and its log names the task for which it waits. So if
        you give this processor a new name, give it a new topic too.
        """
        self._check_topic_unused(_require_typed_topic(topic).name)
        self.fed.append(topic.name)

    @property
    def first_input(self) -> str:
        """Internal: the topic whose partitions the group hands out. A task takes the same partition of all other
        topics."""
        for name, source in self.sources.items():
            if not source.is_table:
                return name
        raise ConfigError(f"processor {self.name!r} reads nothing: give it a handler with on(…) or window(…)")

    @property
    def handled(self) -> dict[str, ProcessorInput]:
        """Internal: the inputs with handlers, repartitioned or not."""
        return {name: source for name, source in self.sources.items() if source.handlers} | self.routes

    @property
    def has_state(self) -> bool:
        """Internal: whether its tasks keep more than their offsets."""
        return bool(self.states or self.routes)

    @property
    def changelogs(self) -> list[str]:
        """The topics that hold the state, that of the checkpoints included."""
        return [*(state.topic.name for state in self.states), self.checkpoints]

    def _new_changelog_name(self, name: str) -> str:
        _check_name(name)
        if name.lower() in (state.name.lower() for state in (*self.states, *self.everywhere)):
            raise ConfigError(f"processor {self.name!r} has a table, timer or window named {name!r} already")
        return f"{self.name}-{name}-changelog"

    def _get_or_add_source(
        self, topic: Topic[Any, Any], time: EventTime[Any, Any] | None, *, is_table: bool
    ) -> ProcessorInput:
        home = self.sources
        if isinstance(topic, Repartitioned):
            origin = topic.origin.with_tombstones() if is_table else topic.origin
            home = self._get_or_add_source(origin, None, is_table=is_table).routes
            self.sources.setdefault(self.exchange, ProcessorInput(Topic(self.exchange), is_table=True))
        source = home.get(_require_typed_topic(topic).name)
        if source is None or source.is_table != is_table:
            self._check_topic_unused(topic.name)
            source = home[topic.name] = ProcessorInput(topic, is_table)
            if home is not self.sources:
                self.routes[topic.name] = source
        if source.topic.types != topic.types or (time and source.time and time is not source.time):
            raise ConfigError(f"all handlers of topic {topic.name!r} need the same types, and at most one time=")
        source.time = source.time or (time and _require_plain_function(time, "record"))
        return source

    def _check_topic_unused(self, topic: str) -> None:
        if topic in (*self.sources, *self.routes, *self.fed, *(lookup.topic.name for lookup in self.everywhere)):
            raise ConfigError(
                f"processor {self.name!r} uses topic {topic!r} already: a topic has handlers, or is a table, or is fed"
            )


def _tombstone_safe_event_time[K, V](time: EventTime[K, V]) -> EventTime[K, V]:
    """A tombstone has no field with a time."""
    return lambda record: record.timestamp_ms if record.value is None else time(record)


def _check_name(name: str) -> None:
    if not isinstance(name, str) or not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]*", name):
        raise ConfigError(f"the name {name!r} becomes part of a topic's name: use letters, digits, '.', '_' and '-'")


def _require_typed_topic[K, V](topic: Topic[K, V]) -> Topic[K, V]:
    if not isinstance(topic, Topic):
        raise ConfigError(f"a processor takes topics with their types: write Topic({topic!r}, key=…, value=…)")
    return topic


def _require_plain_function[A](function: A, *arguments: str) -> A:
    """Raises ConfigError for a function that would fail at each call: "skip" would then drop all records."""
    wanted = f"{function!r} must be a plain function of ({', '.join(arguments)}), without async and yield"
    if inspect.iscoroutinefunction(function) or inspect.isgeneratorfunction(function) or not callable(function):
        raise ConfigError(wanted)
    with contextlib.suppress(ValueError):  # some built-in functions have no signature
        try:
            inspect.signature(function).bind(*arguments)
        except TypeError as cause:
            raise ConfigError(wanted) from cause
    return function
