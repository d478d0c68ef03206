"""Passes an ``opentelemetry-instrument`` before ``logeion run`` on to the instances.

The runner itself must run without it. It forks, so it may have no exporter's threads and sockets. It would also export
its own reports as the program's records, and take the program's port for Prometheus.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path

# The wrapper works by a ``sitecustomize`` in this folder, which it puts into PYTHONPATH.
FOLDER = "opentelemetry/instrumentation/auto_instrumentation"
PASSED = "_LOGEION_PYTHONPATH"


def instance_environment() -> dict[str, str]:
    """The environment for the instances. An instrumented command first replaces itself by a plain one."""
    if (passed := os.environ.pop(PASSED, None)) is not None:
        return {**os.environ, "PYTHONPATH": passed}
    folder = Path(getattr(sys.modules.get("sitecustomize"), "__file__", None) or "").parent
    if folder.match(FOLDER):
        others = [path for path in os.environ.get("PYTHONPATH", "").split(os.pathsep) if Path(path) != folder]
        paths = {"PYTHONPATH": os.pathsep.join(others), PASSED: os.pathsep.join([str(folder), *others])}
        os.execve(sys.executable, [sys.executable, *sys.orig_argv[1:]], os.environ | paths)
    return dict(os.environ)
