"""The options by which ``consume`` and ``topic copy`` select records."""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from logeion.cli.kit.units import TIME_HELP, parse_time_option

if TYPE_CHECKING:
    from logeion.admin_api.selection import Selection
    from logeion.client.positions import Start

_OF_JSON_PATH = re.compile(r"^\$\.|\[[\d*]*\]")
# Python refuses to read a number with thousands of digits.
_NUMBER = re.compile(r"\d{1,100}")
_OPTIONS = (
    click.option(
        "--to", "end", metavar="end|N|@TIME",
        help="Where to stop in each partition: before offset N, or at the first record from that time on.",
    ),
    click.option("--since", metavar="TIME", help=f"Only records from this time on, {TIME_HELP}."),
    click.option("--until", metavar="TIME", help="Only records before this time."),
    click.option("-k", "--key", metavar="TEXT", help="Only records with exactly this key."),
    click.option("--contains", metavar="TEXT", help="Only records with this text in the key, the value or a header."),
    click.option("--field", metavar="PATH", help="Only values with this field, such as customer.id."),
    click.option("--equals", metavar="TEXT", help="Only values in which --field is this text or number."),
    click.option(
        "-p", "--partition", "partitions", type=click.IntRange(min=0), multiple=True,
        help="Read only this partition; may be repeated.",
    ),
)  # fmt: skip


class Wanted(NamedTuple):
    """The part of each partition to read, and the records to take of it. No ``partitions`` means all."""

    start: Start
    end: Start
    partitions: tuple[int, ...]
    selection: Selection


def from_option[F: Callable[..., Any]](default: str) -> Callable[[F], F]:
    """--from, with this default in its help."""
    return click.option(
        "--from", "begin", metavar="start|end|N|-N|@TIME",
        help="Where to begin: an offset N, the last N records of each partition, or the first record from a time on.  "
        f"[default: {default}]",
    )  # fmt: skip


def selection_options[F: Callable[..., Any]](command: F) -> F:
    """The options that ``parse_selection`` reads."""
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


def parse_selection(begin: str, given: dict[str, Any], *, committed: bool) -> Wanted:
    """``given`` has the values of ``selection_options``. Raises click.UsageError."""
    from logeion.admin_api.selection import DEPTH_MAX, Selection

    now_ms = time.time_ns() // 1_000_000
    to = "end" if given["end"] is None else given["end"]
    start, end = _parse_position("--from", begin, now_ms), _parse_position("--to", to, now_ms)
    since, until = (
        None if given[name] is None else parse_time_option(f"--{name}", given[name], now_ms)
        for name in ("since", "until")
    )
    if since is not None and until is not None and since >= until:
        raise click.UsageError(f"--since {given['since']} is not before --until {given['until']}")
    if start.kind == end.kind != "end" and start.value >= end.value:
        raise click.UsageError(f"--from {begin} is not before --to {to}; the record at --to is left out")
    field, contains = given["field"], given["contains"]
    if contains == "":
        raise click.UsageError("--contains is empty: give a text, or leave the option out")
    if field is None and given["equals"] is not None:
        raise click.UsageError("--equals needs --field, as in --field customer.id --equals 7")
    if field is not None and given["equals"] is None and "=" in field:
        path, _, value = field.partition("=")
        raise click.UsageError(f"--field {field!r}: write --field {path} --equals {value.lstrip('=')}")
    if field is not None and ("" in field.split(".") or _OF_JSON_PATH.search(field)):
        raise click.UsageError(f"--field {field!r}: write names and positions with dots between, as in items.0.price")
    if field is not None and field.count(".") >= DEPTH_MAX:
        raise click.UsageError(f"--field has more than {DEPTH_MAX} parts")
    selection = Selection(
        since_ms=since or None,
        until_ms=until,
        key=given["key"],
        contains=contains or "",
        field=field or "",
        equals=given["equals"],
        committed=committed,
    )
    return Wanted(start, end, given["partitions"], selection)


def _parse_position(option: str, text: str, now_ms: int) -> Start:
    from logeion.client.positions import Start

    if text.startswith("@"):
        return Start("time", parse_time_option(option, text, now_ms))
    if _NUMBER.fullmatch(text):
        return Start("offset", int(text))
    if text == "end":
        return Start(text)
    if option == "--to":
        raise click.UsageError(f"--to {text!r}: write end, an offset, or @TIME")
    if text == "start":
        return Start(text)
    if text.startswith("-") and _NUMBER.fullmatch(text[1:]):
        return Start("last", int(text[1:]))
    raise click.UsageError(f"--from {text!r}: write start, end, an offset, -N for the last N, or @TIME")
