"""Ports that commands choose: proved free, and never the same for two that choose at once."""

from __future__ import annotations

import asyncio
import os
import random
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from logeion.actors.lanes.port_file import PortFile
from logeion.actors.launch import ports as module
from logeion.actors.launch.ports import Ports
from logeion.wire.errors import ConfigError

ADDRESS = "127.0.0.1"


def give_back(ports: Ports, numbers: list[int]) -> None:
    for number in numbers:
        os.close(ports._marks.pop(number))


def between_free_ports(ports: Ports, count: int) -> list[int]:
    """A row with one free port below it and two above. Those beside any row may be another test's."""
    row = ports.reserve_consecutive_ports([ADDRESS], 0, count + 3, set(), "--port")
    give_back(ports, [row[0], *row[-2:]])
    return row[1:-2]


def test_a_row_is_free_and_has_none_of_the_others() -> None:
    ports = Ports()
    row = ports.reserve_consecutive_ports([ADDRESS, "::1"], 0, 5, set(), "--port")
    assert row == list(range(row[0], row[0] + 5))
    for _ in range(20):
        other = ports.reserve_consecutive_ports([ADDRESS], 0, 2, set(row), "--admin-port")
        assert not set(other) & set(row)
    # With SO_REUSEADDR, as a node listens: a free port may still have connections in TIME_WAIT.
    socket.create_server((ADDRESS, row[0])).close()


def test_what_one_command_has_chosen_another_does_not(monkeypatch: pytest.MonkeyPatch) -> None:
    first, second = Ports(), Ports()
    taken = between_free_ports(first, 3)
    # The second looks exactly there, and a port is listened on by nobody yet.
    spots = iter([*taken, taken[0] - 1, taken[2] + 1])
    monkeypatch.setattr(random, "randrange", lambda *_: next(spots))
    assert second.reserve_any_port(ADDRESS, "--port") in (taken[0] - 1, taken[2] + 1)


def test_a_row_that_meets_anothers_port_gives_back_what_it_took(monkeypatch: pytest.MonkeyPatch) -> None:
    first, second, third = Ports(), Ports(), Ports()
    (taken,) = between_free_ports(first, 1)
    spots = iter([taken - 1, taken + 1, taken - 1])
    monkeypatch.setattr(random, "randrange", lambda *_: next(spots))
    assert second.reserve_consecutive_ports([ADDRESS], 0, 2, set(), "--port") == [taken + 1, taken + 2]
    assert third.reserve_any_port(ADDRESS, "--port") == taken - 1


@pytest.mark.anyio
async def test_a_further_gateway_waits_for_the_port_that_the_first_one_takes(tmp_path: Path) -> None:
    file = PortFile(tmp_path / "kafka-port", shared=True)
    asyncio.get_running_loop().call_soon(file.save_port, 4711)
    assert await file.choose_port(["127.0.0.1"], 0, first=False) == 4711


@pytest.mark.parametrize("first_ephemeral", [1, 1_024, 2_000, 5_000, 32_768])
def test_no_port_of_root_is_chosen_however_many_outgoing_connections_may_have(
    monkeypatch: pytest.MonkeyPatch, first_ephemeral: int
) -> None:
    monkeypatch.setattr(module, "first_ephemeral_port", lambda: first_ephemeral)
    ports = Ports()
    assert min(ports.reserve_any_port(ADDRESS, "--port") for _ in range(50)) >= 1_024
    # Later tests of this process use ``select``, which takes no descriptor above 1023.
    give_back(ports, list(ports._marks))


def test_a_port_asked_for_by_number_is_taken_whoever_marked_it() -> None:
    first, second = Ports(), Ports()
    (taken,) = first.reserve_consecutive_ports([ADDRESS], 0, 1, set(), "--port")
    assert second.reserve_consecutive_ports([ADDRESS], taken, 1, set(), "--port") == [taken]
    with pytest.raises(ConfigError, match="choose another --admin-port"):
        second.reserve_consecutive_ports([ADDRESS], taken, 1, {taken}, "--admin-port")


def test_a_port_somebody_listens_on_is_refused_by_its_address() -> None:
    with socket.create_server((ADDRESS, 0)) as server:
        port = server.getsockname()[1]
        for setting in ("--port", "--admin-port", "cluster.port"):
            with pytest.raises(ConfigError, match=f"{ADDRESS}:{port}.* choose another {setting}"):
                Ports().reserve_consecutive_ports([ADDRESS], port, 1, set(), setting)


def test_a_mark_ends_with_its_process_however_it_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    program = (
        "from logeion.actors.launch.ports import Ports; ports = Ports(); "
        f"print(ports.reserve_any_port('{ADDRESS}', '--port'), flush=True); input()"
    )
    with subprocess.Popen(
        [sys.executable, "-c", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as holder:
        assert holder.stdout is not None
        taken = int(holder.stdout.readline())
        spots = iter([taken, taken, taken])
        monkeypatch.setattr(random, "randrange", lambda *_: next(spots))
        monkeypatch.setattr(module, "PORT_TRIES", 1)
        with pytest.raises(ConfigError, match="found no port"):
            Ports().reserve_any_port(ADDRESS, "--port")
        holder.kill()
        holder.wait()
        assert Ports().reserve_any_port(ADDRESS, "--port") == taken
