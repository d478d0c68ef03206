"""The picture of ``logeion top``, made of the admin HTTP's answers and of the answers before them."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Sequence
from itertools import pairwise
from typing import Any, NamedTuple

from rich.text import Text

from logeion.admin_api.steering import NodeTree, Tree
from logeion.cli.actors.tree_lines import format_actor_problems, format_fault_lines, state_cell
from logeion.cli.kit.common import format_size
from logeion.cli.kit.findings import format_findings
from logeion.cli.kit.screen import Picture, align_columns, escaped_text_cell
from logeion.console.jobs import Figures, Job
from logeion.console.labels import Reader, label_reader
from logeion.findings.finding import findings_from_json
from logeion.wire.mirrors import COPYING, PAUSED, PROMOTED
from logeion.wording import format_age, format_count

Answer = dict[str, Any]

BARS = "▁▂▃▄▅▆▇█"
CHART, SAMPLES, ROWS_MAX = 16, 40, 100
_STYLES = {"good": "green", "plain": "", "warn": "yellow", "bad": "bold red"}
# A dead letter is written within moments, unless its topic is missing or refuses it.
HELD_MS = 5_000


class Series:
    """The last samples of one figure. An unknown value, or a counter that goes back, gives no rate."""

    def __init__(self) -> None:
        self.samples: deque[tuple[int, int | None]] = deque(maxlen=SAMPLES)

    def rates_per_second(self) -> list[int | None]:
        """The growth a second, from each sample to the next."""
        return [
            None if old is None or new is None or new < old or then <= at else round((new - old) * 1000 / (then - at))
            for (at, old), (then, new) in pairwise(self.samples)
        ]

    def latest_rate(self) -> int | None:
        """The newest rate."""
        return next(reversed(self.rates_per_second()), None)

    def recent_values(self, span_ms: int) -> list[int | None]:
        """The values that cover the last ``span_ms``; none if the series is younger."""
        old = [number for number, (at, _) in enumerate(self.samples) if at <= self.samples[-1][0] - span_ms]
        return [value for _, value in self.samples][old[-1] :] if old else []


class Section(NamedTuple):
    """A table. It has ``total`` rows, of which ``rows`` are the first."""

    heads: Sequence[str]
    rows: list[list[Text]]
    total: int


class Top:
    """Remembers the figures of the last pictures, and forgets those of names that are gone.

    ``options`` choose the cluster in the commands that the picture proposes.
    """

    def __init__(self, options: Sequence[str] = ()) -> None:
        self._options = options
        self._series: dict[tuple[str, object], Series] = {}
        self._before = self._series

    def build_screen(
        self,
        overview: Answer,
        topics: Answer,
        groups: Answer,
        tree: Tree,
        queues: Answer | None = None,
        jobs: Sequence[Job] = (),
        mirrors: Answer | None = None,
        attention: Answer | None = None,
    ) -> Picture:
        """The next picture."""
        self._before, self._series = self._series, {}
        trees = {node.node: node for node in tree.nodes}
        nodes = [
            self._node_row(row, overview["at_ms"], trees[row["node"]])
            for row in overview["nodes"]
            if row["node"] in trees
        ]
        heads = ("NODE", "STATE", ">LEADS", ">CLIENTS", ">RECORDS/S", ">IN/S", ">OUT/S", ">MEMORY", ">RESTARTS")
        listed = attention or {"rows": [], "total": 0}
        findings, total = findings_from_json(listed["rows"]), listed["total"]
        lines = [
            _format_headline(overview, groups["total"], listed),
            *format_fault_lines(tree.faults),
            Text(),
            *align_columns(heads, nodes),
        ]
        lagging = [self._group_row(row, groups["at_ms"]) for row in groups["rows"]]
        sections = [
            self._topics_section(topics),
            Section(("GROUP", ">MEMBERS", ">LAG", ">AGE", "STATE", ""), lagging, groups["total"]),
            *([self._queues_section(queues)] if queues else []),
            *([self._mirrors_section(mirrors)] if mirrors else []),
            _programs_section(jobs),
            _unhealthy_actors_section(tree),
        ]

        def draw(width: int, height: int) -> list[Text]:
            first = format_findings(findings, total, self._options, width, height // 2)
            return _fit_sections_to_screen(
                first + lines, [section for section in sections if section.rows], width, height
            )

        return draw

    def _record_sample(self, name: object, row: Answer, figure: str, at_ms: int) -> Series:
        series = self._series[figure, name] = self._before.get((figure, name)) or Series()
        if not series.samples or series.samples[-1][0] != at_ms:
            series.samples.append((at_ms, row[figure]))
        return series

    def _node_row(self, row: Answer, at_ms: int, tree: NodeTree) -> list[Text]:
        records, *traffic = (
            self._record_sample(row["node"], row, key, at_ms).latest_rate()
            for key in ("records_in", "bytes_in", "bytes_out")
        )
        numbers = map(_number_cell, (row["leads"], row["connections"], records))
        sizes = (escaped_text_cell(format_size(figure) or "-") for figure in (*traffic, tree.memory))
        return [
            escaped_text_cell(row["node"]),
            state_cell(tree.state),
            *numbers,
            *sizes,
            _number_cell(None if tree.error else tree.restarts),
        ]

    def _topics_section(self, topics: Answer) -> Section:
        found = [(row, self._record_sample(row["name"], row, "written", topics["at_ms"])) for row in topics["rows"]]
        found.sort(key=lambda row: (row[0]["problem"] != "offline", row[0]["internal"], -(row[1].latest_rate() or 0)))
        rows = [
            [
                escaped_text_cell(row["name"]),
                escaped_text_cell(format_size(row["size"]) or "-"),
                _number_cell(series.latest_rate()),
                _format_sparkline(series.rates_per_second()),
                escaped_text_cell(row["problem"].replace("_", "-"), "red"),
            ]
            for row, series in found[:ROWS_MAX]
        ]
        return Section(("TOPIC", ">SIZE", ">RECORDS/S", "", ""), rows, len(found))

    def _group_row(self, row: Answer, at_ms: int) -> list[Text]:
        lag = self._record_sample(row["name"], row, "lag", at_ms)
        return [
            escaped_text_cell(row["name"]),
            _number_cell(row["members"]),
            _number_cell(row["lag"]),
            _age_cell(row),
            _labels_cell(row, "group"),
            _format_sparkline([sample for _, sample in lag.samples]),
        ]

    def _queues_section(self, queues: Answer) -> Section:
        rows = []
        for row in queues["rows"]:
            waiting, held = (
                self._record_sample(row["name"], row, key, queues["at_ms"]) for key in ("waiting", "archiving")
            )
            remark = _labels_cell(row, "queue")
            if (letters := held.recent_values(HELD_MS)) and all(letters):
                remark = escaped_text_cell("dead letters held", "bold red")
            numbers = (_number_cell(row[key]) for key in ("members", "waiting", "locked", "delayed", "dead"))
            rows.append(
                [
                    escaped_text_cell(row["name"]),
                    *numbers,
                    _age_cell(row),
                    remark,
                    _format_sparkline([sample for _, sample in waiting.samples]),
                ]
            )
        heads = ("QUEUE", ">WORKERS", ">WAITING", ">LOCKED", ">DELAYED", ">DEAD", ">AGE", "STATE", "")
        return Section(heads, rows, queues["total"])

    def _mirrors_section(self, mirrors: Answer) -> Section:
        rows = []
        for row in sorted(mirrors["rows"], key=lambda row: (not row["states"]["stopped"], not row["problem"])):
            if row["state"] == PROMOTED:
                continue
            lag, states = self._record_sample(("mirror", row["name"]), row, "lag", mirrors["at_ms"]), row["states"]
            remark = escaped_text_cell("paused" if row["state"] == PAUSED else "", "yellow")
            if row["problem"]:
                stopped = f"{states['stopped']} stopped; " if states["stopped"] else ""
                remark = escaped_text_cell(stopped + row["problem"], "red")
            copying, chart = (
                escaped_text_cell(f"{states[COPYING]}/{row['partitions']}"),
                _format_sparkline([value for _, value in lag.samples]),
            )
            rows.append([escaped_text_cell(row["name"]), copying, _number_cell(row["lag"]), chart, remark])
        return Section(("MIRROR", ">COPYING", ">LAG", "", ""), rows, len(rows))


def _format_unhealthy_counts(overview: Answer) -> list[str]:
    return [
        f"{total} {name.replace('_', '-')}"
        for name in ("offline", "stalled", "under_replicated")
        if (total := overview.get(name, {}).get("total"))
    ]


def _format_headline(overview: Answer, groups: int, listed: Answer) -> Text:
    facts = _format_unhealthy_counts(overview)
    controller = "no controller" if overview["controller"] is None else f"controller {overview['controller']}"
    partitions = format_count(overview["partitions"], "partition") + (f" ({', '.join(facts)})" if facts else "")
    # The state leaves out what is muted.
    if overview["state"]:
        health = ("unhealthy", "bold red")
    elif listed["total"]:
        health = ("needs attention", "bold red" if listed["rows"][0]["level"] == "error" else "bold yellow")
    elif errors := listed.get("muted_errors"):
        health = (format_count(errors, "muted error"), "bold yellow")
    else:
        is_known = listed.get("complete", True) and not listed.get("settling")
        health = ("healthy", "bold green") if is_known else ("nodes healthy", "bold")
    muted = f", {format_count(listed['muted'], 'muted finding')}" if listed.get("muted") else ""
    return Text.assemble(
        health,
        f": {format_count(overview['topics'], 'topic')}, {partitions}, "
        f"{format_count(groups, 'group')}, {controller}{muted}",
    )


def _programs_section(jobs: Sequence[Job]) -> Section:
    rows = [
        [
            escaped_text_cell(job.name),
            escaped_text_cell(f"{job.running}/{job.wanted}"),
            _number_cell(job.restarts),
            *map(_number_cell, _main_job_metrics(job.figures)),
            state_cell(job.state),
            escaped_text_cell(job.problem, "red"),
        ]
        for job in jobs
    ]
    heads = ("PROGRAM", ">RUNNING", ">RESTARTS", ">IN/S", ">OUT/S", ">LAG", ">FAILED", "STATE", "")
    return Section(heads, rows, len(rows))


def _main_job_metrics(figures: Figures | None) -> Sequence[int | None]:
    if figures is None:
        return [None] * 4
    return math.ceil(figures.in_per_s), math.ceil(figures.out_per_s), figures.lag, figures.failed


def _unhealthy_actors_section(tree: Tree) -> Section:
    found = sorted(
        (actor for node in tree.nodes for actor in node.actors if actor.has_problems), key=lambda actor: -actor.restarts
    )
    rows = [
        [
            escaped_text_cell(actor.id),
            escaped_text_cell(actor.node),
            _number_cell(actor.restarts),
            state_cell(actor.state),
            escaped_text_cell(format_actor_problems(actor), "red"),
        ]
        for actor in found
    ]
    return Section(("ACTOR", ">NODE", ">RESTARTS", "STATE", "LAST ERROR"), rows, len(rows))


def _age_cell(row: Answer) -> Text:
    return escaped_text_cell(format_age(row["lag_ms"])) if row.get("lag_ms") else escaped_text_cell("-", "dim")


def _labels_cell(row: Answer, reader: Reader) -> Text:
    return Text(", ").join(escaped_text_cell(label.text, _STYLES[label.tone]) for label in label_reader(row, reader))


def _number_cell(value: int | None) -> Text:
    return escaped_text_cell("-" if value is None else f"{value:,}", "" if value else "dim")


def _format_sparkline(values: Sequence[int | None]) -> Text:
    most = max((value or 0 for value in values[-CHART:]), default=0) or 1
    bars = (" " if value is None else BARS[math.ceil(value / most * (len(BARS) - 1))] for value in values[-CHART:])
    return Text("".join(bars).ljust(CHART), "cyan")


def _fit_sections_to_screen(first: list[Text], sections: list[Section], width: int, height: int) -> list[Text]:
    """Short sections are whole, and the others share the lines that are left."""
    room = height - len(first) - 2 * len(sections)
    most = max(
        (rows for rows in range(1, ROWS_MAX + 1) if sum(min(rows, len(s.rows)) for s in sections) <= room), default=1
    )
    lines = list(first)
    for (head, *others), rows, total in sections:
        shown = rows[:most]
        title = head if len(shown) == total else f"{head} ({len(shown)} of {total})"
        lines += [Text(), *align_columns((title.ljust(22), *others), shown, max(24, width // 3))]
    return lines
