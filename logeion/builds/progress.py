"""Shows the steps of a compilation: with bars on a terminal, else as lines."""

from __future__ import annotations

import contextlib
import importlib.util
import sys
from collections.abc import Callable, Iterator


@contextlib.contextmanager
def show_step(text: str, total: int | None = None) -> Iterator[Callable[[int], None]]:
    """Yields a function that adds to the work done. Without a ``total``, the bar shows only that time passes."""
    # setup.py runs without rich.
    if not sys.stderr.isatty() or not importlib.util.find_spec("rich"):
        print(text, file=sys.stderr, flush=True)
        yield lambda amount: None
        return
    from rich.console import Console
    from rich.progress import BarColumn, Progress, TaskProgressColumn, TimeElapsedColumn

    columns = ("{task.description:<32}", BarColumn(30), TimeElapsedColumn(), TaskProgressColumn())
    with Progress(*columns, console=Console(stderr=True), refresh_per_second=4) as bar:
        task = bar.add_task(text, total=total)
        yield lambda amount: bar.advance(task, amount)
        bar.update(task, total=1, completed=1)
