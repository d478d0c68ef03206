"""``produce --dry-run``: reads all of the input, and shows what was guessed and the first records."""

from __future__ import annotations

from collections.abc import Sequence
from typing import IO, Any

from logeion.cli.kit.common import count, print_json
from logeion.cli.kit.terminal import note, say
from logeion.cli.records.csv_items import CsvItems
from logeion.cli.records.first_pass import first_pass
from logeion.cli.records.items import ItemSource
from logeion.cli.records.record_json import Item

SHOWN = 5


def show(topic: str, files: Sequence[IO[bytes]], items: ItemSource, as_json: bool) -> None:
    """Publishes nothing. Raises CliError for a bad record."""
    first: list[list[str | None]] = []
    settings = items.settings if isinstance(items, CsvItems) else []

    def keep(item: Item) -> None:
        if len(first) < SHOWN:
            parts = items.readable() if isinstance(items, CsvItems) else (item.key, item.value)
            first.append([None if part is None else part.decode(errors="backslashreplace") for part in parts])

    try:
        records = first_pass(files, items, keep).records
    finally:
        if not as_json:
            for of_file in settings:
                _describe(**of_file)
            for key, value in first:
                say(("" if key is None else f"{key} ") + (value or ""))
    for text in items.notes:
        note(f"note: {text}")
    if as_json:
        shown = [{"key": key, "value": value} for key, value in first]
        print_json({"topic": topic, "records": 0, "failed": 0, "checked": records, "files": settings, "first": shown})
    else:
        note(f"dry run: {count(records, 'record')} for {topic}; nothing is published")


def _describe(file: str, types: dict[str, str] | None = None, **found: Any) -> None:
    flags = " ".join(f"--{name.replace('_', '-')} {value!r}" for name, value in found.items() if value)
    say(f"{file or 'stdin'}: {flags}")
    if types:
        say("columns: " + ", ".join(f"{name} ({kind})" for name, kind in types.items()))
