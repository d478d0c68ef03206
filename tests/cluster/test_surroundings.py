"""What is around a node, and not of it: who reads what it prints, the terminal, the disk, the directory's owner."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka import Producer

from logeion.actors.launch.ports import Ports
from tests.harness.broker import Broker, running_broker
from tests.harness.command import READY_S, STOP_S, Command, gone, run_logeion
from tests.harness.polling import until
from tests.harness.tools import require_root, require_tool
from tests.soak.fuzz_live import settle_topic

pytestmark = [pytest.mark.second_tier, pytest.mark.new_interpreter]


class Piped(Broker):
    """A broker that prints into a pipe with a name, so that a reader may go and another one come."""

    def start(self) -> None:
        self.pipe = self.data.parent / "pipe"
        os.mkfifo(self.pipe)
        self.reader = os.open(self.pipe, os.O_RDONLY | os.O_NONBLOCK)
        with open(self.pipe, "wb") as log:
            super().start(stdout=log)

    def read(self) -> bytes:
        """What has been printed since."""
        try:
            return os.read(self.reader, 1 << 20)
        except BlockingIOError:
            return b""


@pytest.fixture(params=[(), pytest.param(("-n", "2"), marks=pytest.mark.release)], ids=["one", "two"])
def piped(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Piped]:
    broker = Piped(tmp_path, *request.param)
    try:
        broker.start()
        yield broker
    finally:
        if broker.process is not None and broker.process.poll() is None:
            broker.stop()


def test_a_node_outlives_who_reads_its_output_and_its_log_goes_on_with_the_next(piped: Piped) -> None:
    """``logeion up 2>&1 | tee log``, and tee is killed; or the journal is restarted."""
    assert piped.process is not None
    os.close(piped.reader)
    for _ in range(2):
        killed = piped.pid_of("logeion[1] gateway")
        os.kill(killed, 9)
        until(lambda killed=killed: killed not in piped.pids("] gateway") and piped.serves(), 30.0, "another gateway")
    assert piped.process.poll() is None
    piped.reader = os.open(piped.pipe, os.O_RDONLY | os.O_NONBLOCK)
    os.kill(piped.pid_of("logeion[1] gateway"), 9)
    said = b""
    while b"actor exited actor=gateway/1" not in said:
        said += until(piped.read, 30.0, "the log goes on")
    assert piped.stop() == 0
    os.close(piped.reader)


def test_a_node_does_not_wait_for_a_reader_that_does_not_read(piped: Piped) -> None:
    """A terminal held by Ctrl-S, or a pager."""
    filler = os.open(piped.pipe, os.O_WRONLY | os.O_NONBLOCK)
    try:
        while True:
            os.write(filler, b"x")
    except BlockingIOError:
        os.close(filler)
    os.kill(piped.pid_of("logeion[1] gateway"), 9)
    until(piped.serves, 30.0, "another gateway")
    before = piped.processes()
    piped.process.terminate()  # type: ignore[union-attr]
    assert piped.process.wait(STOP_S) == 0  # type: ignore[union-attr]
    gone(before)
    os.close(piped.reader)


@pytest.mark.parametrize("streams", [">&- 2>&-", ">/dev/full 2>&1"])
def test_a_node_runs_without_streams(tmp_path: Path, streams: str) -> None:
    broker = Broker(tmp_path)
    broker.launch(["bash", "-c", f'exec "$@" <&- {streams}', "bash", *broker.build_up_command()])
    try:
        broker.must_get_ready()
        assert broker.serves()
    finally:
        assert broker.stop() == 0


class SlowDisk(Broker):
    """A broker whose syncs wait while the gate is there and closed."""

    def start(self) -> None:
        self.gate = self.data.parent / "gate"
        self.program = [sys.executable, "-m", "tests.harness.slow_disk", str(self.gate)]
        super().start()


@pytest.mark.parametrize("flush", [pytest.param("ack", marks=pytest.mark.release), "os"])
def test_a_stop_waits_for_a_busy_disk_and_is_clean(tmp_path: Path, flush: str) -> None:
    broker = SlowDisk(tmp_path)
    broker.start()
    try:
        settle_topic(broker.bootstrap, "orders", 1, logeion_flush=flush)
        producer = Producer({"bootstrap.servers": broker.bootstrap, "acks": "all"})
        producer.produce("orders", b"x" * 1000)
        assert producer.flush(30) == 0
        os.mkfifo(broker.gate)
        os.kill(broker.pid, signal.SIGTERM)
        # Only the gate lets it end; by then a process that does nothing would have been killed.
        until(lambda: "the stop waits for actor=worker/1.1" in broker.log_tail(), 20.0, "it waits for the disk")
        opened = os.open(broker.gate, os.O_RDWR)
        assert broker.process is not None and broker.process.wait(STOP_S) == 0
        os.close(opened)
        assert "signal=" not in broker.log_tail() and "killed" not in broker.log_tail()
        assert (broker.data / "clean-shutdown").exists()
    finally:
        broker.stop()


def test_a_process_hears_a_sigterm_that_the_kernel_hands_to_another_thread(tmp_path: Path) -> None:
    with running_broker(tmp_path) as broker:
        pid = broker.pid_of("controller")
        # Linux prefers the thread whose id the sender names.
        os.kill(next(int(task) for task in os.listdir(f"/proc/{pid}/task") if int(task) != pid), signal.SIGTERM)
        until(lambda: f"pid={pid} status=0" in broker.log_tail(), 20.0, "the Controller has stopped cleanly")


def test_a_second_signal_ends_a_stop_that_waits_for_the_disk(tmp_path: Path) -> None:
    broker = SlowDisk(tmp_path)
    broker.start()
    try:
        os.mkfifo(broker.gate)
        before = broker.processes()
        os.kill(broker.pid, signal.SIGTERM)
        until(lambda: "the stop waits for" in broker.log_tail(), 20.0, "it waits for the disk")
        os.kill(broker.pid, signal.SIGTERM)
        assert broker.process is not None and broker.process.wait(STOP_S) == 0
        gone(before)
    finally:
        broker.stop()


@pytest.fixture(scope="module")
def left(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """What a node left that was stopped in order."""
    with running_broker(tmp_path_factory.mktemp("left")) as broker:
        settle_topic(broker.bootstrap, "orders", 1)
        return broker.data


METADATA = "__cluster_metadata-0"


@pytest.mark.parametrize(
    ("name", "content", "words"),
    [
        ("meta.properties", b"garbage", ["is damaged", "try: restore", "directory.id="]),
        ("meta.properties", b"\xff\xfe\x00", ["is not text", "directory.id="]),
        ("meta.properties", None, ["is missing", "directory.id="]),
        (f"{METADATA}/quorum-state", b"garbage", ["it is not guessed", "try: restore that file from a backup"]),
        (f"{METADATA}/{0:020d}.log", bytes(100), ["damaged", "try: restore that file from a backup"]),
        (f"{METADATA}/partition.metadata", b"?", ["not a partition.metadata file", "try: restore that file"]),
        ("run", b"", ["File exists", "try: move that file"]),
    ],
)
def test_a_damaged_file_ends_the_start_with_one_error(
    left: Path, tmp_path: Path, name: str, content: bytes | None, words: list[str]
) -> None:
    data = tmp_path / "data"
    shutil.copytree(left, data)
    path = data / name
    if path.is_dir():
        path.rmdir()
    path.unlink(missing_ok=True)
    if content is not None:
        path.write_bytes(content)
    done = up(data)
    assert done.returncode == 1 and "Traceback" not in done.stderr, done.stderr
    assert done.stderr.count("actor exited") <= 2, "it is not tried again and again"
    said, hint = done.stderr.splitlines()[-2:]
    assert said.startswith("logeion: ") and str(path) in said and hint.startswith("try: ")
    for word in words:
        assert word in f"{said}\n{hint}"


def test_the_lines_that_are_named_for_a_lost_identity_are_the_right_ones(left: Path, tmp_path: Path) -> None:
    data = tmp_path / "it's data"
    shutil.copytree(left, data)
    (data / "meta.properties").unlink()
    _, _, command = up(data).stderr.strip().partition("says: ")
    subprocess.run(["bash", "-c", command], check=True)
    assert (data / "meta.properties").read_bytes() == (left / "meta.properties").read_bytes()


def up(data: Path, *flags: str) -> subprocess.CompletedProcess[str]:
    """One that is to fail."""
    return run_logeion("up", "--port", "0", "--admin-port", "0", "--data", str(data), *flags, timeout=30)


@pytest.mark.parametrize("flags", [(), ("-n", "2")], ids=["one", "two"])
def test_fresh_erases_nothing_if_the_start_fails(left: Path, tmp_path: Path, flags: tuple[str, ...]) -> None:
    data = tmp_path / "data"
    shutil.copytree(left, data)
    kept = sorted(path.relative_to(data) for path in data.rglob("*.log"))
    with socket.create_server(("127.0.0.1", 0)) as server:
        done = up(data, *flags, "--fresh", "--port", str(server.getsockname()[1]))
    assert done.returncode == 1 and "--port" in done.stderr, done.stderr
    assert kept and sorted(path.relative_to(data) for path in data.rglob("*.log")) == kept
    assert (data / "meta.properties").exists()


def test_a_ready_file_that_cannot_be_written_is_refused_at_once(tmp_path: Path) -> None:
    done = up(tmp_path / "data", "--ready-file", str(tmp_path / "nowhere" / "ready"))
    assert done.returncode == 1 and "--ready-file" in done.stderr and "nowhere: No such file" in done.stderr


def test_a_node_that_waits_for_its_voters_stops_without_a_word_of_errors(tmp_path: Path) -> None:
    (tmp_path / "secret").touch(0o600)
    (tmp_path / "secret").write_text("a secret that is long enough")
    ports = Ports()
    voters = [f"{node}@127.0.0.1:{ports.reserve_any_port('127.0.0.1', '')}" for node in (1, 2, 3)]
    (tmp_path / "node.toml").write_text(
        f'[node]\nid = 1\ndata_dir = "{tmp_path}/data"\n[listeners]\nport = 0\n[http]\nport = 0\n'
        f'[cluster]\nvoters = {json.dumps(voters)}\nsecret_file = "{tmp_path}/secret"\n'
    )
    node = Command(tmp_path)
    node.launch(node.build_serve_command(tmp_path / "node.toml"))
    try:
        until(lambda: "controller serves" in node.log.read_text(), READY_S, "it waits for its voters")
        assert node.stop() == 0
    finally:
        node.destroy()
    said = node.log.read_text()
    assert "Traceback" not in said and "CRITICAL" not in said and "status=70" not in said, said


def test_a_node_takes_any_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Relative, through a link, longer than the address of a unix socket, with everything that a name may have."""
    real = tmp_path / ("x" * 120) / 'it\'s "dätä" 日本\n%s {0} $HOME'
    real.mkdir(parents=True)
    (tmp_path / "link").symlink_to(real)
    monkeypatch.chdir(tmp_path)
    with running_broker(Path("link") / "deeper") as broker:
        settle_topic(broker.bootstrap, "orders", 1)
        producer = Producer({"bootstrap.servers": broker.bootstrap})
        producer.produce("orders", b"x")
        assert producer.flush(30) == 0
        assert broker.serves()
        assert broker.stop() == 0
    assert (real / "deeper" / "data" / "orders-0").is_dir()
    assert "Traceback" not in broker.log_tail()


def test_nohup_keeps_a_node_when_its_terminal_ends(tmp_path: Path) -> None:
    broker = Broker(tmp_path)
    old = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        broker.start()
    finally:
        signal.signal(signal.SIGHUP, old)
    try:
        os.kill(broker.pid, signal.SIGHUP)
        killed = broker.pid_of("logeion[1] gateway")
        os.kill(killed, signal.SIGKILL)
        # The command still sees to its tree.
        until(lambda: killed not in broker.pids("] gateway") and broker.serves(), 30.0, "it lives and serves")
    finally:
        assert broker.stop() == 0


def test_a_node_starts_on_a_disk_that_is_full(tmp_path: Path) -> None:
    """Otherwise nobody could delete anything there."""
    require_root()
    mount, umount = require_tool("mount", "apt-get install mount"), require_tool("umount", "apt-get install mount")
    place = tmp_path / "disk"
    place.mkdir()
    done = subprocess.run([mount, "-t", "tmpfs", "-o", "size=3m", "logeion-test", str(place)], capture_output=True)
    if done.returncode:
        pytest.skip(f"cannot mount a tmpfs here: {done.stderr.decode().strip()}")
    broker = Broker(tmp_path)
    broker.data = place / "data"
    try:
        broker.start()
        settle_topic(broker.bootstrap, "orders", 1)
        assert broker.stop() == 0
        with contextlib.suppress(OSError), (place / "filler").open("wb", buffering=0) as filler:
            while filler.write(bytes(4096)):
                pass
        broker.start()
        assert broker.serves()
        assert "Traceback" not in broker.log_tail(200)
        assert broker.stop() == 0
    finally:
        broker.stop()
        subprocess.run([umount, "-l", str(place)], check=True)


@pytest.fixture(scope="module")
def left_by_two(tmp_path_factory: pytest.TempPathFactory) -> Path:
    with running_broker(tmp_path_factory.mktemp("two"), "-n", "2") as broker:
        return broker.data


@pytest.mark.parametrize(
    ("name", "words"),
    [
        ("nodes.json", ["nodes.json: JSON is malformed", "try: restore this file"]),
        ("cluster.secret", ["holds 1 bytes", "try: remove"]),
        pytest.param(
            "node-1/meta.properties",
            ["node 1 did not start: ", "is damaged", "directory.id="],
            marks=pytest.mark.release,
        ),
        # This one has no vote, and no copy of the metadata log.
        ("node-2/meta.properties", ["node 2 did not start: ", "is damaged", "from a backup"]),
        pytest.param(
            f"node-1/{METADATA}/partition.metadata",
            ["node 1 did not start: ", "try: restore that file"],
            marks=pytest.mark.release,
        ),
    ],
)
def test_one_damaged_node_of_several_is_named_with_its_file(
    left_by_two: Path, tmp_path: Path, name: str, words: list[str]
) -> None:
    data = tmp_path / "data"
    shutil.copytree(left_by_two, data)
    (data / name).write_bytes(b"x")
    done = up(data, "-n", "2")
    assert done.returncode == 1 and "Traceback" not in done.stderr, done.stderr
    for word in [str(data / name), *words]:
        assert word in "\n".join(done.stderr.splitlines()[-2:])


@pytest.mark.parametrize("flags", [(), pytest.param(("-n", "2"), marks=pytest.mark.release)], ids=["one", "two"])
def test_a_node_whose_directory_is_deleted_says_so_and_ends(tmp_path: Path, flags: tuple[str, ...]) -> None:
    """Else it would acknowledge records that nobody will find."""
    with running_broker(tmp_path, *flags) as broker:
        before = broker.processes()
        shutil.rmtree(broker.data, ignore_errors=True)
        assert broker.process is not None and broker.process.wait(STOP_S) == 1
        gone(before)
        assert f"logeion: {broker.data} was removed or moved while the node ran\ntry: " in broker.log_tail()
        assert "Traceback" not in broker.log_tail(200)


def test_the_command_ends_if_it_finds_two_ended_nodes_at_once(tmp_path: Path) -> None:
    with running_broker(tmp_path, "-n", "2") as broker:
        nodes = {pid: title for pid, title in broker.processes().items() if title.endswith("] command")}
        assert len(nodes) == 2
        broker.send_signal(signal.SIGSTOP)
        try:
            shutil.rmtree(broker.data, ignore_errors=True)
            gone(nodes, STOP_S)
        finally:
            broker.send_signal(signal.SIGCONT)
        assert broker.wait() == 1
