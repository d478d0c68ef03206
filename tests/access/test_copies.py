"""Only a cluster's administrator marks a topic as a copy, writes to it, or takes the mark away."""

from __future__ import annotations

import pytest

import logeion
from logeion import Acl
from logeion.wire import apis
from logeion.wire.copies import MARK, RESTORE, SOURCE_ID
from logeion.wire.errors import ClusterAuthorizationFailedError
from tests.harness.broker import Broker
from tests.harness.copies import copy, marked_topic
from tests.harness.wire_client import ask

pytestmark = pytest.mark.second_tier


def test_all_rights_on_a_topic_are_not_enough(guarded: Broker) -> None:
    def replace_all(key: str, value: str | None) -> int:
        resource = apis.AlterConfigsResource(2, "copy", [apis.AlterableConfig(key, value)])
        return ask(guarded.bootstrap, 33, 2, apis.AlterConfigsRequest([resource])).responses[0].error_code

    denied = ClusterAuthorizationFailedError
    with logeion.Admin(bootstrap_servers=guarded.bootstrap) as admin:
        topic_id = marked_topic(admin, "copy")
        admin.alter_topic("copy", set_values={SOURCE_ID: "theirs"})
        assert copy(guarded.bootstrap, topic_id, 0, pad_to=1).matched
        admin.create_acls([Acl("*", "describe", "cluster", "kafka-cluster")])
        assert copy(guarded.bootstrap, topic_id, 1, pad_to=2).error_code == denied.code
        for key in (MARK, SOURCE_ID):
            with pytest.raises(denied):
                admin.create_topic("another", configs={key: RESTORE})
            with pytest.raises(denied):
                admin.alter_topic("copy", unset=[key])
            assert replace_all(key, None) == replace_all(key, "") == denied.code
        assert replace_all("segment.ms", "5") == 0
        values = {config.name: config.value for config in admin.topic_configs("copy")}
        assert (values[MARK], values[SOURCE_ID], values["retention.ms"]) == (RESTORE, "theirs", "604800000")
