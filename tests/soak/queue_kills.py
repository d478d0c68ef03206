"""``make queue-kills``: kills a queue's workers, its actors and whole nodes, and judges what the workers saw.

The next kill comes as soon as a few acknowledgements are confirmed, or at once; it does not wait for a healthy cluster.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import random
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import logeion
from tests.checker.queues import QueueHistory
from tests.harness.cluster import Cluster, running_cluster, view_at
from tests.harness.histories import Load
from tests.harness.loads.common import History
from tests.harness.loads.queue_worker import LOCK_S
from tests.harness.polling import until
from tests.harness.soak import Workload, soak
from tests.harness.wire_client import WireClient
from tests.soak.kills import Victim, kill, main

NODES, WORKERS, PARTITIONS, DELIVERY_LIMIT = 3, 3, 2, 4
TOPIC, LETTERS, GROUP, ORIGIN = "jobs", "dlq.jobs", "mail", "__dlq.errors."
PROGRESS_S = 90.0
# The interval at which jobs are sent and the nodes are asked for their leader epochs, and the number of jobs.
ROUND_S, ROUND_JOBS = 0.1, 5
# A process may end this long after its signal was sent.
DYING_S = 0.2
ENVIRONMENT = {"LOGEION_NODE__WORKERS": "2", "LOGEION_GROUPS__OFFSETS_PARTITIONS": "1"}
SETTINGS = {
    "share.auto.offset.reset": "earliest",
    "share.record.lock.duration.ms": str(int(LOCK_S * 1000)),
    "share.delivery.count.limit": str(DELIVERY_LIMIT),
    "share.retry.delay.ms": "50",
    "errors.deadletterqueue.topic.name": LETTERS,
    "errors.deadletterqueue.copy.record.enable": "true",
}
CLIENT = "worker of the queue"
VICTIMS: dict[str, Victim] = {
    CLIENT: (5, "", ""),
    "queue": (4, "queue", ""),
    "queue store": (3, "coordinator", "__share_group_state"),
    "partition": (3, "partition", TOPIC),
    "partition of __share_group_state": (2, "partition", "__share_group_state"),
    "partition of dead letters": (1, "partition", LETTERS),
    "group coordinator": (1, "coordinator", GROUP),
    "worker process of a node": (2, "worker", ""),
    "gateway": (2, "gateway", ""),
    "node": (2, "node", ""),
}
# The workers' connections end with these kinds of victims, and a lock ends with its connection.
HAVE_CONNECTIONS = ("gateway", "node")


class Jobs(Workload):
    """A producer of jobs, the workers' processes, and the history of the kills and the leader epochs."""

    def __init__(self, cluster: Cluster, client: logeion.Client, folder: Path, seed: int) -> None:
        self.cluster, self.client, self.folder = cluster, client, folder
        self.chance = random.Random(seed)
        self.history = History(folder / "run.jsonl", 0)
        self.workers: list[Load] = []
        self.dead: list[Load] = []
        self._threads = ThreadPoolExecutor(2)
        self._enough_jobs, self._over = threading.Event(), threading.Event()

    def start(self) -> None:
        admin, configs = self.client.admin, {"min.insync.replicas": "2"}
        admin.create_topic(TOPIC, partitions=PARTITIONS, replication_factor=NODES, configs=configs)
        takes_letters = configs | {"errors.deadletterqueue.group.enable": "true"}
        admin.create_topic(LETTERS, partitions=1, replication_factor=NODES, configs=takes_letters)
        admin.alter_queue(GROUP, set_values=SETTINGS)
        self.cluster.wait_healthy()
        self._feeding = self._threads.submit(self._feed)
        self._watching = self._threads.submit(self._watch_epochs)
        for _ in range(WORKERS):
            self._hire()
        self._wait_for(10)

    def _hire(self) -> None:
        options = {"bootstrap": self.cluster.bootstrap, "topic": TOPIC, "group": GROUP}
        self.workers.append(Load("queue_worker", self.folder, first=len(self.workers + self.dead) + 1, **options))

    def _feed(self) -> None:
        with self.client.producer() as producer:
            for number in itertools.count():
                producer.send(TOPIC, b"%d" % number, b"key %d" % number, headers=[("own", b"%x" % number)])
                if number % ROUND_JOBS == 0 and self._enough_jobs.wait(ROUND_S):
                    return

    def _watch_epochs(self) -> None:
        while not self._over.wait(ROUND_S):
            began, views = time.monotonic(), []
            for node in self.cluster.nodes:
                with contextlib.suppress(OSError):
                    views.append(view_at(self.cluster.listener(node)).partitions)
            told = [[view[key].epoch for view in views if key in view] for key in self._keys]
            if all(told):
                self.history.write("epochs", "ok", 0, began, [(min(epochs), max(epochs)) for epochs in told])

    @property
    def _keys(self) -> list[str]:
        return [f"{TOPIC}-{number}" for number in range(PARTITIONS)]

    def _wait_for(self, answers: int) -> None:
        """Until the workers have got this number of further confirmations."""

        def confirmed() -> int:
            for worker in self.workers:
                assert worker.process.poll() is None, f"{worker.name} ended: {worker.errors.read_text()[-3000:]}"
            return sum(worker.counts.get("acknowledged ok", 0) for worker in self.workers)

        wanted = confirmed() + answers
        until(
            lambda: confirmed() >= wanted, PROGRESS_S, lambda: f"confirmations\n{self.cluster.log_tail()}", pause_s=0.02
        )

    def inject(self, victim: str) -> None:
        until(partial(self._kill, victim), PROGRESS_S, f"a running {victim}", pause_s=0.05)
        self._wait_for(self.chance.choice((0, 10, 20, 40)))

    def _kill(self, victim: str) -> bool:
        began, node = time.monotonic(), self.chance.choice(self.cluster.nodes)
        if victim == CLIENT:
            worker = self.chance.choice(self.workers)
            if not worker.counts.get("acquired ok"):
                return False
            worker.end()
            self.history.write("disconnect", "ok", worker.first, began, None)
            self.workers.remove(worker)
            self.dead.append(worker)
            self._hire()
            return True
        share, kind, names = VICTIMS[victim]
        partition = self.chance.randrange(PARTITIONS)
        if kind == "queue":
            names = f"{self._keys[partition]}/"
        if not kill(self.cluster, (share, kind, names), node, self.chance):
            return False
        if kind == "queue":
            self.history.write("queue_ended", "ok", 0, began, partition, node=node)
        if kind in HAVE_CONNECTIONS:
            self.history.write("connections_ended", "ok", 0, began, victim, node=node, t_ret=time.monotonic() + DYING_S)
        return True

    def finish(self) -> None:
        self._enough_jobs.set()
        self._feeding.result()
        self.cluster.wait_healthy(PROGRESS_S)
        backlog = partial(self.client.admin.queue_backlog, GROUP)
        until(
            lambda: [figures.lag for figures in backlog().values()] == [0] * PARTITIONS,
            PROGRESS_S,
            backlog,
            pause_s=0.1,
        )
        for worker in self.workers:
            worker.tell("stop")
        for worker in self.workers:
            worker.until("ended")
        self._over.set()
        self._watching.result()
        for record in self._read(TOPIC):
            self.history.write("record", "ok", 0, 0.0, (record.partition, record.offset, _content(record)))
        for letter in self._read(LETTERS):
            origin = {name.removeprefix(ORIGIN): value or b"" for name, value in letter.headers}
            value = (int(origin["partition"]), int(origin["offset"]), _content(letter))
            cause = {"rejected": b"rejected" in origin["message"], "count": int(origin["delivery.count"])}
            self.history.write("letter", "ok", 0, 0.0, value, **cause)

    def _read(self, topic: str) -> Iterator[logeion.Record[bytes, bytes]]:
        records = sum(self._end_of(topic, partition) for partition in self.client.admin.topic(topic).partitions)
        with self.client.consume(topic, auto_offset_reset="earliest") as consumer:
            for _ in range(records):
                yield until(lambda: consumer.poll(1.0), PROGRESS_S, f"a record of {topic}")

    def _end_of(self, topic: str, partition: Any) -> int:
        with WireClient(self.cluster.listener(partition.leader)) as leader:
            end = leader.latest(topic, partition.index)
        assert end >= 0, f"node {partition.leader} does not tell the end of {topic}-{partition.index}"
        return end

    def end(self) -> None:
        self._enough_jobs.set()
        self._over.set()
        for worker in self.workers:
            worker.end()
        self._threads.shutdown()
        self.history.close()

    def judge(self) -> dict[str, Any]:
        paths = [self.folder / "run.jsonl", *(worker.history for worker in self.workers + self.dead)]
        # A kill may have cut a file's last line.
        ops = [json.loads(line) for path in paths for line in path.read_bytes().split(b"\n")[:-1]]
        history = QueueHistory(ops, lock_s=LOCK_S, delivery_limit=DELIVERY_LIMIT)
        return {"valid": not history.anomalies, "anomalies": history.anomalies[:20], **history.counts}


def _content(record: logeion.Record[bytes, bytes]) -> str:
    return repr((record.key, record.value, [header for header in record.headers if not header[0].startswith(ORIGIN)]))


def run(folder: Path, victims: Sequence[str], seed: int) -> dict[str, Any]:
    """The figures and the verdict of one run. The folder gets the data, the nodes' log and the histories."""
    began = time.monotonic()
    with (
        running_cluster(folder / "cluster", NODES, environment=ENVIRONMENT) as cluster,
        logeion.connect(cluster.bootstrap) as client,
    ):
        load = Jobs(cluster, client, folder, seed)
        result = soak(load, [partial(load.inject, victim) for victim in victims])
    return result | {"seed": seed, "seconds": round(time.monotonic() - began), "kills": Counter(victims)}


if __name__ == "__main__":
    main(run, VICTIMS)
