"""A start and ``--fresh`` remove what a node has made, and nothing else."""

import json
import os
import shutil

import pytest

from logeion.actors.launch.claim import StartError, erase_data, lock_data_directory
from logeion.actors.launch.command import remove_ready_files, write_ready_files
from logeion.actors.launch.own_files import META, NODES, clear_run_dir, is_parent_of_nodes
from logeion.actors.runtime.files import reserve
from logeion.cli.lifecycle.joining import JOINED
from logeion.client.admin import mirror_source
from logeion.client.security import PLAINTEXT
from logeion.wire.mirrors import Secrets, Source
from tests.harness.broker import Broker
from tests.harness.in_process import run
from tests.released.record import SAMPLES, unpack_sample

ID, SEGMENT = "ab" * 16, "0" * 20 + ".log"
IDENTITY = "version=1\nnode.id=1\ndirectory.id=d\nlogeion.format=1\n"
OF_A_NODE = (
    f"orders-0/{SEGMENT}",
    "orders-0/partition.metadata",
    f"orders-0/{SEGMENT}.0123456789abcdef-1.journal",
    "orders-0/uncompared",
    "orders-1/.lock",
    f"orders-0.cut/{SEGMENT}",
    f"orders-0.cut/2/{SEGMENT}",
    f"_old.{ID}-3.stray/{SEGMENT}",
    f"{ID}-0.deleted/{SEGMENT}.deleted",
    f"{ID}-1.failed/storage-failed",
    f"{ID}-0.held",
    "metadata.before.1/quorum-state",
    "quorum-voters.tmp",
    "generation",
    "obey-kafka-variables",
    "admin.token",
    JOINED,
    f"{reserve.NAME}.trial/piece",
)
OF_THE_USER = (
    "customers.csv",
    "raw/2026.json",
    "backup-2/dump.sql",
    "backup-2/damaged",
    "backup-3/meta.properties",
    f"orders-0.bak/{SEGMENT}",
    "orders-0/notes.txt",
    "photos.deleted/cat.jpg",
    "node-1/package.json",
    "report-2026",
    "github.token",
    "cluster.secret",
    "nodes.json",
    "run/results.csv",
    "run/2026/failure",
)


def write(folder, names):
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(IDENTITY if name == META else name)


def files_in(folder):
    found = {str(path.relative_to(folder)) for path in folder.rglob("*") if not path.is_dir()}
    return found - {".lock", ".tree"}


def start_fresh(folder, mark=META):
    held = lock_data_directory(folder, True, mark)
    try:
        return erase_data(folder)
    finally:
        held.release()


def test_the_users_files_stay_and_are_named(tmp_path):
    write(tmp_path, (META, *OF_A_NODE, *OF_THE_USER))
    (warning,) = start_fresh(tmp_path)
    assert files_in(tmp_path) == set(OF_THE_USER)
    assert "has kept what no node has made: backup-2, backup-3, cluster.secret, " in warning and " more" in warning
    # A start may fail before the node has written its identity.
    assert start_fresh(tmp_path) == [warning]


def test_a_link_to_a_log_is_removed_but_not_followed(tmp_path):
    write(tmp_path, (f"other-disk/{SEGMENT}", "mine/notes.txt"))
    write(data := tmp_path / "data", [META])
    (data / "orders-0").symlink_to(tmp_path / "other-disk")
    (data / "photos-1").symlink_to(tmp_path / "mine")
    start_fresh(data)
    assert not (data / "orders-0").exists() and (data / "photos-1").exists()
    assert (tmp_path / "other-disk" / SEGMENT).exists()


def test_an_interrupted_erasure_can_be_repeated(tmp_path, monkeypatch):
    unlink = os.unlink
    for allowed in range(len(OF_A_NODE) + 1):
        # A copy of a data directory may lack the lock files.
        write(data := tmp_path / str(allowed), (META, *OF_A_NODE))
        steps = iter(range(allowed))
        with monkeypatch.context() as patch, pytest.raises(StopIteration):
            patch.setattr(os, "unlink", lambda path, steps=steps, **at: (next(steps), unlink(path, **at)))
            erase_data(data)
        assert start_fresh(data) == [] and not files_in(data)


def test_the_keys_of_a_killed_mirror_are_removed(tmp_path, monkeypatch):
    (run_dir := tmp_path / "run").mkdir()
    left = tmp_path / "left"

    def keep_what_a_kill_would_leave(settings):
        shutil.copytree(run_dir, left)
        return PLAINTEXT

    monkeypatch.setattr(mirror_source, "security_from_settings", keep_what_a_kill_would_leave)
    secrets = Secrets(files={"ssl_keyfile": b"key"})
    mirror_source.build_source_cluster(Source(bootstrap_servers="127.0.0.1:9"), secrets, scratch=run_dir)
    assert len(files_in(left)) == 1
    clear_run_dir(left)
    assert not os.listdir(left)


def test_the_data_of_kafka_is_refused(tmp_path):
    write(tmp_path, [f"orders-0/{SEGMENT}"])
    (tmp_path / META).write_text("version=1\nnode.id=1\ndirectory.id=d\n")
    with pytest.raises(StartError, match="another broker"):
        start_fresh(tmp_path)
    assert files_in(tmp_path) == {META, f"orders-0/{SEGMENT}"}


def test_several_nodes_do_not_overwrite_the_users_file_of_nodes(tmp_path):
    write(tmp_path, (META, NODES))
    with pytest.raises(StartError, match="not Logeion's file"):
        start_fresh(tmp_path, NODES)


def test_the_ready_file_leaves_the_users_json_alone(tmp_path, caplog):
    (tmp_path / "app.json").write_text('{"name": "shop"}')
    for name in ("app", "ready", "ready"):
        remove_ready_files(tmp_path / name)
        assert not (tmp_path / "ready.json").exists()
        write_ready_files(tmp_path / name, "id", [{"listeners": ["here:1"]}])
        assert (tmp_path / name).read_text() == "here:1\n"
    assert json.loads((tmp_path / "app.json").read_text()) == {"name": "shop"} and "app.json is not" in caplog.text
    assert json.loads((tmp_path / "ready.json").read_text())["cluster_id"] == "id"


# An outbox's sample has only a database.
WITH_NODES = [file for file in sorted(SAMPLES.glob("*.tar.xz")) if "outbox" not in file.name]


@pytest.mark.second_tier
@pytest.mark.parametrize("file", WITH_NODES, ids=lambda file: file.name)
def test_nothing_stays_of_the_data_of_a_release(file, tmp_path):
    unpack_sample(file, tmp_path)
    folders = [path.parent for path in tmp_path.rglob(NODES)]
    folders += [path.parent for path in tmp_path.rglob(META) if not is_parent_of_nodes(path.parent.parent)]
    assert folders
    for folder in folders:
        assert start_fresh(folder) == [] and not files_in(folder)


@pytest.mark.second_tier
def test_a_node_runs_beside_a_project_and_fresh_erases_only_its_data(tmp_path):
    broker, mine = Broker(tmp_path), [name for name in OF_THE_USER if not name.startswith(("orders-0", NODES))]
    write(broker.data, mine)
    try:
        broker.start()
        run("topic", "create", "orders", "-b", broker.bootstrap)
        broker.process_of("partition/orders-0")
        # This is what a kill would leave.
        shutil.copytree(broker.data / "run", left := tmp_path / "left", symlinks=True, copy_function=os.link)
        clear_run_dir(left)
        assert files_in(left) == {"results.csv", "2026/failure"}
        broker.stop()
        broker.flags += ("--fresh",)
        broker.start()
        assert "orders" not in run("topic", "ls", "-b", broker.bootstrap)
        broker.stop()
    finally:
        broker.destroy()
    start_fresh(broker.data)
    assert files_in(broker.data) == set(mine)
