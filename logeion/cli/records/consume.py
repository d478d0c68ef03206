"""``logeion consume``: prints the records of topics to stdout."""

from __future__ import annotations

import math
import select
import sys
import time
from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import TYPE_CHECKING, Literal

import click
from click.core import ParameterSource

from logeion.cli.kit.common import CliError, connection_options, parse_timestamp_ms, run_with_cluster_client
from logeion.cli.kit.progress import ProgressBar
from logeion.cli.kit.registry import registry_url_option
from logeion.cli.kit.terminal import print_err, stdout_is_terminal, translate_stdout_errors
from logeion.cli.records.csv_options import parse_column_names, parse_separator

if TYPE_CHECKING:
    from logeion.cli.records.decoding import Decoding
    from logeion.cli.records.record_format import BatchPrinter
    from logeion.client.consumer.consumer import Consumer
    from logeion.client.net.cluster import Cluster
    from logeion.client.positions import Position, Start, TopicPartition
    from logeion.client.record_lines import Decoded
    from logeion.wire.records import Record

LOOK_AGAIN_S = 0.5
# The consumer retries without end. A note says so if records that exist have not come for this time.
STALLED_S = 10.0

Isolation = Literal["read_uncommitted", "read_committed"]


class _Command(click.Command):
    """``-f`` is ``--follow``, but ``--format`` before a text with a ``%``, as in kcat. No topic has such a name."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        pairs = zip(args, [*args[1:], ""], strict=False)
        return super().parse_args(
            ctx, ["--format" if word == "-f" and _is_format_string(after) else word for word, after in pairs]
        )


def _is_format_string(word: str) -> bool:
    return "%" in word and not word.startswith("--format=")


@click.command(cls=_Command)
@click.argument("topics", nargs=-1, required=True, metavar="TOPIC…")
@click.option(
    "--from", "begin", metavar="start|end|N|-N|@TIME", default=None,
    help="Where to begin: an offset N, the last N records of each partition, or a time in ISO form or ms.  "
    "[default: start; end with --follow]",
)  # fmt: skip
@click.option("-n", "--count", type=click.IntRange(min=1), help="Stop after this many records.")
@click.option("-f", "--follow", is_flag=True, help="Wait for new records at the end.")
@click.option(
    "-p",
    "--partition",
    "partitions",
    type=click.IntRange(min=0),
    multiple=True,
    help="Read only this partition; may be repeated.",
)
@click.option(
    "-g", "--group", help="Read as a member of this group: go on from its offsets, commit, and wait for more."
)
@click.option("--committed", is_flag=True, help="Leave out the records of open and aborted transactions.")
@click.option("--rack", default="", help="Read from replicas in this rack, if the cluster allows it.")
@click.option(
    "--format", "form", metavar="TEXT",
    help="Print each record by TEXT, also as -f TEXT: %v value, %k key, %h headers, %t topic, %p partition, %o offset, "
    "%d time, %T time in ms, %V and %K lengths, \\n a new line.",
)  # fmt: skip
@click.option("--raw", is_flag=True, help="Print the bytes of records that name a schema, and ask no registry.")
@click.option(
    "-o", "--output", type=click.Choice(["table", "json", "csv"]), default="table", show_default=True,
    help="Print each value; json: each record as an object; csv: a column for each field of the values.",
)  # fmt: skip
@click.option("--key-column", metavar="NAME", help="CSV: write the key into this column.")
@click.option(
    "--columns", metavar="A,B,…", callback=parse_column_names,
    help="CSV: write only these fields.  [default: those of the first records]",
)  # fmt: skip
@click.option("--separator", metavar="CHAR", callback=parse_separator, help=r"CSV: such as ';' or '\t'.  [default: ,]")
@click.option("--bom", is_flag=True, help="CSV: begin with a byte-order mark, by which Excel recognises UTF-8.")
@click.option("--decimal", type=click.Choice([".", ","]), help="CSV: the decimal mark of numbers.  [default: .]")
@click.option("--null", metavar="WORD", help="CSV: write this word for null.  [default: an empty cell]")
@click.option(
    "--no-formula-guard", is_flag=True,
    help="CSV: put no apostrophe before text that a spreadsheet would compute. Use it for databases and programs.",
)  # fmt: skip
@registry_url_option
@connection_options
def consume(
    topics: tuple[str, ...],
    begin: str | None,
    count: int | None,
    follow: bool,
    partitions: tuple[int, ...],
    group: str | None,
    committed: bool,
    rack: str,
    form: str | None,
    raw: bool,
    output: str,
    key_column: str | None,
    columns: tuple[str, ...],
    separator: str | None,
    bom: bool,
    decimal: str | None,
    null: str | None,
    no_formula_guard: bool,
    bootstrap: str,
    timeout_s: float,
) -> None:
    """Print the records of topics: each value on a line; with -o json an object for each record; or as CSV.

    Keys and values that name a schema of the registry are printed as JSON. The command fails if no record comes
    within --timeout. With --follow or --group it waits without a limit, unless you give --timeout.

    After a timeout, a member of a group commits and leaves, which takes up to 5 seconds more in an outage. --from N
    begins at that offset in each partition that has it. With --committed, --from -N counts committed records. A format
    also takes %s for the value, and %%. The length of a missing key or value is -1.
    """
    start = parse_start_position(begin if begin is not None else "end" if follow and group is None else "start")
    if group is not None and (partitions or start.kind not in ("start", "end")):
        raise click.UsageError("with --group the group chooses partitions and offsets; `logeion group reset` moves it")
    if output != "csv" and (key_column or columns or separator or bom or decimal or null or no_formula_guard):
        raise click.UsageError(
            "--key-column, --columns, --separator, --bom, --decimal, --null and --no-formula-guard need -o csv"
        )
    printer: BatchPrinter
    if output == "csv" and form is None:
        from logeion.cli.records.csv_table import CsvTable

        try:
            printer = CsvTable(
                key_column, columns, separator or ",", bom, stdout_is_terminal(), print_err,
                decimal=decimal, null=null or "", guard=not no_formula_guard,
            ).format_records  # fmt: skip
        except ValueError as cause:
            raise click.UsageError(f"--null: {cause}") from None
    else:
        printer = _make_record_formatter(form, output)
    isolation: Isolation = "read_committed" if committed else "read_uncommitted"
    by_default = click.get_current_context().get_parameter_source("timeout_s") is ParameterSource.DEFAULT
    limit_s = math.inf if by_default and (follow or group is not None) else timeout_s

    async def consume_and_print(cluster: Cluster) -> None:
        from logeion.cli.kit.names import require_topic
        from logeion.client.consumer.consumer import Consumer

        lines = _Lines(printer, None if raw else cluster, needs_header=output == "csv")
        for topic in topics:
            await require_topic(cluster, topic)
        if group is not None:
            await _consume_in_group(
                cluster, topics, group, start, isolation, rack, lines, count or sys.maxsize, limit_s
            )
            return
        async with Consumer(
            cluster, auto_offset_reset="earliest", isolation_level=isolation, client_rack=rack
        ) as consumer:
            for topic in dict.fromkeys(topics):
                await consumer.assign(topic, start, partitions=partitions or None, to_end=not follow)
            _check_start_offset_exists(consumer, ", ".join(topics), start)
            printed = await _consume_and_print_records(consumer, follow, lines, count or sys.maxsize, limit_s)
            if not printed and begin and start.kind == "time":
                print_err(f"note: {', '.join(topics)!r} has no record from {begin.removeprefix('@')} or later")

    with translate_stdout_errors():
        pass  # reports a closed stdout before anything is read
    run_with_cluster_client(bootstrap, timeout_s, consume_and_print)


class _Lines:
    """The printed form of records. With a ``cluster``, records that name a schema are decoded."""

    def __init__(self, printer: BatchPrinter, cluster: Cluster | None, *, needs_header: bool) -> None:
        # The first records give the header of CSV, so they are a whole fetch. Later ones come in small pieces.
        self.needs_header = needs_header
        self._printer = printer
        self._cluster = cluster
        self._decoding: Decoding | None = None

    async def format_records(self, tp: TopicPartition, records: Sequence[Record]) -> bytes:
        shown: Sequence[Record | Decoded] = records
        if self._cluster is not None and _may_have_schema_id(records):
            from logeion.cli.records.decoding import Decoding

            self._decoding = self._decoding or Decoding(self._cluster)
            shown = await self._decoding.decode_records(tp, records)
        if printed := self._printer(tp, shown):
            self.needs_header = False
        return printed


def _may_have_schema_id(records: Sequence[Record]) -> bool:
    for record in records:
        if ((value := record.value) and not value[0]) or ((key := record.key) and not key[0]):
            return True
        for name, _ in record.headers:
            if name.endswith("_schema_id"):
                return True
    return False


def _make_record_formatter(form: str | None, output: str) -> BatchPrinter:
    from logeion.cli.records.record_format import format_value_lines, printer_for_format, printer_for_output

    if form is not None and output != "table":
        raise click.UsageError(f"--format and -o {output} both say how to print: leave one out")
    if form is None and output != "json" and not stdout_is_terminal():
        return format_value_lines
    try:
        line = (
            printer_for_output(output, stdout_is_terminal())
            if form is None
            else printer_for_format(form, stdout_is_terminal())
        )
    except ValueError as cause:
        raise click.UsageError(f"--format: {cause}") from None
    return lambda tp, records: b"".join([line(tp, record) for record in records])


async def _consume_and_print_records(consumer: Consumer, follow: bool, lines: _Lines, most: int, limit_s: float) -> int:
    """Returns the number of printed records."""
    total = _count_remaining_offsets(consumer) if not follow and not stdout_is_terminal() else 0
    done = 0
    with ProgressBar(min(total, most)) as progress:
        while some := await (_wait_for_new_records if follow else _poll_existing_records)(
            consumer, limit_s, bounded=not lines.needs_header
        ):
            for position, records in some:
                shown = records[: most - done]
                _write_stdout(await lines.format_records(position.tp, shown))
                done += len(shown)
                if done == most:
                    return done
            progress.update(done if most < total else total - _count_remaining_offsets(consumer), f"{done:,} records")
    return done


async def _wait_for_new_records(
    consumer: Consumer, limit_s: float, *, bounded: bool
) -> list[tuple[Position, list[Record]]]:
    """The next records, also if they are not published yet. Raises as ``_iter_poll_timeouts`` does."""
    waits = _iter_poll_timeouts(limit_s)
    while not (some := await consumer.getchunks(timeout_s=next(waits), bounded=bounded)):
        pass
    return some


def _iter_poll_timeouts(limit_s: float) -> Iterator[float]:
    """The seconds of each short wait for a new record. Raises DeadlineError after ``limit_s``, and BrokenPipeError."""
    from logeion.client.errors import DeadlineError

    until = time.monotonic() + limit_s
    while not is_stdout_pipe_closed():
        if (left_s := until - time.monotonic()) <= 0:
            hint = "leave out --timeout to wait longer; if records are due, `logeion cluster health` may name the cause"
            raise DeadlineError(f"no record has come within {limit_s:g} s", hint)
        yield min(left_s, LOOK_AGAIN_S)
    raise BrokenPipeError


async def _poll_existing_records(
    consumer: Consumer, limit_s: float, *, bounded: bool
) -> list[tuple[Position, list[Record]]]:
    """The next records; none once all partitions are read to their ends. Raises DeadlineError after a stall."""
    from logeion.client.errors import DeadlineError

    waited_s = 0.0
    while True:
        left = _count_remaining_offsets(consumer)
        wait_s = limit_s - waited_s if waited_s else min(STALLED_S, limit_s)
        if (some := await consumer.getchunks(timeout_s=wait_s, bounded=bounded)) or consumer.finished:
            return some
        if _count_remaining_offsets(consumer) != left:
            waited_s = 0.0
            continue
        stalled = next(position for position in consumer.positions if not position.has_reached_stop_offset)
        what = f"offset {stalled.next_record} of {stalled.tp.topic}-{stalled.tp.partition}"
        hint = "`logeion cluster health` may name the cause"
        if waited_s or wait_s == limit_s:
            raise DeadlineError(f"{what} has not come within {limit_s:g} s", hint)
        waited_s = wait_s
        print_err(f"note: still waiting for {what}; {hint}")


async def _consume_in_group(
    cluster: Cluster,
    topics: Sequence[str],
    group: str,
    start: Start,
    isolation: Isolation,
    rack: str,
    lines: _Lines,
    left: int,
    limit_s: float,
) -> None:
    """Only records that were printed are committed. ``start`` applies where the group has no offset."""
    from logeion.client.aio.subscriber import Subscriber, to_topic_objects
    from logeion.client.positions import TopicPartition
    from logeion.wire.records import Record

    async with Subscriber(
        cluster,
        to_topic_objects(topics),
        group_id=group,
        config={"auto_offset_reset": "earliest"} if start.kind == "start" else None,
        isolation_level=isolation,
        client_rack=rack,
    ) as member:
        while left:
            waits = _iter_poll_timeouts(limit_s)
            while not (batch := member.ready_batch(min(left, member.max_records))):
                await member.fill(next(waits))
                if lines.needs_header:
                    await member.top_up(min(left, member.max_records))
            for tp, some in groupby(batch, lambda record: TopicPartition(record.topic, record.partition)):
                records = [Record(each.offset, each.timestamp_ms, each.key, each.value, each.headers) for each in some]
                _write_stdout(await lines.format_records(tp, records))
            member.finish()
            left -= len(batch)


def _count_remaining_offsets(consumer: Consumer) -> int:
    """The number of offsets from the positions to the ends of the partitions."""
    return sum(max(0, (position.stop_at or 0) - position.next_record) for position in consumer.positions)


def _check_start_offset_exists(consumer: Consumer, topic: str, start: Start) -> None:
    """Raises CliError for an offset that no partition has reached."""
    positions = consumer.positions
    if start.kind == "offset" and all(position.next_record < start.value for position in positions):
        ends = max(position.next_record for position in positions)
        raise CliError(
            f"offset {start.value} is past the end of all {len(positions)} partitions of {topic!r}: "
            f"the longest ends at {ends}",
            "--from -10 begins with the last ten records of each",
        )


def _write_stdout(lines: bytes) -> None:
    with translate_stdout_errors() as stdout:
        if hasattr(stdout, "buffer") and not stdout_is_terminal():
            stdout.buffer.write(lines)
        else:
            stdout.write(lines.decode(errors="backslashreplace"))
        stdout.flush()


def is_stdout_pipe_closed() -> bool:
    """Whether stdout is a pipe whose reader has gone. While no records arrive, no write would notice that."""
    try:
        watched = select.poll()
        watched.register(sys.stdout.fileno(), 0)
    except (AttributeError, OSError, ValueError):
        return False  # this system has no poll, or stdout is not a file
    return any(events & (select.POLLERR | select.POLLHUP) for _, events in watched.poll(0))


def parse_start_position(text: str) -> Start:
    """``start``, ``end``, an offset, ``-N`` or ``@TIME``. Raises click.UsageError."""
    from logeion.client.positions import Start

    if text in ("start", "end"):
        return Start(text)
    if text.startswith("@"):
        try:
            return Start("time", parse_timestamp_ms(text[1:]))
        except ValueError as cause:
            raise click.UsageError(
                f"--from {text!r}: {cause}; write @2026-11-01T12:30, or @ and milliseconds since 1970"
            ) from None
    if text.isdecimal():
        return Start("offset", int(text))
    if text.startswith("-") and text[1:].isdecimal():
        return Start("last", int(text[1:]))
    raise click.UsageError(f"--from {text!r}: write start, end, an offset, -N for the last N, or @TIME")
