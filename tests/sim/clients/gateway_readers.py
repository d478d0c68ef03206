"""Consumers that speak to gateways, byte for byte, many of them in fetch sessions; what they are told must be true."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from logeion.actors import messages as m
from logeion.wire import apis
from logeion.wire.errors import NotLeaderOrFollowerError, OffsetOutOfRangeError
from tests.sim.clients.gateway_clients import IDS_SINCE, REQUEST_S, GatewayClient
from tests.sim.world.logview import parse
from tests.sim.world.network import Port

if TYPE_CHECKING:
    from tests.sim.world.cluster_judge import Key
    from tests.sim.world.world import World

FETCH, LIST_OFFSETS = 1, 2
EARLIEST, LATEST = -2, -1
# A partition that no topic has: whoever asks for it beside another is answered at once.
NOWHERE = 99
# The batch of an ``OwnWriteReader`` is longer than most uncommitted tails of an old leader.
OWN_RECORDS = 20


class GatewayConsumer(GatewayClient):
    """Reads on from where it is; what it is given must be true. It asks where the log ends, too."""

    def __init__(self, world: World, number: int, key: Key) -> None:
        super().__init__(world, f"consumer-{number}", number, key)
        chance = self.engine.random
        self.version = chance.choice((12, 13, 16, 18))
        self.max_wait_ms = chance.choice((0, 50, 500))
        self.max_bytes = chance.choice((1, 300, 1_048_576))
        self.restless = chance.random() < 0.4
        self.greedy = chance.random() < 0.5
        self.in_sessions = chance.random() < 0.6
        self.position = 0
        self._begin_session()
        self.look()

    @property
    def done(self) -> bool:
        truth = self.truth
        return truth is not None and self.position >= truth.end

    def connected(self, port: Port) -> None:
        self._next(port)

    def _bootstrapped(self, port: Port) -> None:
        if self.restless and not self.careful and self.engine.random.random() < 0.3:
            # What it was told long ago, or by somebody who does not know.
            self._next(port)
        else:
            self._ask_who_leads(port)

    def _next(self, port: Port) -> None:
        if self.port is not port:
            return
        chance = self.engine.random
        if self.restless and chance.random() < 0.1:
            self.again()
        elif chance.random() < 0.1:
            self._list(port, LATEST)
        else:
            self._fetch(port)

    def _fetch(self, port: Port) -> None:
        mine = apis.FetchPartition(
            partition=self.key[1],
            current_leader_epoch=self.epoch if self.careful else -1,
            fetch_offset=self.position,
            partition_max_bytes=self.max_bytes,
        )
        wanted = [mine, *(apis.FetchPartition(partition=fetched, partition_max_bytes=1) for fetched in self._beside())]
        number, epoch = self.session
        if epoch > 0:
            wanted = [fetched for fetched in wanted if self._named.get(fetched.partition) != fetched]
        self._named |= {fetched.partition: fetched for fetched in wanted}
        topic = apis.FetchTopic(topic=self.topic, partitions=wanted)
        if self.version >= IDS_SINCE:
            topic.topic_id = self.key[0]
        body = apis.FetchRequest(
            max_wait_ms=self.max_wait_ms,
            min_bytes=1,
            topics=[topic] if wanted else [],
            session_id=number,
            session_epoch=epoch,
        )
        truth = self.truth
        acked, now = truth.acked if truth is not None else 0, self.engine.time
        self.request(FETCH, self.version, body, lambda answer: self._fetched(port, answer, acked, now), 3.0)

    def _beside(self) -> list[int]:
        """What else it asks for at once: the other partitions, or one that is not there."""
        if not self.greedy:
            return []
        return [partition for _, partition in self.world.judge.truths if partition != self.key[1]] or [NOWHERE]

    def parted(self) -> None:
        # Some take the session to whom they speak next, who knows nothing of it.
        if self.engine.random.random() < 0.7:
            self._begin_session()

    def _begin_session(self) -> None:
        self.session = (0, 0 if self.in_sessions else -1)
        self._named: dict[int, apis.FetchPartition] = {}
        self._heard = apis.PartitionData(partition_index=self.key[1], high_watermark=-1)

    def _fetched(self, port: Port, answer: Any, acked: int, asked: float) -> None:
        truth, judge = self.truth, self.world.gateway_judge
        if truth is None:
            self.again()
            return
        if answer.error_code:
            judge.count(f"session {answer.error_code}")
            self._begin_session()
            self._next(port)
            return
        if answer.session_id:
            judge.count("fetch in a session" if self.session[1] > 0 else "sessions")
            self.session = (answer.session_id, self.session[1] + 1)
        elif self.in_sessions:
            self._begin_session()
        results = [
            partition
            for topic in answer.responses
            for partition in topic.partitions
            if partition.partition_index == self.key[1]
        ]
        # What an answer within a session leaves out is as it was told last.
        result = results[0] if results else self._heard
        judge.count(f"fetch {result.error_code}")
        judge.watermark(port, truth, result.high_watermark)
        if result.error_code == 0:
            if judge.may_be_old(port, truth, asked):
                judge.excuse_old_end(port, self.position, result, acked)
            else:
                judge.visible(port, truth, self.position, result, acked)
                if not result.records and 0 <= result.high_watermark <= self.position:
                    judge.heard.reached(self.key, self.name, asked, self.engine.time, result.high_watermark)
            self._heard = apis.PartitionData(partition_index=self.key[1], high_watermark=result.high_watermark)
            if result.records:
                batches = parse(bytes(result.records))
                self.position = self.world.judge.consumed(truth, self.position, batches)
            self.later(0.0 if self.max_wait_ms and result.records else 0.02, self._next, port)
        elif result.error_code == OffsetOutOfRangeError.code:
            judge.out_of_range(port, truth, self.position)
            self._list(port, EARLIEST)
        elif result.error_code == NotLeaderOrFollowerError.code:
            self.moved(port, result, answer)
        else:
            self.again()

    def _list(self, port: Port, timestamp: int) -> None:
        truth = self.truth
        if truth is None:
            self.again()
            return
        asked = apis.ListOffsetsPartition(partition_index=self.key[1], timestamp=timestamp)
        body = apis.ListOffsetsRequest(
            topics=[apis.ListOffsetsTopic(name=self.topic, partitions=[asked])], timeout_ms=1000
        )
        committed, now = truth.end, self.engine.time
        came = self._latest if timestamp == LATEST else self._earliest
        self.request(LIST_OFFSETS, 10, body, lambda answer: came(port, answer, committed, now), 3.0)

    def _latest(self, port: Port, answer: Any, committed: int, asked: float) -> None:
        result, truth = answer.topics[0].partitions[0], self.truth
        if truth is None or result.error_code:
            self.world.gateway_judge.count(f"latest {result.error_code}")
            self.again()
            return
        self.world.gateway_judge.latest(port, truth, result.offset, committed)
        self.world.gateway_judge.heard.latest(self.key, self.name, asked, self.engine.time, result.offset)
        self._next(port)

    def _earliest(self, port: Port, answer: Any, committed: int, asked: float) -> None:
        result, truth = answer.topics[0].partitions[0], self.truth
        if truth is None or result.error_code:
            self.again()
            return
        self.position = max(self.position, self.world.judge.out_of_range(truth, self.position, result.offset))
        self.later(0.02, self._next, port)


class OwnWriteReader(GatewayConsumer):
    """Appends one batch on a lane of its own, as a queue does. Then it fetches once, from a gateway of ``host``."""

    def __init__(self, world: World, key: Key, host: int) -> None:
        super().__init__(world, len(world.made), key)
        self._gateway_host, self.max_wait_ms, self.greedy = host, 50, False
        self.later(self.engine.random.uniform(0.02, 0.06), self._dial_leader)

    def look(self, delay: float = 0.0) -> None:
        """It neither asks who leads nor tries again."""

    def _dial_leader(self) -> None:
        if self.truth is not None and (leader := self.world.leader_of(self.truth)):
            self.world.network.dial(self, lambda: leader, self._append_batch, self._hang_up, leader.host)

    def _append_batch(self, lane: Port) -> None:
        batch = self.world.batch(-1, -1, OWN_RECORDS)

        def on_reply(reply: m.Message | None) -> None:
            lane.close()
            if isinstance(reply, m.Appended) and self.truth is not None:
                self.world.gateway_judge.acknowledged(lane, self.truth, batch, reply.base_offset, -1)
                self.position = reply.base_offset + self.engine.random.choice((0, OWN_RECORDS))
                self._connect(self._gateway_host, self._fetch)

        lane.call(m.Append(epoch=lane.other.spec.epoch, acks=-1, timeout_ms=700), on_reply, REQUEST_S, batch)

    def _next(self, port: Port) -> None:
        self._hang_up()
