"""With ``--durations``, a run also prints the seconds of each folder of tests.

These are sums of setup, call and teardown over all workers of xdist. A shared fixture counts for its first test.
"""

from __future__ import annotations

from collections import defaultdict
from itertools import chain
from pathlib import Path

import pytest


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    if config.option.durations is None:
        return
    seconds: dict[Path, float] = defaultdict(float)
    tests: dict[Path, set[str]] = defaultdict(set)
    for report in chain.from_iterable(terminalreporter.stats.values()):
        if isinstance(report, pytest.TestReport):
            folder = Path(*Path(report.fspath).parent.parts[:2])
            seconds[folder] += report.duration
            tests[folder].add(report.nodeid)
    terminalreporter.section("seconds by folder")
    for folder in sorted(seconds, key=lambda folder: -seconds[folder]):
        terminalreporter.line(f"{seconds[folder]:7.1f} s {len(tests[folder]):5} tests  {folder}")
