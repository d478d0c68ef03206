"""Every API checks what Apache Kafka checks. `make acl-peer` records Kafka's answers again."""

from __future__ import annotations

import json
import sys
from unittest.mock import Mock

import pytest

from logeion.actors.gateway.access.guards import handle_without_authorization
from logeion.actors.gateway.dispatch import ApiRow, build_api_table, handlers_by_api_key
from logeion.wire.apis import APIS
from tests.access.table import RECORD, administration, table
from tests.harness.broker import Broker

KAFKA = json.loads(RECORD.read_text())
ROWS = build_api_table(*[Mock()] * 6)
OPEN, GUARDED = Mock(access=None), Mock()


def test_every_api_has_a_rule_and_a_row_in_the_table() -> None:
    assert handlers_by_api_key(GUARDED, ROWS).keys() == handlers_by_api_key(OPEN, ROWS).keys(), (
        "add a rule in actors/gateway/dispatch.py"
    )
    asked = {question.split()[0] for question in KAFKA["table"]}
    assert asked == {api.name for api in APIS.values() if api.advertised}, "add a request to questions.py"


def test_an_api_without_a_rule_is_not_served() -> None:
    rows = ROWS | {name: ApiRow(ROWS[name].handler) for name in ("DeleteTopics", "Produce")}
    rows["Fetch"] = ApiRow(ROWS["Fetch"].handler, handle_without_authorization)  # no rule can stand before this handler
    assert handlers_by_api_key(OPEN, rows).keys() - handlers_by_api_key(GUARDED, rows).keys() == {0, 1, 20}


@pytest.mark.second_tier
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has all of 127.0.0.0/8")
def test_each_client_is_denied_and_shown_the_same_as_by_kafka(guarded: Broker) -> None:
    assert table(guarded.bootstrap) == KAFKA["table"]


@pytest.mark.second_tier
def test_acls_users_and_quotas_are_changed_and_refused_as_by_kafka(guarded: Broker) -> None:
    assert administration(guarded.bootstrap) == KAFKA["administration"]
