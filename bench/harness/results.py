"""The newest result of each published measurement: bench/results/NAME.json, with commit, build, machine and command.

A run with other arguments, or of uncommitted code, is a trial. Its result goes to build/trials/, and the run says so.
"""

from __future__ import annotations

import datetime
import os
import shlex
import sys
from pathlib import Path
from typing import Any

import msgspec

from bench.harness import report
from tests.harness.tools import ROOT

PUBLISHED, TRIALS = ROOT / "bench/results", ROOT / "build/trials"
# The steps of `make bench`, the most important first. Only these commands publish.
STEPS = {
    "ordinary-1": "python -m bench.ordinary --nodes 1",
    "ordinary-3": "python -m bench.ordinary --nodes 3",
    "acks": "python -m bench.acks",
    "cloud-disk": "python -m bench.ordinary --cloud-disk 2",
    "clients": "python -m bench.micro.clients",
    "width": "python -m bench.width",
    "by-key": "python -m bench.by_key",
    "start": "python -m bench.start",
    "batches": "python -m bench.batches",
    "perf-tools": "python -m bench.perf_tools",
    "compaction": "python -m bench.compaction",
    "failover": "python -m bench.failover",
    "partitions": "python -m bench.partitions",
    "pauses": "python -m bench.pauses",
    "old-pauses": "python -m bench.pauses --old-logs",
    "mirror": "python -m bench.mirror",
    "tiering": "python -m bench.tiering",
    "tracing": "python -m bench.tracing",
}
# These run no compiled code, whatever the checkout has.
PLAIN_STEPS = ("by-key", "acks", "width")


class Origin(msgspec.Struct):
    """What has run, and where."""

    date: str
    commit: str
    build: str
    command: str
    machine: dict[str, Any]


class Result(msgspec.Struct):
    origin: Origin
    parameters: dict[str, Any]
    figures: Any


def settings() -> list[str]:
    """The variables of the environment that change what a node does."""
    names = [name for name in os.environ if name.startswith("LOGEION_") and ("__" in name or "PORTABLE" in name)]
    return [f"{name}={shlex.quote(os.environ[name])}" for name in sorted(names)]


def begin(command: str = "", build: str = "") -> Origin:
    """Call this before the measurement, because the checkout may change during it."""
    machine = report.machine()
    available = machine.pop("build")
    command = " ".join([*settings(), command or shlex.join(["python", *sys.orig_argv[1:]])])
    return Origin(datetime.date.today().isoformat(), report.commit(), build or available, command, machine)


def save(name: str, result: Result, trial: str | None = None) -> None:
    """Replaces the result of this name. ``trial`` is the caller's reason not to publish it."""
    origin = result.origin
    if not origin.commit.endswith(report.CHANGED) and report.changed_since(origin.commit):
        origin.commit += report.CHANGED
    if origin.commit.endswith(report.CHANGED):
        trial = "the code differs from its commit"
    path = (TRIALS if trial else PUBLISHED) / f"{name}.json"
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(msgspec.json.encode(result, enc_hook=str) + b"\n")
    said = f"Not published, because {trial}" if trial else "Published; `make figures` updates the documents"
    print(f"{said}: {path}", file=sys.stderr)


def save_step(name: str, origin: Origin, parameters: dict[str, Any], figures: Any) -> None:
    """Saves the result of a step of `make bench`."""
    trial = None
    if origin.command != STEPS[name]:
        trial = f"the published command is `{STEPS[name]}`"
    elif origin.build != "compiled" and name not in PLAIN_STEPS:
        trial = "the build is not compiled"
    save(name, Result(origin, parameters, figures), trial)


def read(folder: Path) -> dict[str, Result]:
    """The results by their names."""
    return {path.stem: msgspec.json.decode(path.read_bytes(), type=Result) for path in sorted(folder.glob("*.json"))}
