"""The broker of a test, beside pytest: its calls, and that nothing of it outlives the test's process."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest
from kafka import KafkaConsumer

import logeion.testing
from logeion.host import is_process_suspended, running_pids
from logeion.log.formats.names import CLEAN_SHUTDOWN
from logeion.testing import Broker, Cluster, TopicFactory, running
from tests.harness.command import run_logeion
from tests.harness.polling import until

pytestmark = [pytest.mark.second_tier, pytest.mark.new_interpreter]

LIMIT_S = 30.0


def left(folder: str) -> list[int]:
    """Processes that name the folder in their command or their environment."""
    found = []
    for process in psutil.process_iter(["cmdline", "pid"]):
        try:
            if any(folder in part for part in process.cmdline()) or f"{folder}/" in str(process.open_files()):
                found.append(process.pid)
        except psutil.NoSuchProcess, psutil.AccessDenied:
            continue
    return found


def test_records_groups_and_offsets_are_told_in_plain_calls(
    logeion_broker: Broker, logeion_topic: TopicFactory
) -> None:
    topic = logeion_topic(partitions=2, configs={"retention.ms": "1000000"})
    told = logeion_broker.produce(topic, "v", "k", headers=[("h", b"1")], partition=1)
    assert (told.topic, told.partition, told.offset) == (topic, 1, 0)
    (record,) = logeion_broker.records(topic)
    assert (record.partition, record.offset, record.key, record.value) == (1, 0, b"k", b"v")
    assert record.headers == [("h", b"1")]
    assert logeion_broker.assert_produced(topic, key="k", value=b"v") == [record]
    assert logeion_broker.offset("readers", topic, 1) is None
    consumer = KafkaConsumer(
        topic,
        group_id=f"readers-{topic}",
        bootstrap_servers=logeion_broker.bootstrap,
        auto_offset_reset="earliest",
    )
    assert next(consumer).value == b"v"
    group = logeion_broker.wait_for_group(f"readers-{topic}")
    assert sorted(group.members[0].partitions) == [(topic, 0), (topic, 1)]
    consumer.commit()
    consumer.close()
    assert logeion_broker.offset(f"readers-{topic}", topic, 1) == 1


def test_what_was_not_produced_is_an_assertion_error_that_shows_what_is_there(
    logeion_broker: Broker, logeion_topic: TopicFactory
) -> None:
    topic = logeion_topic()
    logeion_broker.produce(topic, "other")
    with pytest.raises(AssertionError, match="b'other'"):
        logeion_broker.assert_produced(topic, value="wanted", timeout_s=0.05)
    with pytest.raises(AssertionError, match="group 'nobody'"):
        logeion_broker.wait_for_group("nobody", timeout_s=0.05)


def test_a_broker_for_unittest_leaves_no_file_and_no_process() -> None:
    with logeion.testing.broker({"topics.partitions": "3"}) as broker:
        folder = broker.folder
        topic = broker.topic(-1)
        assert {broker.produce(topic, partition=at).partition for at in range(3)} == {0, 1, 2}
        assert left(str(folder))
    assert not folder.exists()
    assert left(str(folder)) == []


@pytest.mark.parametrize("kind", [Broker, Cluster])
def test_a_stop_lets_the_logs_close(kind, tmp_path, monkeypatch):
    monkeypatch.setattr(running, "STOP_S", LIMIT_S)
    started = kind(tmp_path)
    started.start()
    try:
        started.produce(started.topic(name="orders", replication_factor=1), "teapot")
        (log,) = tmp_path.rglob("orders-0")
        assert not (log / CLEAN_SHUTDOWN).exists()
    finally:
        started.stop()
    assert (log / CLEAN_SHUTDOWN).exists()


@pytest.mark.parametrize("nodes", [1, 3])
def test_a_signal_together_with_the_end_of_the_pipe_lets_the_logs_close(nodes, tmp_path):
    cluster = Cluster(tmp_path, nodes=nodes)
    cluster.start()
    try:
        cluster.produce(cluster.topic(name="orders", replication_factor=1), "teapot")
        (log,) = tmp_path.rglob("orders-0")
        command = cluster._launcher.process
        command.send_signal(signal.SIGSTOP)
        until(lambda: is_process_suspended(command.pid), LIMIT_S)
        command.terminate()
        os.close(cluster._tie)
        cluster._tie = -1
        command.send_signal(signal.SIGCONT)
        assert command.wait(LIMIT_S) == 0
        assert (log / CLEAN_SHUTDOWN).exists()
    finally:
        cluster.stop()


def test_a_restart_of_the_only_node_lets_the_logs_close(tmp_path, monkeypatch):
    monkeypatch.setattr(running, "STOP_S", LIMIT_S)
    cluster = Cluster(tmp_path, nodes=1)
    cluster.start()
    try:
        cluster.produce(cluster.topic(name="orders"), "teapot")
        (log,) = tmp_path.rglob("orders-0")
        launch, closed = cluster._launch_server_process, []

        def look_and_launch(*arguments):
            closed.append((log / CLEAN_SHUTDOWN).exists())
            launch(*arguments)

        monkeypatch.setattr(cluster, "_launch_server_process", look_and_launch)
        cluster.restart(1)
        assert closed == [True]
    finally:
        cluster.stop()


def test_a_stop_that_has_to_kill_returns_when_the_children_have_ended_too(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(running, "STOP_S", 0.2)
    broker = Broker(tmp_path)
    # In place of ``logeion up``: a process that does not shut down, with a child that outlives it.
    script = "trap '' TERM; sleep 60 & echo $!; wait"
    with subprocess.Popen(["sh", "-c", script], stdout=subprocess.PIPE) as broker._launcher.process:
        child = int(broker._launcher.process.stdout.readline())
        broker.stop()
    for pid in (alive := running_pids({child})):
        os.kill(pid, signal.SIGKILL)
    assert not alive


def test_a_broker_that_cannot_start_says_why() -> None:
    with pytest.raises(logeion.testing.BrokerError, match="partitons"):
        with logeion.testing.broker({"topics.partitons": "3"}):
            pass


def test_a_killed_test_takes_broker_and_proxy_along(tmp_path: Path) -> None:
    program = (
        "import sys, time, pathlib, logeion.testing\n"
        "broker = logeion.testing.Broker(pathlib.Path(sys.argv[1]))\n"
        "broker.start()\n"
        "print(broker.bootstrap, flush=True)\n"
        "time.sleep(60)\n"
    )
    folder = tmp_path / "broker"
    test = subprocess.Popen([sys.executable, "-c", program, str(folder)], stdout=subprocess.PIPE, text=True)
    assert test.stdout is not None
    with test.stdout as out:
        assert out.readline().startswith("127.0.0.1:")
    below = [child.pid for child in psutil.Process(test.pid).children(recursive=True)]
    assert len(below) > 4
    os.kill(test.pid, signal.SIGKILL)
    test.wait()
    until(lambda: not any(map(psutil.pid_exists, below)), LIMIT_S, lambda: list(filter(psutil.pid_exists, below)))


def test_up_refuses_a_descriptor_that_it_was_not_given(tmp_path: Path) -> None:
    done = run_logeion("up", "--data", str(tmp_path / "data"), "--tied-to-fd", "900", timeout=30)
    assert done.returncode == 1
    assert "descriptor 900 is not open" in done.stderr
