"""Each client has one process for all its measurements. This module must not import logeion: a tree has its own."""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import msgspec

from bench.micro.clients.run import Run
from bench.micro.clients.shapes import ALL_PEERS, COMPILED, Shape, checksum

RUN_MAX_S = 120
Measure = Callable[[Shape], dict[str, float]]


class MeasurementError(Exception):
    """A client has failed in one shape. The other measurements go on."""


@contextlib.contextmanager
def client_process(client: str, tree: Path, bootstrap: str) -> Iterator[Measure]:
    """``tree`` is the checkout of Logeion's client. After a failure, the next measurement gets a new process."""
    program = f"from {__name__} import serve; serve({client!r}, {str(tree)!r}, {bootstrap!r})"
    environment = os.environ | {"LOGEION_BUILD": "compiled" if client == COMPILED else "plain"}
    command, pipe = [sys.executable, "-c", program], subprocess.PIPE
    child: subprocess.Popen[bytes] | None = None

    def measure(shape: Shape) -> dict[str, float]:
        nonlocal child
        if child is None or child.poll() is not None:
            child = stack.enter_context(subprocess.Popen(command, stdin=pipe, stdout=pipe, env=environment))
            stack.callback(child.kill)
        assert child.stdin and child.stdout
        child.stdin.write(msgspec.json.encode(shape) + b"\n")
        child.stdin.flush()
        if not (line := child.stdout.readline()):
            raise MeasurementError(f"its process has ended with status {child.wait()}")
        return msgspec.json.decode(line, type=dict[str, float])

    with contextlib.ExitStack() as stack:
        yield measure


def serve(client: str, tree: str, bootstrap: str) -> None:
    """Measures each shape of the standard input, and prints its figures."""
    sys.path.insert(0, tree)
    if client == COMPILED:
        from logeion.client.answers import COMPILED_FROM_BYTES, load_compiled_decoder_if_large
        from logeion.client.producer.record_bytes import COMPILED_FROM_RECORDS, load_compiled_encoder_if_many

        # The batches of a warm-up may be too small for that.
        load_compiled_decoder_if_large(COMPILED_FROM_BYTES)
        load_compiled_encoder_if_many(COMPILED_FROM_RECORDS)
    for line in sys.stdin:
        shape = msgspec.json.decode(line, type=Shape)
        name = client.replace("-", "_") if client in ALL_PEERS else "logeion_aio" if shape.in_asyncio else "logeion"
        module, run = importlib.import_module(f"{__package__}.with_{name}"), Run(shape, bootstrap)
        expected = checksum(shape) if shape.reads else None
        signal.alarm(RUN_MAX_S)
        found = getattr(module, shape.action)(run)
        if asyncio.iscoroutine(found):
            found = asyncio.run(found)
        signal.alarm(0)
        assert found == expected, f"{client} has read wrong records"
        if client not in ALL_PEERS:
            check_modules(tree, compiled=client == COMPILED)
        print(msgspec.json.encode(run.figures).decode(), flush=True)


def check_modules(tree: str, *, compiled: bool) -> None:
    """Fails if another checkout or build has run than the column says."""
    modules = [module for name, module in sys.modules.copy().items() if name.startswith("logeion.")]
    files = [file for module in modules if (file := getattr(module, "__file__", None))]
    assert all(file.startswith(tree + os.sep) for file in files), f"the client is not that of {tree}"
    assert any(file.endswith(".so") for file in files) == compiled, "the client has run in the wrong build"
