"""What needs no broker: help, usage errors, exit codes, and how failures are told."""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
from pathlib import Path
from unittest.mock import patch

import click
import pytest

from logeion.cli.kit import other_words
from logeion.cli.kit.common import as_cli_error
from logeion.cli.kit.examples import EXAMPLES, FIRST_STEPS
from logeion.cli.main import COMMANDS, cli, main
from logeion.cli.shells.session import resolve_command
from logeion.client.errors import ConnectError, DeadlineError
from logeion.errors import (
    ClusterAuthorizationFailedError,
    MessageTooLargeError,
    StorageError,
    UnknownTopicOrPartitionError,
)
from logeion.log.formats.names import DAMAGED


def run(*arguments: str, capsys: pytest.CaptureFixture[str]) -> tuple[int, str, str]:
    with pytest.raises(SystemExit) as ended:
        main(list(arguments))
    captured = capsys.readouterr()
    return int(ended.value.code or 0), captured.out, captured.err


@pytest.mark.parametrize("command", COMMANDS)
def test_every_command_has_help(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    code, out, _ = run(command, "--help", capsys=capsys)
    assert code == 0 and "Usage: logeion " + command in out
    assert f"  logeion {command}" in out, "an example"


@pytest.mark.parametrize("line", (FIRST_STEPS.strip() + EXAMPLES).splitlines())
def test_every_example_is_a_valid_command(line: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for name in ("app.log", "orders.tsv", "orders.json", "node.toml"):
        Path(name).touch()
    Path("logeion-data/orders-0").mkdir(parents=True)
    command, words = cli, shlex.split(line, comments=True)
    while isinstance(command, click.Group):
        command = command.get_command(click.Context(command), words.pop(0))
    with command.make_context("logeion", words, **cli.context_settings) as context:
        assert context.args == []


@pytest.mark.parametrize(
    "arguments",
    [
        ["topci"],
        ["--nonsense"],
        ["topic", "create"],
        ["topic", "create", "t", "-c", "novalue"],
        ["topic", "grow", "t", "0"],
        ["topic", "grow", "t", str(2**31)],
        ["topic", "create", "t", "-p", str(2**31)],
        ["topic", "create", "t", "-r", "32768"],
        ["topic", "copy", "t", "u", "-r", "32768"],
        ["consume", "t", "--from", "yesterday"],
        ["consume", "t", "--from", "@1M"],
        ["consume", "t", "-f", "%q"],
        ["consume", "t", "-f", "%v", "-o", "json"],
        ["consume", "t", "-g", "g", "--from", "5"],
        ["produce", "t", "no-such-file"],
        ["actors", "-o", "xml"],
        ["produce", "t", "-H", "name:value"],
        ["topic", "trim", "t"],
        ["topic", "trim", "t", "--all", "--before-offset", "1"],
        ["topic", "trim", "t", "--before-time", "1M"],
        ["topic", "trim", "t", "--before-time", "17000000000000"],
        ["topic", "create", "t", "3"],
        ["cluster", "config", "--loggers"],
    ],
)
def test_wrong_usage_is_2_with_a_cause_and_a_way_out(arguments: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    code, out, err = run(*arguments, capsys=capsys)
    assert code == 2 and out == ""
    assert err.startswith("error: ") and "\ntry: logeion" in err


@pytest.mark.parametrize("arguments", [[], ["topic"], ["cluster"], ["group"], ["log"], ["config"]])
def test_a_command_without_its_subcommand_shows_the_help(
    arguments: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    code, out, err = run(*arguments, capsys=capsys)
    assert (out or err).startswith("Usage: logeion") and "\nCommands:\n" in out + err
    assert "error:" not in err and "try:" not in err and code in (0, 2)


@pytest.mark.parametrize("separator", ["\n", "\r\n", ", ", " ", ",\n"])
def test_addresses_may_stand_on_lines_as_in_a_ready_file(
    separator: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    text = f"127.0.0.1:1{separator}[::1]:1{separator}"
    asked = (["-b", text], {}), ([], {"LOGEION_BOOTSTRAP": text})
    for flags, environment in asked:
        for name, value in environment.items():
            monkeypatch.setenv(name, value)
        code, _, err = run("topic", "ls", *flags, "--timeout", "5", capsys=capsys)
        assert code == 5 and "cannot connect to " in err and ":1 (known from bootstrap): Connection refused" in err


@pytest.mark.parametrize(
    "arguments",
    [["consume", "caf\udce9"], ["topic", "delete", "a", "caf\udce9"], ["topic", "ls", "-b", "caf\udce9"]],
)
def test_an_argument_that_is_not_utf_8_is_named(arguments: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    code, _, err = run(*arguments, capsys=capsys)
    assert code == 2 and err.startswith("error: 'caf\\udce9' is not UTF-8")


def test_a_loss_that_cannot_be_accepted_now_says_what_to_do(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / DAMAGED).touch()
    with patch("logeion.log.repair.mending.remove_damaged_batches", side_effect=StorageError("the log is in use")):
        code, _, err = run("log", "accept-loss", str(tmp_path), "--yes", capsys=capsys)
    assert code == 1 and "the log is in use" in err and "stop the broker first" in err


def test_a_misspelled_command_is_guessed(capsys: pytest.CaptureFixture[str]) -> None:
    assert "did you mean 'topic'?" in run("topci", capsys=capsys)[2]


@pytest.mark.parametrize(
    ("typed", "hint"),
    [
        ("topic consume orders -n 1", "logeion consume TOPIC"),
        ("group seek billing --to start", "logeion group reset GROUP --to-earliest"),
        ("cluster info", "logeion cluster describe"),
        ("cluster maintenance disable 1", "logeion cluster undrain NODE"),
        ("cluster config set a b", "logeion cluster config --set KEY=VALUE"),
        ("topic create orders --replicas 3", "--replication-factor in place of --replicas"),
        ("consume orders --offset start", "--from in place of --offset"),
        ("produce -t orders", "logeion produce TOPIC"),
        ("produce orders --null-value", "--tombstone KEY in place of --null-value"),
        ("produce orders -X partitioner=crc32", "--partitioner, --acks or --profile in place of -X"),
        ("topic --create --topic orders", "logeion topic create TOPIC"),
        ("topic describe --topic orders", "logeion topic describe NAME, without --topic"),
        ("topic config orders --add-config a=b", "--set in place of --add-config"),
        ("group --list", "logeion group ls"),
        ("-L", "logeion topic ls"),
        ("topic ls --offset 1", "logeion topic ls --help"),
    ],
)
def test_the_words_of_rpk_get_a_hint_at_ours(typed: str, hint: str, capsys: pytest.CaptureFixture[str]) -> None:
    code, _, err = run(*typed.split(), capsys=capsys)
    assert code == 2 and err.endswith(f"\ntry: {hint}\n")


def test_each_hint_names_a_command_and_hides_none() -> None:
    for theirs, ours in other_words.COMMANDS.items():
        assert resolve_command(theirs.split())[1] < len(theirs.split()), theirs
        command, _ = resolve_command(ours.split())
        options = {word for word in ours.split() if word.startswith("-")}
        assert options <= {name for parameter in command.params for name in parameter.opts}, ours
        assert ours == "--version" or not isinstance(command, click.Group), ours


def test_a_broker_that_is_not_there_is_5(capsys: pytest.CaptureFixture[str]) -> None:
    code, _, err = run("topic", "ls", "-b", "127.0.0.1:1", "--timeout", "5", capsys=capsys)
    assert code == 5
    assert err.splitlines() == [
        "error: cannot connect to 127.0.0.1:1 (known from bootstrap): Connection refused",
        "try: start a broker with `logeion up`, or pass the address of a running one with -b HOST:PORT",
    ]


def test_an_address_that_nobody_typed_is_explained(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("LOGEION_BOOTSTRAP", "127.0.0.1:1")
    assert "LOGEION_BOOTSTRAP in the environment names this" in run("topic", "ls", "--timeout", "5", capsys=capsys)[2]


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (UnknownTopicOrPartitionError("x"), 3),
        (DeadlineError("x"), 4),
        (ConnectError("a", "b", "c", "d"), 5),
        (ClusterAuthorizationFailedError("x"), 6),
        (MessageTooLargeError("x"), 1),
    ],
)
def test_each_kind_of_error_has_its_exit_code(error: Exception, code: int) -> None:
    assert as_cli_error(error).exit_code == code


def test_help_loads_neither_client_nor_broker() -> None:
    script = (
        "import sys\n"
        "sys.argv = ['logeion', '--help']\n"
        "try:\n    from logeion.cli.main import main; main()\n"
        "except SystemExit: pass\n"
        "heavy = ('asyncio', 'rich', 'msgspec', 'thespian', 'logeion.client', 'logeion.wire', 'uvicorn')\n"
        "print(sorted(name for name in heavy if name in sys.modules), file=sys.stderr)\n"
    )
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True)
    assert done.stderr == "[]\n", done.stderr


def test_python_m_logeion_is_the_command(tmp_path: Path) -> None:
    done = subprocess.run(
        [sys.executable, "-m", "logeion", "--version"], cwd=tmp_path, capture_output=True, text=True, env=os.environ
    )
    assert done.returncode == 0 and done.stdout.startswith("logeion ")


def test_bash_completes_a_subcommand() -> None:
    script = """eval "$(logeion completion bash)"; COMP_WORDS=(logeion topic cr); COMP_CWORD=2
    _logeion_completion logeion; echo "${COMPREPLY[@]}" """
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    assert subprocess.check_output(["bash", "-c", script], env=os.environ | {"PATH": path}, text=True) == "create\n"
