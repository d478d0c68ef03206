"""``logeion consume``: prints the records of topics to stdout."""

from __future__ import annotations

import contextlib
import math
import select
import sys
import time
from collections import defaultdict, deque
from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import TYPE_CHECKING, Any, Literal

import click
from click.core import ParameterSource

from logeion.cli.kit.common import TIMEOUT, CliError, connection_options, run_with_cluster_client
from logeion.cli.kit.progress import ProgressBar
from logeion.cli.kit.registry import registry_url_option
from logeion.cli.kit.terminal import print_err, stdout_is_terminal, translate_stdout_errors
from logeion.cli.records.csv_options import parse_column_names, parse_separator
from logeion.cli.records.selection_options import from_option, parse_selection, selection_options

if TYPE_CHECKING:
    from logeion.admin_api.selection import Selection
    from logeion.cli.records.record_format import BatchPrinter
    from logeion.cli.records.selected import Matcher
    from logeion.client.consumer.consumer import Consumer
    from logeion.client.net.cluster import Cluster
    from logeion.client.positions import Position, Start, TopicPartition
    from logeion.wire.records import Record

LOOK_AGAIN_S = 0.5
# The consumer retries without end. A note says so if records that exist have not come for this time.
STALLED_S = 10.0
# A long search would only fill larger buffers. The price is a limit of 1 MiB for each round trip to a node.
SEARCH_SIZES: dict[str, Any] = {"fetch_max_bytes": 2**20, "buffer_bytes": 2 * 2**20}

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
@from_option("start; end with --follow")
@selection_options
@click.option("--tail", type=click.IntRange(min=1), metavar="N", help="Print the newest N records, sorted by time.")
@click.option("-n", "--count", type=click.IntRange(min=1), help="Stop after this many records.")
@click.option("-f", "--follow", is_flag=True, help="Wait for new records at the end.")
@click.option(
    "-g", "--group", help="Read as a member of this group: go on from its offsets, commit, and wait for more."
)
@click.option(
    "--committed/--uncommitted", default=True, show_default=True,
    help="Whether to leave out the records of open and aborted transactions.",
)  # fmt: skip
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
    tail: int | None,
    count: int | None,
    follow: bool,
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
    **selecting: Any,
) -> None:
    """Print the records of topics: each value on a line; with -o json an object for each record; or as CSV.

    Keys and values that name a schema of the registry are printed as JSON. The command fails if no record comes
    within --timeout. With --follow or --group it waits without a limit, unless you give --timeout.

    Only committed records are printed. On its way to the end, the command waits for the transactions that were open at
    its start. It names one that takes long, and fails after --timeout.

    After a timeout, a member of a group commits and leaves, which takes up to 5 seconds more in an outage. --from N
    begins at that offset in each partition that has it. A format also takes %s for the value, and %%. The length of a
    missing key or value is -1.

    A record must pass all filters. A TIME such as 90s, 1h or 7d counts back from now. --tail takes the last N matches
    of each partition, and prints the newest N of them.
    """
    begins_at_end = follow and group is None and tail is None and selecting["since"] is None
    wanted = parse_selection(
        begin if begin is not None else "end" if begins_at_end else "start", selecting, committed=committed
    )
    start, selection = wanted.start, wanted.selection
    if group is not None and (wanted.partitions or start.kind not in ("start", "end") or wanted.end.kind != "end"):
        raise click.UsageError("with --group the group chooses partitions and offsets; `logeion group reset` moves it")
    if group is not None and (tail or selection.has_filter):
        raise click.UsageError("--group would commit the records that --tail or a filter leaves out: leave one out")
    if follow and (wanted.end.kind != "end" or selection.until_ms is not None):
        raise click.UsageError("--follow has no end: leave out either it, or --to and --until")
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
        from logeion.cli.records.selected import Matcher, assign_wanted_ranges
        from logeion.client.consumer.consumer import Consumer

        matcher = Matcher(selection, None if raw else cluster)
        lines = _Lines(printer, matcher, count or sys.maxsize, needs_header=output == "csv")
        for topic in topics:
            await require_topic(cluster, topic)
        if group is not None:
            await _consume_in_group(cluster, topics, group, start, isolation, rack, lines, limit_s)
        else:
            # A smaller fetch would give the header of CSV fewer records to take its fields from.
            sizes = SEARCH_SIZES if selection.has_filter and tail is None and not lines.needs_header else {}
            # Only an answer shows an open transaction, so several must fit into the timeout.
            wait_ms = round(1000 * min(LOOK_AGAIN_S, limit_s / 10))
            async with Consumer(
                cluster,
                auto_offset_reset="earliest",
                isolation_level=isolation,
                client_rack=rack,
                fetch_max_wait_ms=wait_ms,
                **sizes,
            ) as consumer:
                consumer.transactions.limit_s = limit_s
                await assign_wanted_ranges(consumer, topics, wanted, to_end=not follow or tail is not None)
                if tail is not None:
                    await _print_newest_records(consumer, selection, tail, lines, timeout_s)
                    for position in consumer.positions if follow else ():
                        consumer.place(position.tp, position.next_record)
                if lines.left and (follow or tail is None):
                    await _consume_and_print_records(consumer, follow, selection.has_filter, lines, limit_s)
            if not lines.printed and selection.has_filter:
                print_err(f"note: no record of {', '.join(topics)!r} matches")
            elif not lines.printed and begin and start.kind == "time" and wanted.end.kind == "end":
                print_err(f"note: {', '.join(topics)!r} has no record from {begin.removeprefix('@')} or later")

    async def consume_or_explain(cluster: Cluster) -> None:
        from logeion.client.errors import OpenTransactionError

        try:
            await consume_and_print(cluster)
        except OpenTransactionError as error:
            hint = "--timeout SECONDS waits longer; --uncommitted also prints open and aborted transactions"
            raise CliError(f"the output is incomplete: {error.message}", hint, TIMEOUT) from error

    with translate_stdout_errors():
        pass  # reports a closed stdout before anything is read
    run_with_cluster_client(bootstrap, timeout_s, consume_or_explain)


class _Lines:
    """Prints up to ``most`` records."""

    def __init__(self, printer: BatchPrinter, matcher: Matcher, most: int, *, needs_header: bool) -> None:
        # The first records give the header of CSV, so they are a whole fetch. Later ones come in small pieces.
        self.needs_header = needs_header
        self.matcher = matcher
        self.printed, self.left = 0, most
        self._printer = printer

    async def print_records(self, tp: TopicPartition, records: Sequence[Record]) -> None:
        if records := records[: self.left]:
            if printed := self._printer(tp, await self.matcher.decode_records(tp, records)):
                self.needs_header = False
            _write_stdout(printed)
            self.printed += len(records)
            self.left -= len(records)


def _make_record_formatter(form: str | None, output: str) -> BatchPrinter:
    from logeion.cli.records.record_format import printer_for_format, printer_for_output

    if form is not None and output != "table":
        raise click.UsageError(f"--format and -o {output} both say how to print: leave one out")
    if form is None:
        return printer_for_output(output, stdout_is_terminal())
    try:
        return printer_for_format(form, stdout_is_terminal())
    except ValueError as cause:
        raise click.UsageError(f"--format: {cause}") from None


async def _consume_and_print_records(
    consumer: Consumer, follow: bool, searches: bool, lines: _Lines, limit_s: float
) -> None:
    on_terminal = stdout_is_terminal()
    total = _count_remaining_offsets(consumer) if not follow and (searches or not on_terminal) else 0
    counts_records = not searches and lines.left < total
    with contextlib.ExitStack() as bars:
        progress = bars.enter_context(ProgressBar(lines.left if counts_records else total))
        while some := await (_wait_for_new_records if follow else _poll_existing_records)(
            consumer, limit_s, bounded=not lines.needs_header
        ):
            for position, records in some:
                selected = await lines.matcher.select_records(position.tp, records)
                if selected and on_terminal:
                    # The bar makes room for the records, and comes back after a while without any.
                    bars.close()
                    progress = bars.enter_context(ProgressBar(total))
                await lines.print_records(position.tp, selected)
                if not lines.left:
                    return
            done = lines.printed if counts_records else total - _count_remaining_offsets(consumer)
            progress.update(done, f"{lines.printed:,} {'found' if searches else 'records'}")


async def _print_newest_records(
    consumer: Consumer, selection: Selection, count: int, lines: _Lines, limit_s: float
) -> None:
    """Takes the last ``count`` matches of each partition, and prints the newest ``count`` of them."""
    if not selection.has_filter:
        spans = {position.tp: (position.next_record, position.stop_at or 0) for position in consumer.positions}
        for tp, offset in (await consumer.offsets_of_last_records(spans, count)).items():
            consumer.place(tp, offset, spans[tp][1])
    lasts: dict[TopicPartition, deque[Record]] = defaultdict(lambda: deque(maxlen=min(count, sys.maxsize)))
    total = _count_remaining_offsets(consumer)
    with ProgressBar(total) as progress:
        while some := await _poll_existing_records(consumer, limit_s, bounded=True):
            for position, records in some:
                lasts[position.tp] += (await lines.matcher.select_records(position.tp, records))[-count:]
            progress.update(total - _count_remaining_offsets(consumer), "searching")
    rows = [(tp, record) for tp, kept in lasts.items() for record in kept]
    rows = sorted(rows, key=lambda row: (row[1].timestamp, row[0], row[1].offset))[-count:][: lines.left]
    if lines.needs_header and rows:
        # The header of CSV needs the fields of all records, and its rows name no partition.
        await lines.print_records(rows[0][0], [record for _, record in rows])
    else:
        for tp, run in groupby(rows, lambda row: row[0]):
            await lines.print_records(tp, [record for _, record in run])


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
    from logeion.client import clock
    from logeion.client.errors import DeadlineError

    waited_s = 0.0
    while True:
        left, began = _count_remaining_offsets(consumer), clock.now()
        wait_s = limit_s - waited_s if waited_s else min(STALLED_S, limit_s)
        if (some := await consumer.getchunks(timeout_s=wait_s, bounded=bounded)) or consumer.finished:
            return some
        # The consumer itself limits a wait for a transaction.
        unread = (at for at in consumer.positions if not at.has_reached_stop_offset)
        stalled = next((at for at in unread if not consumer.transactions.is_confirmed_since(at.tp, began)), None)
        if stalled is None or _count_remaining_offsets(consumer) != left:
            waited_s = 0.0
            continue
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
        auto_offset_reset="earliest" if start.kind == "start" else "latest",
        isolation_level=isolation,
        client_rack=rack,
    ) as member:
        if start.kind == "end":
            member.reader.use_default_resets()  # a group that retention has overtaken must not skip what is left
        while lines.left:
            waits = _iter_poll_timeouts(limit_s)
            while not (batch := member.ready_batch(min(lines.left, member.max_records))):
                await member.fill(next(waits))
                if lines.needs_header:
                    await member.top_up(min(lines.left, member.max_records))
            for tp, some in groupby(batch, lambda record: TopicPartition(record.topic, record.partition)):
                records = [Record(each.offset, each.timestamp_ms, each.key, each.value, each.headers) for each in some]
                await lines.print_records(tp, records)
            member.finish()


def _count_remaining_offsets(consumer: Consumer) -> int:
    """The number of offsets from the positions to the ends of the partitions."""
    return sum(max(0, (position.stop_at or 0) - position.next_record) for position in consumer.positions)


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
    except AttributeError, OSError, ValueError:
        return False  # this system has no poll, or stdout is not a file
    return any(events & (select.POLLERR | select.POLLHUP) for _, events in watched.poll(0))
