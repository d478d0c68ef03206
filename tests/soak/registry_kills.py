"""Registrations at three nodes at once, through kills, deletes and compaction.

`python -m tests.soak.registry_kills --kills 100` kills registries, the leader of `_schemas`, controllers and whole
nodes. In between it pauses the writer's node, and lets compaction remove the schema with the highest id. It ends with 1
if an id had two schemas, an answered registration was lost or "not found" at another node, a deleted subject has
returned, or two incompatible schemas were both taken.
"""

from __future__ import annotations

import itertools
import json
import random
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

from logeion.actors.registry.replica import CONFIGS
from logeion.testing import Cluster
from tests.harness.in_process import values
from tests.harness.polling import until
from tests.harness.registry import Answer, Rest, attempt, record, settled
from tests.harness.soak import Workload, soak
from tests.soak.kills import Victim, main

TOPIC = "_schemas"
COMPACTED_SOON = {
    "segment.ms": "2000",
    "max.compaction.lag.ms": "2000",
    "min.cleanable.dirty.ratio": "0.01",
    "delete.retention.ms": "5000",
}
WITHIN_S = 120.0
# The versions of one subject, and the kills between two compactions that are awaited.
VERSIONS, KILLS_A_ROUND = 20, 34
VICTIMS: dict[str, Victim] = {
    "writer": (2, "registry", ""),
    "another registry": (1, "registry", ""),
    "leader": (2, "partition", f"{TOPIC}-0"),
    "controller": (1, "controller", ""),
    "node": (1, "node", ""),
}


class Registrations(Workload):
    """Two clients at each node, and what the registries have answered them."""

    def __init__(self, cluster: Cluster, seed: int) -> None:
        self.cluster, self.chance = cluster, random.Random(seed)
        self.rests = {node: Rest(cluster.registry_url(node)) for node in cluster.nodes}
        self.numbers = itertools.count()
        self.counts: Counter[str] = Counter()
        self.anomalies: list[str] = []
        self.schemas: dict[int, str] = {}
        self.kept: dict[tuple[str, int], int] = {}
        self.purged: set[str] = set()
        self.answers_at = dict.fromkeys(cluster.nodes, 0)
        self._threads = ThreadPoolExecutor(2 * len(self.rests))
        self._clients: list[Future[None]] = []
        self._stop = threading.Event()

    def expect(self, holds: bool, anomaly: str) -> None:
        if not holds:
            self.anomalies.append(anomaly)

    # Clients

    def ask(self, node: int, method: str, path: str, body: object = None) -> Answer | None:
        answer = attempt(partial(self.rests[node].ask, method, path, body))
        if answer is None:
            self.counts["requests without an answer"] += 1
            time.sleep(0.05)
        elif answer.status == 200 and isinstance(answer.body, dict):
            schema_id, text = answer.body["id"], answer.body["schema"]
            self.expect(self.schemas.setdefault(schema_id, text) == text, f"id {schema_id} has two schemas")
        return answer

    def register(self, node: int, subject: str, schema: str, *, races: bool = False) -> dict[str, Any] | None:
        answer = self.ask(node, "POST", f"/subjects/{subject}/versions", {"schema": schema})
        if answer is None or answer.status != 200:
            self.expect(answer is None or (races and answer.code == 40901), f"{subject} at node {node}: {answer}")
            return None
        self.counts["answered registrations"] += 1
        self.answers_at[node] += 1
        self.expect(answer.body["schema"] == schema, f"{subject}: another schema was answered")
        # A consumer at another node needs the schema at once.
        for path in (f"/schemas/ids/{answer.body['id']}", f"/subjects/{subject}/versions/{answer.body['version']}"):
            found = self.ask(node % 3 + 1, "GET", path)
            self.expect(found is None or found.body.get("id") == answer.body["id"], f"{path} is {found}")
        body: dict[str, Any] = answer.body
        return body

    def keep(self, added: dict[str, Any] | None) -> None:
        if added is not None:
            place = (added["subject"], added["version"])
            self.expect(self.kept.setdefault(place, added["id"]) == added["id"], f"{place} has two ids")

    def purge(self, node: int, subject: str) -> None:
        for query in ("", "?permanent=true"):
            answer = self.ask(node, "DELETE", f"/subjects/{subject}{query}")
            if answer is None:
                return
            self.expect(answer.body == [1], f"the delete of {subject}{query}: {answer}")
        self.purged.add(subject)

    def client(self, node: int) -> None:
        while not self._stop.is_set():
            number = next(self.numbers)
            if number % 4 == 0:
                if self.register(node, f"brief-{number}", record(f"Brief{number}")):
                    self.purge(node, f"brief-{number}")
            elif number % 4 == 1:
                schema = json.dumps(("int", "string", "boolean")[node - 1])
                self.keep(self.register(node, f"race-{number // 12}", schema, races=True))
            else:
                # Two clients bring each of these schemas.
                self.keep(self.register(node, f"kept-{number // 4 // VERSIONS}", record("Kept", f"f{number // 4}")))

    def start(self) -> None:
        self._stop.clear()
        self._clients = [self._threads.submit(self.client, node) for node in [*self.rests] * 2]
        self.await_answers()

    def stop_clients(self) -> None:
        self._stop.set()
        for client in self._clients:
            client.result()

    # Faults

    def await_answers(self) -> None:
        before = dict(self.answers_at)
        until(lambda: all(self.answers_at[node] > before[node] + 3 for node in before), WITHIN_S, "all nodes register")

    def faults(self, victims: Sequence[str]) -> Iterator[Callable[[], None]]:
        """Each fault ends when all nodes register again."""
        for first in range(0, len(victims), KILLS_A_ROUND):
            for number, victim in enumerate(victims[first : first + KILLS_A_ROUND]):
                if number % 10 == 0:
                    yield self.pause_writer
                yield partial(self.kill, victim)
            yield self.compact_highest_id

    def kill(self, victim: str) -> None:
        cluster, writer = self.cluster, self.cluster.leader(TOPIC, timeout_s=WITHIN_S)
        _, kind, name = VICTIMS[victim]
        if kind == "node":
            cluster.kill(writer)
            cluster.restart(writer, timeout_s=WITHIN_S)
        else:
            node = {"writer": writer, "another registry": (writer + self.chance.randrange(2)) % 3 + 1}.get(victim)
            actor = cluster.actor(f"{kind}/{name}" if name else kind, node, timeout_s=WITHIN_S)
            # Under this id the actor's whole process gets SIGKILL, also a worker.
            cluster.kill(actor._replace(id="process"))
        self.await_answers()

    def pause_writer(self) -> None:
        """The old writer wakes up with its requests, after another one has given ids."""
        self.cluster.wait_healthy(WITHIN_S)
        writer = self.cluster.leader(TOPIC, timeout_s=WITHIN_S)
        self.cluster.pause(writer)
        other = self.rests[writer % 3 + 1]
        number = next(self.numbers)
        answer = settled(partial(other.ask, "POST", "/subjects/paused/versions", {"schema": record("P", f"f{number}")}))
        self.keep(answer.body)
        self.cluster.resume(writer)
        self.counts["pauses of the writer's node"] += 1
        self.await_answers()

    def compact_highest_id(self) -> None:
        """Without clients: compaction removes the schema with the highest id, and all registries start again."""
        self.stop_clients()
        name = f"Highest{next(self.numbers)}"
        until(lambda: self.register(1, name, record(name)), WITHIN_S)
        for query in ("", "?permanent=true"):
            settled(partial(self.rests[1].ask, "DELETE", f"/subjects/{name}{query}"))
        self.purged.add(name)
        trace = record(name).replace('"', '\\"').encode()

        def is_compacted() -> bool:
            return not any(trace in (value or b"") for value in values(self.cluster.bootstrap, TOPIC))

        until(is_compacted, WITHIN_S, "compaction", pause_s=1.0)
        self.restart_registries()
        self.counts["awaited compactions"] += 1
        self.start()

    def restart_registries(self) -> None:
        for node in self.rests:
            self.cluster.kill(self.cluster.actor("registry", node, timeout_s=WITHIN_S))

    # The end

    def finish(self) -> None:
        self.stop_clients()
        self.restart_registries()

    def end(self) -> None:
        self._stop.set()
        self._threads.shutdown()

    def judge(self) -> dict[str, Any]:
        for node in self.rests:
            self.judge_node(node)
        figures = {**self.counts, "permanent deletes": len(self.purged)}
        return {"valid": not self.anomalies, "anomalies": self.anomalies[:20], **figures}

    def judge_node(self, node: int) -> None:
        # Only the writer can confirm "not found". After that the lists are not those of an old copy.
        settled(partial(self.rests[node].ask, "GET", "/schemas/ids/0"))
        stored: dict[tuple[str, int], int] = {}
        while page := self.rests[node].get(f"/schemas?deleted=true&offset={len(stored)}"):
            for entry in page:
                stored[entry["subject"], entry["version"]] = entry["id"]
                self.expect(self.schemas.setdefault(entry["id"], entry["schema"]) == entry["schema"], f"id of {entry}")
        for place, schema_id in self.kept.items():
            self.expect(stored.get(place) == schema_id, f"node {node} has lost {place}")
        for subject, version in stored:
            self.expect(subject not in self.purged, f"the deleted {subject} is back at node {node}")
            self.expect(version == 1 or not subject.startswith("race"), f"{subject} has incompatible versions")


def run(folder: Path, victims: Sequence[str], seed: int, *, only_kills: bool = False) -> dict[str, Any]:
    """The figures and the verdict of one run. The folder gets the data and the nodes' log.

    ``only_kills`` leaves out the pauses and the compactions, which take most of a short run's time.
    """
    began, cluster = time.monotonic(), Cluster(folder, {"registry.port": "0", "storage.flush": "ack"})
    cluster.start()
    try:
        cluster.topic(name=TOPIC, configs={name: str(value) for name, value in CONFIGS.items()} | COMPACTED_SOON)
        load = Registrations(cluster, seed)
        faults = [partial(load.kill, victim) for victim in victims] if only_kills else load.faults(victims)
        result = soak(load, faults)
    finally:
        cluster.stop()
    if "Traceback" in cluster.log.read_text(errors="replace"):
        result |= {"valid": False, "anomalies": [*result["anomalies"], f"{cluster.log} has a traceback"]}
    return result | {"seed": seed, "seconds": round(time.monotonic() - began), "kills": Counter(victims)}


if __name__ == "__main__":
    main(run, VICTIMS)
