"""``logeion run`` around real programs: crashes, hangs, what a death leaves in the cluster, and kills of the runner."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import time
from pathlib import Path

import pytest

import logeion
from logeion.actors.runtime import signals
from logeion.errors import GroupIdNotFoundError
from tests.harness.actors import Processes
from tests.harness.broker import Broker, running_broker
from tests.harness.command import READY_S, gone, run_logeion, title_of
from tests.harness.jobs import JobRunner, python, running_job
from tests.harness.polling import until
from tests.harness.ports import free_ports
from tests.harness.tools import AS_ON_A_MAC, marked, require_root

# Each first start dies in its own way. The second one finishes.
MORTAL = """
import ctypes, os, pathlib, resource, subprocess, sys, threading, time, logeion
mark = pathlib.Path(os.environ["LOGEION_STATE_DIR"], "mark")
if mark.exists():
    raise SystemExit(print(os.environ["LOGEION_INSTANCE"] + " is done"))
mark.touch()
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
match os.environ["LOGEION_INSTANCE"][-1]:
    case "0":
        ctypes.string_at(0)
    case "1":
        resource.setrlimit(resource.RLIMIT_AS, (2**30, 2**30))
        bytearray(2**31)
    case "2":
        hog = [sys.executable, "-c", "import time; held = b'x' * 200_000_000; time.sleep(3600)"]
        threading.Thread(target=subprocess.run, args=(hog,)).start()
    case "3":
        os.system('echo alive 0.1 > "$LOGEION_PROGRESS"')
    case "4":
        settings = {"auto_offset_reset": "earliest", "max_poll_interval_ms": 1000}
        consumer = logeion.Consumer("mortal", group_id="mortal", **settings)
        consumer.poll(None)
time.sleep(3600)
"""
# The handler hangs at its first call.
PROCESSOR = """
import pathlib, time, logeion
from logeion import streams
processor, mark = streams.Processor("hanging"), pathlib.Path("mark")
@processor.on(logeion.Topic("hanging"))
def handle(record, task):
    if not mark.exists():
        mark.touch()
        time.sleep(3600)
streams.run(processor)
"""
# No timeout comes to the test's help. With the file "slow", a start does not get as far as the group.
OURS = """
import os, sys, time, logeion
from logeion.client import instance
name, settings = os.environ["LOGEION_JOB"], {"session_timeout_ms": 1_800_000}
while os.path.exists("slow"):
    instance.Progress("start").alive()
    time.sleep(0.05)
if "consumer" in sys.argv:
    settings = {"group_protocol": "consumer"}
if "keep" in sys.argv:
    instance.keep_partitions(name)
with logeion.connect() as client, client.producer(transactional_id="tx", transaction_timeout_ms=900_000) as producer:
    producer.begin_transaction()
    producer.send(name, b"open")
    for record in client.consume(name, group=name, **settings):
        pass
"""
FOREIGN = """
import os, confluent_kafka
name, own = os.environ["LOGEION_JOB"], os.environ["LOGEION_INSTANCE"]
brokers = {"bootstrap.servers": os.environ["LOGEION_BOOTSTRAP"]}
producer = confluent_kafka.Producer(brokers | {"transactional.id": f"tx.{own}", "transaction.timeout.ms": 900_000})
producer.init_transactions()
producer.begin_transaction()
producer.produce(name, b"open")
producer.flush()
timeouts = {"session.timeout.ms": 1_800_000, "max.poll.interval.ms": 1_800_000, "heartbeat.interval.ms": 500}
consumer = confluent_kafka.Consumer(brokers | timeouts | {"group.id": name, "group.instance.id": own})
consumer.subscribe([name])
while True:
    consumer.poll(1)
"""
# A child, and a grandchild that has left its parent, its process group and its session.
FAMILY = ["sh", "-c", "sleep 3601 & (setsid sleep 3602 &); wait"]
DAEMON = "sleep 3601 & (setsid sleep 3602 & echo $! > orphan); wait"
# This grandchild has left only its parent.
ORPHAN = DAEMON.replace("setsid ", "")


def members(client: logeion.Client, group: str) -> dict[str | None, tuple[str, int]]:
    """By instance id: the member's id, and how many partitions it has."""
    with contextlib.suppress(GroupIdNotFoundError):
        return {
            member.instance_id: (member.member_id, len(member.partitions))
            for member in client.admin.group(group).members
        }
    return {}


def shared(client: logeion.Client, runner: JobRunner, *counts: int) -> dict[str | None, tuple[str, int]]:
    """The members of the job's group, once they have these numbers of partitions."""

    def found() -> object:
        now = members(client, runner.name)
        return sorted(count for _, count in now.values()) == sorted(counts) and now

    return until(found, 30, lambda: f"{members(client, runner.name)}\n{runner.log_tail()}")


def open_transactions(client: logeion.Client, name: str) -> list[str]:
    ids = [entry.transactional_id for entry in client.admin.transactions(states=["Ongoing"])]
    return [transactional_id for transactional_id in ids if transactional_id.startswith(f"tx.{name}.")]


@pytest.mark.release
def test_a_dead_worker_does_not_stay_dead(broker: Broker, client: logeion.Client, tmp_path: Path) -> None:
    client.admin.create_topic("mortal")
    with client.producer() as producer:
        producer.send("mortal", b"hang")
    with running_job(tmp_path, broker.bootstrap, "mortal", python(MORTAL), "-n5", "--max-memory=150MB") as runner:
        assert runner.wait() == 0, runner.log_tail()
        status = runner.status()
    assert status is not None and {(instance.state, instance.restarts) for instance in status.instances} == {
        ("finished", 1)
    }
    causes = ("SIGSEGV", "exited with 1", "more than --max-memory", "no progress for 0.1 s", "in group mortal")
    for cause, instance in zip(causes, status.instances, strict=True):
        assert cause in instance.last_error and f"mortal.here.{instance.number} is done" in runner.log.read_text()


@pytest.mark.second_tier
def test_a_processor_may_be_idle_but_its_handler_may_not_hang(
    broker: Broker, client: logeion.Client, tmp_path: Path
) -> None:
    client.admin.create_topic("hanging", partitions=1)
    with running_job(tmp_path, broker.bootstrap, "hanging", python(PROCESSOR), "--hung-after=4s") as runner:
        shared(client, runner, 1)
        time.sleep(5.5)  # nothing may happen
        assert runner.instance(0).restarts == 0, runner.log_tail()
        with client.producer() as producer:
            producer.send("hanging", b"hang")
        assert "no progress for 4 s" in runner.instance(0, restarts=1).last_error
        until(lambda: list(client.admin.group_offsets("hanging").values()) == [1], READY_S, runner.log_tail)


def test_a_runner_whose_instances_have_all_failed_fails(broker: Broker, tmp_path: Path) -> None:
    (tmp_path / "script").write_text("no program")
    (tmp_path / "script").chmod(0o755)
    with running_job(tmp_path, broker.bootstrap, "loop", ["./script"], "--max-restarts=2") as runner:
        assert runner.wait() == 1
    assert "instance 0: the process exited with 127, and is given up: it ended 3 times within 60 s" in runner.log_tail()
    assert "Exec format error" in runner.log.read_text()


@pytest.mark.second_tier
@pytest.mark.parametrize("name", ["classic", "foreign"])
def test_the_group_and_the_readers_do_not_wait_for_a_dead_instance(
    name: str, broker: Broker, client: logeion.Client, tmp_path: Path
) -> None:
    client.admin.create_topic(name, partitions=4)
    command = python(FOREIGN if name == "foreign" else OURS)
    with running_job(tmp_path, broker.bootstrap, name, command, "-n2", "--max-restarts=0") as runner:
        shared(client, runner, 2, 2)
        until(lambda: len(open_transactions(client, name)) == 2, 30)
        os.kill(runner.instance(0).pid, signal.SIGKILL)
        assert list(shared(client, runner, 4)) == [f"{name}.here.1"]
        assert open_transactions(client, name) == [f"tx.{name}.here.1"]
    assert members(client, name) == {} and open_transactions(client, name) == []


@pytest.mark.second_tier
@pytest.mark.parametrize("name", ["consumer", "keep"])
def test_a_successor_takes_the_dead_members_place_and_a_slow_one_loses_it_unless_it_keeps_state(
    name: str, broker: Broker, client: logeion.Client, tmp_path: Path
) -> None:
    client.admin.create_topic(name, partitions=2)
    with running_job(tmp_path, broker.bootstrap, name, python(OURS, name)) as runner:
        first = shared(client, runner, 2)
        os.kill(runner.instance(0).pid, signal.SIGKILL)
        until(lambda: shared(client, runner, 2) != first, 30)
        second = shared(client, runner, 2)
        (tmp_path / "slow").touch()
        os.kill(runner.instance(0, restarts=1).pid, signal.SIGKILL)
        if name == "keep":
            runner.instance(0, "running", restarts=2)
            assert members(client, name) == second
        else:
            until(lambda: not members(client, name), 30)
        assert runner.instance(0, restarts=2).restarts == 2


@pytest.mark.second_tier
def test_two_members_of_one_program_have_two_ids_and_a_closed_one_leaves(
    broker: Broker, client: logeion.Client, tmp_path: Path
) -> None:
    program = """
import os, logeion
child = os.fork()
with logeion.Consumer("twins", group_id="twins", session_timeout_ms=1_800_000) as consumer:
    while child or not os.path.exists("close"):
        consumer.poll(0.05)
"""
    client.admin.create_topic("twins", partitions=2)
    with running_job(tmp_path, broker.bootstrap, "twins", python(program)) as runner:
        assert set(shared(client, runner, 1, 1)) == {"twins.here.0", "twins.here.0-2"}
        (tmp_path / "close").touch()
        shared(client, runner, 2)
        assert runner.instance(0).restarts == 0


def family(runner: JobRunner, restarts: int = 0) -> dict[int, str]:
    """The processes of the one instance."""
    runner.instance(0, restarts=restarts)

    def whole() -> object:
        found = {pid: title for pid, title in runner.processes().items() if title.startswith(("sh ", "sleep "))}
        # A fourth process is the subshell that has started the second sleep, and that subshell ends soon.
        return len(found) == 3 and {"sleep 3601", "sleep 3602"} <= set(found.values()) and found

    return until(whole, READY_S, runner.processes)


@pytest.mark.second_tier
def test_no_process_outlives_a_killed_actor_and_the_instance_outlives_the_agent(broker: Broker, tmp_path: Path) -> None:
    with running_job(tmp_path, broker.bootstrap, "actors", FAMILY) as runner:
        before, agent = family(runner), runner.actor("agent")
        os.kill(agent, signal.SIGKILL)
        until(lambda: runner.actor("agent") != agent, READY_S)
        runner.instance(0, "running")
        assert family(runner) == before
        for restarts, victim in enumerate(("program", "keeper 0", "supervisor", "admin"), 1):
            os.kill(runner.instance(0).pid if victim == "program" else runner.actor(victim), signal.SIGKILL)
            runner.instance(0, restarts=restarts)
            gone(before, 0)
            before = family(runner, restarts)
        second = run_logeion(
            "run", "--name=actors", "--host=here", f"--state-dir={tmp_path}/state", "-b", broker.bootstrap, "true"
        )
        assert second.returncode == 1 and "is in use" in second.stderr and "--state-dir" in second.stderr


def orphan(runner: JobRunner, restarts: int = 0) -> dict[int, str]:
    """The process that DAEMON or ORPHAN has left, with its title. On a Mac that process is not below the runner."""
    runner.instance(0, restarts=restarts)
    told = runner.folder / "orphan"
    pid = int(until(lambda: told.exists() and told.read_text(), READY_S, runner.log_tail))
    told.unlink()
    until(lambda: title_of(pid) == "sleep 3602", READY_S, "the orphan")
    runner.below(pid, Processes())
    return {pid: "sleep 3602"}


@pytest.mark.release
def test_the_process_group_ends_with_its_instance_on_a_mac(broker: Broker, tmp_path: Path) -> None:
    with running_job(tmp_path, broker.bootstrap, "mac", ["sh", "-c", ORPHAN], environment=AS_ON_A_MAC) as runner:
        before = orphan(runner)
        for restarts, victim in enumerate(("program", "keeper 0", "supervisor", "admin"), 1):
            os.kill(runner.instance(0).pid if victim == "program" else runner.actor(victim), signal.SIGKILL)
            before, old = orphan(runner, restarts), before
            gone(old)


@pytest.mark.second_tier
@pytest.mark.parametrize(
    "victims",
    marked(
        pytest.mark.release, ["command", "all", "command on a Mac", "all on a Mac"], but=["all", "command on a Mac"]
    ),
)
def test_the_process_group_ends_with_a_killed_runner(victims: str, broker: Broker, tmp_path: Path) -> None:
    # A daemon ends too, if a Keeper is left that has adopted it.
    script = DAEMON if victims == "command" else ORPHAN
    environment = AS_ON_A_MAC if "Mac" in victims else {}
    with running_job(tmp_path, broker.bootstrap, "killed", ["sh", "-c", script], environment=environment) as runner:
        orphan(runner)
        own = [pid for pid, title in runner.processes().items() if title.startswith("logeion[")]
        pids = [runner.pid, *own] if "all" in victims else [runner.pid]
        signals.send_signal(pids, signal.SIGSTOP)
        signals.send_signal(pids, signal.SIGKILL)
        assert runner.wait() == -signal.SIGKILL


@pytest.mark.second_tier
def test_a_process_that_may_not_be_killed_does_not_save_the_others() -> None:
    require_root()
    program = """
import os, subprocess
from logeion.actors.runtime.process import processes
def start(**more):
    return subprocess.Popen(["sh", "-c", "read end"], stdin=subprocess.PIPE, **more)
processes.END_S = 0.1
under_sudo, plain = start(), start(user=65534)
os.setuid(65534)
processes.kill_descendants()
plain.wait()
print(under_sudo.poll())
under_sudo.communicate()
"""
    assert subprocess.check_output(python(program), text=True, timeout=READY_S).split() == ["None"]


@pytest.mark.second_tier
def test_a_stop_gives_the_children_of_a_script_their_time_and_kills_after_its_limit(
    broker: Broker, tmp_path: Path
) -> None:
    child = "trap 'sleep 0.2; touch ended' TERM; touch began; while :; do sleep 0.1; done"
    with running_job(
        tmp_path, broker.bootstrap, "stop", ["sh", "-c", 'sh -c "$0" & wait', child], "--stop-timeout=3s"
    ) as runner:
        until((tmp_path / "began").exists, READY_S)
    assert (tmp_path / "ended").exists() and "has not ended within 3 s" in runner.log.read_text()


@pytest.mark.second_tier
def test_an_end_is_final_also_without_an_agent_or_a_note(broker: Broker, tmp_path: Path) -> None:
    command = ["sh", "-c", 'echo began; until test -e "$LOGEION_INSTANCE"; do sleep 0.05; done']
    with running_job(tmp_path, broker.bootstrap, "final", command, "-n2") as runner:
        runner.instance(0), runner.instance(1)
        agent, keeper = runner.actor("agent"), runner.actor("keeper 0")
        os.kill(agent, signal.SIGSTOP)
        (tmp_path / "final.here.0").touch()
        until(lambda: keeper not in runner.processes(), READY_S)
        os.kill(agent, signal.SIGKILL)
        runner.instance(0, "finished")
        # Folders in the place of the new files fail each write, as a full disk does.
        for name in ("run/.note-1", ".status.json"):
            until(lambda name=name: os.system(f"mkdir {tmp_path}/state/final.here/{name}") == 0, READY_S)
        (tmp_path / "final.here.1").touch()
        assert runner.wait() == 1 and "cannot be written" in runner.log_tail()
    assert runner.log.read_text().count("began") == 2


@pytest.mark.second_tier
def test_a_member_waits_for_a_predecessor_that_nobody_has_released(
    broker: Broker,
    client: logeion.Client,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    client.admin.create_topic("held", partitions=1)
    with client.consume("held", group="held", group_protocol="consumer", group_instance_id="held.here.0") as first:
        until(lambda: first.poll(0.05) or first.assignment, 30)
        monkeypatch.setenv("LOGEION_INSTANCE", "held.here.0")
        second = client.consume("held", group="held", group_protocol="consumer")
        until(lambda: second.poll(0.05) or "waits for its predecessor" in caplog.text, 30)
    with second:
        until(lambda: second.poll(0.05) or second.assignment, 30)


@pytest.mark.release
def test_no_instance_starts_while_the_cluster_is_down(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    with running_job(tmp_path, f"127.0.0.1:{port}", "early", ["sleep", "3600"]) as runner:
        until(lambda: "cannot read commands: cannot connect" in runner.log.read_text(), READY_S, runner.log_tail)
        assert "has started" not in runner.log.read_text()
        with running_broker(tmp_path / "broker", "--port", str(port)):
            pid = runner.instance(0).pid
        os.kill(pid, signal.SIGKILL)
        until(lambda: "cannot find members" in runner.log.read_text(), READY_S, runner.log_tail)
        time.sleep(1)  # nothing may happen
        assert runner.log.read_text().count("has started") == 1
        with running_broker(tmp_path / "broker", "--port", str(port)):
            runner.instance(0, restarts=1)
            assert runner.stop() == 0
