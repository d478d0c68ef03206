"""``serve --check`` compares a node's data and id with what a running cluster knows."""

from __future__ import annotations

import re
import shutil
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path

import msgspec
import pytest

from logeion.actors.controller import history_file
from logeion.actors.controller.cluster_id import Seen
from logeion.actors.controller.history import History
from logeion.actors.launch import command
from logeion.actors.metadata.features import METADATA_VERSION, OFFERED
from logeion.actors.storage import identity
from tests.harness.in_process import run
from tests.harness.ports import free_ports
from tests.harness.served import Served, served

pytestmark = pytest.mark.second_tier

Check = Callable[..., str]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Served]:
    """Node 1 is the voter. A dead node stays registered and unfenced for ten minutes."""
    with served(tmp_path_factory.mktemp("peers"), "ab", "[controller]\nsession_ms = 600000\n") as made:
        yield made


@pytest.fixture
def check(cluster: Served, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Check:
    """Checks a node's settings as on another host: with other ports, and with its data in ``tmp_path``."""
    # The real function would freeze the objects of the test's own process.
    monkeypatch.setattr(command, "preload_actor_modules", lambda config: None)

    def checked(node: int, as_id: int = 0, *, code: int = 1) -> str:
        ports = iter(free_ports(2))
        text = (cluster.folder / f"node-{node}.toml").read_text().replace(f"id = {node}", f"id = {as_id or node}")
        text = text.replace("[cluster]", '[cluster]\nadvertise = "127.0.0.1"')
        (tmp_path / "node.toml").write_text(re.sub(r"port = [1-9]\d+", lambda _: f"port = {next(ports)}", text))
        return run("serve", "--check", "--config", tmp_path / "node.toml", "--data", tmp_path, code=code)

    return checked


def give_data(folder: Path, cluster_id: str) -> None:
    (folder / identity.NAME).write_text(
        identity.format_properties(identity.Identity(node=3, directory_id="a", cluster_id=cluster_id))
    )


def test_running_nodes_pass_with_their_own_settings(cluster: Served, check: Check) -> None:
    for node in cluster.nodes:
        said = run("serve", "--check", "--config", cluster.folder / f"node-{node}.toml", code=0)
        assert said == f"node {node} passes the checks\n"


def test_the_data_of_another_cluster_is_refused(check: Check, tmp_path: Path) -> None:
    give_data(tmp_path, "other")
    assert "belongs to cluster other" in check(2, 3)


def test_forked_metadata_is_refused_and_the_cluster_records_no_loss(
    cluster: Served, check: Check, tmp_path: Path
) -> None:
    give_data(tmp_path, identity.read_identity(cluster.folder / "data-1", 1).cluster_id)
    assert check(2, 3, code=0) == "node 3 passes the checks\n"
    seen = msgspec.msgpack.encode((0, Seen(History(1_000_000, ((1, 1),)))))
    (tmp_path / history_file.NAME).write_bytes(zlib.crc32(seen).to_bytes(4) + seen)
    assert "other metadata" in check(2, 3)
    cluster.wait_healthy()
    assert "other metadata" not in (cluster.folder / "log-1").read_text()


def test_a_release_that_lacks_a_finalised_level_is_refused(check: Check, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(OFFERED, METADATA_VERSION, [1, 1])
    assert "the cluster has finalised 2" in check(2, 3)


@pytest.mark.sparse("release")
@pytest.mark.parametrize("copied", [False, True])
@pytest.mark.parametrize("node", [1, 2])
def test_the_id_of_a_running_node_is_refused(
    cluster: Served, check: Check, tmp_path: Path, node: int, copied: bool
) -> None:
    if copied:
        shutil.copy(cluster.folder / f"data-{node}" / identity.NAME, tmp_path)
    assert f"node {node} runs already" in check(node)


def test_a_replacement_for_a_dead_node_passes(cluster: Served, check: Check) -> None:
    cluster.kill(2)
    try:
        assert check(2, code=0) == "node 2 passes the checks\n"
    finally:
        cluster.start(2)
