"""The state of tiered storage is only for those who may describe the cluster."""

from __future__ import annotations

import pytest

import logeion
from logeion.wire import apis
from logeion.wire.errors import ClusterAuthorizationFailedError
from tests.harness.broker import Broker
from tests.harness.polling import until
from tests.harness.wire_client import ask

pytestmark = pytest.mark.second_tier


def test_describing_the_tiers_needs_describe_on_the_cluster(guarded: Broker) -> None:
    def code() -> int:
        return ask(guarded.bootstrap, apis.DESCRIBE_TIERS, 0, apis.DescribeTiersRequest()).error_code

    assert code() == 0
    with logeion.Admin(bootstrap_servers=guarded.bootstrap) as admin:
        admin.create_acls([logeion.Acl("*", "create", "cluster", "kafka-cluster")])
    until(lambda: code() == ClusterAuthorizationFailedError.code, 20)
