"""What this broker does not have, and clients that speak something else: answers at which they stop."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from logeion.actors.gateway.access import acls
from logeion.actors.gateway.admin.cluster import alter_replica_log_dirs
from logeion.actors.gateway.port import reauthentication, telemetry
from logeion.actors.gateway.port.wrong_protocol import HTTP, PROXY, TLS, detect_foreign_protocol
from logeion.actors.runtime.output.log_limit import LogLimit
from logeion.wire import apis
from tests.actors.gateway.gateway_world import World
from tests.harness.error_codes import Code


def ask(handler: Any, key: int, version: int, request: Any, world: World | None = None) -> Any:
    ours, theirs = asyncio.run((world or World()).ask(handler, key, version, request))
    assert theirs is not None
    return ours


def test_a_sasl_client_learns_that_nobody_authenticates_here() -> None:
    for version in (0, 1):
        ours = ask(reauthentication.sasl_handshake, 17, version, apis.SaslHandshakeRequest(mechanism="PLAIN"))
        assert (ours.error_code, ours.mechanisms) == (Code.ILLEGAL_SASL_STATE, [])
    for version in (0, 1, 2):
        ours = ask(reauthentication.sasl_authenticate, 36, version, apis.SaslAuthenticateRequest(auth_bytes=b"\0a\0b"))
        assert ours.error_code == Code.ILLEGAL_SASL_STATE and "PLAINTEXT" in ours.error_message


@pytest.mark.parametrize("version", [1, 2, 3])
def test_access_control_lists_are_disabled(version: int) -> None:
    assert ask(acls.describe_acls, 29, version, apis.DescribeAclsRequest()).error_code == Code.SECURITY_DISABLED
    made = ask(
        acls.create_acls, 30, version, apis.CreateAclsRequest(creations=[apis.AclCreation(), apis.AclCreation()])
    )
    assert [result.error_code for result in made.results] == [Code.SECURITY_DISABLED, Code.SECURITY_DISABLED]
    gone = ask(acls.delete_acls, 31, version, apis.DeleteAclsRequest(filters=[apis.DeleteAclsFilter()]))
    assert [(result.error_code, result.matching_acls) for result in gone.filter_results] == [
        (Code.SECURITY_DISABLED, [])
    ]


def test_no_metrics_are_wanted_of_a_client() -> None:
    first = ask(telemetry.get_telemetry_subscriptions, 71, 0, apis.GetTelemetrySubscriptionsRequest())
    assert first.error_code == 0 and first.requested_metrics == [] and first.client_instance_id != apis.ZERO_UUID
    again = apis.GetTelemetrySubscriptionsRequest(client_instance_id=first.client_instance_id)
    assert ask(telemetry.get_telemetry_subscriptions, 71, 0, again) == first

    def push(**fields: Any) -> int:
        known = {"client_instance_id": first.client_instance_id, "subscription_id": first.subscription_id}
        return int(ask(telemetry.push_telemetry, 72, 0, apis.PushTelemetryRequest(**(known | fields))).error_code)

    assert push(metrics=b"x") == 0
    assert push(client_instance_id=apis.ZERO_UUID) == 42
    assert push(subscription_id=first.subscription_id + 1) == 117
    assert push(metrics=b"x" * (telemetry.MAX_BYTES + 1)) == 118


def test_a_replica_is_in_the_one_directory_or_nowhere() -> None:
    world = World(Path("/data"))

    def placed(path: str, topic: str, *partitions: int) -> dict[int, int]:
        wanted = apis.AlterReplicaLogDir(
            path=path, topics=[apis.AlterReplicaLogDirTopic(name=topic, partitions=[*partitions])]
        )
        ours = ask(alter_replica_log_dirs, 34, 2, apis.AlterReplicaLogDirsRequest(dirs=[wanted]), world)
        [result] = ours.results
        assert result.topic_name == topic
        return {partition.partition_index: partition.error_code for partition in result.partitions}

    assert placed("/data", "orders", 0, 99) == {0: 0, 99: Code.UNKNOWN_TOPIC_OR_PARTITION}
    assert placed("/other", "orders", 0) == {0: Code.LOG_DIR_NOT_FOUND}
    assert placed("/data", "nothing", 0) == {0: Code.UNKNOWN_TOPIC_OR_PARTITION}
    world.node = 3
    assert placed("/data", "orders", 0) == {0: Code.REPLICA_NOT_AVAILABLE}


def test_who_speaks_tls_or_http_is_recognised_by_the_first_bytes() -> None:
    assert detect_foreign_protocol(bytes.fromhex("16030102")) is TLS
    assert detect_foreign_protocol(b"GET ") is HTTP and detect_foreign_protocol(b"POST") is HTTP
    assert detect_foreign_protocol(b"PROXY TCP4 ") is detect_foreign_protocol(b"\r\n\r\n\0\r\nQUIT\n") is PROXY
    assert detect_foreign_protocol(bytes.fromhex("7fffffff")) is None and detect_foreign_protocol(b"") is None
    length = int(HTTP.answer.split(b"Content-Length: ")[1].split()[0])
    assert len(HTTP.answer.split(b"\r\n\r\n", 1)[1]) == length


def test_a_client_that_tries_again_and_again_fills_no_log() -> None:
    now = [0.0]
    limit = LogLimit(lambda: now[0])
    assert [limit.should_log("a", "old: 1"), limit.should_log("b", "old: 1"), limit.should_log("a", "old: 2")] == [
        True,
        True,
        False,
    ]
    assert limit.should_log("a", "TLS: it is")
    now[0] = LogLimit.EVERY_S
    assert limit.should_log("a", "old: 1")
    for number in range(LogLimit.MOST * 2):
        assert limit.should_log(str(number), "old: 1")
    assert len(limit._at) == LogLimit.MOST
