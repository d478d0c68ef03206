"""The help for librdkafka: the rule about lost nodes, and the end of a connection that costs no record."""

import asyncio
import socket
import struct

import pytest

from logeion.actors.gateway.core.brokers import broker_endpoints
from logeion.actors.gateway.port import connection as connection_module
from logeion.actors.gateway.port.connection import Connection, Direct
from logeion.actors.gateway.port.librdkafka import STEADY_S, LostNodes
from logeion.actors.gateway.port.versions import discards_brokers, is_from_librdkafka
from logeion.actors.gateway.state import GatewayState
from logeion.actors.metadata import image as md
from logeion.actors.settings.config import Config
from logeion.actors.settings.sections import GatewaySection
from logeion.wire import apis
from logeion.wire.quick_produce import Produce, ProducedBatch, ProducedTopic
from tests.actors.gateway.gateway_world import ORDERS, RECORDS, World
from tests.actors.gateway.test_connection import PRODUCE, request
from tests.harness.async_polling import until
from tests.harness.metadata_records import broker_record, partition_record

LOST, BACK = (md.BrokerChanged(node=2, broker_epoch=2, fenced=fenced) for fenced in (True, False))
LEADS, LEADS_ALONE = (partition_record(ORDERS, 1, [1, 2], isr=isr, leader=2) for isr in ([1, 2], [2]))


@pytest.fixture
def apply():
    """Applies records at a time, and returns the losses that clients are told of."""
    image = World().image

    def apply(now, *records):
        image.apply_all(records)
        return apply.rule.on_metadata_applied(image, records, now)

    apply.rule = LostNodes(image)
    return apply


def test_a_node_counts_as_lost_from_its_fencing_until_it_returns_or_is_removed(apply):
    assert apply(5, LOST) == [2] and apply(6) == []
    assert (apply.rule.lost_since(4), apply.rule.lost_since(5)) == ([2], [])
    apply(7, BACK)
    assert apply.rule.lost_since(0) == []
    apply(8, LOST)
    assert apply.rule.lost_since(7) == [2]
    apply(9, md.BrokerChanged(node=2, broker_epoch=2, fenced=True, unregistered=True))
    assert apply.rule.lost_since(0) == []


@pytest.mark.parametrize(("up_s", "records"), [(STEADY_S - 1, [LEADS]), (3600, []), (3600, [LEADS_ALONE])])
def test_clients_are_told_once_however_much_a_link_flaps(apply, up_s, records):
    told = []
    for now in range(0, int(20 * (up_s + 1)), int(up_s + 1)):
        told += apply(now, LOST) + apply(now + 1, BACK) + apply(now + 1, *records)
    assert told == [2]


def test_clients_are_told_again_of_a_node_that_has_served_since(apply):
    assert apply(0, LOST) + apply(1, BACK) + apply(2, LEADS) + apply(3) + apply(1 + STEADY_S, LOST) == [2, 2]


def test_clients_are_told_again_of_a_node_that_has_restarted(apply):
    back, lost = (md.BrokerChanged(node=2, broker_epoch=9, fenced=fenced) for fenced in (False, True))
    assert apply(0, LOST) + apply(1, broker_record(2, broker_epoch=9), back) + apply(2, lost) == [2, 2]


def test_a_node_that_stops_in_order_is_listed_but_closes_no_connection_elsewhere(apply):
    assert apply(1, md.BrokerChanged(node=2, broker_epoch=2, fenced=True, shutting_down=True)) == []
    assert apply.rule.lost_since(0) == [2]


@pytest.mark.parametrize(
    ("name", "version", "discards"),
    [
        ("librdkafka", "2.0.2", False),
        ("librdkafka", "2.10.0", True),
        ("confluent-kafka-python", "2.16.2-rdkafka-2.9.0", False),
        ("confluent-kafka-javascript", "1.3.0-librdkafka-3.0.1", True),
        ("librdkafka", "unknown", False),
        ("ClickHouse", "v25.3.1.1-lts", False),
        ("apache-kafka-java", "4.3.1", False),
    ],
)
def test_the_version_of_librdkafka_counts_and_not_that_of_its_binding(name, version, discards):
    assert discards_brokers(apis.ApiVersionsRequest(name, version)) == discards
    assert is_from_librdkafka(apis.ApiVersionsRequest(name, version)) == (name != "apache-kafka-java")


@pytest.fixture
async def connected(tmp_path, request):
    """A gateway, its connection, and the client's socket. The parameter is the setting."""
    config = Config(gateway=GatewaySection(librdkafka_failover=getattr(request, "param", True)))
    gateway = GatewayState(node=1, config=config, data_dir=tmp_path, loop=asyncio.get_running_loop())
    gateway.apply_metadata(0, len(RECORDS), RECORDS, False)
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname(), 30) as client:
        connection = Connection(gateway.clients, *server.accept(), lambda _: None)
        gateway.clients.librdkafka.start([connection])
        yield gateway, connection, client
        connection.close("the test ends")
    gateway.close()


@pytest.mark.anyio
@pytest.mark.parametrize("connected", [True, False], indirect=True)
async def test_a_lost_node_is_listed_at_a_live_address_unless_that_is_off_or_harms_the_client(connected):
    gateway, connection, _ = connected
    cure, on = gateway.clients.librdkafka, gateway.cluster.config.gateway.librdkafka_failover
    gateway.apply_metadata(len(RECORDS), len(RECORDS) + 1, [LOST], False)
    live = broker_endpoints(gateway.cluster, connection.local)
    assert cure.list_stand_ins(connection, live) == [] and not cure.must_find_coordinator_again(connection)
    connection.discards_brokers = True
    assert [found[:3] for found in cure.list_stand_ins(connection, live)] == [(2, *connection.local)] * on
    assert [cure.must_find_coordinator_again(connection) for _ in range(2)] == [on, False]
    connection.lists_groups = True
    assert cure.list_stand_ins(connection, live) == []


@pytest.mark.anyio
async def test_a_successful_response_names_the_stand_in_beside_the_present_leader(connected):
    gateway, connection, _ = connected
    gateway.apply_metadata(len(RECORDS), len(RECORDS) + 1, [LOST], False)
    connection.discards_brokers = True
    response, topic, batch = Produce(None, -1, 1000), ProducedTopic("orders", apis.ZERO_UUID), ProducedBatch(0, b"")
    response.responses, topic.partition_responses = [topic], [batch]
    gateway.clients.librdkafka.add_hint(connection, 9, response)
    assert not response.node_endpoints and connection.hinted_at < 0
    gateway.clients.librdkafka.add_hint(connection, 10, response)
    assert {found.node_id: found.port for found in response.node_endpoints} == dict.fromkeys(
        (1, 2), connection.local[1]
    )
    assert (batch.error_code, batch.current_leader.leader_id, batch.current_leader.leader_epoch) == (0, 1, 3)


def produce(correlation, acks, version):
    if version < 9:
        return request(PRODUCE, version, correlation, struct.pack(">hhii", -1, acks, 1000, 0))
    return request(PRODUCE, version, correlation, struct.pack(">bbhibb", 0, 0, acks, 1000, 1, 0))


@pytest.mark.anyio
@pytest.mark.parametrize("version", [7, 10])
async def test_a_connection_ends_after_its_answers_and_takes_only_records_without_acks_meanwhile(connected, version):
    gateway, connection, client = connected
    started = {}

    def start(exchange, _):
        started[exchange.header.correlation_id] = exchange

    gateway.clients.handlers[PRODUCE] = Direct(start, None)
    client.sendall(produce(1, -1, version))
    await until(lambda: 1 in started)
    assert not connection.try_hang_up() and not connection.is_leaving
    client.sendall(produce(3, 0, version))
    await until(lambda: 3 in started)
    started[1].send_response(apis.ProduceResponse())
    await until(connection.try_hang_up)
    with client.makefile("rb") as answers:
        assert answers.read(int.from_bytes(answers.read(4)))[:4] == b"\0\0\0\1" and answers.read() == b""
    client.sendall(produce(4, -1, version) + produce(5, 0, version))
    await until(lambda: 5 in started)
    assert list(started) == [1, 3, 5]


@pytest.mark.anyio
@pytest.mark.plain_build
async def test_a_producer_that_gets_acknowledgements_keeps_its_connection_until_it_is_quiet(connected, monkeypatch):
    gateway, connection, client = connected
    connection.is_librdkafka = True
    gateway.clients.handlers[PRODUCE] = Direct(lambda exchange, _: exchange.send_response(apis.ProduceResponse()), None)
    client.sendall(produce(1, 1, 7))
    assert await asyncio.to_thread(client.recv, 1000)
    monkeypatch.setattr(connection_module, "QUIET_S", 3600)
    assert not connection.try_hang_up() and not connection.is_leaving
    monkeypatch.setattr(connection_module, "QUIET_S", 0)
    assert connection.try_hang_up()


@pytest.mark.anyio
@pytest.mark.parametrize(
    ("connected", "is_librdkafka", "takes_more"),
    [(True, True, True), (True, False, False), (False, True, False)],
    indirect=["connected"],
)
async def test_a_failed_batch_without_acks_does_not_cost_librdkafka_the_later_ones(
    connected, is_librdkafka, takes_more
):
    gateway, connection, client = connected
    connection.is_librdkafka, started = is_librdkafka, []
    client.sendall(request(PRODUCE, 7, 1, struct.pack(">hhiih4siii", -1, 0, 1000, 1, 4, b"gone", 1, 0, 0)))
    assert await asyncio.to_thread(client.recv, 1) == b""
    assert connection.closed != takes_more and not connection.complaint
    if takes_more:
        gateway.clients.handlers[PRODUCE] = Direct(lambda exchange, _: started.append(exchange), None)
        client.sendall(produce(2, 0, 10))
        await until(lambda: started)


@pytest.mark.anyio
async def test_a_connection_that_holds_locks_of_a_queue_stays(connected):
    gateway, connection, _ = connected
    connection.holds_locks_until = gateway.cluster.loop.time() + 3600
    assert not connection.try_hang_up() and not connection.is_leaving
