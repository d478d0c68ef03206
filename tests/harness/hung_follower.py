"""A follower that hangs: how long a producer waits for it, and that fetches do not.

A Replica is stopped for longer than replica.lag.time.max.ms while one record after the other is sent, and what is
committed is fetched. The figures are the longest waits of each.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import NamedTuple

from tests.harness.cluster import Cluster
from tests.harness.polling import until
from tests.harness.raw_client import RawClient, batch

# Half a second above the default of replica.lag.time.max.ms.
HELD_MAX_S = 2.0
STOPPED_S = 3.0


class Waits(NamedTuple):
    """The longest waits in milliseconds while the follower hung, and the 99th percentile of the fetches."""

    acks_all_ms: float
    fetch_ms: float
    fetch_p99_ms: float
    # The answers to fetches during the longest wait of acks=all.
    answered_meanwhile: int


class Asking(threading.Thread):
    """Asks the leader's gateway again and again, and keeps how long each answer took."""

    def __init__(self, address: str, ask: Callable[[RawClient], None]) -> None:
        super().__init__(daemon=True)
        # When each question was asked and answered.
        self.waits: list[tuple[float, float]] = []
        self.error: BaseException | None = None
        self._over = threading.Event()
        self._address, self._ask = address, ask
        self.start()

    def run(self) -> None:
        try:
            with RawClient(self._address) as client:
                while not self._over.wait(0.01):
                    began = time.monotonic()
                    self._ask(client)
                    self.waits.append((began, time.monotonic()))
        except (OSError, RuntimeError) as error:
            self.error = error

    def end(self) -> list[float]:
        """The waits in milliseconds; raises what the leader answered instead of yes."""
        self._over.set()
        self.join(30)
        if self.error is not None:
            raise self.error
        return [(end - began) * 1000 for began, end in self.waits]


def hang(cluster: Cluster, key: str) -> Waits:
    """Stop one follower of ``key`` for a while."""
    topic, _, number = key.rpartition("-")
    leader = cluster.leader(key)
    address = cluster.listener(leader.node)
    record = batch(1, b"x" * 100)

    def produce(client: RawClient) -> None:
        client.produce(topic, int(number), record)
        client.must_be_acked(topic)

    def fetch(client: RawClient) -> None:
        assert client.fetch(topic, int(number), 0, 1000)

    follower = cluster.actors("replica", name=key)[0]
    with RawClient(address) as client:
        produce(client)
    asking = [Asking(address, ask) for ask in (produce, fetch)]
    until(lambda: all(len(asker.waits) > 50 or asker.error for asker in asking), 20, "answers")
    for asker in asking:
        asker.waits.clear()
    cluster.pause(follower)
    over = time.monotonic() + STOPPED_S
    until(lambda: asking[0].error or any(began > over for began, _ in asking[0].waits), 30, "acks=all goes on")
    cluster.resume_all()
    acks_all, fetches = (asker.end() for asker in asking)
    held, freed = asking[0].waits[acks_all.index(max(acks_all))]
    meanwhile = sum(held < began and end < freed for began, end in asking[1].waits)
    return Waits(max(acks_all), max(fetches), _p99(fetches), meanwhile)


def _p99(waits: list[float]) -> float:
    return sorted(waits)[len(waits) * 99 // 100]
