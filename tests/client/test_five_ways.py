"""The same events in each way to handle records: a loop, ``run``, a queue, ``run_consumer`` and a processor.

``Cell.judge`` has what they share. The tables have what differs on purpose, as docs/use/service.md shows it.
"""

from __future__ import annotations

import contextlib
import logging
import signal
import subprocess
import sys
import traceback
import uuid
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

import pytest

import logeion
from logeion import database
from logeion.errors import MessageTooLargeError
from logeion.streams import ProcessingError, StreamsError
from tests.client.ways import BAD, SIZE_LIMIT, WAYS, Program
from tests.harness.polling import until
from tests.harness.tools import ROOT

pytestmark = pytest.mark.second_tier
INPUTS, WAIT_S = 8, 60
HANDLED, LETTER, AHEAD, LOST = "handled", "a dead letter", "ahead of the group", "lost"


class Cell:
    """One way with its own topics, group and database."""

    def __init__(self, client, bootstrap, way, folder, caplog):
        self.client, self.bootstrap, self.way, self.folder, self._caplog = client, bootstrap, way, folder, caplog
        self.name, self.kind = f"way-{uuid.uuid4().hex[:12]}", WAYS[way].kind
        self.offsets = {}  # of the inputs, by their values
        self.error = None  # what has ended the program
        self._producer = client.producer(linger_ms=0)
        for suffix in ("", "-sent", *["-output"] * (self.kind == "processor")):
            client.admin.create_topic(self.name + suffix, partitions=1, configs={"max.message.bytes": str(SIZE_LIMIT)})
        if self.kind == "run_consumer":
            with self._open_database() as connection, connection:
                database.create_tables(connection)
                connection.execute("CREATE TABLE outputs (value BLOB)")

    def add_inputs(self, count):
        for _ in range(count):
            value = b"%d" % len(self.offsets)
            self.offsets[value] = self._producer.send(self.name, value, key=value).result().offset

    def new_program(self, fault="", **options):
        return Program(self.bootstrap, self.name, self.folder, fault, **options)

    def run(self, program):
        try:
            WAYS[self.way].run(program)
        except (ValueError, logeion.LogeionError) as error:
            self.error = error

    def run_to_end(self, fault="", **options):
        """Returns the values that the handler has got."""
        self.run(program := self.new_program(fault, until="end", **options))
        return program.calls

    def run_as_service(self, fault, fate):
        """Sends further inputs until the program ends, or has told of the bad record and left it to this fate."""

        def has_dealt_with_bad_record():
            self.add_inputs(1)
            return self.told and self._find_fates()[BAD] == fate

        def has_handled_the_others():
            return {fate for value, fate in self._find_fates().items() if value != BAD} == {HANDLED}

        program = self.new_program(fault)
        with ThreadPoolExecutor(1) as pool:
            running = pool.submit(self.run, program)
            try:
                for condition in (has_dealt_with_bad_record, has_handled_the_others):
                    until(lambda: running.done() or condition(), WAIT_S, condition.__name__, pause_s=0.02)  # noqa: B023
            finally:
                if not running.done():
                    program.stop()
            running.result(WAIT_S)
        return program.calls

    @property
    def warnings(self):
        """What a program without a logging setup prints."""
        shown = (record for record in self._caplog.records if record.levelno >= logging.WARNING)
        return "\n".join(map(logging.Formatter().format, shown))

    @property
    def told(self):
        return self.warnings + "".join(traceback.format_exception_only(self.error) if self.error else ())

    def _open_database(self):
        return contextlib.closing(self.new_program().connect_database())

    def _read_topic(self, topic):
        with self.client.consume(topic, until="end") as records:
            return [record.value for record in records]

    def read_outputs(self):
        """What the handler has sent, and then what its way stores together with the offsets."""
        outputs = [self._read_topic(f"{self.name}-sent")]
        if self.kind == "processor":
            outputs.append(self._read_topic(f"{self.name}-output"))
        if self.kind == "run_consumer":
            with self._open_database() as connection:
                outputs.append([value for (value,) in connection.execute("SELECT value FROM outputs")])
        return outputs

    def _read_letters(self):
        has_topic = any(topic.name == f"dlq.{self.name}" for topic in self.client.admin.topics())
        return self._read_topic(f"dlq.{self.name}") if has_topic else []

    def _find_next_offset(self):
        """Where the next start of the program would begin."""
        if self.kind == "run_consumer":
            with self._open_database() as connection:
                return sum(offset for (offset,) in connection.execute("SELECT next_offset FROM logeion_offsets"))
        if self.kind != "queue":
            return sum(self.client.admin.group_offsets(self.name).values())
        return sum(backlog.start_offset or 0 for backlog in self._fetch_backlogs())

    def _fetch_backlogs(self):
        is_queue = any(queue.group == self.name for queue in self.client.admin.queues())
        return self.client.admin.queue_backlog(self.name).values() if is_queue else ()

    def _find_fates(self):
        # In this order, because the program may be running.
        next_offset, letters, outputs = self._find_next_offset(), self._read_letters(), self.read_outputs()

        def find_fate(value, offset):
            if all(value in stored for stored in outputs):
                return HANDLED
            return LETTER if value in letters else AHEAD if offset >= next_offset else LOST

        return {value: find_fate(value, offset) for value, offset in self.offsets.items()}

    def judge(self, *, was_stopped=False):
        """Each input is handled, is a dead letter, or is ahead of a program that knows. Returns these fates."""
        fates = self._find_fates()
        assert LOST not in fates.values(), fates
        assert set(fates.values()) == {HANDLED} or self.told or was_stopped, fates
        for backlog in self._fetch_backlogs():  # a queue finishes jobs beyond its start too
            assert backlog.lag == list(fates.values()).count(AHEAD), (backlog, fates)
        for stored in self.read_outputs()[1:]:
            assert sorted(stored) == sorted(value for value, fate in fates.items() if fate == HANDLED)
        return fates


@pytest.fixture(scope="module")
def client(bootstrap):
    with logeion.connect(bootstrap) as connected:
        yield connected


@pytest.fixture
def cell(client, bootstrap, way, tmp_path, caplog):
    return Cell(client, bootstrap, way, tmp_path, caplog)


def ways_of(*kinds):
    return [name for name, way in WAYS.items() if way.kind in kinds]


@pytest.mark.parametrize("way", WAYS)
def test_an_aborted_record_reaches_no_handler(cell):
    cell.add_inputs(INPUTS // 2)
    with cell.client.producer(transactional_id=cell.name) as producer:
        with pytest.raises(InterruptedError), producer.transaction():
            producer.send(cell.name, b"aborted").result()
            raise InterruptedError
    cell.add_inputs(INPUTS // 2)
    assert sorted(cell.run_to_end()) == sorted(cell.offsets)
    assert set(cell.judge().values()) == {HANDLED} and cell.told == ""


class Result(NamedTuple):
    """What becomes of the bad record, and what the program raises."""

    fate: str
    error: type[Exception] | None = None


# By fault and way: the result in a service, and then with ``until="end"`` for the ways that retry.
FAILURES = {
    ("failed send", "loop"): [Result(AHEAD, MessageTooLargeError)],
    ("failed send", "run"): [Result(LETTER), Result(AHEAD, MessageTooLargeError)],
    ("failed send", "queue"): [Result(AHEAD), Result(AHEAD, MessageTooLargeError)],
    ("failed send", "run_consumer"): [Result(AHEAD, MessageTooLargeError)],
    ("failed send", "processor"): [Result(AHEAD, MessageTooLargeError)],
    ("refused output", "processor"): [Result(AHEAD, StreamsError)],
    ("handler's error", "loop"): [Result(AHEAD, ValueError)],
    ("handler's error", "run"): [Result(LETTER), Result(AHEAD, ValueError)],
    ("handler's error", "queue"): [Result(AHEAD), Result(AHEAD, ValueError)],
    ("handler's error", "run_consumer"): [Result(AHEAD, ValueError)],
    ("handler's error", "processor"): [Result(AHEAD, ProcessingError)],
    ("RejectError", "loop"): [Result(AHEAD, logeion.RejectError)],
    ("RejectError", "run"): [Result(LETTER), Result(LETTER)],
    ("RejectError", "queue"): [Result(LETTER), Result(LETTER)],
    ("RejectError", "run_consumer"): [Result(LETTER), Result(LETTER)],
    ("RejectError", "processor"): [Result(LETTER), Result(LETTER)],
}
CAUSES = {
    "failed send": "max.message.bytes",
    "refused output": "max.message.bytes",
    "handler's error": "the handler has a bug",
    "RejectError": "no price",
}


@pytest.mark.parametrize(
    ("fault", "way", "has_end", "expected"),
    [
        pytest.param(fault, way, bool(index), result, id=f"{fault}-{way}-{'until-end' if index else 'service'}")
        for (fault, kind), results in FAILURES.items()
        for way in ways_of(kind)
        for index, result in enumerate(results)
    ],
)
def test_a_failed_record_is_kept_and_told_of(cell, fault, has_end, expected):
    cell.add_inputs(INPUTS)
    calls = cell.run_to_end(fault) if has_end else cell.run_as_service(fault, expected.fate)
    fates = cell.judge()
    assert Result(fates.pop(BAD), cell.error and type(cell.error)) == expected, cell.told
    assert CAUSES[fault] in cell.told
    if expected.error is None or cell.kind == "queue":
        assert set(fates.values()) == {HANDLED}
    if cell.kind == "processor" and fault in ("failed send", "refused output"):
        return  # the whole transaction fails, and no one record
    if cell.kind != "loop" or fault == "failed send":  # what a loop's body raises does not pass the client
        assert f"{cell.name}[0] offset {cell.offsets[BAD]}" in cell.told
    assert {fate for value, fate in fates.items() if int(value) < int(BAD)} == {HANDLED}
    if cell.kind == "run" and fault != "RejectError":
        assert calls.count(BAD) == 3 if has_end else calls.count(BAD) >= 3
    elif cell.kind == "queue" and fault != "RejectError":
        assert calls.count(BAD) >= 2, "the first retry comes at once"
    elif (cell.kind, fault) != ("run_consumer", "failed send"):  # it repeats a batch one by one to find the record
        assert calls.count(BAD) == 1


@pytest.mark.parametrize("way", WAYS)
def test_sigterm_finishes_the_current_record_and_the_next_start_repeats_none(cell):
    cell.add_inputs(INPUTS)
    command = [sys.executable, "-m", "tests.client.ways", cell.bootstrap, cell.name, cell.folder, cell.way]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=WAIT_S)
    assert (done.returncode, done.stderr) == (-signal.SIGTERM, "")
    fates = cell.judge(was_stopped=True)
    left = [value for value, fate in fates.items() if fate != HANDLED]
    assert fates[BAD] == HANDLED
    if cell.kind == "loop" or cell.way == "queue":  # the others may have begun further records
        assert left == [value for value in fates if int(value) > int(BAD)]
    assert sorted(cell.run_to_end()) == left
    assert set(cell.judge().values()) == {HANDLED} and cell.told == ""


REFUSED, LOGGED = "refused", "logged"
VALUES = {
    "max_attempts": 5,
    "dead_letter_topic": "letters",
    "max_poll_records": 2,
    "enable_auto_commit": True,
    "group_remote_assignor": "range",
    "max_jobs": 2,
}
OPTIONS = {
    "loop": {"max_attempts": LOGGED, "dead_letter_topic": LOGGED, "group_remote_assignor": LOGGED, "max_jobs": REFUSED},
    "run": {"max_poll_records": LOGGED, "group_remote_assignor": LOGGED, "max_jobs": REFUSED},
    "queue": dict.fromkeys(VALUES.keys() - {"max_jobs"}, REFUSED),
    "run_consumer": dict.fromkeys(VALUES.keys() - {"max_poll_records", "dead_letter_topic"}, REFUSED)
    | {"group_remote_assignor": LOGGED},
    "processor": dict.fromkeys(VALUES, REFUSED),
}


@pytest.mark.parametrize(
    ("way", "option"), [(way, option) for kind in OPTIONS for way in ways_of(kind) for option in sorted(OPTIONS[kind])]
)
def test_an_option_that_does_not_apply_is_refused_or_told_of(cell, option):
    cell.add_inputs(INPUTS)
    calls = cell.run_to_end(**{option: VALUES[option]})
    fates = set(cell.judge().values())
    assert option in cell.told
    if OPTIONS[cell.kind][option] == REFUSED:
        assert isinstance(cell.error, logeion.ConfigError) and (calls, fates) == ([], {AHEAD})
    else:
        assert (cell.error, fates) == (None, {HANDLED}) and len(cell.warnings.splitlines()) == 1


@pytest.mark.parametrize("way", ["loop"])
@pytest.mark.parametrize("read", [lambda records: records.poll(WAIT_S), lambda records: next(records.batches())])
def test_unused_options_are_told_of_before_the_first_record(cell, read):
    cell.add_inputs(1)
    with cell.client.consume(cell.name, group=cell.name, safe=True, retry_delays_ms=[1]) as records:
        assert read(records)
    with cell.client.consume(cell.name, until="end", on_assigned=print, enable_auto_commit=False) as records:
        assert read(records)
    unused = [line.partition(":")[0].removeprefix("this consumer does not use ") for line in cell.warnings.splitlines()]
    assert unused == ["retry_delays_ms", "on_assigned"]
