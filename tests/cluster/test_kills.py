"""kill -9 of anything, and what must be true afterwards. bench/limits.py checks how soon."""

from __future__ import annotations

import contextlib
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from tests.harness.broker import FIXED, Broker, running_broker
from tests.harness.command import READY_S, STOP_S, gone, run_logeion
from tests.harness.polling import until
from tests.harness.tools import marked

pytestmark = pytest.mark.second_tier


@pytest.fixture
def broker(tmp_path: Path) -> Iterator[Broker]:
    with running_broker(tmp_path) as running:
        yield running


@pytest.mark.parametrize("name", FIXED)
def test_serves_again_after_the_death_of_any_process(broker: Broker, name: str) -> None:
    victims = broker.kill_processes(f"logeion[1] {name}")
    gone(victims)
    until(lambda: broker.serves() and broker.whole(), READY_S, f"serving after the end of {name}\n{broker.log_tail()}")
    assert broker.process is not None and broker.process.poll() is None


def test_serves_again_after_the_death_of_all_processes_at_once(broker: Broker) -> None:
    victims = broker.kill_processes(*(f"logeion[1] {name}" for name in FIXED))
    gone(victims)
    until(lambda: broker.serves() and broker.whole(), READY_S, f"serving\n{broker.log_tail()}")


def test_the_death_of_the_command_takes_all_along_and_a_second_one_starts_at_once(broker: Broker) -> None:
    before = broker.processes()
    os.kill(broker.pid, signal.SIGKILL)
    assert broker.process is not None
    broker.process.wait()
    broker.start()
    gone(before)
    assert broker.serves()


def test_no_process_outlives_the_command(broker: Broker) -> None:
    before = broker.processes()
    os.kill(broker.pid, signal.SIGKILL)
    gone(before)


@pytest.mark.parametrize(
    "name",
    marked(
        pytest.mark.release, ["controller", "node", "gateway", "supervisor", "admin"], but={"gateway", "supervisor"}
    ),
)
def test_a_real_fault_ends_a_process_instead_of_repeating_for_ever(broker: Broker, name: str, logs_of_nodes) -> None:
    pid = broker.pid_of(f"logeion[1] {name}")
    title = broker.processes()[pid]
    os.kill(pid, signal.SIGSEGV)
    gone({pid: title})
    until(
        lambda: broker.serves() and broker.whole(), READY_S, f"serving after the fault of {name}\n{broker.log_tail()}"
    )
    # The scan of the logs must see this fault, as it would see one of compiled code.
    if name in ("controller", "node", "gateway"):
        (found,) = until(logs_of_nodes.news, READY_S, "the fault is in the log")
        assert f"pid={pid} signal=11" in found


@pytest.mark.parametrize("name", ["controller", "node", "logger"])
def test_a_stopped_process_does_not_freeze_the_others(broker: Broker, name: str) -> None:
    pid = broker.pid_of(f"logeion[1] {name}")
    os.kill(pid, signal.SIGSTOP)
    try:
        for _ in range(20):
            assert broker.serves()
    finally:
        # It may have been replaced meanwhile, as one that hangs.
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGCONT)


def test_a_stop_is_clean_even_with_a_stopped_process(broker: Broker) -> None:
    os.kill(broker.pid_of("logeion[1] node"), signal.SIGSTOP)
    assert broker.stop() == 0


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_stops_cleanly_and_leaves_no_process_and_no_socket(broker: Broker, number: signal.Signals) -> None:
    before = broker.processes()
    assert broker.stop(number) == 0
    gone(before, 0.0)
    assert not (broker.data / "run").exists() or not list((broker.data / "run").glob("*.sock"))


def test_a_second_signal_ends_a_stop_that_hangs(tmp_path: Path) -> None:
    """The Supervisor does not run and does not count as hung, so nothing else ends this stop."""
    (tmp_path / "patient.toml").write_text("[node]\nhung_ms = 3600000\n")
    with running_broker(tmp_path, "--config", str(tmp_path / "patient.toml")) as broker:
        before, supervisor = broker.processes(), broker.pid_of("supervisor")
        os.kill(supervisor, signal.SIGSTOP)
        until(lambda: psutil.Process(supervisor).status() == psutil.STATUS_STOPPED, STOP_S)
        os.kill(broker.pid, signal.SIGTERM)
        until(lambda: is_pending(supervisor, signal.SIGTERM), STOP_S, "the stop has begun")
        os.kill(broker.pid, signal.SIGTERM)
        assert broker.process is not None
        assert broker.process.wait(STOP_S) == 0
        gone(before, 0.0)


def is_pending(pid: int, number: int) -> bool:
    mask = Path(f"/proc/{pid}/status").read_text().partition("ShdPnd:")[2].split()[0]
    return bool(int(mask, 16) & 1 << (number - 1))


def test_all_listeners_are_on_loopback(broker: Broker) -> None:
    listening = 0
    for pid in broker.processes():
        for connection in psutil.Process(pid).net_connections(kind="inet"):
            if connection.status == psutil.CONN_LISTEN:
                listening += 1
                assert connection.laddr.ip in ("127.0.0.1", "::1"), (pid, connection)
    assert listening >= len(FIXED)


def test_children_hold_nothing_of_their_parents(broker: Broker) -> None:
    """A listener or a lane that a child inherited would keep accepting when its owner is dead."""
    owners: dict[str, list[str]] = {}
    for pid, title in broker.processes().items():
        for descriptor in Path(f"/proc/{pid}/fd").iterdir():
            try:
                target = os.readlink(descriptor)
            except FileNotFoundError:
                continue
            if target.startswith("socket:"):
                owners.setdefault(target, []).append(title)
    assert {socket_: titles for socket_, titles in owners.items() if len(titles) > 1} == {}


def test_a_second_up_on_the_same_data_is_refused_with_the_reason(broker: Broker) -> None:
    second = run_logeion("up", "--port", "0", "--admin-port", "0", "--data", str(broker.data), timeout=READY_S)
    assert second.returncode == 1
    assert f"pid {broker.pid}" in second.stderr and "try:" in second.stderr
    assert broker.serves()


def test_fresh_erases_only_a_directory_of_ours(tmp_path: Path) -> None:
    precious = tmp_path / "data" / "thesis.txt"
    precious.parent.mkdir()
    precious.write_text("years")
    done = run_logeion(
        "up", "--fresh", "--port", "0", "--admin-port", "0", "--data", str(precious.parent), timeout=READY_S
    )
    assert done.returncode == 1 and "try:" in done.stderr
    assert precious.read_text() == "years"


def test_a_taken_port_is_named_and_ends_the_command(tmp_path: Path) -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        port = taken.getsockname()[1]
        done = run_logeion(
            "up", "--port", str(port), "--admin-port", "0", "--data", str(tmp_path / "data"), timeout=READY_S
        )
    assert done.returncode == 1
    assert str(port) in done.stderr and "try:" in done.stderr
    assert "Traceback" not in done.stderr


def test_a_pipe_behind_the_command_ends_with_it(tmp_path: Path) -> None:
    """``logeion up | cat``: nobody who outlives the command holds its standard output."""
    command = [sys.executable, "-m", "logeion", "up", "--port", "0", "--admin-port", "0", "--data"]
    process = subprocess.Popen(
        [*command, str(tmp_path / "data")], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, stdin=subprocess.DEVNULL
    )
    assert process.stdout is not None
    process.stdout.readline()
    process.send_signal(signal.SIGKILL)
    process.stdout.read()
    process.wait(STOP_S)
    process.stdout.close()


def test_the_ready_file_lists_what_runs(broker: Broker) -> None:
    details = broker.details["nodes"][0]
    assert broker.ready_file.read_text().split() == details["listeners"]
    titles = broker.processes()
    for actor in details["actors"]:
        assert actor["kind"] in titles[actor["pid"]]
    assert details["pid"] == broker.pid
