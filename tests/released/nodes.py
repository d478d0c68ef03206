"""Nodes that write or open a sample's folder."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

from tests.harness import in_process
from tests.harness.broker import Broker

ACLS = {"LOGEION_ACLS__ENABLED": "true", "LOGEION_ACLS__SUPER_USERS": "User:ANONYMOUS"}
# The groups of a sample must not expire with its age.
OFFSETS_KEPT_MS = 100 * 365 * 86_400_000
# This deadline only ends a test that hangs.
WAIT_S = 60


class Nodes(Broker):
    def run(self, *words: object) -> str:
        """All that a command against these nodes prints."""
        return in_process.run(*words, "-b", self.bootstrap)

    @property
    def confluent(self) -> dict[str, str]:
        """The settings for a client of confluent-kafka."""
        return {"bootstrap.servers": self.bootstrap, "broker.address.family": "v4"}


@contextlib.contextmanager
def running_nodes(folder: Path, *flags: str, crash: bool = False) -> Iterator[Nodes]:
    """A file ``secured`` in the folder turns ACLs on, and a directory ``store`` tiering. ``crash`` ends by kill -9."""
    environment = dict(ACLS) if (folder / "secured").exists() else {}
    environment["LOGEION_GROUPS__OFFSETS_RETENTION_MS"] = str(OFFSETS_KEPT_MS)
    if (folder / "store").exists():
        environment["LOGEION_TIERING__URL"] = (folder / "store").as_uri()
    nodes = Nodes(folder, *flags, environment=environment)
    try:
        nodes.start()
        yield nodes
        if not crash:
            assert nodes.stop() == 0
    finally:
        nodes.destroy()
