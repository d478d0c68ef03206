"""The benchmarks' own logic: the search for the highest rate, the choice of loads, and the end by SIGTERM."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from unittest.mock import Mock

import pytest

from bench import ordinary
from bench.harness import highest_rate, sigterm
from logeion.actors.runtime import signals
from tests.harness.actors import Processes, lives
from tests.harness.command import READY_S, STOP_S
from tests.harness.polling import until
from tests.harness.tools import ROOT


def searched(limit, beyond, stalled_round=None):
    search = highest_rate.Search(1000)
    while search.untried:
        carried = search.rate <= limit and len(search.tried) != stalled_round
        search.note({"p99 ms": 99.0, "flaw": None} if carried else beyond)
        assert len(search.tried) <= 11
    return search.result()


@pytest.mark.parametrize("stalled_round", range(10))
def test_one_stall_does_not_change_the_result_of_a_search(stalled_round):
    slow = {"p99 ms": 120.0, "flaw": None}
    for limit in range(1000, 73_000, 250):
        assert searched(limit, slow, stalled_round)["records/s"] == searched(limit, slow)["records/s"]


def test_one_good_round_of_three_does_not_carry_a_rate():
    search = highest_rate.Search(1000)
    while search.untried:
        for p99_ms in 99.0, 120.0, 120.0:
            search.note({"p99 ms": p99_ms, "flaw": None})
    assert search.result()["flaw"] == "a p99 of 120 ms, at 1000/s"


@pytest.mark.parametrize(("jit", "seconds", "rounds"), [(1.0, 4, 3), (50.0, 4, 10), (50.0, 30, 1), (50.0, 300, 1)])
def test_the_warm_up_ends_when_kafka_is_warm_or_at_its_time_limit(jit, seconds, rounds, monkeypatch):
    rivals = Mock(nodes=1, clusters=["logeion-ack", "kafka"], run=Mock(return_value={"JIT %": jit}))
    monkeypatch.setattr(ordinary, "time", Mock(monotonic=lambda: rivals.run.call_count * (seconds + 2)))
    ordinary.Rivals.warm_by_rounds(rivals, ordinary.WARMING, seconds)
    assert rivals.run.call_count == rounds


def test_a_fixed_rate_has_all_rounds_and_a_search_has_one_result():
    def run(key, load, seconds, what):
        return dict.fromkeys(ordinary.FIGURES, 1.0) | {"flaw": "slow" if load.rate > 4000 else None}

    loads = [ordinary.load_named(name) for name in ("2000", "highest")]
    found = ordinary.measure(Mock(nodes=1, clusters=["kafka"], run=run), loads, Mock(warm_seconds=None, rounds=3))
    assert [turn["records/s"] for turn in found["highest"]["kafka"]] == [4000]
    assert "3 of 3" in ordinary.tables(found)


@pytest.mark.parametrize("beyond", [{"p99 ms": 100.0, "flaw": None}, {"p99 ms": 5.0, "flaw": "slow"}, {"flaw": "hang"}])
def test_the_search_finds_the_highest_rate_within_its_resolution(beyond):
    for limit in range(1000, 73_000, 250):
        found = searched(limit, beyond)
        assert not found["flaw"] and limit / 1.15 < found["records/s"] <= limit
    assert searched(10**6, beyond)["records/s"] == 64_000
    assert searched(999, beyond)["flaw"].endswith("at 1000/s")


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        ("--loads waiting,waiting+acls", "a run of their own"),
        ("--loads waiting+acls --systems logeion-ack,kafka", "not offered for Kafka"),
        ("--loads 0", "a rate above 0"),
    ],
)
def test_loads_that_cannot_be_measured_are_refused(arguments, said, monkeypatch, capsys):
    monkeypatch.setattr(sys, "argv", ["ordinary", *arguments.split()])
    monkeypatch.setattr(ordinary, "go_program", lambda: None)
    monkeypatch.setattr(ordinary.results, "begin", lambda: None)
    with pytest.raises(SystemExit):
        ordinary.main()
    assert said in capsys.readouterr().err


@pytest.mark.second_tier
def test_a_benchmark_leaves_nothing_behind_after_sigterm(tmp_path):
    command = [sys.executable, "-m", "bench.queue_memory"]
    seen = {}

    def left():
        return [pid for pid, started in seen.items() if lives(pid, started)]

    def has_a_worker():
        processes = Processes()
        seen.update({pid: processes.started(pid) for pid in processes.below(benchmark.pid)})
        return any(actor.kind == "worker" for actor in processes.actors(set(seen)))

    with subprocess.Popen(command, cwd=ROOT, env=os.environ | {"TMPDIR": str(tmp_path)}) as benchmark:
        try:
            until(has_a_worker, READY_S, "the benchmark's node runs")
            assert list(tmp_path.iterdir())
            benchmark.terminate()
            assert benchmark.wait(STOP_S) == sigterm.STATUS
            assert (left(), list(tmp_path.iterdir())) == ([], [])
        finally:
            signals.send_signal(left(), signal.SIGKILL)
