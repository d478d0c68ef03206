"""For each fault of hosts a control: a probe on the host feels the fault, and does not feel it otherwise.

test_hosts.py runs this module in a sandbox. It writes each control's failure, or an empty text, to controls.json.
"""

from __future__ import annotations

import json
import os
import random
import statistics
import sys
import time
import traceback
from collections.abc import Callable
from typing import Any

import pytest

from tests.harness.hosts import drive, sandbox
from tests.harness.hosts.disk import cut_short, flip_bit
from tests.harness.polling import until
from tests.hosts import faults, probe
from tests.hosts.host import Rack
from tests.hosts.network import address

HOSTS = (1, 2, 3, 4, 5)
WHOLE = "2345 1345 1245 1235 1234"
SILENCE_S = 0.2


def ask(*question: object, host: int = 1) -> Any:
    return probe.ask(address(host), *question)


def await_probes() -> None:
    def answer() -> bool:
        try:
            return all(probe.ask(address(host), "identity", seconds=SILENCE_S) for host in HOSTS)
        except OSError:
            return False

    until(answer, 30.0, "all probes answer")


def hearing() -> str:
    """For each host in turn, the hosts that it hears."""
    for host in HOSTS:
        ask("heard", host=host)
    for host in HOSTS:
        ask("send", [address(other) for other in HOSTS if other != host], host=host)
    time.sleep(SILENCE_S)  # nothing may happen
    return " ".join("".join(sorted(source[-1] for source, _ in ask("heard", host=host))) or "-" for host in HOSTS)


def must_hear(wanted: str) -> None:
    until(lambda: hearing() == wanted, 30.0, f"the hosts hear {wanted}")


def travel_times(notes: int, at_least: int = 0) -> list[float]:
    """Sends notes to host 2. Waits until all of them, or ``at_least``, have arrived and no more follow."""
    ask("heard", host=2)
    ask("send", [address(2)] * notes)
    times: list[float] = []

    def settled() -> bool:
        time.sleep(SILENCE_S)  # nothing may happen
        heard = ask("heard", host=2)
        times.extend(seconds for _, seconds in heard)
        return len(times) >= (at_least or notes) and not heard

    until(settled, 30.0, "the notes arrive")
    return times


class Controls:
    def __init__(self, rack: Rack) -> None:
        self._rack, self._network, self._host, self._disk = rack, rack.network, rack.hosts[1], rack.hosts[1].disk

    def hosts_share_no_namespace_and_no_boot_id(self) -> None:
        assert len({part for host in HOSTS for part in ask("identity", host=host)}) == 4 * len(HOSTS)

    def a_power_cut_of_one_host_loses_what_was_not_synced(self) -> None:
        self._power_cut(1)

    def a_power_cut_of_all_hosts_loses_what_was_not_synced(self) -> None:
        self._power_cut(*HOSTS)

    def _power_cut(self, *victims: int) -> None:
        logs = {host: self._rack.hosts[host].disk.path / f"data/t-{len(victims)}/0.log" for host in HOSTS}
        boots = {host: ask("identity", host=host)[0] for host in HOSTS}
        for size, sync in ((5_000, True), (50_000, False)):
            for host, log in logs.items():
                log.parent.mkdir(parents=True, exist_ok=True)
                for path in (log, log.with_suffix(".other")):
                    assert ask("append", str(path), size, sync, host=host) == "done"
        self._rack.power_off(*victims)
        self._silent()
        self._rack.power_on(*victims)
        await_probes()
        for host, log in logs.items():
            affected, data = host in victims, log.read_bytes()
            assert log.with_suffix(".other").stat().st_size == (5_000 if affected else 55_000)
            assert data.startswith(b"x" * 5_001)
            assert (data != b"x" * 55_000) == affected, "the last write is torn"
            assert (ask("identity", host=host)[0] != boots[host]) == affected

    def _silent(self) -> None:
        with pytest.raises(TimeoutError):
            probe.ask(address(1), "identity", seconds=SILENCE_S)

    def an_unplugged_host_is_silent(self) -> None:
        self._network.unplug(1)
        self._silent()
        self._network.plug(1)
        must_hear(WHOLE)

    def each_split_cuts_its_links_and_no_others(self) -> None:
        for shape, heard in {
            faults.halves: "2 1 45 35 34",
            faults.bridge: "25 15 45 35 1234",
            faults.ring: "25 13 24 35 14",
            faults.mute: "2345 345 245 235 234",
            faults.deaf: "- 1345 1245 1235 1234",
        }.items():
            self._network.cut(shape(HOSTS))
            must_hear(heard)
            self._network.heal()

    def a_closed_port_lets_connections_be_opened_in_one_direction_only(self) -> None:
        for silent, felt in ((False, "EHOSTUNREACH"), (True, "silence")):
            self._network.close_port([(2, 1)], probe.TCP_PORT, silent=silent)
            assert ask("connect", address(1), 2.0, host=2) == felt
            assert ask("connect", address(2), 10.0) == ask("connect", address(1), 10.0, host=3) == "done"
            self._network.heal()
            assert ask("connect", address(1), 10.0, host=2) == "done"

    def a_flapping_link_goes_and_comes_each_time(self) -> None:
        for _ in range(2):
            self._network.cut(faults.halves(HOSTS))
            assert hearing() != WHOLE
            self._network.heal()
            must_hear(WHOLE)

    def the_relay_delays_packets(self) -> None:
        self._network.worsen([(1, 2)], delay_s=SILENCE_S)
        delayed = travel_times(20)
        self._network.heal()
        assert len(delayed) == 20
        assert min(delayed) >= SILENCE_S
        until(lambda: min(travel_times(20)) < SILENCE_S, 30.0, "a note without the delay")

    def the_relay_loses_packets(self) -> None:
        self._network.worsen([(1, 2)], loss=0.3)
        assert len(travel_times(100, at_least=46)) < 90
        self._network.heal()
        assert len(travel_times(100)) == 100

    def _append(self, *, sync: bool = True) -> str:
        return str(ask("append", str(self._disk.path / "file"), 65_536, sync))

    def a_full_disk_takes_no_bytes(self) -> None:
        self._disk.fill()
        assert "ENOSPC" in (self._append(), self._append())
        self._disk.make_room()
        assert self._append() == "done"

    def a_slow_disk_holds_up_a_sync(self) -> None:
        self._disk.slow(0.3)
        began = time.monotonic()
        assert self._append() == "done"
        assert time.monotonic() - began >= 0.3
        self._disk.slow(0.0)

    def a_cloud_disk_limits_syncs_and_operations(self) -> None:
        self._disk.cloud(200)
        began = time.monotonic()
        assert self._append() == "done"
        assert time.monotonic() - began >= 0.2
        self._disk.cloud(1)
        with (self._disk.path / "pages").open("wb", buffering=0) as file:
            os.posix_fallocate(file.fileno(), 0, 2 * drive.IOPS * drive.SECTOR)
            began, before = time.monotonic(), self._disk.operations()
            for page in range(drive.IOPS):
                os.pwrite(file.fileno(), b"x", 2 * page * drive.SECTOR)
            os.fsync(file.fileno())
        assert time.monotonic() - began >= 1 - drive.BURST_S
        assert self._disk.operations() - before >= drive.IOPS
        self._disk.cloud(0)

    def a_hung_disk_holds_up_a_sync_and_nothing_else(self) -> None:
        with self._disk.hung():
            assert ask("identity")
            with pytest.raises(TimeoutError):
                probe.ask(address(1), "append", str(self._disk.path / "file"), 1, True, seconds=1.0)
        assert self._append() == "done"

    def a_hung_host_is_silent(self) -> None:
        with self._host.hung():
            self._silent()
        assert ask("identity")

    def a_read_only_disk_refuses_a_write(self) -> None:
        assert self._broken(self._disk.make_read_only, sync=False) == "EROFS"

    def a_drive_fails_at_write(self) -> None:
        assert self._broken(lambda: self._disk.fail("write")) == "EIO"

    def a_drive_fails_at_sync(self) -> None:
        assert self._broken(lambda: self._disk.fail("sync")) == "EIO"

    def _broken(self, how: Callable[[], None], *, sync: bool = True) -> str:
        how()
        felt = self._append(sync=sync)
        self._rack.power_off(1)
        self._rack.power_on(1)
        await_probes()
        assert self._append() == "done"
        return felt

    def damage_flips_one_bit_or_cuts_the_file(self) -> None:
        path = self._disk.path / "zeros"
        path.write_bytes(bytes(1_000))
        flip_bit(path, random.Random(1))
        assert (int.from_bytes(path.read_bytes()).bit_count(), path.stat().st_size) == (1, 1_000)
        cut_short(path, random.Random(1))
        assert path.stat().st_size < 1_000

    def the_clock_of_one_host_jumps(self) -> None:
        for offset_s in (3_600.0, -3_600.0):
            self._host.clock.set(offset_s)
            self._await_ahead(offset_s)

    def the_clock_of_one_host_drifts(self) -> None:
        self._host.clock.set(0.0)
        self._host.clock.drift(0.25, 2)
        self._await_ahead(0.5)

    def _await_ahead(self, seconds: float) -> None:
        until(lambda: abs(ask("clocks_apart") - ask("clocks_apart", host=2) - seconds) < 0.05, 30.0, f"{seconds} s")

    def a_slow_processor_runs_a_fifth_of_the_time(self) -> None:
        with self._host.slowed(faults.SLOWER):
            # One pause of the machine can fill a whole sample.
            share = statistics.median(ask("share", 1.0) for _ in range(5))
        # On a busy machine a process waits for a core even to be stopped.
        assert 0.1 < share < 0.6, share
        until(lambda: ask("share", 0.3) > 0.7, 30.0, "the full speed")

    def no_file_can_be_opened(self) -> None:
        with self._host.out_of_files():
            assert self._append() == "EMFILE"
        assert self._append() == "done"


NAMES = [name for name in vars(Controls) if not name.startswith("_")]


def main() -> None:
    rack = Rack(sandbox.prepare(), len(HOSTS), seed=1)
    for host in rack.hosts.values():
        host.service = [sys.executable, "-P", probe.__file__]
        host.boot()
    await_probes()
    failures = dict.fromkeys(NAMES, "")
    for name in NAMES:
        try:
            getattr(Controls(rack), name)()
        except AssertionError, OSError:
            failures[name] = traceback.format_exc()
    (rack.folder / "controls.json").write_text(json.dumps(failures))
    rack.close()


if __name__ == "__main__":
    main()
