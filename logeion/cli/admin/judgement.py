"""The judgement of a group or queue, as the text and the JSON of commands show it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from msgspec.structs import asdict

from logeion.cli.kit.common import print_table
from logeion.cli.kit.hints import format_cli_command, given_connection_flags
from logeion.cli.kit.terminal import print_err, print_out
from logeion.console.labels import Reader, format_labels
from logeion.findings.finding import Finding
from logeion.progress.verdict import Totals
from logeion.wording import format_age, format_count

Judged = Totals | Mapping[str, Any]

# Commands count the lag themselves.
_UNKNOWN = {name: value for name, value in asdict(Totals()).items() if name != "lag"}
_UNKNOWN_QUEUE = {
    name: value for name, value in _UNKNOWN.items() if name not in ("deleted_unread", "skipped", "rewound")
}


def select_fields(judged: Judged, reader: Reader = "group") -> dict[str, Any]:
    """The fields for JSON. Those that no node has told are unknown, as with Apache Kafka."""
    fields = asdict(judged) if isinstance(judged, Totals) else judged
    unknown = _UNKNOWN if reader == "group" else _UNKNOWN_QUEUE | {"dead_share": None}
    return {name: fields.get(name, default) for name, default in unknown.items()}


def print_judged_table(
    columns: Sequence[str],
    lines: Sequence[tuple[Sequence[object], Judged]],
    reader: Reader = "group",
    last: str = "state",
) -> None:
    """Print a table whose lines end with the age of the oldest unread record, and with the labels."""

    def format_cells(judged: Judged) -> tuple[str | None, str]:
        fields = select_fields(judged, reader)
        fields["delayed"] = None if isinstance(judged, Totals) else judged.get("delayed")
        return format_age(fields["lag_ms"]) if fields["lag_ms"] else None, format_labels(fields, reader)

    print_table([*columns, "age", last], [(*cells, *format_cells(judged)) for cells, judged in lines])


def format_time_left(judged: Judged) -> str:
    """The end of a headline, for a reader that has a lasting backlog."""
    fields = select_fields(judged)
    if fields["time_left_ms"] is None or (fields["activity"] == "reading" and not fields["trend"]):
        return ""
    limit = "disk space" if fields["by_disk"] else "retention.bytes" if fields["limit"] == "size" else "retention.ms"
    return f", {format_age(fields['time_left_ms'])} left by {limit}"


def print_findings(findings: Sequence[Finding], muted: int = 0, head: str = "NEEDS ATTENTION") -> None:
    """Print all findings, if there are any, and the number of the muted ones."""
    if findings:
        from logeion.cli.kit import screen
        from logeion.cli.kit.findings import format_findings

        print_out("")
        screen.print_screen_once(partial(format_findings, findings, len(findings), given_connection_flags(), head=head))
    if muted:
        print_err(f"{format_count(muted, 'muted finding')}: see `{format_cli_command('mute ls')}`")
