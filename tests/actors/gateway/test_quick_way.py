"""Produce and Fetch through real connections and leaders: the quick codecs change no response and no log."""

from __future__ import annotations

import asyncio
import socket
import tracemalloc
from collections import Counter
from pathlib import Path
from random import Random
from typing import Any

import pytest

from logeion.actors.gateway.port.connection import Connection, Direct
from logeion.actors.metadata.image import TopicCreated, TopicDeleted
from logeion.actors.metadata.security import Acl, AclChanged, QuotaChanged
from logeion.actors.settings.sections import AclsSection
from logeion.wire import apis
from logeion.wire.acls import Operation, PatternType, Permission, ResourceType
from logeion.wire.codec import decode_response, encode_request
from tests.actors.gateway.gateway_world import INTERNAL, ORDERS, partition
from tests.actors.gateway.reading_world import EPOCH, HOUR_MS, NAME, TOPIC, Gateway, Node, batch, on_node
from tests.actors.lanes.lane_table_world import until
from tests.harness.error_codes import Code
from tests.wire.quick_samples import FETCH, PRODUCE

PARTITIONS = 3
# Name, id, and the partitions to ask for. Of "orders", 1 is led elsewhere and 2 nowhere.
LED = (NAME, TOPIC, (0, 1, 2))
TOPICS = [*[LED] * 6, (NAME, TOPIC, (0, 7, -1)), ("orders", ORDERS, (1, 2)), ("unknown", "d" * 32, (0,))]
TOPICS += [("__consumer_offsets", INTERNAL, (5,))]

Asked = tuple[int, int, Any]


class Client:
    """A socket to a real connection of this gateway."""

    def __init__(self, gateway: Gateway) -> None:
        self.sock, theirs = socket.socketpair()
        self.sock.setblocking(False)
        local = ("127.0.0.1", 9092)
        self.connection = Connection(gateway.state.clients, theirs, ("127.0.0.1", 1), lambda _: None, local=local)

    async def send(self, key: int, version: int, request: Any) -> None:
        frame = b"".join(encode_request(key, version, 7, "tester", request))
        await asyncio.get_running_loop().sock_sendall(self.sock, frame)

    async def ask(self, key: int, version: int, request: Any) -> bytes:
        await self.send(key, version, request)
        return await self._take(int.from_bytes(await self._take(4)))

    async def _take(self, size: int) -> bytes:
        data = b""
        while len(data) < size:
            more = await asyncio.get_running_loop().sock_recv(self.sock, size - len(data))
            assert more, "the gateway has closed the connection"
            data += more
        return data

    def close(self) -> None:
        self.connection.close("the test ends")
        self.sock.close()


def choose_way(gateway: Gateway, quick: bool) -> Counter[bool]:
    """Returns how many requests a quick reader has taken, and how many not."""
    taken: Counter[bool] = Counter()
    handlers = gateway.state.clients.handlers
    for key in (PRODUCE, FETCH):
        direct = handlers[key]

        def read(*given: Any, direct: Direct = direct) -> Any:
            request = direct.read(*given)
            taken[request is not None] += 1
            return request

        def call(exchange: Any, request: Any, direct: Direct = direct) -> None:
            direct.call(exchange, request)
            # Only the response to a small request is written quickly.
            exchange.small = False

        handlers[key] = Direct(direct.call, direct.in_steps, read) if quick else Direct(call, direct.in_steps)
    return taken


def allowed(operation: Operation, topic: str, removed: bool = False) -> AclChanged:
    acl = Acl(ResourceType.TOPIC, PatternType.LITERAL, topic, "User:ANONYMOUS", "*", operation, Permission.ALLOW)
    return AclChanged(acl=acl, removed=removed)


def produce_of(rows: dict[int, bytes], topic: tuple[str, str] = (NAME, TOPIC), acks: int = -1) -> apis.ProduceRequest:
    data = [apis.PartitionProduceData(index, records) for index, records in rows.items()]
    return apis.ProduceRequest(None, acks, HOUR_MS, [apis.TopicProduceData(*topic, data)])


def fetch_of(offset: int = 0) -> apis.FetchRequest:
    asked = apis.FetchPartition(fetch_offset=offset, partition_max_bytes=1 << 20)
    return apis.FetchRequest(topics=[apis.FetchTopic(NAME, TOPIC, [asked])])


class Script:
    """Random requests. The same seed gives the same ones."""

    def __init__(self, seed: int) -> None:
        self.chance = Random(seed)
        self._sequences: Counter[tuple[int, int]] = Counter()

    def _records(self, index: int) -> bytes:
        chance = self.chance
        value = chance.randbytes(chance.choice((1, 100, 100, 5_000, 20_000)))
        kind = chance.choice(("plain", "plain", "next", "next", "next", "again", "gap", "damaged", "short", "none"))
        if kind in ("next", "again", "gap"):
            producer = chance.randrange(2)
            sequence = max(0, self._sequences[producer, index] + {"next": 0, "again": -1, "gap": 5}[kind])
            self._sequences[producer, index] += kind == "next"
            return batch(value, producer_id=producer, producer_epoch=0, base_sequence=sequence)
        whole = batch(value)
        return {"plain": whole, "damaged": whole[:-1] + b"\xff", "short": whole[:30], "none": b""}[kind]

    def _topics(self) -> list[tuple[str, str, list[int]]]:
        chance = self.chance
        topics = {topic[0]: topic for topic in chance.choices(TOPICS, k=chance.choice((1, 1, 2)))}
        return [(*names, chance.sample(some, chance.randint(1, len(some)))) for *names, some in topics.values()]

    def produce(self) -> Asked:
        chance = self.chance
        topics = [
            apis.TopicProduceData(name, topic_id, [apis.PartitionProduceData(at, self._records(at)) for at in indexes])
            for name, topic_id, indexes in self._topics()
        ]
        transactional_id, acks = chance.choice([None] * 12 + ["theirs"]), chance.choice([-1] * 8 + [1, 1, 2])
        return PRODUCE, chance.randint(3, 13), apis.ProduceRequest(transactional_id, acks, HOUR_MS, topics)

    def fetch(self) -> Asked:
        chance = self.chance

        def asked(index: int) -> apis.FetchPartition:
            epoch, offset = chance.choice((-1, -1, EPOCH, EPOCH, EPOCH, 2, 4)), chance.choice((0, 0, 1, 2, 5, 10_000))
            return apis.FetchPartition(index, epoch, offset, partition_max_bytes=chance.choice((1, 6_000, 1 << 20)))

        request = apis.FetchRequest(
            max_bytes=chance.choice((1, 10_000, 1 << 20)),
            isolation_level=chance.randrange(2),
            topics=[apis.FetchTopic(*names, list(map(asked, indexes))) for *names, indexes in self._topics()],
        )
        return FETCH, chance.choice((4, 10, *range(11, 19))), request


def codes(key: int, version: int, frame: bytes) -> list[int]:
    topics = decode_response(key, version, frame)[1].responses
    return [row.error_code for topic in topics for row in (topic.partitions if key else topic.partition_responses)]


def outcome(folder: Path, seed: int, quick: bool) -> tuple[list[bytes], list[bytes], set[int]]:
    """All responses, the logs, and the error codes that have occurred."""
    responses, logs, seen = [], [], set()

    async def body(node: Node, gateway: Gateway) -> None:
        taken, client, script = choose_way(gateway, quick), Client(gateway), Script(seed)
        rights = [(operation, name) for operation in (Operation.READ, Operation.WRITE) for name, *_ in TOPICS]
        gateway.apply(*(allowed(*right) for right in rights))
        # These quotas count each request, and are too high for a pause, whose length would depend on the clock.
        keys = ("producer_byte_rate", "consumer_byte_rate")
        gateway.apply(*(QuotaChanged(entity=(("client-id", None),), key=key, value=1e12) for key in keys))
        await gateway.watch(*range(PARTITIONS))
        for _ in range(80):
            key, version, request = script.produce() if script.chance.random() < 0.6 else script.fetch()
            lacking = script.chance.choice(rights) if script.chance.random() < 0.2 else None
            if lacking:
                gateway.apply(allowed(*lacking, removed=True))
            responses.append(await client.ask(key, version, request))
            seen.update(codes(key, version, responses[-1]))
            if lacking:
                gateway.apply(allowed(*lacking))
            # The next response must not depend on whether a notice has come yet.
            await until(
                lambda: all(gateway.source(at).state.high_watermark == node.leaders[at].log.end_offset for at in LED[2])
            )
        logs.extend(node.written(index) for index in range(PARTITIONS))
        assert taken[True] > 60 if quick else not taken
        client.close()
        assert gateway.state.clients.load.bytes == 0

    folder.mkdir()
    on_node(folder, body, partitions=PARTITIONS, acls=AclsSection(enabled=True))
    return responses, logs, seen


@pytest.mark.second_tier
@pytest.mark.parametrize("seed", range(4))
def test_the_quick_way_and_the_general_way_give_the_same_responses_and_logs(tmp_path: Path, seed: int) -> None:
    responses, logs, seen = outcome(tmp_path / "q", seed, True)
    general, general_logs, _ = outcome(tmp_path / "g", seed, False)
    assert [at for at, response in enumerate(responses) if response != general[at]] == []
    assert logs == general_logs and all(logs)
    # Success, a damaged batch, an unknown partition, a missing permission, and a gap in a sequence.
    assert seen >= {0, 2, 3, 29, 45}


@pytest.mark.parametrize("quick", [True, False])
@pytest.mark.parametrize(("key", "quota"), [(PRODUCE, "producer_byte_rate"), (FETCH, "consumer_byte_rate")])
def test_a_quota_pauses_the_client_on_both_ways(tmp_path: Path, quick: bool, key: int, quota: str) -> None:
    async def body(node: Node, gateway: Gateway) -> None:
        large = batch(bytes(30_000))
        await gateway.produce(large)
        await gateway.produce(large)
        gateway.apply(QuotaChanged(entity=(("client-id", None),), key=quota, value=1_000.0))
        taken, client = choose_way(gateway, quick), Client(gateway)
        frame = await client.ask(key, 13, fetch_of() if key == FETCH else produce_of({0: large}))
        # The quota also cuts the fetch down to one batch.
        assert 20_000 < decode_response(key, 13, frame)[1].throttle_time_ms < 30_000
        assert codes(key, 13, frame) == [0] and taken[True] == quick
        client.close()

    on_node(tmp_path, body)


def test_no_request_takes_the_route_of_a_deleted_topic(tmp_path: Path) -> None:
    async def body(node: Node, gateway: Gateway) -> None:
        client = Client(gateway)

        async def answers() -> list[int]:
            asked = [(PRODUCE, 12, produce_of({0: batch()})), (PRODUCE, 13, produce_of({0: batch()}))]
            asked += [(FETCH, 12, fetch_of()), (FETCH, 13, fetch_of())]
            return [codes(key, version, await client.ask(key, version, request))[0] for key, version, request in asked]

        assert await answers() == [0, 0, 0, 0]
        written = node.written()
        gateway.apply(TopicDeleted(topic_id=TOPIC))
        assert await answers() == [
            Code.UNKNOWN_TOPIC_OR_PARTITION,
            Code.UNKNOWN_TOPIC_ID,
            Code.UNKNOWN_TOPIC_OR_PARTITION,
            Code.UNKNOWN_TOPIC_ID,
        ]
        gateway.apply(TopicCreated(topic_id="e" * 32, name=NAME), partition("e" * 32, 0, leader=2))
        assert (
            await answers()
            == [Code.NOT_LEADER_OR_FOLLOWER, Code.UNKNOWN_TOPIC_ID, Code.NOT_LEADER_OR_FOLLOWER, Code.UNKNOWN_TOPIC_ID]
            and node.written() == written
        )
        client.close()

    on_node(tmp_path, body)


def test_a_request_that_waits_holds_no_more_memory_than_is_counted(tmp_path: Path) -> None:
    async def body(node: Node, gateway: Gateway) -> None:
        await gateway.produce()
        gateway.source().link.held_batches.pause_sending()
        clients, load = [Client(gateway) for _ in range(20)], gateway.state.clients.load
        request = produce_of({0: batch(bytes(60_000))})
        tracemalloc.start()
        try:
            for client in clients:
                await client.send(PRODUCE, 13, request)
            await until(lambda: load.bytes > 60_000 * len(clients))
            held = tracemalloc.get_traced_memory()[0]
        finally:
            tracemalloc.stop()
        assert held < 1.5 * load.bytes
        for client in clients:
            client.close()

    on_node(tmp_path, body)
