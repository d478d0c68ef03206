"""Measures the time, memory and open files of 10,000 live groups on one node with the default limits.

Each group has one member. `python -m bench.live_groups` fails if a group is refused, or loses its member.
"""

from __future__ import annotations

import argparse
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psutil

from bench.group_memory import join
from bench.harness.processes import pss_bytes
from logeion.wire import apis, errors
from tests.harness.broker import Broker, running_broker
from tests.harness.polling import until
from tests.harness.wire_client import WireClient

CONNECTIONS, WITHIN_S = 200, 240.0


def measure(broker: Broker, count: int) -> None:
    beats: dict[int, apis.ConsumerGroupHeartbeatRequest] = {}

    def step(name: str, work: Callable[[WireClient, int], None], times: int) -> None:
        def part(first: int) -> None:
            with WireClient(broker.bootstrap) as client:
                for number in range(first, times, CONNECTIONS):
                    work(client, number)

        began = time.monotonic()
        with ThreadPoolExecutor(CONNECTIONS) as threads:
            list(threads.map(part, range(min(times, CONNECTIONS))))
        seconds, processes = time.monotonic() - began, [psutil.Process(pid) for pid in broker.processes()]
        files, cpu_s = sum(each.num_fds() for each in processes), sum(sum(each.cpu_times()[:4]) for each in processes)
        mib = pss_bytes(broker.pid) / 2**20
        print(f"{name}: {seconds:.1f} s; then {mib:.0f} MiB, {files} open files, {cpu_s:.1f} s of CPU", flush=True)

    def create(client: WireClient, number: int) -> None:
        client.create("news", 1)
        client.ask(10, 2, apis.FindCoordinatorRequest("group-0"))

    def enter(client: WireClient, number: int) -> None:
        beats[number] = join(client, f"group-{number}", "news")

    def beat(client: WireClient, number: int) -> None:
        def answered() -> bool:
            code = client.ask(68, 1, beats[number]).error_code
            assert code != errors.UnknownMemberIdError.code, f"group-{number} has lost its member"
            return not code

        until(answered, WITHIN_S, f"a heartbeat in group-{number}")

    def list_all(client: WireClient, number: int) -> None:
        assert len(client.ask(16, 4, apis.ListGroupsRequest()).groups) == count

    step("no groups", create, 1)
    step(f"{count:,} groups join", enter, count)
    step("a heartbeat in each", beat, count)
    step("a list of all", list_all, 1)
    broker.kill_processes("] worker")
    step("a heartbeat in the last group after kill -9 of the workers", lambda client, _: beat(client, count - 1), 1)
    step("a heartbeat in each again", beat, count)
    assert "no sign of life" not in broker.log.read_text()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--groups", type=int, default=10_000)
    count = parser.parse_args().groups
    with tempfile.TemporaryDirectory(prefix="logeion-bench-") as scratch:
        # The members send heartbeats only in the steps that measure them.
        (file := Path(scratch, "settings.toml")).write_text("[groups]\nconsumer_session_timeout_ms = 600000\n")
        with running_broker(Path(scratch), "--config", str(file)) as broker:
            measure(broker, count)


if __name__ == "__main__":
    main()
