"""Columns that fit the terminal, and the full screen of ``tree -w``, ``top`` and the shell's ``watch``."""

from __future__ import annotations

import contextlib
import os
import select
import sys
import time
from collections.abc import Callable, Iterator, Sequence

from rich.console import Console, Group
from rich.control import Control
from rich.text import Text

from logeion.cli.kit.common import CliError
from logeion.cli.kit.terminal import (
    escape_to_single_line,
    print_out,
    stdin_is_terminal,
    stdout_is_terminal,
    translate_stdout_errors,
)

Picture = Callable[[int, int], list[Text]]
"""The lines for a screen of this width and height."""

UNLIMITED = 10_000
# How often the size of the terminal is looked at.
LOOK_S = 0.1
# The lines by which a key scrolls.
_SCROLLS = {b"j": 1, b"[B": 1, b"OB": 1, b"k": -1, b"[A": -1, b"OA": -1, b" ": 20, b"[6~": 20, b"[5~": -20}


def escaped_text_cell(value: object, style: str = "") -> Text:
    """Any value as text that cannot steer a terminal; nothing for None."""
    return Text("" if value is None else escape_to_single_line(str(value)), style)


def align_columns(heads: Sequence[str], rows: Sequence[Sequence[Text]], first_max: int = UNLIMITED) -> list[Text]:
    """The heads and the rows, aligned. A head that begins with ``>`` marks a column of numbers."""
    table = [[Text(head.lstrip(">"), "bold") for head in heads], *([cell.copy() for cell in row] for row in rows)]
    for row in table:
        if row[0].cell_len > first_max:
            # Names differ most at their ends.
            row[0] = row[0][: first_max - 9] + "…" + row[0][-8:]
    for number, head in enumerate(heads):
        width = max(row[number].cell_len for row in table)
        for row in table:
            row[number].align("right" if head.startswith(">") else "left", width)
    lines = [Text("  ").join(row) for row in table]
    for line in lines:
        line.rstrip()
    return lines


def print_screen_once(picture: Picture) -> None:
    """Print the picture once. A pipe gets whole lines without colours."""
    if not stdout_is_terminal():
        for line in picture(UNLIMITED, UNLIMITED):
            print_out(line.plain)
        return
    console = Console(highlight=False)
    with translate_stdout_errors():
        console.print(Text("\n").join(picture(console.width, UNLIMITED)), soft_wrap=True)


def repeat_at_interval(once: Callable[[], object], interval_s: float) -> None:
    """Call ``once`` at this interval, until Ctrl-C."""
    while True:
        due = time.monotonic() + interval_s
        once()
        time.sleep(max(0.0, due - time.monotonic()))


def show_refreshing_screen(title: str, fetch: Callable[[], Picture], interval_s: float) -> None:
    """Show a new picture at this interval, until q or Ctrl-C. Only the first ``fetch`` may end it with a CliError."""
    if not stdout_is_terminal():
        repeat_at_interval(lambda: print_screen_once(fetch()), interval_s)
        return
    console = Console(highlight=False, file=sys.stdout)
    picture, status, top = fetch(), _status_line(title), 0
    due = time.monotonic() + interval_s
    with contextlib.suppress(KeyboardInterrupt), _cbreak_mode(), console.screen() as screen:
        while True:
            lines, top = _render_frame(picture, status, top, *console.size)
            console.control(Control.home())
            screen.update(Group(*lines))
            keys = _wait_for_key_or_resize(console, due)
            if b"q" in keys:
                return
            top += sum(keys.count(key) * step for key, step in _SCROLLS.items())
            if time.monotonic() >= due:
                began = time.monotonic()
                try:
                    picture, status = fetch(), _status_line(title)
                except CliError as error:
                    status = escaped_text_cell(f" OUT OF DATE: {error.message}", "white on red")
                due = max(began + interval_s, time.monotonic() + LOOK_S)


def _status_line(title: str) -> Text:
    return escaped_text_cell(f" {time.strftime('%H:%M:%S')}  {title}", "reverse")


def _render_frame(picture: Picture, status: Text, top: int, width: int, height: int) -> tuple[list[Text], int]:
    """The lines of the screen, and the number of the picture's line that comes first."""
    room = max(1, height - 1)
    lines = picture(width, room)
    top = max(0, min(top, len(lines) - room))
    keys = (f"  {top + 1}-{top + room} of {len(lines)}, ↑↓ scroll" if len(lines) > room else "") + "  q quits "
    bar = status.copy()
    bar.truncate(max(1, width - len(keys)), overflow="ellipsis", pad=True)
    shown = [*(line.copy() for line in lines[top : top + room]), *[Text()] * (room - len(lines)), bar + keys]
    for line in shown:
        line.truncate(width, overflow="ellipsis")
    return shown, top


def _wait_for_key_or_resize(console: Console, due: float) -> bytes:
    """Wait for keys, for another size of the terminal, or until ``due``."""
    size = console.size
    while console.size == size and (left := due - time.monotonic()) > 0:
        if select.select([sys.stdin] if stdin_is_terminal() else [], [], [], min(left, LOOK_S))[0]:
            return os.read(sys.stdin.fileno(), 256) or b"q"
    return b""


@contextlib.contextmanager
def _cbreak_mode() -> Iterator[None]:
    import termios
    import tty

    with contextlib.ExitStack() as undo:
        if stdin_is_terminal():
            undo.callback(termios.tcsetattr, sys.stdin, termios.TCSADRAIN, termios.tcgetattr(sys.stdin))
            tty.setcbreak(sys.stdin)
        yield
