"""Measures a gateway's CPU time for a fetch of many partitions without new records: `python -m bench.micro.fetch`.

The gateway runs in this process. Each partition has a leader that tells each new state. A fetch
either waits at the ends of all partitions, or is answered at once because it also names a partition that does not
exist, or waits within a session. Prints the CPU time of a fetch in microseconds, the lowest of some rounds.
"""

from __future__ import annotations

import argparse
import asyncio
import sys
import tempfile
import time
from pathlib import Path

from bench.harness import report
from logeion.actors.gateway.records.fetch import handle_fetch
from logeion.actors.gateway.state import GatewayState
from logeion.actors.metadata.image import BrokerChanged, BrokerRegistered, PartitionChanged, TopicCreated
from logeion.actors.settings.config import Config
from logeion.actors.storage.leader_state import StateFile
from logeion.log.disk.files import Files
from logeion.wire.apis import FetchPartition, FetchRequest, FetchTopic
from tests.harness.fetch_fakes import Leader, Request, stalled_connection, state

TOPIC, END = "c" * 32, 5
FETCHES = 200
IN_SESSION = "waits in a session"


def open_session(gateway: GatewayState, request: FetchRequest) -> int:
    """The id of a new session with the partitions of this request."""
    return Request(gateway, handle_fetch, FetchRequest(session_epoch=0, topics=request.topics)).answers[0].session_id


async def measure(folder: Path, partitions: int, rounds: int) -> dict[str, float]:
    """The CPU time in microseconds for each kind of fetch."""
    gateway = GatewayState(node=1, config=Config(), data_dir=folder, loop=asyncio.get_running_loop())
    records = [
        BrokerRegistered(node=1, incarnation="i", directory_id="d", host="127.0.0.1", port=1, broker_epoch=1),
        BrokerChanged(node=1, broker_epoch=1, fenced=False),
        TopicCreated(topic_id=TOPIC, name="many"),
    ]
    led = {"topic_id": TOPIC, "replicas": [1], "isr": [1], "leader": 1, "leader_epoch": 3, "partition_epoch": 1}
    records += [PartitionChanged(partition=number, **led) for number in range(partitions)]
    gateway.apply_metadata(0, len(records), records, False)
    topic = gateway.cluster.image.topic_by_id(TOPIC)
    assert topic is not None
    (folder / "run").mkdir()
    connection, leaders = stalled_connection(gateway), []
    for number in range(partitions):
        directory = folder / f"many-{number}"
        directory.mkdir()
        StateFile(Files(), str(directory)).write(state(END))
        link = gateway.partitions.get_or_create_link(topic, number)
        leaders.append(await Leader.of(link, state(END)))
        link.source.ensure_subscribed()
        leaders[-1].answer(state(END))
    figures = {}
    for name, count in (("waits", partitions), ("answered at once", partitions + 1), (IN_SESSION, partitions)):
        asked = [FetchPartition(partition=number, fetch_offset=END) for number in range(count)]
        request = FetchRequest(max_wait_ms=60_000, min_bytes=1, topics=[FetchTopic(topic="many", partitions=asked)])
        request.session_epoch = -1
        if name == IN_SESSION:
            request = FetchRequest(max_wait_ms=60_000, min_bytes=1, session_id=open_session(gateway, request))
            request.session_epoch = 0
        least = float("inf")
        for _ in range(rounds):
            began = time.process_time()
            for _ in range(FETCHES):
                request.session_epoch += name == IN_SESSION
                reader = Request(gateway, handle_fetch, request, connection=connection)
                while not reader.exchange.small and not gateway.partitions.parked_fetches:
                    await asyncio.sleep(0)
                reader.leave()
            least = min(least, time.process_time() - began)
        figures[name] = least / FETCHES * 1e6
    gateway.close()
    for leader in leaders:
        leader.close()
    return figures


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--partitions", type=int, default=50)
    parser.add_argument("--rounds", type=int, default=20)
    wanted = parser.parse_args()
    print(report.build())
    with tempfile.TemporaryDirectory() as folder:
        for name, figure in asyncio.run(measure(Path(folder), wanted.partitions, wanted.rounds)).items():
            print(f"{wanted.partitions} partitions, {name}: {figure:.0f} µs")
    return 0


if __name__ == "__main__":
    sys.exit(main())
