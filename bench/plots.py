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
from matplotlib.ticker import LogLocator

from bench.harness.report import RESULTS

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
            {label: [item[column] for item in some if column in item] for label, some in rounds.items()},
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


def latency_against_rate(run: Run) -> Figure:
    """A run of `bench.ordinary`. A rate at which no round of a system counts has no point."""
    nodes = "one node" if run["parameters"]["nodes"] == 1 else "three nodes"
    figure = sheet(f"An ordinary load, {nodes}", run, 10, "A line joins medians, a dot is one round that counts")
    earlier = {f"earlier-{flush}": f"{run['parameters']['earlier']}, flush={flush}" for flush in ("os", "ack")}
    colours = {"logeion": OURS, "kafka": INK, "earlier": THEIRS}
    for axes, column in zip(figure.subplots(1, 2, sharey=True), ("p50 ms", "p99 ms"), strict=True):
        for key, label in (SYSTEMS | earlier).items():
            counted = {
                rate: values
                for rate in rates(run)
                if (
                    values := [
                        figures[column] for figures in run["result"][str(rate)].get(key, ()) if not figures["flaw"]
                    ]
                )
            }
            if counted:
                colour, line = colours[key.split("-")[0]], "--" if key.endswith(("-ack", "-sync")) else "-"
                axes.plot(list(counted), list(map(statistics.median, counted.values())), line, c=colour, label=label)
                for rate, values in counted.items():
                    axes.plot([rate] * len(values), values, ".", color=colour)
        axes.set(xscale="log", yscale="log", xlabel="records a second")
        axes.set_xticks(rates(run), [f"{rate:,}" for rate in rates(run)])
        axes.set_xticks([], minor=True)
        axes.yaxis.set_major_locator(LogLocator(subs=(1, 2, 5)))
        axes.yaxis.set_major_formatter("{x:,g}")
        axes.set_yticks([], minor=True)
        axes.grid(axis="y", color=THEIRS, linewidth=0.3)
        axes.set_title(f"{column}, from producer to consumer\nless is better", loc="left", size=9)
    figure.legend(*axes.get_legend_handles_labels(), loc="outside right center", frameon=False)
    return figure


def rates(run: Run) -> list[int]:
    """The rates of the loads without variants."""
    return sorted(int(load) for load in run["result"] if load.isdigit())


def ordinary() -> dict[str, Figure]:
    """For each number of nodes, the newest run that has Kafka and several rates."""
    found = runs("ordinary") if (RESULTS / "ordinary.jsonl").exists() else []
    fit = [run for run in found if len(rates(run)) > 1 and "kafka" in run["parameters"]["systems"]]
    newest = {run["parameters"]["nodes"]: run for run in reversed(fit)}
    return {f"ordinary-{nodes}": latency_against_rate(run) for nodes, run in newest.items()}


def draw(directory: Path, suffix: str = "svg") -> list[Path]:
    """Writes all plots."""
    directory.mkdir(parents=True, exist_ok=True)
    with matplotlib.rc_context(STYLE):
        figures = {directory / f"{name}.{suffix}": comparison(name) for name in COMPARISONS}
        figures[directory / f"chaos.{suffix}"] = gaps()
        figures |= {directory / f"{name}.{suffix}": figure for name, figure in ordinary().items()}
        for path, figure in figures.items():
            figure.savefig(path, metadata={"Date": None, "Creator": None})
    return list(figures)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--out", type=Path, default=IMAGES)
    parser.add_argument("--format", choices=("svg", "png"), default="svg")
    arguments = parser.parse_args()
    print(*draw(arguments.out, arguments.format), sep="\n")
