"""The console's acts at a node without users, with its admin token. test_acts.py has all acts, with logins."""

from __future__ import annotations

import httpx

import logeion
from logeion.testing import Broker
from tests.harness.browser import address, token
from tests.harness.polling import until

WITHIN_S = 60.0


def test_a_topic_is_created_gets_a_record_and_is_deleted(logeion_broker: Broker) -> None:
    name, headers = "made-in-the-console", {"logeion-token": token(logeion_broker)}
    with (
        httpx.Client(base_url=address(logeion_broker), headers=headers, trust_env=False, timeout=WITHIN_S) as http,
        logeion.connect(logeion_broker.bootstrap) as client,
    ):

        def act(path: str, **body: str) -> None:
            answer = http.post(f"/api/{path}", json=body)
            assert answer.status_code == 200, answer.text

        act("topic/create", name=name)
        act("record/publish", topic=name, key="ada", value="hello")
        assert [(record.key, record.value) for record in logeion_broker.records(name)] == [(b"ada", b"hello")]
        act("topic/delete", name=name, confirm=name)
        until(lambda: name not in [topic.name for topic in client.admin.topics()], WITHIN_S, "the topic's end")
