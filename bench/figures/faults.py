"""The tables of reliability.md: `make chaos` and `make sim`."""

from __future__ import annotations

import statistics

from bench.figures.text import Results, caption, describe_machines, distinct, number, table
from bench.harness.release_parts import WORLDS

NO_RESULT = ["-", "-", "-", "**no result**"]


def chaos(found: Results) -> list[str]:
    if "chaos" not in found:
        return []
    run, shape = found["chaos"].figures, found["chaos"].parameters
    rows = []
    for name, faults in run["faults"].items():
        pauses = [number(pick(faults["pauses s"])) if faults["pauses s"] else "-" for pick in (statistics.median, max)]
        rows.append([name, faults["count"], *pauses])
    size = (
        f"{shape['hosts']} hosts with {shape['voters']} voters acknowledged {run['acked']:,} records through "
        f"{sum(row[1] for row in rows):,} faults. {run['clean rounds']} of {run['rounds']} rounds were clean."
    )
    verdict = f"Findings: **{', '.join(run['findings']) or 'none'}**."
    return [table(["fault", "times", "median pause, s", "longest, s"], rows), caption([found["chaos"]], size, verdict)]


def sim(found: Results) -> list[str]:
    rows, builds = [], []
    for world in WORLDS:
        if (result := found.get(f"sim-{world}")) is None:
            rows.append([f"`make sim-{world}`", *NO_RESULT])
            continue
        run, origin = result.figures, result.origin
        rows.append([f"`{origin.command}`", origin.commit, run["seeds"], run["faults"], len(run["failed"])])
        builds.append(origin.build)
    head = ["command", "commit", "seeds", "faults", "failed seeds"]
    return [table(head, rows), f"These ran the {distinct(builds)} build."] if builds else []


def list_machines(found: Results) -> list[str]:
    return describe_machines(result for name, result in found.items() if name == "chaos" or name.startswith("sim-"))


TABLES = {"chaos": chaos, "sim": sim, "fault-machines": list_machines}
