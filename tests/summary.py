"""The short summary at the end of a run has one line for each failure.

Where the variable CI is set, pytest prints whole messages there. A node's log would then push the test's name out of
the last lines. The report of the failure, further up, keeps the whole message.
"""

from __future__ import annotations

import pytest

LINE_MAX = 400


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    if crash := getattr(report.longrepr, "reprcrash", None):
        crash.message = crash.message.partition("\n")[0][:LINE_MAX]
