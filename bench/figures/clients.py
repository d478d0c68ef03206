"""The table of `bench.micro.clients`."""

from __future__ import annotations

from bench.figures.text import Results, caption, distinct, median_and_range, table
from bench.micro.clients.shapes import COMPILED, CPU, PLAIN, SHAPES

NAMES = {PLAIN: "Logeion, plain", COMPILED: "Logeion, compiled"}


def clients(found: Results) -> list[str]:
    if (result := found.get("clients")) is None:
        return []
    columns = result.parameters["clients"]
    cpu_rows: list[list[str]] = []
    time_rows: list[list[str]] = []
    for name, rounds in result.figures.items():
        shape = SHAPES[name]
        for figure in shape.figures:
            cells = [median_and_range([turn[figure] for turn in rounds.get(client, [])]) for client in columns]
            if figure == CPU:
                cpu_rows.append([shape.title, *cells])
            else:
                time_rows.append([f"{shape.title}: {figure}", *cells])
    head = [NAMES.get(client, client) for client in columns]
    tables = [table([title, *head], rows) for title, rows in ((CPU, cpu_rows), ("elapsed time", time_rows)) if rows]
    peers = distinct(f"{client} {version}" for client, version in result.parameters["versions"].items())
    method = f"Medians and ranges of {result.parameters['rounds']} rounds{peers and f', beside {peers}'}."
    return [*tables, caption([result], method, "A dash means not measured.", name_build=False)]


TABLES = {"clients": clients}
