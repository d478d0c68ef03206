"""The ordinary load as a fixed script, in which the speed of the machine decides nothing.

Two groups of four readers have a fetch session each, over a quarter of the 48 partitions. In a step, every reader sends
a fetch at the tail. Then one of 8 idempotent producers sends a request with four batches of one record, one in each
quarter. So each fetch is woken exactly once. The next step begins when all nine answers are there.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator

from bench.loads.ordinary_load import load_named
from logeion.wire import apis
from logeion.wire.records import Record, build_batch
from tests.harness.command import ANSWER_S
from tests.harness.polling import until
from tests.harness.wire_client import FETCH, PRODUCE, WireClient

LOAD = load_named("2000")
MEMBERS = 4
SHARE = LOAD.partitions // MEMBERS
# In SHARE steps a producer writes to each partition once. Then the next one has its turn.
PRODUCERS = 8
INIT_PRODUCER_ID, PRODUCE_VERSION, FETCH_VERSION = 22, 9, 13
HOUR_MS = 3_600_000


class Reader:
    """One fetch session."""

    def __init__(self, client: WireClient, topic_id: str, partitions: range) -> None:
        self.client, self.topic_id = client, topic_id
        self.session = self.epoch = 0
        # The offsets that the session has yet to be told.
        self.moved = dict.fromkeys(partitions, 0)

    def ask(self, wait_ms: int) -> None:
        partitions = [
            apis.FetchPartition(partition=number, fetch_offset=offset, partition_max_bytes=1 << 20)
            for number, offset in self.moved.items()
        ]
        topics = [apis.FetchTopic(topic_id=self.topic_id, partitions=partitions)] if partitions else []
        request = apis.FetchRequest(
            max_wait_ms=wait_ms, min_bytes=1, session_id=self.session, session_epoch=self.epoch, topics=topics
        )
        self.client.send(FETCH, FETCH_VERSION, request)

    def receive(self) -> dict[int, int]:
        """The new offsets of the partitions that have brought records."""
        answer = self.client.receive(FETCH, FETCH_VERSION)
        found = [partition for topic in answer.responses for partition in topic.partitions]
        assert answer.session_id and not answer.error_code and not any(partition.error_code for partition in found), (
            answer
        )
        self.session, self.epoch = answer.session_id, self.epoch + 1
        self.moved = {partition.partition_index: partition.high_watermark for partition in found if partition.records}
        return self.moved


class Writer:
    """One idempotent producer."""

    def __init__(self, client: WireClient) -> None:
        def identified() -> object:
            self.identity = client.ask(INIT_PRODUCER_ID, 4, apis.InitProducerIdRequest(transactional_id=None))
            return not self.identity.error_code

        self.client = client
        self.sequences = [0] * LOAD.partitions
        until(identified, ANSWER_S, "a producer id")

    def write(self, partitions: range) -> dict[int, int]:
        """Sends a batch to each of these partitions. Returns their new ends."""
        record = Record(offset=0, timestamp=int(time.time() * 1000), key=b"a key", value=bytes(LOAD.size))
        who = {"producer_id": self.identity.producer_id, "producer_epoch": self.identity.producer_epoch}
        data = []
        for number in partitions:
            batch = build_batch([record], base_sequence=self.sequences[number], **who)
            data.append(apis.PartitionProduceData(index=number, records=batch))
            self.sequences[number] += 1
        topics = [apis.TopicProduceData(name=LOAD.topic, partition_data=data)]
        answer = self.client.ask(
            PRODUCE, PRODUCE_VERSION, apis.ProduceRequest(acks=-1, timeout_ms=30_000, topic_data=topics)
        )
        found = answer.responses[0].partition_responses
        assert not any(partition.error_code for partition in found), answer
        return {partition.index: partition.base_offset + 1 for partition in found}


@contextlib.contextmanager
def ready_steps(bootstrap: str) -> Iterator[Callable[[], int]]:
    """A function that runs the script and returns the number of its batches. All logs have been used before."""
    with contextlib.ExitStack() as stack:

        def connected() -> WireClient:
            return stack.enter_context(WireClient(bootstrap))

        topic_id = connected().create(LOAD.topic, LOAD.partitions)
        writers = [Writer(connected()) for _ in range(PRODUCERS)]
        shares = [range(first, first + SHARE) for first in range(0, LOAD.partitions, SHARE)]
        readers = [Reader(connected(), topic_id, share) for share in shares * LOAD.groups]
        for reader in readers:
            reader.ask(0)
            reader.receive()

        def run(steps: int = PRODUCERS * SHARE) -> int:
            for step in range(steps):
                for reader in readers:
                    reader.ask(HOUR_MS)
                ends = writers[step // SHARE].write(range(step % SHARE, LOAD.partitions, SHARE))
                read = [end for reader in readers for end in reader.receive().items()]
                assert read == sorted(ends.items()) * LOAD.groups, f"{ends} was written, and {read} was read"
            return steps * MEMBERS

        run(SHARE)
        yield run
