"""Scenarios in which a gateway could tell its clients something old, or something that is not committed."""

from __future__ import annotations

from typing import Any

import pytest

from logeion.actors import messages as m
from logeion.actors.storage.commits import BUSY_STEPS
from tests.sim.clients.gateway_clients import GatewaySender
from tests.sim.clients.gateway_readers import LATEST, GatewayConsumer
from tests.sim.stage import Stage
from tests.sim.world.gateways import GatewayProcess

pytestmark = pytest.mark.second_tier


class Client(GatewayConsumer, GatewaySender):
    """Stays with one gateway, by default one of the leader's host, and asks only what the scenario says."""

    def __init__(self, stage: Stage, gateway: GatewayProcess | None = None, *, in_sessions: bool = False) -> None:
        super().__init__(stage, len(stage.made), stage.key)
        self.stage, self.gateway = stage, gateway or stage.a_gateway(stage.leader().host)
        self.version, self.max_wait_ms, self.max_bytes, self.timeout_ms = 13, 50, 1_048_576, 3000
        self.careful, self.greedy, self.in_sessions = False, False, in_sessions
        self._begin_session()
        self.port = stage.lane(self.gateway)
        self.port.on_message = self._arrived

    def _stay(self, *arguments: Any) -> None:
        """A random client would go on by itself here."""

    look = again = _next = _connect = _stay

    def answered(self) -> None:
        self.stage.wait(lambda: not self._unanswered, "no answer", 40.0)

    def produce(self, batch: bytes = b"", acks: int = -1) -> None:
        self.send(batch or self.stage.batch(-1, -1, 1), acks, self._stay)
        self.answered()

    def fetch(self, position: int) -> int:
        """Returns the position behind the records that came."""
        self.position = position
        self._fetch(self.port)
        self.answered()
        return self.position

    def ask_for_the_end(self) -> None:
        self._list(self.port, LATEST)
        self.answered()

    def ask_for_the_epoch(self) -> int:
        self._ask_who_leads(self.port)
        self.answered()
        return self.epoch


def restart_the_leader(stage: Stage) -> None:
    stage.leader().kill()
    stage.settle()


def test_a_fetch_ends_at_the_watermark_in_the_file_and_in_the_tail() -> None:
    stage = Stage(gateways=1)
    client = Client(stage)
    client.produce()
    # From the first fetch that waits on, the gateway keeps a tail.
    client.fetch(1)
    client.produce()
    stage.follower(stage.followers()[0]).freeze()
    # Only a batch that has passed the gateway is in its tail.
    client.send(stage.batch(-1, -1, 1), 0, client._stay)
    stage.pause(0.01)
    assert client.fetch(1) == client.fetch(0) == 2


def test_a_duplicate_is_read_with_the_leader_epoch_of_its_original() -> None:
    stage = Stage(gateways=1)
    client = Client(stage)
    client.produce(batch := stage.batch(7, 0, 1))
    restart_the_leader(stage)
    client.fetch(1)
    client.produce(batch)
    assert client.fetch(0) == 1


def test_a_batch_whose_leader_dies_before_it_answers_is_acknowledged_by_the_next_leader_only() -> None:
    stage = Stage(gateways=1)
    client, leader = Client(stage), stage.leader()
    client.produce()
    client.fetch(0)
    leader.freeze()
    stage.engine.after(0.1, leader.kill)
    client.produce(stage.batch(7, 0, 1))
    assert stage.truth.acked == 2


def test_a_fetch_sees_what_another_gateway_has_acknowledged_though_the_leaders_notice_is_late() -> None:
    stage = Stage(gateways=2)
    leader = stage.leader()
    reader, writer = (Client(stage, gateway) for gateway in stage.gateways() if gateway.host == leader.host)
    for _ in range(2):
        reader.fetch(0)
    stage.hold(leader, reader.gateway, 5.0)
    writer.produce()
    stage.pause(0.01)
    position = reader.fetch(0)
    stage.gateway_judge.heard.judge()
    assert position == 1


def defer_the_file(stage: Stage, client: Client) -> None:
    """Produce until the leader's state file lacks a record."""
    for _ in range(2 * BUSY_STEPS):
        client.produce()
    assert stage.leader().shell.serving.publisher.deferred


def test_a_fetch_sees_what_a_busy_leader_has_acknowledged_and_not_written_into_its_file() -> None:
    stage = Stage(gateways=1)
    client = Client(stage)
    defer_the_file(stage, client)
    client.max_wait_ms = 0
    assert client.fetch(BUSY_STEPS) == stage.truth.acked
    defer_the_file(stage, client)
    restart_the_leader(stage)
    assert client.fetch(2 * BUSY_STEPS) == stage.truth.acked


def test_a_fetch_sees_what_a_busy_leader_has_acknowledged_on_a_second_lane() -> None:
    stage = Stage(gateways=1)
    client, leader = Client(stage), stage.leader()
    client.fetch(0)
    defer_the_file(stage, client)
    end = client.fetch(0)
    stage.hold(leader, client.gateway, 0.2)
    assert isinstance(stage.append(leader, acks=-1), m.Appended)
    # As if a gateway of another host had passed the answer on.
    stage.truth.acked = end + 1
    assert client.fetch(end) == end + 1


def test_a_partition_that_sleeps_in_a_fetch_session_is_woken_by_a_record() -> None:
    stage = Stage(gateways=1)
    client = Client(stage, in_sessions=True)
    for _ in range(4):
        client.fetch(0)
    client.produce()
    assert client.fetch(0) == 1


def test_the_gateway_of_a_leader_that_was_replaced_unawares_tells_no_end_of_the_log() -> None:
    stage = Stage(gateways=1, nodes=4, voters=1, assigned=[2, 3, 4])
    stranded = Client(stage)
    stranded.produce()
    stage.isolate(2)
    stage.wait(lambda: stage.leads(3))
    Client(stage).produce()
    assert stage.truth.acked == 2
    assert stranded.fetch(1) == 1
    stranded.ask_for_the_end()


def replace_by_false_verdict(node: int, *, both_ends: bool) -> Client:
    """Returns a client of this node, which has missed the second record. Its last confirmation is still recent."""
    stage = Stage(gateways=1, nodes=4, assigned=[node, node % 4 + 1, (node + 1) % 4 + 1])
    stranded = Client(stage)
    stranded.produce()
    stranded.ask_for_the_end()
    cut_at = stage.engine.time
    stage.network.reject(node, list(stage.hosts), reset=False, both_ends=both_ends)
    stage.wait(lambda: stage.leads(node % 4 + 1))
    Client(stage).produce()
    assert stage.truth.acked == 2 and stage.engine.time < cut_at + stage.settings.session_s / 2
    return stranded


def test_a_node_behind_a_proxy_that_exits_tells_no_old_end() -> None:
    """The nodes are the quorum's leader, its two followers and an observer."""
    for node in (1, 2, 3, 4):
        assert replace_by_false_verdict(node, both_ends=True).fetch(1) == 1


def test_a_node_that_is_fenced_within_its_lease_resets_no_reader_of_the_new_leader() -> None:
    assert replace_by_false_verdict(2, both_ends=False).fetch(2) == 2


def test_metadata_tells_of_a_new_leader_epoch() -> None:
    stage = Stage(gateways=1)
    client = Client(stage)
    before = client.ask_for_the_epoch()
    restart_the_leader(stage)
    assert client.ask_for_the_epoch() > before


def test_a_gateway_takes_no_old_snapshot_from_a_controller_that_restarts_without_a_quorum() -> None:
    stage = Stage(gateways=1, snapshot_bytes=600)
    controller = stage.hosts[1].processes["controller"]
    while not 0 < controller.member.raft.log.snapshot.end < controller.member.applied:
        restart_the_leader(stage)
    stage.isolate(1)
    controller.kill()
    stage.pause(2.0)
    stage.calm()
