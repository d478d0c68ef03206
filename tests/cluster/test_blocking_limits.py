"""A limit that blocks clients for ten seconds is named in the log, in health and by ``doctor``."""

from __future__ import annotations

import contextlib
import json
import urllib.request
from pathlib import Path

import pytest

from logeion.wire import apis
from tests.harness.broker import running_broker
from tests.harness.command import READY_S, run_logeion
from tests.harness.polling import until
from tests.harness.share_member import Member, new_queue
from tests.harness.wire_client import WireClient

SETTINGS = """
[groups]
coordinators_max = 3
max_size = 1
consumer_max_size = 1
share_max_size = 1
share_max_sessions = 1
[transactions]
ids_max = 1
"""
OVERRIDES, LOCKS = "max.connections.per.ip.overrides", "share.partition.max.record.locks"
LIMITS = {
    "groups.coordinators_max",
    "groups.max_size or groups.consumer_max_size",
    "groups.consumer_max_size",
    "groups.share_max_size",
    "groups.share_max_sessions",
    "transactions.ids_max",
    "producer_byte_rate",
    "connection_creation_rate",
    OVERRIDES,
    LOCKS,
}


def join_classic(client: WireClient, group: str) -> int:
    protocols = [apis.JoinGroupRequestProtocol("range", b"")]
    return int(client.ask(11, 3, apis.JoinGroupRequest(group, 300_000, 60_000, "", None, "test", protocols)).error_code)


def join_consumer(client: WireClient, member: str) -> int:
    request = apis.ConsumerGroupHeartbeatRequest("new", member, 0, None, None, 60_000, ["t"], topic_partitions=[])
    return int(client.ask(68, 1, request).error_code)


def init_producer(client: WireClient, name: str) -> int:
    client.ask(10, 2, apis.FindCoordinatorRequest(name, 1))
    return int(client.ask(22, 1, apis.InitProducerIdRequest(name, 60_000)).error_code)


def set_quota(client: WireClient, kind: str, name: str, key: str) -> None:
    change = apis.QuotaAlteration([apis.QuotaEntity(kind, name)], [apis.QuotaOperation(key, 1)])
    assert not client.ask(49, 1, apis.AlterClientQuotasRequest([change])).entries[0].error_code


@pytest.mark.release
def test_each_limit_is_named_once_in_the_log_and_in_health_and_the_node_stays_healthy(tmp_path: Path) -> None:
    (file := tmp_path / "settings.toml").write_text(SETTINGS)
    with running_broker(tmp_path, "--config", str(file)) as broker, contextlib.ExitStack() as stack:
        at = ("-b", broker.bootstrap)
        client, producer = (stack.enter_context(WireClient(broker.bootstrap)) for _ in range(2))
        queue = new_queue(client, [100, 100], {LOCKS: "100"})
        first, second = (stack.enter_context(Member(broker.bootstrap, queue)) for _ in range(2))
        assert run_logeion("cluster", "config", "--set", f"{OVERRIDES}=127.0.0.2:0", *at).returncode == 0
        client.ask(10, 2, apis.FindCoordinatorRequest("old"))
        until(lambda: not join_classic(client, "old"), READY_S)
        until(lambda: not join_consumer(client, "first"), READY_S)
        until(lambda: not first.beat(0).error_code, READY_S)
        until(lambda: not init_producer(client, "first"), READY_S)
        assert first.take() == [(0, 99, 1)]
        set_quota(client, "ip", "127.0.0.3", "connection_creation_rate")
        set_quota(client, "client-id", "wire", "producer_byte_rate")
        producer.produce(queue[0], 0, count=10)

        def named() -> set[str]:
            answer = client.ask(apis.DESCRIBE_TIERS, 0, apis.DescribeTiersRequest())
            return {text.partition(" has blocked")[0] for text in answer.warnings}

        def all_are_named() -> bool:
            assert join_classic(client, "one too many") and join_classic(client, "old")
            assert join_consumer(client, "second") and init_producer(client, "second")
            assert second.beat(0).error_code and second.get(epoch=0).error_code
            for source in ("127.0.0.2", "127.0.0.3") * 3:
                with contextlib.suppress(ConnectionError):
                    WireClient(broker.bootstrap, source).socket.close()
            first.get(wait_ms=500)
            return named() == LIMITS

        until(all_are_named, 40, "all limits are named")
        health = run_logeion("cluster", "health", *at)
        assert health.returncode == 0
        findings = json.loads(run_logeion("doctor", "-o", "json", *at).stdout)
        for limit in LIMITS:
            words = f"{limit} has blocked clients of node 1"
            assert f"warning: {words}" in health.stdout
            assert [row["verdict"] for row in findings if row["found"].startswith(words)] == ["warning"]
        assert broker.log.read_text().count("has blocked clients") == len(LIMITS)
        urllib.request.urlopen(f"http://{broker.admin}/readyz", timeout=READY_S).close()

        assert first.ack((0, 99, apis.ACK_ACCEPT)) == 0
        assert first.take() == [(100, 199, 1)]
        assert first.ack((100, 199, apis.ACK_ACCEPT)) == 0
        until(lambda: named() == {"producer_byte_rate"}, 90, "the warnings end, but for the producer that still waits")
