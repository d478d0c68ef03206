"""What can be checked of the runs on test hosts without making a host."""

from __future__ import annotations

import os
import sys
import time
from pathlib import Path

import pytest

from tests.harness.chaos import Outcome
from tests.harness.loads.common import History
from tests.hosts import chaos, plants, results
from tests.hosts.progress import LoadProgress, stalled_clients


def test_only_new_records_of_every_partition_count_as_progress(tmp_path: Path) -> None:
    path, keys = tmp_path / "history", ["t-0", "t-1"]
    history, before = History(path, 0), time.monotonic()
    progress = LoadProgress(path, keys)

    def stalled_after(operation: str, outcome: str, value: object, began: float = 0.0) -> list[str]:
        history.write(operation, outcome, 1, began or time.monotonic(), value)
        return progress.stalled()

    assert stalled_after("send", "ok", [["send", "t-0", [5, 1]]]) == ["producer", "group"]
    assert stalled_after("send", "ok", [["send", "t-1", [6, 2]]], before) == ["producer", "group"]
    assert stalled_after("send", "info", [["send", "t-1", [None, 3]]]) == ["producer", "group"]
    assert stalled_after("send", "ok", [["send", "t-1", [7, 4]]]) == ["group"]
    assert stalled_after("commit", "ok", {"t-0": 6, "t-1": 7}) == ["group"]
    assert stalled_after("commit", "info", {"t-1": 8}) == ["group"]
    assert stalled_after("commit", "ok", {"t-1": 8}) == []
    history.close()
    assert stalled_clients({"load": path}, keys, 0.0) == {"load's producer", "load's group"}
    assert stalled_clients({"load": path}, keys, 0.0, {"load's group"}) == {"load's producer"}


@pytest.mark.parametrize("name", plants.PLANTS)
def test_each_planted_bug_still_fits_the_product(name: str) -> None:
    for file, text in plants.patched(plants.PLANTS[name]).items():
        compile(text, file, "exec")


def test_only_the_faults_of_clean_rounds_count_as_passed() -> None:
    rounds = [
        results.Round("run", hosts, Outcome(seed=1, seconds=1.0, counts={"unplug": count}, valid=valid), {}, [])
        for hosts, count, valid in ((3, 1, True), (3, 2, True), (5, 4, True), (3, 8, "unknown"), (5, 16, False))
    ]
    assert "|unplug|3|0|4|24|" in results.shown([(rounds, None)]).replace(" ", "")


def test_the_report_names_its_commit_and_counts_the_hangs_that_took_too_long() -> None:
    hangs = {"voter_hangs": [1.5, 2.0, 10.5]}
    entry = results.Round("run", 4, Outcome(seed=1, seconds=1.0), {}, [], voters=3, hangs=hangs, commit="abc")
    shown = results.shown([([entry], None)])
    assert "commit abc, 4 hosts, 3 voters" in shown
    assert "voter_hangs: writes went on within 10 s in 2 of 3 cases; median 2.0 s, at most 10.5 s" in shown


def test_the_seed_draws_hosts_voters_and_replicas() -> None:
    runs = [chaos.options(["--hosts=0", f"--seed={seed}"]) for seed in range(4)]
    assert {(wanted.hosts, wanted.voters) for wanted in runs} == {(3, 3), (4, 3), (5, 3), (5, 5)}
    assert all({chaos.replicas_in(number, wanted) for number in range(1, 5)} == {2, 3} for wanted in runs)
    for wrong in (["--hosts=4", "--voters=5"], ["--replicas=2", "--faults=damage"]):
        with pytest.raises(SystemExit):
            chaos.options(wrong)


def test_the_growth_of_memory_leaves_out_the_warm_up() -> None:
    cold = [results.Sample(0, 0, 1.0)]
    warm = [results.Sample(at, 2 * results.MIB * at // 3600, 1.0) for at in range(results.WARM_UP_S, 3600, 10)]
    assert results.growth(cold + warm).endswith("+2.0 ± 0.0 MiB an hour")


def test_without_root_the_run_says_why_and_can_fall_back_to_processes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    monkeypatch.setattr(os, "execv", lambda _, command: sys.exit(" ".join(command)))
    monkeypatch.setattr(sys, "argv", ["chaos", "--hosts", "5"])
    with pytest.raises(SystemExit, match="need root"):
        chaos.main()
    sys.argv.append("--or-processes")
    with pytest.raises(SystemExit, match=r"-m tests\.soak\.chaos .*--nodes=5"):
        chaos.main()


@pytest.mark.parametrize(
    ("arguments", "seconds", "published"),
    [
        ("--minutes 10 --hosts 0 --voters 0 --seed 2 --or-processes", 620, True),
        ("--minutes 10", 100, False),
        ("--minutes 9", 620, False),
        ("--minutes 10 --faults unplug", 620, False),
    ],
)
def test_only_a_long_run_of_all_faults_is_published(arguments: str, seconds: int, published: bool) -> None:
    assert (chaos.why_trial(chaos.options(arguments.split()), results.End("run", seconds, 0, [])) is None) == published


def test_a_run_that_fails_early_is_published() -> None:
    assert chaos.why_trial(chaos.options(["--minutes", "10"]), results.End("run", 100, 1, [])) is None


def test_a_published_run_names_its_findings() -> None:
    counts, gaps = {"split_ring": 1, "split_halves": 2}, {"split_ring": [1500.0]}
    outcome = Outcome(seed=1, seconds=1.0, counts=counts, gaps=gaps, anomalies={"lost": 1}, valid=False)
    end = results.End("run", 1, 1, [])
    summary = results.summary([results.Round("run", 3, outcome, {}, [])], end)
    assert (summary["clean rounds"], summary["findings"]) == (0, ["lost"])
    assert summary["faults"]["split"] == {"count": 3, "pauses s": [1.5]}
    assert results.summary([], end)["findings"] == ["the run has failed"]
