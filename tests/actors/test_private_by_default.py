"""What a node keeps from the other users of its host, from visitors of its admin port, and from its log."""

from __future__ import annotations

import os
import stat
import sys

import pytest

from logeion.actors.launch.claim import lock_data_directory
from logeion.actors.launch.command import _print_ready_banner
from logeion.actors.node.http.access import create_guard_and_save_tokens
from logeion.actors.settings.container import VOLUME
from logeion.actors.settings.loading import load_config
from logeion.admin_api.access import Need
from logeion.cli.node.up import print_startup_banner
from logeion.console import tokens
from logeion.log.disk.files import Files

TOKEN = "a" * 32


def read_mode(path):
    return stat.S_IMODE(path.stat().st_mode)


@pytest.fixture
def data(tmp_path):
    """An open directory with an open partition, as an earlier release has left it."""
    (partition := tmp_path / "data" / "orders-0").mkdir(parents=True)
    (partition / f"{0:020}.log").touch()
    for folder in (partition, partition.parent):
        folder.chmod(0o755)
    return partition.parent


def test_each_start_closes_the_data_directory_and_keeps_its_group(data):
    (data / "lost+found").mkdir()
    for before, after in ((0o755, 0o750), (0o2777, 0o2770), (0o700, 0o700)):
        data.chmod(before)
        lock_data_directory(data, fresh=False).release()
        assert read_mode(data) == after


@pytest.mark.parametrize("why", ["sticky", "shared", "of another owner"])
def test_a_directory_that_must_stay_open_gets_closed_partitions(data, monkeypatch, why):
    def chmod_below(path, mode, chmod=os.chmod, **more):
        if str(path) == str(data):
            raise PermissionError
        chmod(path, mode, **more)

    if why == "sticky":
        data.chmod(0o1777)
    elif why == "shared":
        (data / "www").mkdir()
    else:
        monkeypatch.setattr(os, "chmod", chmod_below)
    before = read_mode(data)
    lock_data_directory(data, fresh=False).release()
    Files().mkdir(str(data / "orders-1"))
    assert (read_mode(data), read_mode(data / "orders-0"), read_mode(data / "orders-1") & 0o7) == (before, 0o750, 0)


@pytest.mark.parametrize(
    ("variables", "is_private"),
    [
        ({}, False),
        ({"LISTENERS__PROTOCOL": "SSL"}, False),
        ({"LISTENERS__PROTOCOL": "SSL", "LISTENERS__CLIENT_AUTH": "required"}, True),
        ({"LISTENERS__MORE": '[{"protocol": "SASL_PLAINTEXT"}]'}, True),
        ({"ACLS__ENABLED": "true"}, True),
        ({"ACLS__ENABLED": "true", "HTTP__PRIVATE": "false"}, False),
        ({"HTTP__PRIVATE": "true"}, True),
    ],
)
def test_logins_or_acls_make_the_admin_port_private(tmp_path, variables, is_private):
    config = load_config(environment={f"LOGEION_{name}": text for name, text in variables.items()}).config
    guard, visitor = create_guard_and_save_tokens(config, tmp_path), {"host": "localhost"}
    reader = visitor | {"authorization": f"Bearer {tokens.read_token_file(tmp_path / tokens.READ)}"}
    for need in (Need.READ, Need.MONITOR):
        assert bool(guard.denial_reason(need, visitor)) == is_private and not guard.denial_reason(need, reader)
    assert not guard.denial_reason(Need.NOTHING, visitor)


@pytest.mark.parametrize(("is_terminal", "is_image"), [(True, False), (True, True), (False, False)])
def test_a_banner_shows_the_token_only_on_a_terminal_that_no_engine_logs(
    tmp_path, monkeypatch, capsys, is_terminal, is_image
):
    tokens.write_token_files(tmp_path, TOKEN)
    monkeypatch.setattr(sys.stdout, "isatty", lambda: is_terminal)
    if is_image:
        monkeypatch.setenv(VOLUME, str(tmp_path))
    node = {"node": 1, "role": "broker", "leads": 0, "actors": [], "pid": os.getpid(), "registry": "", "endpoints": {}}
    node |= {"listeners": ["127.0.0.1:1"], "advertises": "127.0.0.1:1", "admin": ["127.0.0.1:2"]}
    node |= {"console": "http://127.0.0.1:2", "token_file": str(tmp_path / tokens.ADMIN)}
    _print_ready_banner(node, 0.0, tmp_path, token=True)
    print_startup_banner([node], 0.0, tmp_path)
    assert capsys.readouterr().out.count(TOKEN) == (2 if is_terminal and not is_image else 0)
