"""A rolling deploy from members of 0.6.0 to this code, and back. ``-rP`` shows the figures."""

from __future__ import annotations

import pytest

from tests.harness.broker import running_broker
from tests.harness.served import check_out
from tests.harness.tools import require_commit
from tests.soak.member_deploy import Plan, deploy_and_go_back

pytestmark = pytest.mark.release
RELEASE = "fb8e8aed"
PLANS = {
    "loops": Plan("loop", "loop"),
    "loops-that-drop-their-signal-handler": Plan("loop", "loop-without-handler"),
    "joined-topics": Plan("loop", "loop", topics=2),
    "run": Plan("run", "run"),
    "safe-run": Plan("run-safe", "run-safe"),
    "queue": Plan("queue", "queue"),
    "safe-queue": Plan("queue-safe", "queue-safe"),
}


@pytest.fixture(scope="module")
def released_code(tmp_path_factory):
    require_commit(RELEASE)
    return check_out(RELEASE, tmp_path_factory.mktemp("released") / "code")


@pytest.fixture(scope="module")
def bootstrap(tmp_path_factory):
    with running_broker(tmp_path_factory.mktemp("broker")) as broker:
        yield broker.bootstrap


@pytest.mark.timeout(600)
@pytest.mark.parametrize("name", PLANS)
def test_a_rolling_deploy_from_the_last_release_and_back_loses_nothing(bootstrap, released_code, tmp_path, name):
    figures = deploy_and_go_back(bootstrap, tmp_path, released_code, PLANS[name])
    print(name, figures)
    assert (figures.lost, figures.split) == (0, 0)
    # A loop that its signal handler closes leaves its current record unfinished.
    assert figures.repeats <= (figures.stops if PLANS[name].old_form == "loop" else 0)
