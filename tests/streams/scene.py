"""What a test of a processor does with a broker. A thread stands for a process."""

from __future__ import annotations

import contextlib
import threading
import uuid
from collections.abc import Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

import logeion
from logeion import Record, Start, Topic, streams
from logeion.client.blocking.background import get_background_loop
from logeion.client.consumer.consumer import Consumer
from logeion.client.net.coordinators import GROUP, Coordinator
from logeion.wire import apis
from tests.harness.polling import until
from tests.streams.programs import Counter

WAIT_S = 60
LEAVE_GROUP = 13


class Process:
    """A running ``streams.run``."""

    def __init__(self, ended: Future[streams.Counts], stopping: threading.Event) -> None:
        self.ended = ended
        self.stopping = stopping

    def stop(self) -> streams.Counts:
        self.stopping.set()
        return self.ended.result(WAIT_S)


class Scene(contextlib.ExitStack):
    """``name`` is unique: use it for the processor and its topics."""

    def __init__(self, bootstrap: str, client: logeion.Client, folder: Path) -> None:
        super().__init__()
        self.bootstrap, self.client, self.admin, self.folder = bootstrap, client, client.admin, folder
        self.name = f"s{uuid.uuid4().hex[:10]}"
        self._producer = client.producer(linger_ms=0)
        self._threads = self.enter_context(ThreadPoolExecutor(8))
        self._processes: list[Process] = []

    def create(self, *topics: Topic[Any, Any], partitions: int = 1) -> None:
        # Many records have the timestamps of 1970, which the default retention would delete under the test.
        for topic in topics:
            self.admin.create_topic(topic.name, partitions=partitions, configs={"retention.ms": "-1"})

    def counter(self, partitions: int = 1, **options: Any) -> Counter:
        counter = Counter(self.name, **options)
        self.create(counter.source, counter.sink, partitions=partitions)
        return counter

    def send(self, topic: Topic[Any, Any], keys: Iterable[str], value: Any = "", **options: Any) -> None:
        """One record for each key."""
        for sent in [self._producer.send(topic, value, key, **options) for key in keys]:
            sent.result(WAIT_S)

    def run(self, processor: streams.Processor, host: str = "a") -> streams.Counts:
        """Runs to the end, with the files of this host."""
        return self.start(processor, host, until="end").ended.result(WAIT_S)

    def start(self, processor: streams.Processor, host: str = "a", **options: Any) -> Process:
        stop = threading.Event()
        self.callback(stop.set)
        options |= {"state_dir": self.folder / host, "stop": stop}
        self._processes.append(Process(self._threads.submit(streams.run, processor, self.bootstrap, **options), stop))
        return self._processes[-1]

    def read(self, topic: Topic[Any, Any], count: int = 0, isolation: str = "read_committed") -> list[Record[Any, Any]]:
        """All records, as soon as there are at least ``count``."""

        async def read() -> list[Record[Any, Any]]:
            async with Consumer(self.client.cluster, isolation_level=isolation, fetch_max_wait_ms=10) as consumer:
                await consumer.assign(topic.name, Start("start"), to_end=True)
                return [topic.read(where, raw) async for where, raw in consumer]

        def enough() -> list[list[Record[Any, Any]]]:
            found = get_background_loop().run_and_wait(read())
            return [found] if len(found) >= count else []

        def errors() -> str:
            return (
                f"{count} records; {[process.ended.exception() for process in self._processes if process.ended.done()]}"
            )

        return until(enough, WAIT_S, errors)[0]

    def values(self, topic: Topic[Any, Any], count: int = 0) -> list[Any]:
        return [record.value for record in self.read(topic, count)]

    def shares(self, *sizes: int) -> None:
        """Waits until the members of the group have these numbers of tasks."""

        def now() -> list[int]:
            with contextlib.suppress(logeion.errors.GroupIdNotFoundError):
                group = self.admin.group(self.name)
                return sorted(len(member.partitions) for member in group.members if group.state == "Stable")
            return []

        until(lambda: now() == sorted(sizes), WAIT_S, now)

    def expel(self) -> None:
        """Removes all members, as the end of their sessions would."""
        members = [apis.MemberIdentity("", member.instance_id) for member in self.admin.group(self.name).members]
        request = apis.LeaveGroupRequest(group_id=self.name, members=members)
        get_background_loop().run_and_wait(
            Coordinator(self.client.cluster, GROUP, self.name).send_request(LEAVE_GROUP, request)
        )

    def make_again(self, topic: str) -> None:
        self.admin.delete_topic(topic)

        def made() -> bool:
            with contextlib.suppress(logeion.errors.TopicAlreadyExistsError):
                self.admin.create_topic(topic, partitions=1, configs={"cleanup.policy": "compact"})
                return True
            return False

        until(made, WAIT_S)
