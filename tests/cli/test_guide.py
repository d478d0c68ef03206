"""The examples of docs/use/cli.md, typed at a terminal as they stand there."""

from __future__ import annotations

import os
import re
import sys
from pathlib import Path

import pytest

from tests.cli.terminals import Session
from tests.harness.broker import running_broker

PAGE = Path(__file__).parents[2] / "docs/use/cli.md"
ANSI = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]")


def examples(page: str) -> list[tuple[str, str]]:
    """(command, what it prints), in order."""
    blocks = re.findall(r"^```console\n(.*?)^```", page, re.DOTALL | re.MULTILINE)
    return [
        (command, output)
        for block in blocks
        for command, _, output in (
            example.partition("\n") for example in re.split(r"^\$ ", block, flags=re.MULTILINE)[1:]
        )
    ]


def as_lines(text: str) -> list[str]:
    return [line.rstrip() for line in ANSI.sub("", text).splitlines() if line.strip()]


def check_examples(found: list[tuple[str, str]], folder: Path, environment: dict[str, str]) -> None:
    """Types each command in this folder. "…" in what a command should print stands for any text."""
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    environment = environment | {"PATH": path, "COLUMNS": "200", "NO_COLOR": "1"}
    other = []
    for command, expected in found:
        session = Session(command=["bash", "-c", command], env=environment, cwd=folder)
        try:
            session.ends()
            shown = as_lines(session.shown)
        finally:
            session.close()
        wanted = [".*".join(map(re.escape, line.split("…"))) for line in as_lines(expected)]
        if len(shown) != len(wanted) or not all(map(re.fullmatch, wanted, shown)):
            other.append("\n".join(("$ " + command, *shown)))
    assert not other, "the page says otherwise:\n" + "\n".join(other)


@pytest.mark.second_tier
def test_every_example_prints_what_the_page_says(tmp_path: Path) -> None:
    found = examples(PAGE.read_text(encoding="utf-8"))
    assert len(found) >= 15
    work = tmp_path / "work"
    work.mkdir()
    with running_broker(tmp_path / "broker") as broker:
        check_examples(found, work, {"LOGEION_BOOTSTRAP": broker.bootstrap})


def test_no_page_sends_its_reader_to_a_java_tool() -> None:
    """Only the page about Kafka's clients and tools names them, as things that work."""
    tool = re.compile(r"\bkafka-(?!python|clients|peer)[a-z-]+(`|[.]sh\b| --)|\bkeytool -|--entity-(type|name)")
    pages = [*PAGE.parents[1].glob("[uo]*/*.md"), PAGE.parents[2] / "README.md"]
    assert len(pages) > 20
    found = {page.name for page in pages if tool.search(page.read_text(encoding="utf-8"))}
    assert found == {"kafka.md"}


def test_every_command_is_on_the_page() -> None:
    import click

    from logeion.cli.main import cli

    text = PAGE.read_text(encoding="utf-8")
    context = click.Context(cli)
    for name in cli.list_commands(context):
        command = cli.get_command(context, name)
        names = [f"{name} {inner}" for inner in command.commands] if isinstance(command, click.Group) else [name]
        for word in names:
            assert f"`{word}" in text or f"logeion {word}" in text, f"docs/use/cli.md says nothing of {word}"
