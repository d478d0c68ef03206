"""The table of CONTRIBUTING.md: `make ci-seconds`."""

from __future__ import annotations

from bench.figures.text import Results, caption, number, table

FOLDERS_SHOWN = 8


def seconds(found: Results) -> list[str]:
    if (result := found.get("ci-seconds")) is None:
        return []
    folders = list(result.figures["folders"].items())
    shown = {folder.removeprefix("tests/"): seconds for folder, seconds in folders[:FOLDERS_SHOWN]}
    shown["all others"] = sum(seconds for _, seconds in folders[FOLDERS_SHOWN:])
    minutes, cores = number(result.figures["seconds"] / 60), result.origin.machine["cores"]
    about = f"It took {minutes} minutes on {cores} cores. The seconds are sums over four workers."
    return [table(["folder", *shown], [["seconds", *shown.values()]]), caption([result], about, name_build=False)]


TABLES = {"ci-seconds": seconds}
