"""A slice of ``make service-faults``."""

from __future__ import annotations

import pytest

from tests.soak.service import run

pytestmark = pytest.mark.release


@pytest.mark.timeout(600)
def test_the_readmes_service_bills_each_order_once_through_outages_and_deploys(tmp_path):
    result = run(tmp_path, minutes=1.5, seed=1)
    assert result["valid"] is True and result["bad orders"] > 10, result
