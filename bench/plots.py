"""Draws the results in bench/results as SVG files in docs/images: `python -m bench.plots`. It measures nothing."""

from __future__ import annotations

import argparse
import json
import statistics
from collections.abc import Callable
from pathlib import Path
from typing import Any

import matplotlib
from matplotlib.axes import Axes
from matplotlib.figure import Figure

from bench.report import RESULTS

IMAGES = RESULTS.parent.parent / "docs" / "images"
OURS, THEIRS, INK = "#5b86e8", "#b4bbc7", "#1b2029"
SYSTEMS = {
    "logeion-os": "Logeion, flush=os",
    "kafka": "Kafka, default",
    "logeion-ack": "Logeion, flush=ack",
    "kafka-sync": "Kafka, with syncs",
}
# By benchmark: the plot's title, and the figures that it shows.
COMPARISONS = {
    "compare": ("One node", ["produce MB/s", "consume MB/s", "ack p50 ms", "first ack s"]),
    "replicated": ("Three nodes", ["produce MB/s", "produce CPU-s/GB", "ack p50 ms", "PSS MiB"]),
    "small": ("Small requests", ["p50 ms", "p99 ms", "CPU µs a request"]),
    "partitions": ("{partitions:,} partitions", ["created s", "PSS MiB", "kill -9: first s", "kill -9: all s"]),
}
STYLE = {
    "font.size": 9,
    "font.sans-serif": ["DejaVu Sans", "Arial"],
    "svg.fonttype": "none",
    "svg.hashsalt": "logeion",
    "ytick.left": False,
    "axes.spines.top": False,
    "axes.spines.right": False,
    "axes.edgecolor": THEIRS,
}

Run = dict[str, Any]


def runs(name: str) -> list[Run]:
    """The runs of a benchmark, newest first."""
    return [json.loads(line) for line in reversed((RESULTS / f"{name}.jsonl").read_text().splitlines())]


def beside_kafka(name: str) -> list[Run]:
    """Runs of the newest commit that was measured beside Kafka. Each system is taken from the fullest run."""
    both = [run for run in runs(name) if {"logeion", "kafka"} <= {system.split("-")[0] for system in run["result"]}]
    recent = sorted((run for run in both if run["commit"] == both[0]["commit"]), key=lambda run: -len(run["result"]))
    chosen: list[Run] = []
    for run in recent:
        if not any(run["result"].keys() & other["result"].keys() for other in chosen):
            chosen.append(run)
    return chosen


def bars(axes: Axes, rows: dict[str, list[float]], summary: Callable[[list[float]], float]) -> None:
    """A bar and a number for each row's summary, and a dot for each of its values."""
    for place, (label, values) in enumerate(rows.items()):
        length = float(summary(values))
        axes.barh(place, length, 0.62, color=THEIRS if label.startswith("Kafka") else OURS)
        axes.plot(values, [place] * len(values), ".", color=INK, markersize=3)
        axes.annotate(
            f"{length:,.0f}" if length >= 100 else f"{length:.3g}",
            (0, place),
            (-4, 0),
            textcoords="offset points",
            ha="right",
            va="center",
            weight="bold",
        )
    axes.set_yticks(range(len(rows)), list(rows))
    axes.tick_params("y", pad=38)
    axes.set_ylim(len(rows) - 0.5, -0.5)


def sheet(title: str, run: Run, rows: int, key: str) -> Figure:
    figure = Figure(figsize=(9, 1.2 + 0.26 * rows), layout="constrained")
    figure.suptitle(title, x=0.01, ha="left", weight="bold")
    about = f"{run['machine']['cpu']}, {run['machine']['cores']} cores, commit {run['commit']}"
    figure.supxlabel(f"{key}. {about}.", x=0.01, ha="left", size=8)
    return figure


def comparison(name: str) -> Figure:
    title, columns = COMPARISONS[name]
    chosen = beside_kafka(name)
    rounds = {label: run["result"][key] for key, label in SYSTEMS.items() for run in chosen if key in run["result"]}
    figure = sheet(
        title.format(**chosen[0]["parameters"]), chosen[0], len(rounds), "A bar is the median, a dot is one round"
    )
    for axes, column in zip(figure.subplots(1, len(columns), sharey=True), columns, strict=True):
        bars(
            axes,
            {label: [one[column] for one in some if column in one] for label, some in rounds.items()},
            statistics.median,
        )
        axes.set_title(f"{column}\n{'more' if 'MB/s' in column else 'less'} is better", loc="left", size=9)
        axes.set_xticks([])
        axes.spines.bottom.set_visible(False)
        axes.margins(x=0.1)
    return figure


def gaps() -> Figure:
    """The newest run of `make process-chaos` with at least ten kinds of faults."""
    run = next(run for run in runs("chaos") if len(run["outcome"].get("gaps", ())) >= 10)
    found = [(fault, values) for fault, values in run["outcome"]["gaps"].items() if values]
    figure = sheet(
        "The gap in acknowledgements after a fault, in ms",
        run,
        len(found),
        "A bar is the longest gap, a dot is one fault",
    )
    bars(figure.subplots(), dict(sorted(found, key=lambda row: max(row[1]))), max)
    return figure


def draw(directory: Path, suffix: str = "svg") -> list[Path]:
    """Writes all plots."""
    directory.mkdir(parents=True, exist_ok=True)
    with matplotlib.rc_context(STYLE):
        figures = {directory / f"{name}.{suffix}": comparison(name) for name in COMPARISONS}
        figures[directory / f"chaos.{suffix}"] = gaps()
        for path, figure in figures.items():
            figure.savefig(path, metadata={"Date": None, "Creator": None})
    return list(figures)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--out", type=Path, default=IMAGES)
    parser.add_argument("--format", choices=("svg", "png"), default="svg")
    arguments = parser.parse_args()
    print(*draw(arguments.out, arguments.format), sep="\n")
