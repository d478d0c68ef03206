"""A member that is too slow for a rebalance is removed, although its heartbeats arrive."""

from __future__ import annotations

import pytest

from tests.sim.consumer_world import PROTOCOLS, run_seed
from tests.sim.rebalance_worlds import ShortTimeout, SlowRelease


@pytest.mark.second_tier
@pytest.mark.parametrize("seed", range(2 * len(PROTOCOLS)))
def test_no_handler_begins_after_the_rebalance_timeout(seed):
    run_seed(seed, SlowRelease)


def test_a_drain_does_not_wait_for_handlers_that_may_not_begin():
    run_seed(0, ShortTimeout)
