"""confluent-kafka goes on after a silent or a killed node. Its own timeouts are too long to help it here."""

from __future__ import annotations

import collections
import itertools
import signal
from contextlib import closing
from functools import partial

import pytest
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from logeion.actors.runtime import signals
from logeion.wire import apis
from tests.harness.actors import Processes
from tests.harness.polling import until
from tests.harness.raw_client import RawClient
from tests.harness.served import served
from tests.harness.wire_client import WireClient

pytestmark = pytest.mark.second_tier

SETTINGS = "[groups]\noffsets_partitions = 3\n[transactions]\nstate_partitions = 3\n"
WITHIN_S, VICTIM = 60, 2


@pytest.fixture
def cluster(tmp_path):
    with served(tmp_path, "abc", SETTINGS, voters=3) as cluster:
        with RawClient(cluster.listener(1)) as client:
            client.create_topic("t", 3, {}, factor=3)
        yield cluster
        cluster.destroy()


def settings_for(cluster, **more):
    shared = {"bootstrap.servers": cluster.bootstrap, "log_level": 0, "socket.timeout.ms": 300_000}
    return shared | {name.replace("_", "."): value for name, value in more.items()}


def find_coordinator(cluster, key, kind=0):
    return cluster.request(10, 2, apis.FindCoordinatorRequest(key, kind)).node_id


def spread_leaders(cluster):
    def is_spread():
        cluster.request(43, 1, apis.ElectLeadersRequest(0, None, 9000))
        view = cluster.view(1)
        return view.whole(3) and all(state.leader == state.replicas[0] for state in view.partitions.values())

    until(is_spread, WITHIN_S, "the preferred leaders")


def test_clients_follow_a_silent_node_and_the_closed_connections_cost_no_record(cluster):
    spread_leaders(cluster)
    moving = next(index for index in range(3) if cluster.partition("t", index).leader == VICTIM)
    ways = {"idempotent": {"enable_idempotence": True}, "all": {"acks": "all"}, "none": {"acks": 0}}
    # These give up a batch whose connection closes. The older version gets no hints.
    ways |= {"once": {"retries": 0}, "older": {"retries": 0, "client_software_version": "2.0.2"}}
    producers = {way: Producer(settings_for(cluster, linger_ms=0, **more)) for way, more in ways.items()}
    consumer = Consumer(settings_for(cluster, group_id="g", enable_auto_commit=False))
    consumer.assign([TopicPartition("t", index, 0) for index in range(3)])
    sent, read, numbers = [], collections.Counter(), itertools.count()

    def has_read(records):
        read.update((message.partition(), message.value()) for message in consumer.consume(10_000, 0))
        return read.keys() >= set(records)

    def send():
        for (way, producer), index in itertools.product(producers.items(), range(3)):
            sent.append((index, f"{way} {next(numbers)}".encode()))
            producer.produce("t", sent[-1][1], partition=index)

    def flows(mark):
        """Whether newer records than these have reached the consumer. Producers without hints need not follow."""
        send()
        has_read([])
        paths = {(index, value.split()[0]) for index, value in sent[mark:] if (index, value) in read}
        return len(paths - {(moving, b"none"), (moving, b"older")}) == 3 * len(ways) - 2

    def have_closed():
        send()
        return all(f"node {VICTIM} is silent" in cluster.tail(node) for node in (1, 3))

    with closing(consumer), WireClient(cluster.listener(1), timeout_s=WITHIN_S) as other:
        other.ask(18, 3, apis.ApiVersionsRequest("apache-kafka-java", "4.3.1"))
        with WireClient(cluster.listener(1), timeout_s=WITHIN_S) as idle:
            idle.ask(18, 3, apis.ApiVersionsRequest("librdkafka", "2.0.2"))
            until(partial(flows, 0), WITHIN_S, "the first records")
            signals.send_signal(Processes().below(cluster.commands[VICTIM].pid), signal.SIGSTOP)
            until(have_closed, WITHIN_S, "the other nodes close connections")
            assert idle.socket.recv(1) == b""
        until(partial(flows, len(sent)), WITHIN_S, "the clients follow")
        # What was on its way to the silent node is lost with acks=0, and may be repeated without idempotence.
        safe = [(index, value) for index, value in sent if index != moving or value.startswith(b"idempotent")]
        until(partial(flows, len(sent)), WITHIN_S, "later records")
        until(partial(has_read, safe), WITHIN_S, "all records")
        assert {read[record] for record in safe} == {1}
        assert [broker.node_id for broker in other.ask(3, 9, apis.MetadataRequest(topics=None)).brokers] == [1, 3]


def commit_transaction(producer, consumer):
    def call(method, *arguments):
        def succeeds():
            try:
                method(*arguments, 10)
            except KafkaException as error:
                assert error.args[0].retriable(), error
                return False
            return True

        until(succeeds, WITHIN_S, method.__name__)

    producer.begin_transaction()
    for index in range(3):
        producer.produce("t", b"x", partition=index)
    call(producer.send_offsets_to_transaction, [TopicPartition("t", 0, 1)], consumer.consumer_group_metadata())
    call(producer.commit_transaction)


@pytest.mark.release
def test_an_exactly_once_service_outlives_its_coordinator_and_groups_are_listed_once(cluster):
    until(lambda: min(find_coordinator(cluster, "any", kind) for kind in (0, 1)) > 0, WITHIN_S, "the internal topics")
    spread_leaders(cluster)
    groups = {find_coordinator(cluster, f"g{number}"): f"g{number}" for number in range(20)}
    for group in groups.values():
        with closing(Consumer(settings_for(cluster, group_id=group))) as member:
            member.commit(offsets=[TopicPartition("t", 0, 0)], asynchronous=False)
    # The victim's successor must be the node whose address stands in for it: then no error corrects the client.
    states = cluster.view(1).partitions.values()
    home = next(state for state in states if (state.topic, state.leader) == ("__consumer_offsets", VICTIM))
    topic = apis.ReassignableTopic(home.topic, [apis.ReassignablePartition(home.number, [VICTIM, 1, 3])])
    cluster.request(45, 0, apis.AlterPartitionReassignmentsRequest(20_000, topics=[topic]))
    producer = Producer(settings_for(cluster, transactional_id="service", transaction_timeout_ms=300_000))
    admin = AdminClient(settings_for(cluster))
    with closing(Consumer(settings_for(cluster, group_id=groups[VICTIM]))) as consumer:
        producer.init_transactions(WITHIN_S)
        commit_transaction(producer, consumer)
        admin.list_topics(timeout=WITHIN_S)
        cluster.kill(VICTIM)
        until(lambda: find_coordinator(cluster, groups[VICTIM]) == 1, WITHIN_S, "the new coordinator")
        commit_transaction(producer, consumer)
        until(lambda: VICTIM not in admin.list_topics(timeout=WITHIN_S).brokers, WITHIN_S, "the admin client knows")
        # The rule is about one connection, and librdkafka chooses among several.
        with WireClient(cluster.listener(1), timeout_s=WITHIN_S) as late:
            late.ask(18, 3, apis.ApiVersionsRequest("librdkafka", "2.16.0"))
            for topics in (None, [apis.MetadataRequestTopic(name="t")]):
                brokers = late.ask(3, 9, apis.MetadataRequest(topics=topics)).brokers
                assert [broker.node_id for broker in brokers] == [1, 3]
        for client in (admin, AdminClient(settings_for(cluster))):
            listed = client.list_consumer_groups(request_timeout=WITHIN_S).result()
            assert (sorted(group.group_id for group in listed.valid), listed.errors) == (sorted(groups.values()), [])
        until(lambda: VICTIM not in producer.list_topics("t", WITHIN_S).brokers, WITHIN_S, "the end of the listing")
        commit_transaction(producer, consumer)
