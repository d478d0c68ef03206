"""Transactional producers and read_committed readers. They speak Kafka's protocol to gateways.

A request that gets no answer in time is sent again on a new connection. Its first copy may still arrive, much later.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any

from logeion.actors.rules.offsets_topic import OFFSETS_TOPIC
from logeion.actors.rules.transactions_topic import TRANSACTIONS_TOPIC
from logeion.wire import apis
from logeion.wire.codec import decode_response, encode_request
from logeion.wire.errors import OutOfOrderSequenceNumberError, for_code
from logeion.wire.records import Record, build_batch
from tests.sim.transaction_judge import Transaction, decision_of, follows_forgotten_batch
from tests.sim.world.engine import Violated
from tests.sim.world.lanes import BYTES
from tests.sim.world.logview import parse
from tests.sim.world.virtual_loop import AsyncProcess
from tests.sim.world.world import TOPIC

if TYPE_CHECKING:
    from tests.sim.transaction_world import TransactionWorld
    from tests.sim.world.cluster_judge import Truth
    from tests.sim.world.network import Port

PRODUCE, FETCH, OFFSET_FETCH, INIT, ADD_PARTITIONS, ADD_OFFSETS, END, COMMIT_OFFSETS = 0, 1, 9, 22, 24, 25, 26, 28
# Why a transaction may fail: an old epoch, the wrong state, a newer producer, a partition that is not in it.
FAILURES = (47, 48, 90, 120)
ANSWER_S = 0.4


class Refused(Exception):
    """The transaction cannot go on."""


class Caller(AsyncProcess):
    """A client whose life is one coroutine. It has one connection for each partition that it asks about."""

    world: TransactionWorld

    def __init__(self, world: TransactionWorld, name: str) -> None:
        super().__init__(world, name, host=100 + len(world.callers))
        world.callers.append(self)
        self.judge, self.chance = world.transactions, world.engine.random
        self.done = False
        # Whether a copy of a request may still be under way.
        self.unsure = False
        self._connections: dict[str, tuple[Port, deque[asyncio.Future[Any]]]] = {}

    def begin(self, life: Coroutine[Any, Any, None]) -> None:
        def ended(task: asyncio.Task[None]) -> None:
            self.done = True
            task.result()

        self.done = False
        self.loop.create_task(life).add_done_callback(ended)

    def whom(self, truth: Truth) -> int | None:
        """The host that leads this partition, as some host believes."""
        found = self.world.who_leads(truth.key, self.host)
        return found and found[0].number

    async def connect(self, truth: Truth) -> bool:
        if truth.directory in self._connections:
            return True
        number, dialled = self.whom(truth), self.loop.create_future()
        if number is None:
            return False
        self.world.network.dial(
            self, lambda: self.world.a_gateway(number), dialled.set_result, lambda: dialled.set_result(None), number
        )
        port = await dialled
        if port is None or not port.open:
            return False
        waiting: deque[asyncio.Future[Any]] = deque()

        def closed(_port: Port) -> None:
            del self._connections[truth.directory]
            while waiting:
                waiting.popleft().set_result(None)

        port.on_message = lambda _port, _request, _message, payload: waiting.popleft().set_result(payload)
        port.on_closed = closed
        self._connections[truth.directory] = port, waiting
        return True

    def hang_up(self, truth: Truth) -> None:
        self.unsure = True
        if truth.directory in self._connections:
            self._connections[truth.directory][0].close()

    def send(self, truth: Truth, key: int, version: int, body: Any, *, late_s: float = 0.0) -> asyncio.Future[Any]:
        """On the open connection. The result is the answer's frame, or None."""
        port, waiting = self._connections[truth.directory]
        waiting.append(answered := self.loop.create_future())
        port.delay(late_s)
        port.tell(BYTES, b"".join(encode_request(key, version, 1, self.name, body)))  # type: ignore[arg-type]
        return answered

    async def send_late(self, truth: Truth, key: int, version: int, body: Any) -> None:
        """A request that is stuck in the network, on a connection that the client gives up."""
        if await self.connect(truth):
            self.world.count("late request")
            self.send(truth, key, version, body, late_s=self.chance.choice((0.0, 0.02, 0.1)) * self.chance.random())
            self._connections[truth.directory][0].delay(ANSWER_S)
            self.hang_up(truth)

    async def ask(self, truth: Truth, key: int, version: int, bodies: list[Any], code_of: Callable[[Any], int]) -> Any:
        """Send these requests together until each has succeeded; returns the last answer. Raises ``Refused``."""
        if self.world.is_faulty and key != FETCH and self.chance.random() < 0.04:
            await self.send_late(truth, key, version, bodies[0])
        pause = 0.01
        while True:
            sent = [self.send(truth, key, version, body) for body in bodies] if await self.connect(truth) else []
            for answered in sent:
                timer = self.loop.call_later(ANSWER_S + pause, self.hang_up, truth)
                frame = await answered
                timer.cancel()
                if frame is None:
                    break
                code = code_of(answer := decode_response(key, version, frame[4:])[1])
                if code == OutOfOrderSequenceNumberError.code and key == PRODUCE:
                    self._give_up_if_forgotten(truth, bodies[0])
                if not self._is_success(key, code):
                    break
                if not (bodies := bodies[1:]):
                    return answer
            self.hang_up(truth)
            await asyncio.sleep(pause)
            pause = min(2 * pause, 0.5)

    def _give_up_if_forgotten(self, truth: Truth, body: apis.ProduceRequest) -> None:
        records = bytes(body.topic_data[0].partition_data[0].records or b"")
        refusing = truth.states.get(self.world.gateway_judge.refused_by(records, OutOfOrderSequenceNumberError.code))
        if refusing is not None and follows_forgotten_batch(truth, parse(records)[0], refusing.leader):
            self.world.excuse("sequence refused: the leader began behind the producer's last batch")
            self.world.note(f"{self.name} is refused: its sequence was deleted with its records")
            raise Refused

    def _is_success(self, key: int, code: int) -> bool:
        if code:
            self.world.note(f"{self.name} gets {for_code(code).name} from API {key}")
        if code in FAILURES:
            raise Refused
        if code and not for_code(code).retriable:
            raise Violated(f"{self.name} gets {for_code(code).name} from API {key}, and has done nothing wrong")
        return not code


class Producer(Caller):
    """One incarnation of a transactional id. With ``bumps`` it has a new epoch for each transaction (KIP-890)."""

    def __init__(self, world: TransactionWorld, transactional_id: str, transactions: int) -> None:
        super().__init__(world, f"producer {transactional_id}{len(world.callers)}")
        self.transactional_id = transactional_id
        self.bumps = self.chance.random() < 0.5
        self.timeout_ms = self.chance.choice((150, 600))
        self.producer_id = self.epoch = self.first_epoch = -1
        self._sequences: dict[str, int] = {}
        self._coordinator = world.partitions(TRANSACTIONS_TOPIC)[0]
        self.begin(self._live(transactions))

    @property
    def _identity(self) -> dict[str, Any]:
        return {
            "transactional_id": self.transactional_id,
            "producer_id": self.producer_id,
            "producer_epoch": self.epoch,
        }

    @property
    def _is_zombie(self) -> bool:
        others = (caller for caller in self.world.callers if isinstance(caller, Producer))
        return any(
            other.transactional_id == self.transactional_id and other.first_epoch > self.first_epoch for other in others
        )

    async def _live(self, transactions: int) -> None:
        failed = True
        for _ in range(transactions):
            try:
                # In the old protocol only a new epoch keeps a late request out of the next transaction.
                if failed or (self.unsure and not self.bumps):
                    await self._initialise()
            except Refused:
                self.world.count("fenced")
                return
            try:
                await self._transact(self.judge.begin(self.transactional_id))
                failed = False
            except Refused:
                self.world.count("refused")
                failed = True

    async def _initialise(self) -> None:
        body = apis.InitProducerIdRequest(transaction_timeout_ms=self.timeout_ms, **self._identity)
        self._take(await self.ask(self._coordinator, INIT, 4, [body], lambda answer: answer.error_code))
        self.unsure = False
        if self.first_epoch < 0:
            self.first_epoch = self.epoch
        else:
            self.world.count("returned")

    def _take(self, granted: Any) -> None:
        self.producer_id, self.epoch, self._sequences = granted.producer_id, granted.producer_epoch, {}
        self.world.note(f"{self.name} is {self.producer_id} in epoch {self.epoch}")

    async def _transact(self, transaction: Transaction) -> None:
        plan = self.chance.choices(("commit", "abort", "give up", "dawdle", "be replaced"), (5, 2, 2, 0.7, 1))[0]
        self.world.note(f"{self.name} (bumps: {self.bumps}) begins {transaction} and will {plan}")
        partitions = self.world.partitions(TOPIC)
        partitions = self.chance.sample(partitions, min(self.chance.choice((1, 2, 2)), len(partitions)))
        if not self.bumps:
            await self._add(partitions)
            transaction.may_reopen = self.unsure
        for truth in partitions:
            bodies = [self._produce(transaction, truth) for _ in range(self.chance.choice((1, 1, 2)))]
            if plan == "give up" and truth is partitions[-1]:
                last, self.unsure = bodies.pop(), True
            if bodies:
                await self.ask(truth, PRODUCE, self._produce_version, bodies, _produce_code)
        if self.world.partitions(OFFSETS_TOPIC):
            await self._commit_offset(transaction)
        if plan == "give up":
            await self.send_late(partitions[-1], PRODUCE, self._produce_version, last)
            await asyncio.sleep(self.chance.choice((0.0, 0.02)))
        elif plan == "dawdle":
            await asyncio.sleep(self.timeout_ms / 1000 + self.chance.uniform(-0.05, 0.15))
        elif plan == "be replaced":
            type(self)(self.world, self.transactional_id, 1)
            await asyncio.sleep(self.chance.uniform(0.0, 0.08))
        await self._end(transaction, plan not in ("abort", "give up"))

    async def _add(self, partitions: list[Truth]) -> None:
        topic = apis.AddPartitionsToTxnTopic(name=TOPIC, partitions=[truth.key[1] for truth in partitions])
        named = {f"v3_and_below_{name}": value for name, value in {**self._identity, "topics": [topic]}.items()}
        await self.ask(self._coordinator, ADD_PARTITIONS, 3, [apis.AddPartitionsToTxnRequest(**named)], _add_code)

    @property
    def _produce_version(self) -> int:
        return 12 if self.bumps else 9

    def _record(self, transaction: Transaction, truth: Truth) -> Record:
        value = b"%d " % transaction.number * self.chance.choice((1, 120)) + b"%d" % truth.key[1]
        return Record(0, 1_700_000_000_000, None, value)

    def _produce(self, transaction: Transaction, truth: Truth) -> apis.ProduceRequest:
        sequence = self._sequences[truth.directory] = self._sequences.get(truth.directory, -1) + 1
        batch = build_batch(
            [self._record(transaction, truth)],
            producer_id=self.producer_id,
            producer_epoch=self.epoch,
            base_sequence=sequence,
            transactional=True,
        )
        self.judge.sends(transaction, truth.directory, batch)
        data = apis.TopicProduceData(
            name=TOPIC, partition_data=[apis.PartitionProduceData(index=truth.key[1], records=batch)]
        )
        return apis.ProduceRequest(transactional_id=self.transactional_id, acks=-1, timeout_ms=900, topic_data=[data])

    async def _commit_offset(self, transaction: Transaction) -> None:
        """The id's own group gets the transaction's number as its offset."""
        named = {**self._identity, "group_id": self.transactional_id}
        if not self.bumps:
            await self.ask(
                self._coordinator,
                ADD_OFFSETS,
                3,
                [apis.AddOffsetsToTxnRequest(**named)],
                lambda answer: answer.error_code,
            )
        offset = apis.TxnOffsetCommitRequestPartition(committed_offset=transaction.number)
        body = apis.TxnOffsetCommitRequest(
            topics=[apis.TxnOffsetCommitRequestTopic(name=TOPIC, partitions=[offset])], **named
        )
        transaction.has_offset = True
        await self.ask(
            self.world.partitions(OFFSETS_TOPIC)[0], COMMIT_OFFSETS, 5 if self.bumps else 3, [body], _offset_code
        )

    async def _end(self, transaction: Transaction, commit: bool) -> None:
        if commit:
            transaction.forbidden = "another producer had taken the id" if self._is_zombie else ""
        body = apis.EndTxnRequest(committed=commit, **self._identity)
        answer = await self.ask(
            self._coordinator, END, 5 if self.bumps else 3, [body], lambda answer: answer.error_code
        )
        transaction.ends(commit, "its producer")
        self.world.count("committed" if commit else "aborted")
        if self.bumps:
            self._take(answer)


class Reader(Caller):
    """Reads as a read_committed consumer does."""

    async def browse(self) -> None:
        """Now and then from some offset of some partition, as long as producers are at work."""
        while self.world.is_producing:
            await asyncio.sleep(self.chance.uniform(0.0, 0.15))
            truth = self.chance.choice(self.world.partitions(TOPIC))
            await self._fetch(truth, self.chance.randint(0, truth.end), self.chance.choice((1, 10_000)), [])

    async def read_all(self) -> None:
        """All records and the groups' offsets, when no transaction is left."""
        for truth in self.world.partitions(TOPIC):
            position, kept = 0, list[bytes]()
            while position < truth.end:
                position = await self._fetch(truth, position, 10_000, kept)
            self.judge.read_all(truth, kept)
        for truth in self.world.partitions(OFFSETS_TOPIC):
            for name in sorted({transaction.transactional_id for transaction in self.judge.transactions}):
                topics = [apis.OffsetFetchRequestTopic(name=TOPIC, partition_indexes=[0])]
                body = apis.OffsetFetchRequest(group_id=name, topics=topics, require_stable=True)
                answer = await self.ask(
                    truth, OFFSET_FETCH, 7, [body], lambda answer: answer.error_code or _offset_code(answer)
                )
                self.judge.position(name, answer.topics[0].partitions[0].committed_offset)

    async def _fetch(self, truth: Truth, position: int, size: int, kept: list[bytes]) -> int:
        asked = apis.FetchPartition(partition=truth.key[1], fetch_offset=position, partition_max_bytes=size)
        body = apis.FetchRequest(
            max_wait_ms=100, min_bytes=1, isolation_level=1, topics=[apis.FetchTopic(topic=TOPIC, partitions=[asked])]
        )
        answer = await self.ask(truth, FETCH, 11, [body], lambda answer: answer.responses[0].partitions[0].error_code)
        result = answer.responses[0].partitions[0]
        self.judge.stable(truth, result.last_stable_offset)
        batches, listed, dropping = parse(bytes(result.records or b"")), deque(result.aborted_transactions), set()
        for batch in batches:
            while listed and listed[0].first_offset < batch.next:
                dropping.add(listed.popleft().producer_id)
            decision = decision_of(batch)
            if decision is None:
                self.judge.read(truth, batch, kept=batch.producer not in dropping)
                kept += [] if batch.producer in dropping else [batch.body]
            elif not decision:
                dropping.discard(batch.producer)
        return self.world.judge.consumed(truth, position, batches)


def _produce_code(answer: Any) -> int:
    return int(answer.responses[0].partition_responses[0].error_code)


def _add_code(answer: Any) -> int:
    return int(answer.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code)


def _offset_code(answer: Any) -> int:
    return int(answer.topics[0].partitions[0].error_code)
