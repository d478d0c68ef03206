"""Names that clients have chosen, in tables and hints."""

from __future__ import annotations

import shlex

import click
import pytest

from logeion.cli.kit import common
from logeion.cli.kit.hints import format_cli_command


@pytest.mark.parametrize("is_terminal", [True, False])
def test_a_table_has_one_row_for_each_name_and_no_emoji(is_terminal, monkeypatch, capsys):
    monkeypatch.setattr(common, "stdout_is_terminal", lambda: is_terminal)
    common.print_table(["group"], [["shop:email:v1"], ["fe80:a:b::1"], ["two\nlines"]])
    assert capsys.readouterr().out.split()[1:] == ["shop:email:v1", "fe80:a:b::1", "two\\nlines"]


@pytest.mark.parametrize("name", ["billing team", "two  spaces", "it's $HOME", "--all"])
def test_a_hint_passes_a_name_as_one_argument(name, capsys):
    with click.Context(click.Command("reset")):
        common.CliError("refused", format_cli_command("group members", name)).show()
    words = shlex.split(capsys.readouterr().err.partition("try: ")[2])
    assert words == ["logeion", "group", "members", *["--"] * name.startswith("-"), name]
