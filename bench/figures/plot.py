"""Draws the main figures as bars, with a dot for each round."""

from __future__ import annotations

import json
import statistics
import zlib
from pathlib import Path
from typing import TYPE_CHECKING

from bench.figures.speed import MAIN, SYSTEMS, measured
from bench.figures.text import Results, distinct
from tests.harness.tools import ROOT

if TYPE_CHECKING:
    from matplotlib.axes import Axes

FILE = ROOT / "docs/images/beside-kafka.svg"
OURS, THEIRS, INK = "#5b86e8", "#b4bbc7", "#1b2029"
STYLE = {
    "font.size": 9,
    "font.sans-serif": ["DejaVu Sans", "Arial"],
    "svg.fonttype": "none",
    "svg.hashsalt": "logeion",
    "ytick.left": False,
    **{f"axes.spines.{side}": False for side in ("top", "right", "bottom")},
    "axes.edgecolor": THEIRS,
}
# By the system's title: its cell in the table, and the value of each round.
Panel = dict[str, tuple[str, list[float]]]


def panels(found: Results) -> dict[str, Panel]:
    return {
        figure.label(found).replace("`", ""): {
            title: (figure.cell(found, system), figure.values(found, system))
            for system, title in SYSTEMS.items()
            if figure.rounds(found, system)
        }
        for figure in measured(MAIN, found)
    }


def stamp(found: Results) -> str:
    """Names the data of a plot. The file's other bytes depend on matplotlib's version, so a test looks for this."""
    return f"data {zlib.crc32(json.dumps(panels(found)).encode()):08x}"


def bars(axes: Axes, panel: Panel) -> None:
    # The medians form a column. Beside a dot, a number would seem to be that dot's value.
    column = 1.05 * max((value for _, values in panel.values() for value in values), default=0)
    for place, (title, (cell, values)) in enumerate(panel.items()):
        axes.barh(place, statistics.median(values or [0]), 0.62, color=THEIRS if title.startswith("Kafka") else OURS)
        axes.plot(values, [place] * len(values), ".", color=INK, markersize=3)
        axes.annotate(cell, (column, place), (5, 0), textcoords="offset points", va="center")
    axes.set_yticks(range(len(panel)), list(panel))
    axes.set(xticks=[], ylim=(len(SYSTEMS) - 0.5, -0.5))
    axes.margins(x=0.2)


def draw(found: Results, path: Path) -> None:
    # The import takes a second, which the test of the stamp does not need.
    import matplotlib
    from matplotlib.figure import Figure

    if not (shown := panels(found)):
        path.unlink(missing_ok=True)
        return
    rows = (len(shown) + 1) // 2
    commits = distinct(found[figure.step].origin.commit for figure in measured(MAIN, found))
    with matplotlib.rc_context(STYLE):
        sheet = Figure(figsize=(10, 0.3 + 1.4 * rows), layout="constrained")
        for place, (title, panel) in enumerate(shown.items(), 1):
            axes = sheet.add_subplot(rows, 2, place)
            axes.set_title(title, x=-0.55, loc="left", size=9, weight="bold")
            bars(axes, panel)
        legend = "A bar and its number are the median, a dot is one round."
        sheet.supxlabel(f"{legend} make bench at commit {commits}.", size=8)
        sheet.savefig(path, metadata={"Date": None, "Creator": None, "Description": stamp(found)})
