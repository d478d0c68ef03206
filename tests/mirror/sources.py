"""The clusters that tests mirror. Each can be restarted at its address."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from pathlib import Path

from tests.harness import peers
from tests.harness.cluster import running_cluster
from tests.harness.tools import require_file, require_tool

KAFKA_SETTINGS = peers.KAFKA_FOR_TESTS | {
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
    "group.initial.rebalance.delay.ms": "0",
    "log.cleaner.backoff.ms": "500",
    "log.cleaner.dedupe.buffer.size": str(8 << 20),
    # Kafka stores a log's start once a minute, so a kill would bring deleted records back.
    "log.flush.start.offset.checkpoint.interval.ms": "50",
    # A killed broker can register again only when its old session has ended.
    "broker.session.timeout.ms": "4000",
    "broker.heartbeat.interval.ms": "300",
    # At the end of a controlled shutdown, a lone broker lists no broker. librdkafka 2.16 may then never reconnect.
    "controlled.shutdown.enable": "false",
}


def require_kafka() -> None:
    require_tool("java", "apt-get install default-jdk-headless")
    require_file(peers.KAFKA_LIBS, "make tools")


class KafkaSource(contextlib.ExitStack):
    """One node of Apache Kafka."""

    def __init__(self, folder: Path) -> None:
        super().__init__()
        require_kafka()
        self._peer = self.enter_context(peers.kafka_broker(folder, KAFKA_SETTINGS, jvm=peers.QUICK_JVM))
        self.bootstrap, self.log = self._peer.bootstrap, self._peer.log

    def restart(self, number: int, meanwhile: Callable[[], object] = tuple) -> str:
        """Returns how restart ``number`` was done. ``meanwhile`` runs while the broker is down."""
        old, port = self._peer, int(self.bootstrap.rpartition(":")[2])
        if killed := number % 2 == 0:
            old.process.kill()
        self.close()
        meanwhile()
        self._peer = self.enter_context(peers.running(old.name, old.version, old.process.args, port, old.log))
        return "kill -9" if killed else "SIGTERM"


class LogeionSource(contextlib.ExitStack):
    """Three nodes, so that the source's leaders move."""

    def __init__(self, folder: Path) -> None:
        super().__init__()
        self._cluster = self.enter_context(running_cluster(folder))
        self.bootstrap, self.log = self._cluster.bootstrap, self._cluster.log

    def restart(self, number: int) -> str:
        """Kills each node in turn, and then all at once."""
        nodes = self._cluster.nodes[number % 4 :][:1] or self._cluster.nodes
        self._cluster.wait_healthy()
        self._cluster.kill_node(*nodes)
        return f"kill -9 of the nodes {nodes}"


AnySource = KafkaSource | LogeionSource
SOURCES: dict[str, type[AnySource]] = {"kafka": KafkaSource, "logeion": LogeionSource}
