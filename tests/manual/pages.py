"""The steps that a page asks of its reader, taken from its Markdown.

- A block whose first line is ``# NAME`` is a file. With ``# NAME, at the end`` it is appended to that file.
- A ``console`` block has commands, each with its whole output. pip's output is not shown.
- A command with the comment ``# keeps running`` gets its own terminal. The lines below it are a part of its output.
- After ``$ logeion shell``, each line with the prompt ``logeion>`` is piped into that shell.
- A ``text`` block has lines that one of these commands prints later.
- ``<!-- Ctrl-C -->`` stops the newest of these commands.
- A ``sh`` block has make targets, which `make matrix` runs in a fresh clone.

In an output, "…" stands for any text. Durations, megabytes and the widths of columns may differ.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from typing import NamedTuple

STEP = re.compile(r"^```(\w*)\n(.*?)^```|<!-- Ctrl-C -->", re.MULTILINE | re.DOTALL)
FILE_NAME = re.compile(r"# ([\w/]+\.\w+)(, at the end)?\n")
ANSI = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]")
MEASURED = re.compile(r"\b[\d.]+ ?(ms|s|MB)\b( \(\d:\d\d:\d\d\))?")


class File(NamedTuple):
    name: str
    text: str
    append: bool


class Command(NamedTuple):
    line: str
    output: str


class LaterOutput(NamedTuple):
    output: str


class CtrlC:
    pass


Step = File | Command | LaterOutput | CtrlC


def steps(page: str) -> Iterator[Step]:
    """Raises ValueError for a block that no test would run."""
    for language, text in STEP.findall(page):
        if not text:
            yield CtrlC()
        elif language == "console" and text.startswith("$ logeion shell\nlogeion> "):
            for example in text.split("\nlogeion> ")[1:]:
                line, _, output = example.partition("\n")
                yield Command(f"logeion shell <<< {shlex.quote(line)}", output)
        elif language == "console" and text.startswith("$ "):
            for example in re.split(r"^\$ ", text, flags=re.MULTILINE)[1:]:
                yield Command(*example.split("\n", 1))
        elif language == "text":
            yield LaterOutput(text)
        elif named := FILE_NAME.match(text):
            yield File(named[1], text, bool(named[2]))
        elif language != "sh" or not re.fullmatch(r"(make (demo|test) +#.*\n)+", text):
            raise ValueError(f"this block is neither a named file nor a console session:\n{text}")


def is_all_of(expected: str, screen: str) -> bool:
    wanted, shown = _lines(expected), _lines(screen)
    return len(wanted) == len(shown) and all(map(_fits, wanted, shown, strict=False))


def is_part_of(expected: str, screen: str) -> bool:
    """In any order, because partitions and processes have none."""
    wanted, shown = _lines(expected), _lines(screen)
    return all(sum(_fits(pattern, line) for line in shown) >= wanted.count(pattern) for pattern in wanted)


def _lines(text: str) -> list[str]:
    plain = MEASURED.sub("(measured)", ANSI.sub("", text))
    return [" ".join(line.split()) for line in plain.splitlines() if line.strip()]


def _fits(pattern: str, line: str) -> bool:
    return re.fullmatch(".*".join(map(re.escape, pattern.split("…"))), line) is not None
