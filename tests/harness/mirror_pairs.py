"""A source and a target of the fixtures, for tests that steer mirrors through ``Admin``."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import logeion
from logeion.testing.clusters import Cluster
from logeion.wire.mirrors import COPYING, DELETED, PAUSED, MirrorDefinition, MirrorDescription, Source
from tests.harness.browser import running
from tests.harness.polling import until


class Pair(NamedTuple):
    """``admin`` is the target's, and ``there`` a client of the source."""

    source: Cluster
    target: Cluster
    admin: Any
    there: Any

    def define(self, name: str, **more: Any) -> MirrorDefinition:
        """A mirror of the topics whose names begin with its own."""
        return MirrorDefinition(name=name, source=Source(self.source.bootstrap), topics=(f"{name}*",), **more)

    def mirrored(self, name: str, partitions: int = 1, **more: Any) -> None:
        """A topic and a mirror of this name. Each partition has one record, which is copied."""
        self.source.topic(partitions, name=name)
        for number in range(partitions):
            self.source.produce(name, b"first", partition=number)
        self.admin.create_mirror(self.define(name, **more))
        self.shows(name, [(COPYING, 1, 0)] * partitions)

    def stop(self, name: str) -> None:
        """Stops the copy of a ``mirrored`` topic's first partition: the source deletes two of three unread records."""
        self.admin.pause_mirror(name)
        self.described(name, lambda mirror: mirror.partitions[0].state == PAUSED)
        for _ in range(3):
            self.source.produce(name, b"unread", partition=0)
        self.there.admin.delete_records(name, 0, 3)
        self.admin.resume_mirror(name)
        self.described(name, lambda mirror: mirror.partitions[0].state == DELETED)

    def described(self, name: str, wanted: Callable[[MirrorDescription], object]) -> None:
        describe = self.admin.describe_mirror
        until(lambda: wanted(describe(name)), 60, lambda: f"another description than {describe(name)}", pause_s=0.05)

    def shows(self, name: str, rows: list[tuple[str, int, int | None]]) -> None:
        """Waits until the partitions have these states, ends and lags."""
        self.described(name, lambda mirror: [(row.state, row.end, row.lag) for row in mirror.partitions] == rows)

    def processes(self) -> dict[str, int]:
        return {row["id"]: row["pid"] for row in self.target.actors() if row.get("kind") == "mirror"}


@contextmanager
def paired(folder: Path, nodes: int = 1) -> Iterator[Pair]:
    (folder / "target").mkdir()
    with running(folder / "target", nodes) as target, with_source(folder, target) as pair:
        yield pair


@contextmanager
def with_source(folder: Path, target: Cluster) -> Iterator[Pair]:
    (folder / "source").mkdir()
    with (
        running(folder / "source", 1) as source,
        logeion.connect(target.bootstrap) as here,
        logeion.connect(source.bootstrap) as there,
    ):
        yield Pair(source, target, here.admin, there)
