"""ACLs and quotas that change while clients are connected to a real broker."""

from __future__ import annotations

import importlib
import json
import os
import signal
import sys
from collections.abc import Iterator
from typing import Any

import pytest
from click.testing import CliRunner

import logeion
from logeion import Acl
from logeion.cli.main import cli
from logeion.wire import apis
from tests.access.table import ask
from tests.harness.broker import Broker
from tests.harness.error_codes import Code
from tests.harness.polling import until
from tests.harness.raw_client import batch
from tests.harness.wire_client import WireClient


@pytest.fixture
def admin(guarded: Broker) -> Iterator[logeion.Admin]:
    with logeion.Admin(bootstrap_servers=guarded.bootstrap) as client:
        yield client
        client.delete_acls(client.acls())
        for quota in client.quotas():
            client.set_quota(dict.fromkeys(quota.values), user=quota.user, client_id=quota.client_id, ip=quota.ip)


@pytest.fixture
def wire(guarded: Broker) -> Iterator[WireClient]:
    with WireClient(guarded.bootstrap) as client:
        yield client


def produce(topic: str, size: int = 1) -> apis.ProduceRequest:
    data = apis.TopicProduceData(topic, partition_data=[apis.PartitionProduceData(0, batch(1, bytes(size)))])
    return apis.ProduceRequest(None, -1, 10_000, [data])


def test_a_fetch_session_loses_and_regains_a_topic(admin: logeion.Admin, wire: WireClient) -> None:
    topic_id = wire.create("session", 1)
    session = wire.fetch({(topic_id, 0): 0}, version=16, wait_ms=0, session=(0, 0)).session_id
    admin.create_acls([Acl("*", "write", "topic", "session")])
    wire.produce("session", 0)
    (denied,) = wire.fetch({}, version=16, session=(session, 1)).responses[0].partitions
    assert (denied.error_code, denied.high_watermark, bytes(denied.records)) == (
        Code.TOPIC_AUTHORIZATION_FAILED,
        -1,
        b"",
    )
    admin.create_acls([Acl("*", "read", "topic", "ses", prefixed=True)])
    assert wire.fetch({}, version=16, session=(session, 2)).responses[0].partitions[0].records


def test_a_parked_fetch_gets_no_record_after_its_right_has_ended(
    guarded: Broker, admin: logeion.Admin, wire: WireClient
) -> None:
    wire.create("parked", 1)
    with WireClient(guarded.bootstrap) as reader:
        topic = apis.FetchTopic("parked", partitions=[apis.FetchPartition(partition_max_bytes=1000)])
        reader.send(1, 12, apis.FetchRequest(max_wait_ms=20_000, min_bytes=1, topics=[topic]))
        admin.create_acls([Acl("*", "write", "topic", "parked")])
        wire.produce("parked", 0)
        assert reader.receive(1, 12).responses[0].partitions[0].error_code == Code.TOPIC_AUTHORIZATION_FAILED


def test_denied_requests_change_nothing_and_are_logged(guarded: Broker, admin: logeion.Admin, wire: WireClient) -> None:
    kept_id = wire.create("kept", 1)
    wire.create("open", 1)
    admin.create_acls([Acl("*", "describe", "topic", "kept", prefixed=True), Acl("*", "alter", "cluster")])
    assert (
        ask(wire, produce("kept"), 9).responses[0].partition_responses[0].error_code == Code.TOPIC_AUTHORIZATION_FAILED
    )
    ask(wire, apis.MetadataRequest([apis.MetadataRequestTopic(name=name) for name in ("kept-new", "open-new")]))
    states = [
        apis.DeleteTopicState(*case)
        for case in (("kept",), (None, kept_id), ("", kept_id), ("open", kept_id), ("open",))
    ]
    ask(wire, apis.DeleteTopicsRequest(states, [], 10_000))
    assert [topic.name for topic in admin.topics() if topic.name[:4] in ("kept", "open")] == ["kept", "open-new"]
    assert wire.latest("kept", 0) == 0
    until(lambda: "lacks the WRITE permission on topic 'kept'" in guarded.log.read_text(), 10, "the denial in the log")


def test_a_pattern_gets_only_topics_that_the_member_may_describe(
    guarded: Broker, admin: logeion.Admin, wire: WireClient
) -> None:
    public, secret = wire.create("p-public", 1), wire.create("p-secret", 1)
    denial = Acl("*", "all", "topic", "p-secret", deny=True)
    admin.create_acls([denial])
    ask(wire, apis.FindCoordinatorRequest("patterns"), 2)
    beat = apis.ConsumerGroupHeartbeatRequest("patterns", "one", 0, None, None, 60_000, [], "p-.*", None, [])

    def assigned() -> set[str]:
        answer = ask(wire, beat)
        if answer.error_code:
            return set()
        beat.member_epoch, beat.topic_partitions = answer.member_epoch, answer.assignment.topic_partitions
        return {partition.topic_id for partition in beat.topic_partitions}

    assert until(assigned, 20) == {public}
    epoch = beat.member_epoch
    for pid in guarded.pids("worker"):
        os.kill(pid, signal.SIGKILL)
    assert until(assigned, 20) == {public} and beat.member_epoch == epoch
    admin.delete_acls([denial])
    until(lambda: assigned() == {public, secret}, 20)
    admin.create_acls([denial])
    until(lambda: assigned() == {public}, 20)


def test_the_first_answer_of_a_restarted_gateway_obeys_the_acls(guarded: Broker, admin: logeion.Admin) -> None:
    admin.create_acls([Acl("*", "all", "topic", "late", deny=True)])
    for pid in (guarded.pid_of("controller"), guarded.pid_of("gateway")):
        os.kill(pid, signal.SIGKILL)
    answer = until(lambda: answered(guarded, apis.MetadataRequest([apis.MetadataRequestTopic(name="late")])), 30)
    assert answer.topics[0].error_code == Code.TOPIC_AUTHORIZATION_FAILED


def answered(broker: Broker, request: Any, source: str = "") -> Any:
    """The response on a new connection; None if the connection is refused or closed."""
    try:
        with WireClient(broker.bootstrap, source) as client:
            return ask(client, request)
    except ConnectionError:
        return None


# Quotas


@pytest.mark.second_tier
def test_a_producer_above_its_quota_is_held_also_on_a_new_connection(
    guarded: Broker, admin: logeion.Admin, wire: WireClient
) -> None:
    wire.create("limited", 1)
    admin.set_quota({"producer_byte_rate": 1000}, client_id="wire")
    assert 60_000 < ask(wire, produce("limited", 100_000), 9).throttle_time_ms < 100_000
    with WireClient(guarded.bootstrap) as second, WireClient(guarded.bootstrap) as reader:
        for client in (wire, second):
            client.send(0, 9, produce("limited"))
        assert not reader.fetch({("limited", 0): 1}, wait_ms=500).responses[0].partitions[0].records
        admin.set_quota({"producer_byte_rate": None}, client_id="wire")
        assert [client.receive(0, 9).throttle_time_ms for client in (wire, second)] == [0, 0]
        assert reader.latest("limited", 0) == 3


def test_a_consumer_gets_a_second_of_its_quota_at_a_time(admin: logeion.Admin, wire: WireClient) -> None:
    wire.create("sipped", 1)
    for _ in range(3):
        ask(wire, produce("sipped", 15_000), 9)
    admin.set_quota({"consumer_byte_rate": 10_000}, user="ANONYMOUS")
    for offset in range(2):
        answer = wire.fetch({("sipped", 0): offset})
        assert 15_000 < len(answer.responses[0].partitions[0].records) < 30_000 and answer.throttle_time_ms > 0


@pytest.mark.second_tier
@pytest.mark.parametrize(
    ("request_", "version"),
    [(apis.MetadataRequest(None), 8), (apis.MetadataRequest(None), 12), (apis.ListGroupsRequest(), 4)],
)
def test_request_time_pauses_at_most_a_second(
    admin: logeion.Admin, wire: WireClient, request_: Any, version: int
) -> None:
    admin.set_quota({"request_percentage": 1e-6}, client_id="wire")
    assert 0 < ask(wire, request_, version).throttle_time_ms <= 1000
    admin.set_quota({"request_percentage": 1e6}, client_id="wire")
    assert ask(wire, request_, version).throttle_time_ms == 0


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has all of 127.0.0.0/8")
def test_connections_are_limited_by_address(guarded: Broker, admin: logeion.Admin, wire: WireClient) -> None:
    hello = apis.DescribeClusterRequest()
    admin.set_quota({"connection_creation_rate": 1}, ip="127.0.2.1")
    assert 10 <= sum(bool(answered(guarded, hello, "127.0.2.1")) for _ in range(50)) < 50
    for value, code in (("somewhere:1", Code.INVALID_REQUEST), ("127.0.2.2:0, [::1]:7", 0)):
        change = apis.IncrementalAlterableConfig("max.connections.per.ip.overrides", 0, value)
        request = apis.IncrementalAlterConfigsRequest([apis.IncrementalAlterConfigsResource(4, "", [change])])
        assert ask(wire, request).responses[0].error_code == code
    assert not answered(guarded, hello, "127.0.2.2") and answered(guarded, hello, "127.0.2.3")


# Clients and commands


@pytest.mark.parametrize("library", ["kafka", "logeion.compat.kafka"])
def test_kafka_pythons_calls(guarded: Broker, admin: logeion.Admin, library: str) -> None:
    k, errors = importlib.import_module(f"{library}.admin"), importlib.import_module(f"{library}.errors")
    topic = k.ResourcePattern(k.ResourceType.TOPIC, "t")
    good, bad = (k.ACL(user, "*", k.ACLOperation.READ, k.ACLPermissionType.DENY, topic) for user in ("User:eve", "eve"))
    anything = k.ResourcePatternFilter(k.ResourceType.ANY, None, k.ACLResourcePatternType.ANY)
    every = k.ACLFilter(None, None, k.ACLOperation.ANY, k.ACLPermissionType.ANY, anything)
    with k.KafkaAdminClient(bootstrap_servers=guarded.bootstrap) as client:
        assert client.create_acls([good, bad]) == {"succeeded": [good], "failed": [errors.InvalidRequestError]}
        assert admin.acls() == [Acl("eve", "READ", "Topic", "t", deny=True)]
        assert client.describe_acls(every) == ([good], errors.NoError)
        assert client.delete_acls([every]) == [(every, [good], errors.NoError)]
        new = k.UserScramCredentialUpsertion("eve", "SCRAM-SHA-512", "password")
        assert client.alter_user_scram_credentials([new]) == {"eve": None}
        info = {"mechanism": k.ScramMechanism.SCRAM_SHA_512, "iterations": 4096}
        assert client.describe_user_scram_credentials()["eve"] == {"error": None, "credential_infos": [info]}
        gone = [client.alter_user_scram_credentials([k.UserScramCredentialDeletion("eve", 2)])["eve"] for _ in "12"]
        assert gone[0] is None and "no credential" in gone[1]


def command(broker: Broker, line: str, code: int = 0, stdin: str = "") -> Any:
    done = CliRunner().invoke(cli, [*line.split(), "-b", broker.bootstrap], input=stdin, catch_exceptions=False)
    assert done.exit_code == code, done.output
    return json.loads(done.stdout) if "-o json" in line else done.output


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_subscription_to_a_denied_topic_raises(guarded: Broker, admin: logeion.Admin, protocol: str) -> None:
    admin.create_acls([Acl("*", "all", "topic", "hidden", deny=True)])
    with logeion.connect(guarded.bootstrap) as client, pytest.raises(logeion.errors.TopicAuthorizationFailedError):
        with client.consume("hidden", group=protocol, group_protocol=protocol) as records:
            records.poll(20)


def test_a_missing_right_is_not_an_unhealthy_cluster(guarded: Broker, admin: logeion.Admin) -> None:
    acls = [Acl("*", "all", "cluster"), Acl("*", "describe", "cluster", deny=True)]
    admin.create_acls(acls)
    try:
        assert "DESCRIBE" in command(guarded, "cluster health", 6)
    finally:
        admin.delete_acls(acls)


def test_a_new_password_ends_the_old_one_for_every_mechanism(guarded: Broker, admin: logeion.Admin) -> None:
    command(guarded, "user password ada", 3, "first\n")
    admin.set_user("ada", "first")
    command(guarded, "user create ada", 1, "second\n")
    command(guarded, "user password ada --mechanism SCRAM-SHA-512 --iterations 5000", 0, "second\n")
    assert command(guarded, "user ls -o json") == [{"name": "ada", "mechanisms": {"SCRAM-SHA-512": 5000}}]
    command(guarded, "user delete ada bob", 3)
    assert admin.users() == []


def test_acl_ls_shows_what_applies_and_delete_takes_only_what_is_named(guarded: Broker, admin: logeion.Admin) -> None:
    command(guarded, "acl allow ada read,write --topic shop --group till")
    command(guarded, "acl deny ada all --topic sh --prefixed")
    command(guarded, "acl allow * describe --topic *")
    assert [row["name"] for row in command(guarded, "acl ls --topic shop -o json")] == ["*", "sh", "shop", "shop"]
    command(guarded, "acl delete --topic shop")
    command(guarded, "acl delete ada --only deny")
    command(guarded, "acl delete ada write", 3)
    assert admin.acls() == [Acl("*", "describe", "topic", "*"), Acl("ada", "read", "group", "till")]


def test_quotas_are_set_with_units_and_deleted(guarded: Broker, admin: logeion.Admin) -> None:
    command(guarded, "quota set producer_byte_rate=1.1MB consumer_byte_rate=2KiB --user ada --default client-id")
    values = {"producer_byte_rate": 1_100_000, "consumer_byte_rate": 2048}
    assert command(guarded, "quota ls -o json") == [
        {"values": values, "user": "ada", "client_id": "<default>", "ip": None}
    ]
    command(guarded, "quota delete --user ada", 3)
    command(guarded, "quota delete --user ada --default client-id")
    assert admin.quotas() == []


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("acl allow ada read", "name a resource"),
        ("acl allow ada fly --topic t", "describe-configs"),
        ("acl allow ada write --group g", "the operations of --group"),
        ("acl deny ada read --topic shop*", "--prefixed"),
        ("acl deny ada read --topic t --host laptop", "IP address"),
        ("acl delete", "name a user or a resource"),
        ("quota set producer_byte_rate=much --user ada", "write a number"),
        ("quota set producer_byte_rate=1", "--client-id"),
        ("user create ada", "stdin"),
    ],
)
def test_a_mistake_is_explained(guarded: Broker, line: str, words: str) -> None:
    assert words in command(guarded, line, 2)
