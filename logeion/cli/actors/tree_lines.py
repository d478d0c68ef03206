"""The actor tree as lines for a terminal."""

from __future__ import annotations

import textwrap
import time
from collections.abc import Iterator, Mapping, Sequence

from rich.text import Text

from logeion.admin_api.steering import ActorDetail, Fault, NodeTree, Tree
from logeion.cli.kit.common import format_size
from logeion.cli.kit.screen import align_columns, escaped_text_cell
from logeion.console.jobs import WAITS_FOR_OUTAGE, Job, RunnerStatus
from logeion.wording import format_age, format_count

HEADS = ("ACTOR", "STATE", ">EPOCH", ">RESTARTS", ">WAITING", ">MEMORY")
# The width of all columns but the first, and the least width of the first.
FIGURES, NAME_MIN = 46, 24
_COLOURS = {"running": "green", "starting": "yellow", "stopping": "yellow", "paused": "yellow", "fenced": "yellow"}
_COLOURS |= {"waiting": "yellow", "degraded": "yellow", "finished": "dim", "stopped": "dim"}

_Row = tuple[list[Text], str, str]
"""The cells, the guide lines below the row, and its error."""


def state_cell(state: str) -> Text:
    """The state of an actor or a node, in its colour."""
    return escaped_text_cell(state, _COLOURS.get(state, "bold red"))


def format_last_error(actor: ActorDetail) -> str:
    """The actor's last error with its age; empty if there is none."""
    if actor.last_error_ms is None:
        return ""
    return f"{actor.last_error} ({format_age(time.time() * 1000 - actor.last_error_ms, precise=True)} ago)"


def format_actor_problems(actor: ActorDetail) -> str:
    """What is wrong with the actor now, and its last error."""
    return "; ".join(filter(None, (actor.cause, format_last_error(actor))))


def format_fault_lines(faults: Sequence[Fault]) -> list[Text]:
    """A line for each fault in force."""
    left = (format_age(fault.at_ms + (fault.seconds - time.time()) * 1000, precise=True) for fault in faults)
    return [
        escaped_text_cell(f"on purpose: {fault.text} ({rest} left)", "yellow")
        for fault, rest in zip(faults, left, strict=True)
    ]


def format_tree_lines(tree: Tree, width: int, height: int, jobs: Sequence[Job] = ()) -> list[Text]:
    """The tree. An error stands behind its row, or below the row if the terminal is too narrow."""
    rows = [row for node in tree.nodes for row in _node_rows(node)]
    rows += [row for job in jobs for runner in job.runners for row in _runner_rows(job.name, runner)]
    head, *body = align_columns(HEADS, [cells for cells, _, _ in rows], max(NAME_MIN, width - FIGURES))
    used = head.cell_len + 2
    lines = [*format_fault_lines(tree.faults), head + Text("  LAST ERROR" if width - used >= 20 else "", "bold")]
    for line, (_, guides, error) in zip(body, rows, strict=True):
        said = escaped_text_cell(error, "red")
        if error and said.cell_len <= width - used:
            lines.append(line + " " * (used - line.cell_len) + said)
            continue
        parts = textwrap.wrap(said.plain, max(NAME_MIN, width - len(guides) - 2))
        lines += [line, *(Text.assemble((guides, "dim"), "  ", (part, "red")) for part in parts)]
    if omitted := sum(node.omitted for node in tree.nodes):
        lines.append(
            escaped_text_cell(f"and {format_count(omitted, 'more actor')}: name a part of an id, or add --all", "dim")
        )
    return lines


def _node_rows(node: NodeTree) -> Iterator[_Row]:
    name = escaped_text_cell(f"node {node.node}", "bold")
    yield (
        [name, state_cell(node.state), Text(), Text(), Text(), escaped_text_cell(format_size(node.memory), "bold")],
        "",
        node.error,
    )
    shown = {actor.id for actor in node.actors}
    children: dict[str | None, list[ActorDetail]] = {}
    for actor in node.actors:
        children.setdefault(actor.parent if actor.parent in shown else None, []).append(actor)
    for parent in (None, f"supervisor/{node.node}"):
        children.get(parent, []).sort(key=lambda actor: (actor.kind == "worker", actor.id))
    yield from _actor_rows(children, None, "")


def _runner_rows(name: str, runner: RunnerStatus) -> Iterator[_Row]:
    blank = [Text(), Text()]
    title = escaped_text_cell(f"program {name} on {runner.host}", "bold")
    yield [title, state_cell(runner.state), *blank, *blank], "", runner.problem
    for instance in runner.instances if runner.state != "lost" else ():
        branch, below = ("└ ", "  ") if instance is runner.instances[-1] else ("├ ", "│ ")
        first = Text.assemble((branch, "dim"), escaped_text_cell(f"{name}.{runner.host}.{instance.number}"))
        restarts = escaped_text_cell(instance.restarts, "bold yellow" if instance.restarts else "dim")
        error = "; ".join(filter(None, (WAITS_FOR_OUTAGE if instance.waits_for_outage else "", instance.last_error)))
        yield [first, state_cell(instance.state), Text(), restarts, *blank], below, error


def _actor_rows(children: Mapping[str | None, list[ActorDetail]], parent: str | None, guides: str) -> Iterator[_Row]:
    for actor in children.get(parent, ()):
        branch, below = ("└ ", "  ") if actor is children[parent][-1] else ("├ ", "│ ")
        cells = [
            Text.assemble((guides + branch, "dim"), escaped_text_cell(actor.id)),
            state_cell(actor.state),
            escaped_text_cell(actor.epoch),
            escaped_text_cell(actor.restarts, "bold yellow" if actor.restarts else "dim"),
            escaped_text_cell(actor.waiting, "" if actor.waiting else "dim"),
            escaped_text_cell(format_size(actor.memory)),
        ]
        yield cells, guides + below + ("│" if actor.id in children else ""), format_actor_problems(actor)
        yield from _actor_rows(children, actor.id, guides + below)
