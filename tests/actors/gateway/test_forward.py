"""What a gateway has accepted when its partition's leader moves: where it goes, in which order, and who is told what.

The gateway, its connection and the lanes are the real ones, also the one to the other host; the leaders are made up.
"""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest

from logeion.actors.gateway.dialler import Dialler
from logeion.actors.gateway.port.connection import Connection
from logeion.actors.gateway.records.held_batches import Held, HeldBatches
from logeion.actors.gateway.state import GatewayState
from logeion.actors.lanes.cluster_port import HostPort
from logeion.actors.lanes.lane import Lane, LaneListener, set_process_hello, socket_path
from logeion.actors.messages import Advanced, AnyMessage, Append, Appended, Hello, PartitionRunning, Refused, Watch
from logeion.actors.metadata.image import BrokerChanged
from logeion.actors.settings.config import Config
from logeion.actors.settings.sections import ClusterSection, GatewaySection
from logeion.wire import apis
from logeion.wire.batch import read_header
from logeion.wire.codec import decode_response, encode_request
from logeion.wire.records import Record, build_batch
from tests.actors.gateway.gateway_world import ORDERS, RECORDS, partition
from tests.harness import waiting_clock
from tests.harness.async_polling import until
from tests.harness.metadata_records import broker_record

PRODUCE, PRODUCE_VERSION = 0, 10
FETCH, FETCH_VERSION = 1, 16
SECRET = b"0123456789abcdef" * 2
NOT_LEADER, TIMED_OUT = 6, 7


def batch(number: int, producer: int) -> bytes:
    record = Record(0, 1_000, b"k", b"v%d" % number, [])
    if producer < 0:
        return build_batch([record])
    return build_batch([record], producer_id=producer, producer_epoch=0, base_sequence=number)


class Leader:
    """Whoever serves ``partition-…`` in a run directory. It notes what it is asked to append, and may answer."""

    def __init__(self, run_dir: Path, epoch: int, *, answers: bool = True) -> None:
        self.answers = answers
        self.appended: list[tuple[int, int]] = []
        self.asked: list[tuple[Lane, int]] = []
        self.epochs: set[int] = set()
        self.stopped = False
        self._run_dir, self._epoch = run_dir, epoch
        self.start()

    def start(self) -> None:
        set_process_hello(
            Hello(
                actor="partition/orders-0",
                kind="partition",
                node=2,
                pid=os.getpid(),
                topic_id=ORDERS,
                partition=0,
                epoch=self._epoch,
            )
        )
        path = socket_path(self._run_dir, f"partition-{ORDERS}-0")
        self.listener = LaneListener(asyncio.get_running_loop(), path, self._on_lane)

    def _on_lane(self, lane: Lane) -> None:
        lane.on_message = self._on_message

    def _on_message(self, lane: Lane, request: int, message: AnyMessage, frame: Any) -> None:
        if isinstance(message, Append):
            header = read_header(frame.view)
            self.appended.append((header.producer_id, header.base_sequence))
            self.epochs.add(message.epoch)
            self.asked.append((lane, request))
            if self.answers:
                lane.reply(request, Appended(base_offset=100 + header.base_sequence, log_start=0))
        elif isinstance(message, Watch) and message.offset < 0:
            state = Advanced(
                epoch=self._epoch, epoch_start=0, log_start=0, high_watermark=0, end=0, segment=0, position=0
            )
            lane.reply(request, state)

    def stop(self) -> None:
        if not self.stopped:
            self.stopped = True
            self.listener.close()


class Client:
    """One connection; what it asks for is numbered, and so are the answers."""

    def __init__(self, sock: socket.socket) -> None:
        self.sock = sock
        self.answers: list[Any] = []
        self._asked: list[tuple[int, int]] = []
        self._reading = asyncio.ensure_future(self._read())

    async def ask(self, key: int, version: int, body: apis.Struct) -> None:
        pieces = encode_request(key, version, len(self._asked), "c", body)
        self._asked.append((key, version))
        await asyncio.get_running_loop().sock_sendall(self.sock, b"".join(bytes(piece) for piece in pieces))  # type: ignore[arg-type]

    async def produce(self, number: int, *, producer: int = 7, timeout_ms: int = 20_000) -> None:
        data = apis.PartitionProduceData(index=0, records=memoryview(batch(number, producer)))
        topics = [apis.TopicProduceData(name="orders", partition_data=[data])]
        await self.ask(PRODUCE, PRODUCE_VERSION, apis.ProduceRequest(acks=-1, timeout_ms=timeout_ms, topic_data=topics))

    async def _read(self) -> None:
        data = b""
        while more := await asyncio.get_running_loop().sock_recv(self.sock, 65_536):
            data += more
            while len(data) >= 4 and len(data) >= (size := 4 + int.from_bytes(data[:4], "big")):
                key, version = self._asked[len(self.answers)]
                number, body = decode_response(key, version, data[4:size])
                assert number == len(self.answers), "in the order of the requests"
                self.answers.append(body)
                data = data[size:]

    @property
    def produced(self) -> list[tuple[int, int]]:
        """(error code, base offset) of each answered produce."""
        rows = [answer.responses[0].partition_responses[0] for answer in self.answers]
        return [(row.error_code, row.base_offset) for row in rows]

    def close(self) -> None:
        self._reading.cancel()
        self.sock.close()


class World:
    """Node 1's gateway, and node 2's cluster port."""

    def __init__(self, tmp_path: Path) -> None:
        self.loop = asyncio.get_running_loop()
        self.here, self.there = tmp_path / "1", tmp_path / "2"
        self.here.mkdir()
        self.there.mkdir()
        secret = tmp_path / "secret"
        secret.touch(mode=0o600)
        secret.write_bytes(SECRET)
        self._server = socket.create_server(("127.0.0.1", 0))
        self._server.setblocking(False)
        self.port = HostPort(self.loop, [socket.create_server(("127.0.0.1", 0))], self.there, SECRET)
        config = Config(
            cluster=ClusterSection(secret_file=str(secret), voters=["1@127.0.0.1:1"]),
            gateway=GatewaySection(failover_wait_ms=5_000),
        )
        self.gateway = GatewayState(node=1, config=config, data_dir=self.here, loop=self.loop)
        host, port = self.port.addresses[0]
        second = broker_record(2, host="other", port=9093, cluster_host=host, cluster_port=port)
        self.gateway.apply_metadata(0, len(RECORDS), RECORDS, False)
        self.say(second, BrokerChanged(node=2, broker_epoch=2, fenced=False))
        self.dialler = Dialler(self.gateway, self.here)
        self.clients: list[Client] = []
        self.leaders: list[Leader] = []

    def say(self, *records: Any) -> None:
        """The controller commits this."""
        self.gateway.apply_metadata(
            self.gateway.cluster.applied, self.gateway.cluster.applied + len(records), list(records), False
        )

    def lead(self, node: int, epoch: int, **more: Any) -> None:
        self.say(msgspec.structs.replace(partition(ORDERS, 0, node, epoch), **more))

    async def leader(self, run_dir: Path, epoch: int, *, answers: bool = True) -> Leader:
        leader = Leader(run_dir, epoch, answers=answers)
        self.leaders.append(leader)
        if run_dir == self.here:
            self.dialler.on_node_message(PartitionRunning(topic_id=ORDERS, partition=0, epoch=epoch))
            topic = self.gateway.cluster.image.topic_by_id(ORDERS)
            assert topic is not None
            link = self.gateway.partitions.get_or_create_link(topic, 0)
            link.ensure_connecting()
            await until(lambda: link.lane is not None and link.epoch == epoch)
        return leader

    async def leader_of(self, run_dir: Path, epoch: int) -> Leader:
        """This node leads from now on, and its leader serves."""
        self.lead(1, epoch)
        return await self.leader(run_dir, epoch)

    async def client(self) -> Client:
        sock = socket.socket()
        sock.setblocking(False)
        await self.loop.sock_connect(sock, self._server.getsockname())
        theirs, peer = await self.loop.sock_accept(self._server)
        Connection(self.gateway.clients, theirs, peer, lambda connection: None)
        client = Client(sock)
        self.clients.append(client)
        return client

    @property
    def held(self) -> int:
        link = self.gateway.partitions.links.get((ORDERS, 0))
        return 0 if link is None else len(link.held_batches._held)

    def close(self) -> None:
        for client in self.clients:
            client.close()
        self.dialler.close()
        self.gateway.close()
        for leader in self.leaders:
            leader.stop()
        self.port.close()
        self._server.close()


@pytest.fixture
def in_world(tmp_path: Path) -> Callable[[Callable[[World], Awaitable[None]]], None]:
    def run(body: Callable[[World], Awaitable[None]]) -> None:
        async def main() -> None:
            world = World(tmp_path)
            try:
                await asyncio.wait_for(body(world), 20)
            finally:
                world.close()
            # What was cancelled ends before the loop does.
            await asyncio.sleep(0)

        waiting_clock.run(main())

    return run


def test_what_was_held_goes_to_the_new_leader_in_order_and_newer_requests_are_sent_there(in_world: Any) -> None:
    async def body(world: World) -> None:
        first, second = await world.client(), await world.client()
        for number in range(3):
            await first.produce(number)
            await until(lambda number=number: world.held == 2 * number + 1)
            await second.produce(number, producer=8)
            await until(lambda number=number: world.held == 2 * number + 2)
        world.lead(2, 4)
        await first.produce(3)
        remote = await world.leader(world.there, 4)
        await until(lambda: len(first.answers) == 4 and len(second.answers) == 3)
        assert remote.appended == [(producer, number) for number in range(3) for producer in (7, 8)]
        assert remote.epochs == {4}
        assert first.produced == [(0, 100), (0, 101), (0, 102), (NOT_LEADER, -1)]
        row = first.answers[3].responses[0].partition_responses[0]
        assert (row.current_leader.leader_id, row.current_leader.leader_epoch) == (2, 4)
        assert [(end.node_id, end.host, end.port) for end in first.answers[3].node_endpoints] == [(2, "other", 9093)]
        await until(lambda: not remote.listener.lanes)
        assert (ORDERS, 0) not in world.gateway.partitions.links, "nothing is left to be forwarded"

    in_world(body)


def test_what_the_old_leader_did_not_answer_is_forwarded_if_its_copy_would_be_recognised(in_world: Any) -> None:
    async def body(world: World) -> None:
        local = await world.leader(world.here, 3, answers=False)
        first, second = await world.client(), await world.client()
        await first.produce(0)
        await second.produce(0, producer=-1)
        await until(lambda: len(local.appended) == 2)
        world.lead(2, 4)
        await until(lambda: second.answers)
        assert second.produced == [(NOT_LEADER, -1)]
        remote = await world.leader(world.there, 4)
        await until(lambda: first.answers)
        assert remote.appended == [(7, 0)] and first.produced == [(0, 100)]

    in_world(body)


def test_the_old_leaders_last_answer_counts_although_the_news_of_the_new_leader_is_faster(in_world: Any) -> None:
    async def body(world: World) -> None:
        local = await world.leader(world.here, 3, answers=False)
        client = await world.client()
        await client.produce(0, producer=-1)
        await until(lambda: local.asked)
        lane, request = local.asked[0]
        lane.reply(request, Appended(base_offset=100, log_start=0))
        world.lead(2, 4)
        await until(lambda: client.answers and not world.gateway.partitions.links)
        assert client.produced == [(0, 100)]

    in_world(body)


def test_a_change_of_the_isr_alone_sends_nothing_again(in_world: Any) -> None:
    async def body(world: World) -> None:
        client = await world.client()
        await client.produce(0)
        await until(lambda: world.held)
        remote = await world.leader(world.there, 4, answers=False)
        world.lead(2, 4)
        await until(lambda: remote.appended)
        world.lead(2, 4, isr=[2], partition_epoch=2)
        await asyncio.sleep(0.05)  # nothing may happen
        assert remote.appended == [(7, 0)] and len(remote.listener.lanes) == 1

    in_world(body)


def test_a_leader_that_comes_back_gets_what_was_held_before_what_is_new(in_world: Any) -> None:
    async def body(world: World) -> None:
        client = await world.client()
        await client.produce(0)
        await client.produce(1)
        await until(lambda: world.held == 2)
        remote = await world.leader(world.there, 4, answers=False)
        world.lead(2, 4)
        await until(lambda: len(remote.appended) == 2)
        world.lead(1, 5)
        await client.produce(2)
        await until(lambda: world.held == 3)
        local = await world.leader(world.here, 5)
        await until(lambda: len(client.answers) == 3)
        assert local.appended == [(7, 0), (7, 1), (7, 2)] and local.epochs == {5}
        assert client.produced == [(0, 100), (0, 101), (0, 102)]
        await until(lambda: not remote.listener.lanes)

    in_world(body)


def test_it_moves_on_when_the_leader_moves_on_and_waits_while_nobody_leads(in_world: Any) -> None:
    async def body(world: World) -> None:
        client = await world.client()
        await client.produce(0)
        await until(lambda: world.held)
        world.lead(-1, 4)
        first = await world.leader(world.there, 5, answers=False)
        await asyncio.sleep(0.02)  # nothing may happen
        assert world.held == 1
        world.lead(2, 5)
        await until(lambda: first.appended)
        first.stop()
        world.lead(2, 6)
        second = await world.leader(world.there, 6)
        await until(lambda: client.answers)
        assert second.appended == [(7, 0)] and second.epochs == {6} and client.produced == [(0, 100)]

    in_world(body)


def test_a_lane_that_is_cut_is_dialled_again(in_world: Any) -> None:
    async def body(world: World) -> None:
        client = await world.client()
        for number in range(2):
            await client.produce(number)
        await until(lambda: world.held == 2)
        remote = await world.leader(world.there, 4, answers=False)
        world.lead(2, 4)
        await until(lambda: len(remote.appended) == 2)
        remote.answers = True
        for lane in list(remote.listener.lanes):
            lane.close("cut by the test")
        await until(lambda: len(client.answers) == 2)
        assert remote.appended == [(7, 0), (7, 1)] * 2 and client.produced == [(0, 100), (0, 101)]

    in_world(body)


def test_a_host_that_is_not_reached_in_time_costs_an_error_that_names_the_leader(in_world: Any) -> None:
    async def body(world: World) -> None:
        client = await world.client()
        await client.produce(0, timeout_ms=600)
        await until(lambda: world.held)
        world.port.close()
        world.lead(2, 4)
        await until(lambda: client.answers)
        assert client.produced == [(NOT_LEADER, -1)]
        assert client.answers[0].responses[0].partition_responses[0].current_leader.leader_id == 2
        assert not world.gateway.partitions.links

    in_world(body)


def test_without_its_secret_a_gateway_lives_and_says_who_leads(in_world: Any, tmp_path: Path) -> None:
    async def body(world: World) -> None:
        client = await world.client()
        await client.produce(0, timeout_ms=300)
        await until(lambda: world.held)
        (tmp_path / "secret").unlink()
        world.lead(2, 4)
        await until(lambda: client.answers)
        assert client.produced == [(NOT_LEADER, -1)]

    in_world(body)


def test_what_was_sent_behind_a_refused_batch_does_not_pass_it_when_a_leader_serves_meanwhile(in_world: Any) -> None:
    async def body(world: World) -> None:
        client = await world.client()
        world.lead(2, 4)
        await client.produce(0)
        await until(lambda: client.answers)
        local = await world.leader_of(world.here, 5)
        for number in (1, 2):
            await client.produce(number)
        await client.produce(0, producer=8)
        await until(lambda: len(client.answers) == 4)
        assert client.produced == [(NOT_LEADER, -1)] * 3 + [(0, 100)]
        for number in range(3):
            await client.produce(number)
        await until(lambda: len(client.answers) == 7)
        assert client.produced[4:] == [(0, 100), (0, 101), (0, 102)]
        assert local.appended == [(8, 0), (7, 0), (7, 1), (7, 2)]

    in_world(body)


def test_what_was_sent_behind_a_batch_that_was_not_confirmed_does_not_go_to_the_next_leader(in_world: Any) -> None:
    async def body(world: World) -> None:
        local = await world.leader(world.here, 3, answers=False)
        client = await world.client()
        for number in (0, 1):
            await client.produce(number)
        await until(lambda: len(local.asked) == 2)
        lane, request = local.asked[0]
        lane.reply(request, Refused(code=TIMED_OUT, reason="written, but not acknowledged in time"))
        await until(lambda: client.answers)
        remote = await world.leader(world.there, 4)
        world.lead(2, 4)
        await until(lambda: len(client.answers) == 2)
        assert client.produced == [(TIMED_OUT, -1), (NOT_LEADER, -1)]
        assert remote.appended == []

    in_world(body)


@pytest.mark.parametrize("version", [15, FETCH_VERSION])
def test_a_parked_fetch_is_told_at_once_who_leads_now_if_it_has_room_for_the_address(
    in_world: Any, version: int
) -> None:
    async def body(world: World) -> None:
        await world.leader(world.here, 3)
        client = await world.client()
        asked = apis.FetchTopic(
            topic_id=ORDERS, partitions=[apis.FetchPartition(partition=0, partition_max_bytes=1000)]
        )
        await client.ask(
            FETCH, version, apis.FetchRequest(max_wait_ms=20_000, min_bytes=1, max_bytes=1000, topics=[asked])
        )
        await until(lambda: len(world.gateway.partitions.parked_fetches))
        world.lead(2, 4)
        await until(lambda: client.answers)
        [row] = client.answers[0].responses[0].partitions
        if version < 16:
            assert (row.error_code, row.current_leader) == (NOT_LEADER, None)
            return
        assert (row.error_code, row.current_leader.leader_id, row.current_leader.leader_epoch) == (NOT_LEADER, 2, 4)
        assert [end.node_id for end in client.answers[0].node_endpoints] == [2]

    in_world(body)


def test_an_old_leader_that_still_runs_here_is_not_dialled(in_world: Any) -> None:
    async def body(world: World) -> None:
        local = await world.leader(world.here, 3)
        world.lead(2, 4)
        await until(lambda: not local.listener.lanes)
        await asyncio.sleep(0.05)  # nothing may happen
        assert not local.listener.lanes and not world.gateway.partitions.links
        world.lead(1, 5)
        local.stop()
        await world.leader(world.here, 5)

    in_world(body)


def test_only_what_a_log_would_recognise_moves_to_another_host() -> None:
    held_batches: HeldBatches[str] = HeldBatches()
    sent = [Held(name, idempotent, -1, 1_000) for name, idempotent in (("a", True), ("b", False))]
    assert held_batches.resume_sending() == [] and [held_batches.try_mark_in_flight(item) for item in sent] == [
        True,
        True,
    ]
    held_batches.on_leader_lost(1)
    for name, idempotent in (("c", False), ("d", True)):
        held_batches.hold_new_batch(Held(name, idempotent, -1, 1_000), 2)
    assert [held.work for held in held_batches.on_leader_moved(3)] == ["c"]
    assert not held_batches.is_empty
    assert [held.work for held in held_batches.resume_sending()] == ["a", "d"]
