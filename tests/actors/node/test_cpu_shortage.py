"""When a node counts as short of CPU, and what a real one then says."""

from __future__ import annotations

from pathlib import Path

import pytest

from logeion import builds
from logeion.actors.node.monitor.watches.cpu_shortage import PERIOD_S, CpuShortage
from logeion.builds import support
from tests.harness.broker import running_broker
from tests.harness.command import run_logeion
from tests.harness.polling import until

# The shares of a period in which a thread runs, and in which it waits for a core.
SHARES = {
    ".": (0.01, 0.0),  # idle
    "h": (0.6, 0.1),  # has room left
    "F": (0.95, 0.0),  # fills its core
    "C": (0.3, 0.6),  # on a crowded host
    "w": (0.02, 0.9),  # the same, without work of its own
}


def judge(periods: str) -> str:
    """A mark for each period: ! if there is a shortage. In an R the process restarts, and fills a core."""
    shortage, marks = CpuShortage(), ""
    pid, ran_s, waited_s = 2, 500.0, 500.0
    shortage.add_sample(0.0, {1: (0.0, 0.0), pid: (ran_s, waited_s)})
    for number, period in enumerate(periods, 1):
        if period == "R":
            pid, ran_s, waited_s = pid + 1, 0.0, 0.0
        running, waiting = SHARES[period.replace("R", "F")]
        ran_s, waited_s = ran_s + running * PERIOD_S, waited_s + waiting * PERIOD_S
        shortage.add_sample(number * PERIOD_S, {1: (0.0, 0.0), pid: (ran_s, waited_s)})
        marks += "!" if shortage.present else " "
    return marks


@pytest.mark.parametrize("periods", ["FFFFFFF", "CCCCCCC", "FCFCFCF"])
def test_a_minute_at_the_limit_is_a_shortage(periods: str) -> None:
    assert judge(periods) == "     !!"


@pytest.mark.parametrize("periods", ["." * 20, "h" * 20, "w" * 20, "FFFFF." * 4, "FFFFFRFFFFF"])
def test_room_left_bursts_and_the_start_of_a_process_are_no_shortage(periods: str) -> None:
    assert "!" not in judge(periods)


def test_a_shortage_ends_after_half_a_calm_minute_and_can_return() -> None:
    assert judge("FFFFFF..F...FFFFFF") == "     !!!!!!      !"


@pytest.mark.parametrize(
    ("build", "obstacle", "advice"),
    [
        ("plain (nothing has been compiled)", "", "run `logeion compile` and restart the node"),
        (str(builds.choose_build("plain")), "", "unset LOGEION_BUILD, run `logeion compile` and restart the node"),
        ("plain (nothing has been compiled)", "no compiler", "`logeion compile` would save CPU, but no compiler"),
    ],
)
def test_the_advice_names_what_keeps_the_build_plain(
    monkeypatch: pytest.MonkeyPatch, build: str, obstacle: str, advice: str
) -> None:
    monkeypatch.setattr(support, "why_cannot_compile", lambda: obstacle)
    assert support.format_shortage_advice(build) == advice


@pytest.mark.release
@pytest.mark.timeout(600)
def test_a_flooded_plain_node_warns_and_stays_healthy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    from confluent_kafka import Producer

    monkeypatch.setenv(builds.VARIABLE, "plain")
    warning = "node 1 is short of CPU, and runs the plain build"
    with running_broker(tmp_path) as broker:

        def run(*arguments: str) -> str:
            done = run_logeion(*arguments, "--bootstrap", broker.bootstrap)
            assert done.returncode == 0, done
            return " ".join((done.stdout + done.stderr).split())

        run("topic", "create", "flood", "--config", "logeion.flush=os")
        options = {"batch.num.messages": 1, "linger.ms": 0, "queue.buffering.max.messages": 20_000}
        producer = Producer({"bootstrap.servers": broker.bootstrap, **options})

        def flood_until_warned() -> bool:
            producer.poll(0)
            for _ in range(20_000 - len(producer)):
                producer.produce("flood", b"x")
            return warning in broker.log.read_text()

        until(flood_until_warned, 300, "the warning")
        assert not producer.flush(60)
        health = run("cluster", "health")
        assert warning in health and "`logeion compile`" in health
        until(lambda: warning not in run("cluster", "health"), 120, "the end of the warning")
        assert broker.log.read_text().count(warning) == 1
