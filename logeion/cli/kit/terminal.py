"""Output for the terminal: escapes control characters in foreign text, and writes notes to stderr."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NoReturn, TextIO

import click

# Control characters (C0 except tab and line feed, DEL, C1) can start terminal commands. The other characters here break
# lines or change the direction of writing, so that a text looks like another one.
_ACTING = "\x00-\x08\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028\u2029\u202a-\u202e\u2066-\u2069"
ACTING = re.compile(f"[{_ACTING}]")
ACTING_IN_LINE = re.compile(f"[{_ACTING}\t\n]")
LINE_ENDS = re.compile("[\r\n]")


def stdout_is_terminal() -> bool:
    """Whether stdout is a terminal."""
    return sys.stdout is not None and sys.stdout.isatty()


def stdin_is_terminal() -> bool:
    """Whether stdin is a terminal, so that the command can ask questions."""
    return sys.stdin is not None and sys.stdin.isatty()


def stderr_is_terminal() -> bool:
    """Whether stderr is a terminal, so that progress can be shown there."""
    return sys.stderr is not None and sys.stderr.isatty()


def escape_control_chars(text: str, acting: re.Pattern[str] = ACTING) -> str:
    """The text with each character in ``acting`` replaced by its escape, such as ``\\x1b``."""
    return acting.sub(_escape_match, text)


def escape_to_single_line(text: str) -> str:
    """Like ``escape_control_chars``, but also for tabs and line feeds, so the text stays in its line and column."""
    return escape_control_chars(text, ACTING_IN_LINE)


def escape_json_for_terminal(text: str) -> str:
    """The same JSON with the characters that act on a terminal written as JSON escapes."""
    return ACTING.sub(lambda found: f"\\u{ord(found[0]):04x}", text)


def _escape_match(found: re.Match[str]) -> str:
    return found[0].encode("unicode_escape").decode("ascii")


def print_out(text: str) -> None:
    """Writes a line to stdout. Raises OutputError."""
    if sys.stdout is not None:
        with translate_stdout_errors():
            click.echo(escape_to_single_line(text) if stdout_is_terminal() else text)


def print_json_text(text: str, *, nl: bool = True) -> None:
    """Writes JSON, or a part of it, to stdout. Raises OutputError."""
    with translate_stdout_errors():
        click.echo(escape_json_for_terminal(text) if stdout_is_terminal() else text, nl=nl)


def print_err(text: str) -> None:
    """Writes a line to stderr, apart from the command's output."""
    click.echo(escape_to_single_line(text), err=True)


class OutputError(Exception):
    """Stdout cannot be written: its disk is full, for example, or it was closed from the start."""


@contextmanager
def translate_stdout_errors() -> Iterator[TextIO]:
    """Wraps all writing to stdout, so that its errors can be told from other OSErrors.

    Raises OutputError, or BrokenPipeError if the reader of a pipe has gone.
    """
    if sys.stdout is None:
        raise OutputError("stdout is closed: the output cannot be written")
    try:
        yield sys.stdout
    except BrokenPipeError:
        # Raised anew without its errno: click would recognise that and exit with 1, although nothing has failed.
        raise BrokenPipeError("the reader of stdout has gone") from None
    except OSError as cause:
        raise OutputError(f"cannot write to stdout: {cause.strerror}") from cause


def escape_unencodable_output() -> None:
    """Has stdout and stderr escape the characters that their encoding lacks, instead of raising an error."""
    for stream in (sys.stdout, sys.stderr):
        change: Callable[..., None] | None = getattr(stream, "reconfigure", None)
        if change is not None:
            change(errors="backslashreplace")


def flush_stdout() -> None:
    """Flushes stdout. Raises OutputError, BrokenPipeError."""
    if sys.stdout is not None:
        with translate_stdout_errors() as stdout:
            stdout.flush()


def exit_discarding_stdout(code: int) -> NoReturn:
    """Exits although stdout cannot be written. Python flushes the rest to /dev/null, so that it reports no error."""
    null = os.open(os.devnull, os.O_WRONLY)
    os.dup2(null, 1)
    raise SystemExit(code)
