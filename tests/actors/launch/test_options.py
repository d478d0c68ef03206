"""The commands that errors propose: they repeat what was given, and fit what is there."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest
from click.testing import CliRunner

from logeion.actors.launch.claim import StartError
from logeion.actors.launch.options import Options, check_directory_layout, count_nodes_in_directory
from logeion.actors.launch.own_files import META, NODES
from logeion.cli.main import cli as root


def test_a_command_repeats_the_flags_that_were_given() -> None:
    assert Options().format_command_line() == "logeion up"
    given = Options(port=0, bind=["::1", "127.0.0.1"], data=Path("my data"), config_file=Path("n.toml"))
    assert given.format_command_line(3, fresh=True) == (
        "logeion up -n 3 --port 0 --bind ::1 --bind 127.0.0.1 --config n.toml --data 'my data' --fresh"
    )
    assert Options(config_file=Path("n.toml"), guarded=True).format_command_line() == "logeion serve --config n.toml"


def test_the_command_is_taken_as_it_was_given(monkeypatch: pytest.MonkeyPatch) -> None:
    """What ``up`` makes of the proposed command is what it was proposed for."""
    seen: list[tuple[Options, int]] = []
    monkeypatch.setattr(
        "logeion.actors.launch.several_nodes.run_nodes",
        lambda options, count, *_, **__: seen.append((options, count)) or 0,
    )
    flags = ["-n", "3", "--port", "5", "--admin-port", "0", "--data", "a b", "--advertise", "h:1", "--ready-file", "r"]
    CliRunner().invoke(root, ["up", *flags])
    [(options, count)] = seen
    CliRunner().invoke(root, shlex.split(options.format_command_line(count))[1:])
    assert seen[1] == seen[0]


@pytest.mark.parametrize(
    ("nodes", "there", "commands"),
    [
        (3, 1, ["logeion up -n 3 --data x-3", "logeion up --data x", "logeion up -n 3 --data x --fresh"]),
        (1, 3, ["logeion up --data x-1", "logeion up -n 3 --data x", "logeion up --data x --fresh"]),
    ],
)
def test_one_node_and_several_have_directories_of_their_own(
    tmp_path: Path, nodes: int, there: int, commands: list[str]
) -> None:
    if there == 1:
        (tmp_path / META).touch()
    else:
        (tmp_path / NODES).touch()
        for number in range(there):
            (tmp_path / f"node-{number}").mkdir()
    assert count_nodes_in_directory(tmp_path) == there
    with pytest.raises(StartError, match="holds the data of") as refused:
        check_directory_layout(Options(data=Path("x")), tmp_path, nodes, there)
    for command in commands:
        assert f"{command} (" in refused.value.hint
    check_directory_layout(Options(data=Path("x"), fresh=True), tmp_path, nodes, there)


def test_what_fits_is_not_refused(tmp_path: Path) -> None:
    assert count_nodes_in_directory(tmp_path) == count_nodes_in_directory(tmp_path / "nowhere") == 0
    for nodes, there in ((1, 0), (3, 0), (1, 1), (3, 3), (5, 3)):
        check_directory_layout(Options(), tmp_path, nodes, there)
