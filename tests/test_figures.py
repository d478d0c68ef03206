"""The documents show the results of bench/results, and only a run of the published command replaces a result."""

from __future__ import annotations

import copy
import os
import re
import subprocess
from unittest.mock import Mock

import pytest

from bench import __main__ as steps
from bench import ordinary
from bench.figures import pages, plot, speed, text
from bench.harness import report, results
from bench.harness.results import Origin, Result
from bench.micro.clients.process import MeasurementError
from bench.micro.clients.shapes import CPU, SHAPES
from tests.harness.tools import ROOT

PUBLISHED = results.read(results.PUBLISHED)
MACHINE = {"cpu": "Z80", "cores": 2, "memory_gib": 4, "python": "3.11"}
START = results.STEPS["start"]


@pytest.mark.parametrize("page", pages.PAGES, ids=lambda page: page.name)
def test_the_tables_are_those_of_the_results(page):
    assert page.read_text() == pages.filled(page.read_text(), PUBLISHED), "run `make figures`"


def test_the_plot_is_that_of_the_results():
    assert plot.FILE.exists() == bool(plot.panels(PUBLISHED)), "run `make figures`"
    assert not plot.FILE.exists() or plot.stamp(PUBLISHED) in plot.FILE.read_text(), "run `make figures`"


def test_each_step_has_a_table_and_each_table_is_shown_once():
    shown = [name for page in pages.PAGES for name in pages.BLOCK.findall(page.read_text())]
    assert sorted(shown) == sorted(pages.TABLES)
    assert results.STEPS.keys() <= pages.TABLES.keys()


def test_each_kept_result_is_shown_and_names_a_commit():
    """The results of `make release-check` are a log, which no page shows."""
    for path in results.PUBLISHED.iterdir():
        assert path.suffix == ".json", path
        result = PUBLISHED[path.stem]
        shown = any(result.origin.commit in pages.block(name, {path.stem: result}) for name in pages.TABLES)
        assert shown != path.stem.startswith("release-"), path
        assert re.fullmatch(r"[0-9a-f]{7,}", result.origin.commit), path
        assert results.STEPS.get(path.stem) in (None, result.origin.command), path


def test_each_benchmark_that_is_named_exists():
    files = [ROOT / "Makefile", *ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md")]
    files += ROOT.glob("tests/*.md")
    texts = [*(file.read_text() for file in files), *results.STEPS.values()]
    paths = {ROOT / name.replace(".", "/") for page in texts for name in re.findall(r"\bbench(?:\.\w+)+", page)}
    assert [path for path in paths if not path.is_dir() and not path.with_suffix(".py").exists()] == []


def one_node(*flaws: str | None) -> dict[str, Result]:
    rounds = [{"p50 ms": ms, "acked": 1, "flaw": flaw} for ms, flaw in zip((90.0, 10.0, 20.0), flaws, strict=True)]
    origin = Origin("", "abc1234", "compiled", "", MACHINE)
    return {"ordinary-1": Result(origin, {"rounds": 3}, {"2000": {"kafka": rounds}})}


@pytest.mark.parametrize(
    ("flaws", "cell"),
    [
        ((None, None, None), "20"),
        (("slow", None, None), "15 (2 of 3 rounds)"),
        (("slow", None, "slow"), speed.OVERLOADED),
    ],
)
def test_a_table_has_its_origin_and_the_median_and_hides_no_bad_round(flaws, cell):
    page = pages.filled("above\n<!-- figures: headline -->\nstale\n<!-- /figures -->\nbelow", one_node(*flaws))
    assert f"median latency, ms | {cell} |" in page
    assert "`make bench` at commit abc1234." in page and "The machine: Z80" in page
    assert page.startswith("above\n") and page.endswith("\nbelow") and "stale" not in page


def test_the_highest_rate_is_shown_if_the_result_has_it():
    origin = Origin("", "abc1234", "compiled", "", MACHINE)
    found = {"ordinary-3": Result(origin, {"rounds": 1}, {})}
    assert "highest" not in pages.block("ordinary-3", found)
    found["ordinary-3"].figures["highest"] = {
        "logeion-ack": [{"records/s": 1149.0, "acked": 1, "flaw": None}],
        "kafka": [{"records/s": 250.0, "acked": 1, "flaw": "slow"}],
    }
    assert "p99 under 100 ms: records/s | 1,150 | overloaded |" in pages.block("ordinary-3", found)


def test_the_clients_table_has_medians_with_ranges_and_keeps_cpu_and_elapsed_time_apart():
    rounds = [{"CPU µs a record": cpu, "ms a record": 1.5} for cpu in (900.0, 100.0, 200.0)]
    parameters = {"rounds": 3, "clients": ["logeion", "aiokafka"], "versions": {"aiokafka": "1.2"}}
    result = Result(Origin("", "abc1234", "compiled", "", MACHINE), parameters, {"result": {"logeion": rounds}})
    cpu, elapsed, caption = pages.TABLES["clients"]({"clients": result})
    assert cpu.endswith("| 200 (100 to 900) | - |") and elapsed.endswith("ms a record | 1.5 (1.5 to 1.5) | - |")
    assert "aiokafka 1.2" in caption.replace("\n", " ")


def test_a_use_is_divided_by_its_cheapest_peer_in_each_round():
    large = {"Logeion": [2.0, 9.0, 4.0], "dear": [0.5, 9.0, 9.0], "cheap": [1.0, 3.0, 4.0]}
    small = {"Logeion": [0.6], "cheap": [0.1]}
    uses = {
        "both": {"title": "both", "size": 100_000, "with_servers": True, "rounds": {"small": small, "large": large}},
        "small": {"title": "small", "size": 100_000, "with_servers": False, "rounds": {"small": small}},
    }
    result = Result(Origin("", "abc1234", "plain", "", MACHINE), {"rounds": 3, "versions": {}}, uses)
    assert pages.TABLES["width"]({"width": result})[0].splitlines()[2:] == [
        "| both † | cheap | 100,000 | 40 | 30 | 2.0 (1.0 to 3.0) | 6.0 (6.0 to 6.0) |",
        "| small | cheap | 10,000 | 60 | 10 | - | 6.0 (6.0 to 6.0) |",
    ]


@pytest.mark.parametrize(
    ("turn", "cell"), [({"acked": 1, "flaw": "slow"}, "overloaded"), ({"flaw": "the clients hang"}, "failed")]
)
def test_the_readme_shows_a_failed_load_and_a_cold_kafka_and_each_commit(turn, cell):
    good = dict.fromkeys(ordinary.FIGURES, 20.0) | {"flaw": None}
    first, second = (Origin("", commit, "compiled", "", MACHINE) for commit in ("abc1234", "def5678"))
    found = {
        "ordinary-1": Result(first, {"rounds": 1}, {"2000": {"logeion-ack": [turn], "kafka": [good]}}),
        "start": Result(second, {"rounds": 1}, {"kafka": [{"idle MiB": 9.0, "first ack s": 9.0}]}),
    }
    readme = pages.block("headline", found).replace("\n", " ")
    assert f"median latency, ms | {cell} | 20 |" in readme
    assert "abc1234 and def5678" in readme and "still took up to 20 %" in readme


def test_the_readme_shows_kafka_with_our_guarantee_beside_its_default():
    rounds = {system: [{"idle MiB": size, "first ack s": 1.0}] for system, size in (("kafka", 8), ("kafka-sync", 9))}
    found = {"start": Result(Origin("", "abc1234", "compiled", "", MACHINE), {"rounds": 1}, rounds)}
    readme = pages.block("headline", found)
    assert "| Kafka, synced | Kafka, not synced (default) |" in readme and "MiB | 9.0 | 8.0 |" in readme


def test_pauses_show_their_spread_and_how_many_faults_count():
    ours = [
        {f"{client} {role}": pause for client in ("confluent-kafka", "Logeion") for role in ("producer", "consumer")}
        for pause in (0.1,) * 7 + (1.0, 2.0, 9.0)
    ]
    ours[0] |= {"Java producer": 30.0, "Java consumer": 31.0}
    parameters = {"rounds": 10, "kafka": "4.3", "kafka_kills": 3, "kafka_silences": 2}
    figures = {fault: {"plain-ack": ours} for fault in ("kill", "silence")}
    found = {"failover": Result(Origin("", "abc1234", "compiled", "", MACHINE), parameters, figures)}
    readme, page = (pages.block(table, found).replace("\n", " ") for table in ("headline", "failover"))
    assert readme.count("| 0.10 / 2.0 / 9.0 |") == 4 and "longest of 10 faults; for Kafka, of 3 (kill)" in readme
    assert "Java's consumer, s | 31 / 31 / 31 (1 of 10 rounds) |" in page


def test_a_client_that_fails_late_loses_only_its_own_figures():
    from bench.micro.clients import __main__ as clients  # needs confluent-kafka

    turns = [{CPU: cpu} for cpu in (9.0, 1.0, 2.0, 3.0)]
    processes = {"logeion": Mock(side_effect=turns), "aiokafka": Mock(side_effect=[*turns[:2], MeasurementError()])}
    found = {"send": clients.measure_shape(SHAPES["send"], 3, processes, Mock())}
    assert found == {"send": {"logeion": turns[1:], "aiokafka": []}}
    assert clients.failures(found) == ["aiokafka in send"] and "2.00 (1.00-3.00)" in clients.table(found, [*processes])


def test_a_load_at_which_kafka_was_not_warm_shows_below_the_table():
    result = copy.deepcopy(PUBLISHED["ordinary-3"])
    for turn in result.figures["500"]["kafka"]:
        turn["JIT %"] = 77.0
    assert "compiler took 77 %" in pages.block("ordinary-3", {"ordinary-3": result}).replace("\n", " ")


@pytest.mark.second_tier
def test_a_plot_is_stamped_with_its_data(tmp_path):
    drawn, other = one_node(None, None, None), one_node("slow", None, None)
    plot.draw(drawn, tmp_path / "plot.svg")
    assert [plot.stamp(found) in (tmp_path / "plot.svg").read_text() for found in (drawn, other)] == [True, False]


@pytest.mark.parametrize("begin", ["<!-- figures: nothing -->", "<!-- figures: sim --> prose <!-- figures: chaos -->"])
def test_wrong_markers_are_refused(begin):
    with pytest.raises(ValueError, match="table"):
        pages.filled(f"{begin}\n<!-- /figures -->", {})


def test_numbers_show_no_false_precision():
    assert list(map(text.number, (0.423, 6.0, 9.97, 86.4, 283.3, 18126))) == [
        "0.42",
        "6.0",
        "10",
        "86",
        "283",
        "18,100",
    ]


def commit_all(folder):
    commit = "git add . && git -c user.name=a -c user.email=a@localhost -c commit.gpgsign=false commit -qm a"
    subprocess.run(commit, shell=True, cwd=folder, check=True)


@pytest.fixture
def checkout(tmp_path, monkeypatch):
    """A repository in which the result of `start` is "old"."""
    monkeypatch.setattr(report, "ROOT", tmp_path)
    monkeypatch.setattr(report, "machine", lambda: MACHINE | {"build": "compiled"})
    monkeypatch.setattr(results, "PUBLISHED", tmp_path / "bench/results")
    monkeypatch.setattr(results, "TRIALS", tmp_path / "build/trials")
    for name in [name for name in os.environ if name.startswith(("LOGEION_", "GIT_"))]:
        monkeypatch.delenv(name)
    subprocess.run("git init -q && touch code.py README.md", shell=True, cwd=tmp_path, check=True)
    commit_all(tmp_path)
    results.save_step("start", results.begin(START), {}, "old")
    commit_all(tmp_path)
    return tmp_path


def test_the_newest_result_is_kept_although_results_and_documents_have_changed(checkout):
    (checkout / "README.md").write_text("a new table")
    for figures in ("newer", "newest"):
        results.save_step("start", results.begin(START), {}, figures)
        assert results.read(results.PUBLISHED)["start"].figures == figures


@pytest.mark.parametrize("what", ["arguments", "build", "settings", "code before", "code meanwhile"])
def test_a_trial_replaces_no_result_and_says_so(checkout, monkeypatch, capsys, what):
    if what == "settings":
        monkeypatch.setenv("LOGEION_NODE__GATEWAYS", "2")
    (checkout / "code.py").write_text("edited" if what == "code before" else "")
    origin = results.begin(f"{START} --rounds 1" if what == "arguments" else START, "plain" if what == "build" else "")
    (checkout / "code.py").write_text("edited" if what == "code meanwhile" else "")
    results.save_step("start", origin, {}, "new")
    assert [results.read(folder)["start"].figures for folder in (results.PUBLISHED, results.TRIALS)] == ["old", "new"]
    assert "Not published, because" in capsys.readouterr().err


def test_make_bench_refuses_at_once_what_it_would_not_publish(checkout, monkeypatch):
    assert "no such step: strat" in steps.obstacle(["strat"])
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert re.search("cloud-disk cannot run: .* need root .* STEPS=", steps.obstacle([]))
    monkeypatch.setenv("LOGEION_NODE__GATEWAYS", "2")
    assert "unset LOGEION_NODE__GATEWAYS" in steps.obstacle([])
    (checkout / "code.py").write_text("edited")
    assert "differs from its commit" in steps.obstacle([])


def test_a_target_without_a_result_says_so():
    shown = pages.block("sim", {"sim-queue": PUBLISHED["sim-queue"]})
    assert "| `make sim-cluster` | - | - | - | **no result** |" in shown
