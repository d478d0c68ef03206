"""With LOGEION_REQUIRE_ALL=1, as in `.ci/run`, a test that does not pass has failed.

That holds for skips, for skipped modules and for expected failures. ``ALLOWED`` has the only exceptions.
"""

from __future__ import annotations

import os
from collections.abc import Generator

import pytest

# The beginning of a test's id, and the beginning of the reason that its skip must give. No missing tool stands
# here: `.ci/run` installs all that a package can give.
ALLOWED = (
    # What a kernel or a file system may deny.
    ("tests/actors/lanes/test_cluster_port.py::", "this kernel has no IPv6"),
    ("tests/deploy/containers/trial_kubernetes.py::", "a kubelet cannot be confined"),
    ("tests/hosts/test_hosts.py::", "test hosts need namespaces, veth, routing rules, TUN, FUSE and loop devices"),
    ("tests/life/", "test hosts need namespaces, veth, routing rules, TUN, FUSE and loop devices"),
    ("tests/log/test_files.py::", "no ext4 here"),
    # What a clone may lack.
    ("tests/life/", "this clone has no commit"),
    ("tests/soak/test_upgrade.py::", "this clone has no commit"),
    # test_tansu.py runs the client's tests once more, against another broker. On Logeion none of them skips.
    ("tests/client/", "Tansu: "),
    ("tests/client/test_broker.py::", "kills processes of Logeion; KAFKA_BOOTSTRAP names another broker"),
    ("tests/client/test_sync.py::", "stops a process of Logeion; KAFKA_BOOTSTRAP names another broker"),
    # `make client-peer` runs them against Apache Kafka.
    ("tests/client/test_queues.py::", "Apache Kafka has no retry delays"),
)
REQUIRED = os.environ.get("LOGEION_REQUIRE_ALL") == "1"

Report = pytest.TestReport | pytest.CollectReport


def judged(report: Report) -> Report:
    if not REQUIRED:
        return report
    if hasattr(report, "wasxfail"):
        what = f"is expected to fail ({report.wasxfail})"
        del report.wasxfail  # pytest counts no failure that has this attribute
    elif report.skipped:
        reason = report.longrepr[2].removeprefix("Skipped: ")
        if any(report.nodeid.startswith(test) and reason.startswith(allowed) for test, allowed in ALLOWED):
            return report
        what = f"was skipped ({reason})"
    else:
        return report
    report.outcome = "failed"
    report.longrepr = f"{report.nodeid} {what}; LOGEION_REQUIRE_ALL=1 allows only the skips that tests/skips.py lists"
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport() -> Generator[None, Report, Report]:
    return judged((yield))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report() -> Generator[None, Report, Report]:
    return judged((yield))
