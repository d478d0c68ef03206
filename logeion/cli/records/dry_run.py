"""``produce --dry-run``: reads all of the input, and shows what was guessed and the first records."""

from __future__ import annotations

from collections.abc import Sequence
from typing import IO, Any

from logeion.cli.kit.common import print_json
from logeion.cli.kit.terminal import print_err, print_out
from logeion.cli.records.csv_items import CsvItems
from logeion.cli.records.first_pass import prescan_input
from logeion.cli.records.items import ItemSource
from logeion.cli.records.record_json import Item
from logeion.wording import format_count

SHOWN = 5


def print_preview(topic: str, files: Sequence[IO[bytes]], items: ItemSource, as_json: bool) -> None:
    """Publishes nothing. Raises CliError for a bad record."""
    first: list[list[str | None]] = []
    settings = items.settings if isinstance(items, CsvItems) else []

    def collect_sample(item: Item) -> None:
        if len(first) < SHOWN:
            parts = items.last_row_unencoded() if isinstance(items, CsvItems) else (item.key, item.value)
            first.append([None if part is None else part.decode(errors="backslashreplace") for part in parts])

    try:
        records = prescan_input(files, items, collect_sample)
    finally:
        if not as_json:
            for of_file in settings:
                _print_detected_format(**of_file)
            for key, value in first:
                print_out(("" if key is None else f"{key} ") + (value or ""))
    for text in items.notes:
        print_err(f"note: {text}")
    if as_json:
        shown = [{"key": key, "value": value} for key, value in first]
        print_json({"topic": topic, "records": 0, "failed": 0, "checked": records, "files": settings, "first": shown})
    else:
        print_err(f"dry run: {format_count(records, 'record')} for {topic}; nothing is published")


def _print_detected_format(file: str, types: dict[str, str] | None = None, **found: Any) -> None:
    flags = " ".join(f"--{name.replace('_', '-')} {value!r}" for name, value in found.items() if value)
    print_out(f"{file or 'stdin'}: {flags}")
    if types:
        print_out("columns: " + ", ".join(f"{name} ({kind})" for name, kind in types.items()))
