"""One broker for all tests of processors: `logeion up`, or whatever KAFKA_BOOTSTRAP names (`make client-peer`)."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

import logeion
from tests.harness.broker import running_broker
from tests.streams.scene import Scene

# A tombstone goes in the second compaction, and compactions are 15 s apart. Without this file a test only waits longer.
SOON_COMPACTED = """
from logeion import builds; builds.load()
from logeion.actors.storage import compaction; compaction.CHECK_S = 0.5
"""


@pytest.fixture(scope="module")
def bootstrap(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    if given := os.environ.get("KAFKA_BOOTSTRAP"):
        yield given
        return
    site = tmp_path_factory.mktemp("site")
    (site / "sitecustomize.py").write_text(SOON_COMPACTED)
    with contextlib.ExitStack() as ends:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("PYTHONPATH", os.pathsep.join(filter(None, [os.environ.get("PYTHONPATH"), str(site)])))
            broker = ends.enter_context(running_broker(tmp_path_factory.mktemp("streams")))
        yield broker.bootstrap


@pytest.fixture
def scene(bootstrap: str, tmp_path: Path) -> Iterator[Scene]:
    with logeion.connect(bootstrap) as client, Scene(bootstrap, client, tmp_path) as made:
        yield made
