"""The tables of reliability.md: `make chaos`, `make sim` and `make release-check`."""

from __future__ import annotations

import statistics

from bench.figures.text import Results, caption, distinct, machine, number, table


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


def starting(prefix: str, found: Results) -> Results:
    return {name: result for name, result in found.items() if name.startswith(prefix)}


def sim(found: Results) -> list[str]:
    if not (results := starting("sim-", found).values()):
        return []
    rows = []
    for result in results:
        run, origin = result.figures, result.origin
        rows.append([f"`{origin.command}`", origin.commit, run["seeds"], run["faults"], len(run["failed"])])
    builds = distinct(result.origin.build for result in results)
    return [
        table(["command", "commit", "seeds", "faults", "failed seeds"], rows),
        f"The {builds} build, on {machine(*results)}.",
    ]


def release(found: Results) -> list[str]:
    if not (results := starting("release-", found).values()):
        return []
    rows = []
    for result in results:
        run, origin = result.figures, result.origin
        verdict = "passed" if run["passed"] else "**failed**"
        rows.append([f"`{origin.command}`", origin.commit, origin.build, number(run["seconds"] / 60), verdict])
    return [table(["command", "commit", "build", "minutes", "result"], rows), f"On {machine(*results)}."]


TABLES = {"chaos": chaos, "sim": sim, "release": release}
