"""Random requests of every API and version pass the rules and the quotas. Each gets an answer."""

from __future__ import annotations

from random import Random

import pytest

import logeion
from logeion.wire.apis import APIS
from tests.harness.broker import Broker
from tests.harness.wire_client import WireClient
from tests.wire.samples import SLOTS, random_message

pytestmark = pytest.mark.second_tier

ADMINISTRATION = {29, 30, 31, 48, 49, 50, 51}


def send_random(broker: Broker, keys: set[int], each: int) -> None:
    chance = Random(15)
    with WireClient(broker.bootstrap) as client:
        for key, version, kind in SLOTS * each:
            if kind == "request" and key in keys:
                request = random_message(APIS[key].request, version, chance)
                if key == 0:
                    request.acks = 1
                elif key == 1:
                    request.max_wait_ms = 0
                client.ask(key, version, request)


def test_random_requests_are_answered_and_create_nothing_without_rights(guarded: Broker) -> None:
    send_random(guarded, ADMINISTRATION, 20)
    with logeion.Admin(bootstrap_servers=guarded.bootstrap) as admin:
        quotas = dict.fromkeys(("producer_byte_rate", "consumer_byte_rate", "request_percentage"), 1e12)
        admin.set_quota(quotas, user="<default>")
        resources = [("topic", "*"), ("group", "*"), ("transactional_id", "*"), ("cluster", "")]
        admin.create_acls(logeion.Acl("*", "all", *resource, deny=True) for resource in resources)
    (log,) = guarded.data.glob("*metadata*/*.log")
    before = log.read_bytes()
    send_random(guarded, set(APIS), 8)
    assert log.read_bytes() == before
