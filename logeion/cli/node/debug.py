"""``logeion debug bundle``: one file for a bug report.

The bundle holds only the answers of the routes that are listed here. No file of a node, no profile and no variable of
the environment is copied, so no key, password, token or record can be in it.
"""

from __future__ import annotations

import importlib.metadata
import json
import time
import zipfile
from collections.abc import Iterator
from pathlib import Path

import click

from logeion.cli.kit.admin_http import AdminNode, discover_admin_nodes
from logeion.cli.kit.common import NO_CONNECTION, TIMEOUT, CliError, connection_options, format_size
from logeion.cli.kit.paths import UserPath
from logeion.cli.kit.terminal import print_err, print_out
from logeion.cli.node.doctor import run_checks
from logeion.wording import format_count

OF_CLUSTER = {"tree.json": "/api/tree", "faults.json": "/api/chaos", "metrics.txt": "/metrics/cluster"}
OF_NODE = {
    "host.json": "/api/host",
    "settings.json": "/api/settings",
    "cluster.json": "/api/cluster",
    "events.json": "/api/events",
    "metrics.txt": "/metrics",
    "node-log.json": "/api/actor/log?target=node/{node}",
    "controller-log.json": "/api/actor/log?target=controller/{node}",
}
PACKAGES = ("logeion", "thespian", "msgspec", "cramjam", "starlette", "uvicorn")


@click.group()
def debug() -> None:
    """Collect what a bug report needs."""


@debug.command()
@click.argument("file", type=UserPath(dir_okay=False, path_type=Path), required=False)
@connection_options
def bundle(file: Path | None, bootstrap: str, timeout_s: float) -> None:
    """Write versions, settings, actors, events, logs and metrics into the zip file FILE.

    The file has no secrets and no records. It has the names of hosts, topics and groups.
    """
    file = file or Path(time.strftime("logeion-debug-%Y%m%d-%H%M%S.zip"))
    missing: list[str] = []
    try:
        with zipfile.ZipFile(file, "x", zipfile.ZIP_DEFLATED) as archive:
            for name, content in _collect_bundle_files(bootstrap, timeout_s, missing):
                archive.writestr(name, content)
            if missing:
                archive.writestr("missing.txt", "\n".join(missing))
    except OSError as cause:
        raise CliError(f"cannot write {file}: {cause.strerror}", "name another file") from cause
    for line in missing:
        print_err(f"missing: {line}")
    print_out(f"wrote {file}: {format_count(len(archive.namelist()), 'file')}, {format_size(file.stat().st_size)}")


def _collect_bundle_files(bootstrap: str, timeout_s: float, missing: list[str]) -> Iterator[tuple[str, str | bytes]]:
    yield "packages.txt", "".join(f"{name}=={importlib.metadata.version(name)}\n" for name in PACKAGES)
    # The error about a wrong setting may quote its value.
    found = [finding._asdict() for finding in run_checks(None, bootstrap, timeout_s) if finding.check != "settings"]
    yield "doctor.json", json.dumps(found, indent=2)
    try:
        nodes = discover_admin_nodes(bootstrap, timeout_s)
    except CliError as error:
        missing.append(f"all nodes: {error.message}")
        return
    answering = None
    for node in nodes:
        for entry in _fetch_admin_endpoints(node, f"node-{node.node}", OF_NODE, missing):
            answering = node
            yield entry
    if answering is not None:
        yield from _fetch_admin_endpoints(answering, "cluster", OF_CLUSTER, missing)


def _fetch_admin_endpoints(
    node: AdminNode, folder: str, routes: dict[str, str], missing: list[str]
) -> Iterator[tuple[str, bytes]]:
    for name, path in routes.items():
        try:
            yield f"{folder}/{name}", node.request(path.format(node=node.node))
        except CliError as error:
            missing.append(f"{folder}/{name}: {error.message}")
            if error.exit_code in (NO_CONNECTION, TIMEOUT):
                return
