"""``logeion log``: reads a partition's files without a broker.

All commands but ``accept-cut`` and ``accept-loss`` only read, and can be used while the broker runs.
"""

from __future__ import annotations

import itertools
import shlex
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click
import msgspec

from logeion.actors.controller.storage import mark_vote_untrusted
from logeion.cli.kit.common import FAILED as FAILED_COMMAND
from logeion.cli.kit.common import NOT_FOUND, CliError, confirm_or_abort, output_option, print_json, yes_option
from logeion.cli.kit.paths import UserPath
from logeion.cli.kit.terminal import print_json_text, print_out
from logeion.log.checks.at_rest import LogAtRest
from logeion.log.checks.dump import dump_batches as dump_batches
from logeion.log.checks.verify import Report
from logeion.log.checks.verify import verify_log_directory as verify_directory
from logeion.log.config import LogConfig
from logeion.log.disk.files import Files
from logeion.log.disk.store import DamageError, Store
from logeion.log.formats.names import DAMAGED, FAILED, QUORUM_STATE
from logeion.log.log import Log
from logeion.log.repair import mending, refusals
from logeion.wire.errors import StorageError

ONE_PARTITION = "name the directory of one partition, such as ./logeion-data/orders-0"
_DIRECTORY = click.argument("directory", metavar="DIR", type=UserPath(path_type=Path))

_COLUMNS = (
    "segment",
    "position",
    "size",
    "base_offset",
    "last_offset",
    "count",
    "leader_epoch",
    "codec",
    "max_timestamp",
)


@click.group()
def log() -> None:
    """Read or repair a partition's log on disk. DIR is the partition's directory, such as ./logeion-data/orders-0."""


@log.command()
@_DIRECTORY
@output_option
@click.option("--records", is_flag=True, help="Show the records too, not only their batches.")
def dump(directory: Path, output: str, records: bool) -> None:
    """Print every batch of the log in DIR."""
    rows = _read_batch_rows(directory, records)
    damaged = False
    try:
        if output == "json":
            damaged = _print_batches_as_json(rows)
        else:
            damaged = _print_batches_as_table(rows, records)
    except StorageError as error:
        raise CliError(str(error), f"`{_format_verify_command(directory)}` finds all other damage") from error
    if damaged:
        raise CliError(f"{directory} is damaged", f"`{_format_verify_command(directory)}` lists all damage")


@log.command()
@_DIRECTORY
@output_option
def verify(directory: Path, output: str) -> None:
    """Check all files of the log in DIR.

    The check covers every CRC, the offsets, the indexes, the leader epochs, the snapshots and the checkpoints. The
    exit code is 0 if all is well, 1 if something is damaged, 3 if there is no log.

    A torn write that the next start can handle gets only a note.
    """
    _require_directory(directory)
    try:
        report = verify_directory(directory)
    except StorageError as error:
        code = NOT_FOUND if "no segment" in str(error) else FAILED_COMMAND
        raise CliError(str(error), ONE_PARTITION, code) from error
    if output == "json":
        print_json_text(msgspec.json.encode(report).decode())
    else:
        _print_report(report)
    if report.problems:
        first = report.problems[0]
        raise CliError(
            f"damaged places: {len(report.problems)}; the first: {first.path}: {first.what}",
            _repair_hint(directory),
        )


@log.command("accept-cut")
@_DIRECTORY
@yes_option
@output_option
def accept_cut(directory: Path, yes: bool, output: str) -> None:
    """Use the log in DIR again after a failed sync.

    Stop the broker first. New records whose sync failed are deleted; with flush=ack none of them was acknowledged.
    Records from before the log's last start stay. The newest segments are written again. Batches that no sync has
    confirmed are checked first, and the log ends before the first bad one. `logeion log verify` checks all batches.
    A voter of the metadata quorum votes again only after it has copied its log from the others.

    If the last synced record was lost, and this command then crashes, a new record may get that record's offset.
    """
    _require_directory(directory)
    marker = directory / FAILED
    if not marker.exists():
        raise CliError(
            f"no sync has failed in {directory} (there is no {marker})",
            f"`{_format_verify_command(directory)}` looks for other faults",
        )
    confirm_or_abort("Delete the records whose sync failed?", yes, unattended=False)
    try:
        # What is kept of a cut lies beside the directory, so "." does not do as its name.
        named = directory.resolve()
        if not (named / QUORUM_STATE).exists():
            _check_no_older_damage(LogAtRest(named))
        mark_vote_untrusted(named)
        opened = Log.open(named, LogConfig(), now_ms=time.time_ns() // 1_000_000, create=False, accept_cut=True)
        end = opened.end_offset
        opened.close()
    except StorageError as error:
        hint = "stop the broker if it runs" if isinstance(error.__cause__, BlockingIOError) else _repair_hint(directory)
        raise CliError(str(error), hint) from error
    if output == "json":
        print_json({"directory": str(directory), "end": end})
    else:
        print_out(f"the log in {directory} now ends at offset {end}")


def _check_no_older_damage(at_rest: LogAtRest) -> None:
    """A replica fetches again what it cuts. The only copy must not lose sound records behind older damage."""
    if not refusals.is_replicated(at_rest) and (hole := refusals.find_hole_in_acked_records(at_rest)) is not None:
        raise DamageError(f"{at_rest.store.file_path(str(hole))}; a cut there would delete acknowledged records")


@log.command("accept-loss")
@_DIRECTORY
@yes_option
@output_option
def accept_loss(directory: Path, yes: bool, output: str) -> None:
    """Give up the damaged records in DIR.

    Use it when the event replica.unrestored says that no replica has these records. All other records keep their
    offsets. The broker may run: it takes the log back at its next attempt to restore it.

    On a stopped node the command looks for damage itself. Use that if a start or accept-cut refuses the log.

    The old segments stay in DIR.cut; a later loss of the same segment goes to DIR.cut/2, and so on. If a segment's
    index is lost too, the records between two damaged places may be discarded with them.
    """
    _require_directory(directory)
    if (directory / QUORUM_STATE).exists():
        raise CliError(f"{directory} is a metadata log, which cannot have gaps", _repair_hint(directory))
    try:
        if not (directory / DAMAGED).exists():
            _require_damaged_log(directory.resolve())
        confirm_or_abort("Delete the damaged records for good?", yes, unattended=False)
        lost = mending.remove_damaged_batches(Store(Files(), str(directory.resolve())), LogConfig())
    except StorageError as error:
        raise CliError(str(error), "try again, or stop the broker first") from error
    if output == "json":
        print_json({"directory": str(directory), "lost": [{"start": gap.start, "end": gap.end} for gap in lost]})
    else:
        offsets = ", ".join(f"{gap.start} to {gap.end - 1}" for gap in lost if gap.end > gap.start)
        state = (
            f"still needs `{_format_log_command('accept-cut', directory)}`"
            if (directory / FAILED).exists()
            else "can be used again"
        )
        print_out(f"the log in {directory} {state}; lost offsets: {offsets or 'none'}")


def _require_damaged_log(directory: Path) -> None:
    """No node has marked this log. A node never looks at a log whose sync has failed."""
    from logeion.actors.launch.claim import StartError, check_access_and_detect_node

    at_rest, unmarked = LogAtRest(directory), f"no broker has found damage in {directory}"
    if FAILED not in at_rest.entries:
        try:
            node_runs = check_access_and_detect_node(directory.parent)
        except StartError as error:
            raise CliError(str(error), error.hint) from error
        if node_runs:
            raise CliError(
                unmarked, f"if `{_format_verify_command(directory)}` finds damage, stop the node and try again"
            )
        if refusals.is_replicated(at_rest) and not mending.find_unusable_auxiliary_files(at_rest.store):
            raise CliError(unmarked, "start the node, which restores damaged records from the other replicas")
    if not refusals.describe_first_damage(at_rest):
        hint = f"`{_format_verify_command(directory)}` looks for other faults"
        raise CliError(f"no record is damaged in {directory}", hint)


def _repair_hint(directory: Path) -> str:
    cut, loss = _format_log_command("accept-cut", directory), _format_log_command("accept-loss", directory)
    if (directory / QUORUM_STATE).exists():
        return "while the other voters have a leader, move this directory away and start the node"
    if (directory / FAILED).exists():
        return f"restore the directory from a replica; or run `{loss}` if files are damaged, and then `{cut}`"
    return f"a running node repairs the log from other replicas; without them, `{loss}` gives up what is damaged"


def _require_directory(directory: Path) -> None:
    if not directory.is_dir():
        raise CliError(f"there is no directory {directory}", ONE_PARTITION, NOT_FOUND)


def _read_batch_rows(directory: Path, records: bool) -> Iterator[dict[str, Any]]:
    _require_directory(directory)
    rows = dump_batches(directory, records=records)
    try:
        first = next(rows, None)
    except StorageError as error:
        raise CliError(str(error), ONE_PARTITION, NOT_FOUND) from error
    return itertools.chain([first] if first is not None else [], rows)


def _print_batches_as_json(rows: Iterator[dict[str, Any]]) -> bool:
    """Prints a JSON list row by row, because a log may not fit into memory. Returns whether anything is damaged."""
    damaged = False
    separator = "["
    for row in rows:
        damaged |= _row_reports_damage(row)
        print_json_text(separator + msgspec.json.encode(row).decode(), nl=False)
        separator = ",\n "
    print_json_text("[]" if separator == "[" else "]")
    return damaged


def _print_batches_as_table(rows: Iterator[dict[str, Any]], records: bool) -> bool:
    damaged = False
    print_out(" ".join(f"{name:>14}" for name in _COLUMNS))
    for row in rows:
        if "base_offset" in row:
            print_out(" ".join(f"{row[name]:>14}" for name in _COLUMNS))
        if row.get("transactional"):
            what = f"{row['marker']} by coordinator epoch {row['coordinator_epoch']}" if "marker" in row else "records"
            print_out(f"    transaction of producer {row['producer_id']} epoch {row['producer_epoch']}: {what}")
        for record in row.get("records", ()) if records and "marker" not in row else ():
            print_out(f"    {record['offset']} @{record['timestamp']} {record['key']!r}: {record['value']!r}")
        if "error" in row:
            damaged |= _row_reports_damage(row)
            print_out(f"    byte {row['position']} of segment {row['segment']}: {row['error']}")
    return damaged


def _row_reports_damage(row: dict[str, Any]) -> bool:
    # An incomplete batch at the end is a write in progress, or the next start removes it.
    return "error" in row and not row["error"].endswith(": torn")


def _print_report(report: Report) -> None:
    print_out(
        f"{report.directory}: offsets {report.start_offset} to {report.end_offset}, {report.records} records in "
        f"{report.batches} batches, {report.segments} segments, {report.bytes} bytes"
    )
    for note in report.notes:
        print_out(f"note: {note}")
    for problem in report.problems:
        where = "" if problem.position < 0 else f" byte {problem.position}"
        print_out(f"damaged: {problem.path}{where}: {problem.what}")


def _format_verify_command(directory: Path) -> str:
    return _format_log_command("verify", directory)


def _format_log_command(verb: str, directory: Path) -> str:
    return shlex.join(["logeion", "log", verb, str(directory)])
