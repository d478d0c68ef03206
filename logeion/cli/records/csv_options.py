"""The flags for CSV. Those of ``produce`` are the fields of ``logeion.csv.Options``."""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, tzinfo
from typing import TYPE_CHECKING, Any

import click

if TYPE_CHECKING:
    from logeion.csv import Options


def parse_separator(context: click.Context, option: click.Parameter, text: str | None) -> str | None:
    """A separator of cells."""
    if text is None:
        return None
    from logeion.csv.options import check_separator

    text = "\t" if text in (r"\t", "tab") else text
    try:
        check_separator(text)
    except ValueError as cause:
        raise click.BadParameter(str(cause)) from None
    return text


def parse_column_names(context: click.Context, option: click.Parameter, text: str | None) -> tuple[str, ...]:
    """Names between commas. One with a comma stands in quotes."""
    if text is None:
        return ()
    import csv

    return tuple(name.strip() for row in csv.reader(text.splitlines(), skipinitialspace=True) for name in row)


def _parse_column_types(context: click.Context, option: click.Parameter, texts: tuple[str, ...]) -> dict[str, str]:
    types = {}
    for text in texts:
        name, _, kind = text.rpartition("=")
        if not name or "=" in name:
            raise click.BadParameter(f"{text!r}: write COLUMN=TYPE, with one --type for each column")
        types[name] = kind
    return types


def _parse_time_zone(context: click.Context, option: click.Parameter, text: str | None) -> tzinfo | None:
    if text is None:
        return None
    from zoneinfo import ZoneInfo

    try:
        return UTC if text == "UTC" else ZoneInfo(text)
    except KeyError, ValueError, OSError:
        raise click.BadParameter(f"this system knows no zone {text!r}; write one like Europe/Berlin") from None


_OPTIONS = (
    click.option("--key-column", metavar="NAME", help="CSV: this column is the key. It stays in the value too."),
    click.option(
        "--type", "types", multiple=True, metavar="COLUMN=TYPE", callback=_parse_column_types,
        help="CSV: integer, number, boolean, date, time, datetime, timestamp, json or text; may be repeated.  "
        "[default: by --subject, else text]",
    ),
    click.option("--separator", metavar="CHAR", callback=parse_separator, help=r"CSV: such as ';' or '\t'."),
    click.option("--decimal", type=click.Choice([".", ","]), help="CSV: the decimal mark."),
    click.option("--date-order", type=click.Choice(["dmy", "mdy", "ymd"]), help="CSV: how to read 01/02/2030."),
    click.option(
        "--first-year", type=int, metavar="YEAR", help="CSV: the earliest year that two digits mean.  [default: 1969]"
    ),
    click.option(
        "--null", "nulls", multiple=True, metavar="WORD", help="CSV: this word means no value; may be repeated."
    ),
    click.option(
        "--time-zone", metavar="ZONE", callback=_parse_time_zone, help="CSV: the zone of timestamps that name none."
    ),
    click.option("--header-row", type=click.IntRange(min=1), metavar="N", help="CSV: the row with the columns' names."),
    click.option(
        "--columns", metavar="A,B,…", callback=parse_column_names,
        help="CSV: the names for a file without a header; with --header-row, in place of its names.",
    ),
    click.option(
        "--skip-row", "skip_rows", type=click.IntRange(min=1), multiple=True, metavar="N",
        help="CSV: leave this row out; may be repeated.",
    ),
    click.option(
        "--skip-column", "skip_columns", multiple=True, metavar="NAME",
        help="CSV: leave this column out; may be repeated.",
    ),
    click.option("--totals", type=click.Choice(["skip", "keep"]), help="CSV: what to do with rows of totals."),
    click.option("--pad-rows", is_flag=True, help="CSV: add empty cells to rows that are too short."),
    click.option("--no-quotes", is_flag=True, help='CSV: " is an ordinary character.'),
)  # fmt: skip


def csv_options[F: Callable[..., Any]](command: F) -> F:
    """The flags of ``produce --input csv``."""
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


def build_reader_options(is_csv: bool, encoding: str | None, given: dict[str, Any]) -> Options | None:
    """The values of these flags as the reader's options; None for other input. Raises a usage error."""
    if not is_csv:
        for parameter in click.get_current_context().command.params:
            if given.get(parameter.name or ""):
                raise click.UsageError(f"{parameter.opts[0]} needs --input csv")
        return None
    import csv

    from logeion.csv import Options
    from logeion.csv.text import ROW_MAX

    csv.field_size_limit(ROW_MAX)
    try:
        return Options(encoding=encoding, **given)
    except ValueError as cause:
        raise click.UsageError(str(cause)) from None
