"""The examples of docs/use/cli.md, typed at a terminal as they stand there."""

from __future__ import annotations

import os
import re
import sys
from pathlib import Path

import click
import pytest

import logeion
from docs.tools.reference import HAND_WRITTEN
from logeion.cli.main import cli
from tests.cli.terminals import Session
from tests.harness.broker import running_broker
from tests.harness.polling import until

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
        if "  …  " in expected:  # such a cell decides the width of its column
            wanted = [re.sub(r"(\\ ){2,}", " {2,}", line) for line in wanted]
        if len(shown) != len(wanted) or not all(map(re.fullmatch, wanted, shown, strict=False)):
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


@pytest.mark.second_tier
def test_a_job_of_the_page_on_queues_dies_and_is_sent_again(tmp_path: Path) -> None:
    page = PAGE.with_name("queues.md").read_text(encoding="utf-8")
    programs = re.findall(r"^```python\n(.*?)^```", page, re.DOTALL | re.MULTILINE)
    (retries,) = (program for program in programs if "share.retry.delay.ms" in program)
    assert len(examples(page)) >= 2
    with running_broker(tmp_path / "broker") as broker, logeion.connect(broker.bootstrap) as client:
        exec(compile(retries, "queues.md", "exec"), {"bootstrap": broker.bootstrap})
        until(lambda: client.admin.dead_letters("resize"), 60)
        check_examples(examples(page), tmp_path, {"LOGEION_BOOTSTRAP": broker.bootstrap})


@pytest.mark.second_tier
def test_no_page_sends_its_reader_to_a_java_tool() -> None:
    """Only the page about Kafka's clients and tools names them, as things that work."""
    tool = re.compile(r"(?<![\w-])kafka-(?!python|clients|peer)[a-z-]+(`|[.]sh\b| --)|\bkeytool -|--entity-(type|name)")
    pages = [*PAGE.parents[1].glob("[uo]*/*.md"), PAGE.parents[2] / "README.md"]
    assert len(pages) > 20
    found = {page.name for page in pages if tool.search(page.read_text(encoding="utf-8"))}
    assert found == {"kafka.md"}


def test_each_command_and_flag_that_a_guide_names_exists() -> None:
    """Not all of them can run in a test, as those with a host of the reader's."""
    pages = [*PAGE.parent.glob("*.md"), *PAGE.parents[1].glob("recipes/*.md")]
    pages += [PAGE.parents[1] / "reference" / name for name in HAND_WRITTEN]
    text = "\n".join(page.read_text(encoding="utf-8") for page in pages)
    lines = re.findall(r"(?:`|^|[$|] )logeion ([a-z][^`|#;>\n]*)", text, re.MULTILINE)
    assert len(lines) > 50
    for line in lines:
        command, words = cli, line.replace("generate systemd run", "run").partition(" -- ")[0].split()
        while isinstance(command, click.Group) and words:
            command = command.get_command(click.Context(command), words.pop(0))
            assert command, line
        flags = {flag for parameter in command.params for flag in (*parameter.opts, *parameter.secondary_opts)}
        assert {word for word in words if re.match(r"--?[a-zA-Z]", word)} <= flags, line
