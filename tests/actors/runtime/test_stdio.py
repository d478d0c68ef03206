"""Standard output and standard error of a node: whoever reads them, or does not, the node goes on."""

from __future__ import annotations

import fcntl
import json
import os
import pty
import random
import socket
import subprocess
import sys
import termios
import time
import tty
from pathlib import Path

import pytest

from logeion.actors.runtime.output import journald, stdio
from logeion.actors.runtime.output.stdio import Outlet, write_with_timeout
from logeion.host import linux, portable
from tests.harness.polling import until

LINE = b"x" * 99 + b"\n"


def taken(reading: int) -> bytes:
    """All that lies in it now."""
    os.set_blocking(reading, False)
    data = b""
    while True:
        try:
            more = os.read(reading, 1 << 20)
        except BlockingIOError:
            return data
        if not more:
            return data
        data += more


def unread(reading: int) -> int:
    return int.from_bytes(fcntl.ioctl(reading, termios.FIONREAD, bytes(4)), sys.byteorder)


def pipe() -> tuple[int, int]:
    return os.pipe()


def sockets() -> tuple[int, int]:
    ours, theirs = socket.socketpair()
    return ours.detach(), theirs.detach()


def terminal() -> tuple[int, int]:
    ours, theirs = pty.openpty()
    tty.setraw(theirs)
    return ours, theirs


@pytest.fixture(params=[linux, portable], ids=["linux", "portable"])
def twin(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Write by one of the twins."""
    monkeypatch.setattr(stdio, "write_nonblocking", request.param.write_nonblocking)


@pytest.mark.second_tier
@pytest.mark.usefixtures("twin")
@pytest.mark.parametrize("kind", [pipe, sockets, terminal])
def test_a_reader_that_takes_nothing_costs_lines_but_no_time_and_hears_of_them_later(kind: object) -> None:
    reading, writing = kind()  # type: ignore[operator]
    outlet = Outlet(writing)
    flags = fcntl.fcntl(writing, fcntl.F_GETFL)
    for number in range(20_000):  # a wait for each line would take half an hour
        assert outlet.write(LINE) == len(LINE)
        if number == 50:
            # A thread of the kernel hands a terminal's first 4 KB to its reader. If it ran late, room would come back.
            until(lambda: unread(reading) >= 4095, 30, "the first lines at the reader")
    before = taken(reading)
    assert LINE * (len(before) // 100) == before[: len(before) // 100 * 100]
    lost = 20_000 - len(before) // 100
    assert lost > 0
    outlet.write(b"after\n")
    outlet.write(b"and so on\n")
    after = taken(reading)
    # The line that was cut short is ended first.
    assert after.startswith(b"\n") == bool(len(before) % 100)
    told = f"{lost} lines are missing here: the output could not be written\n"
    assert after.decode().lstrip("\n") == told + "after\nand so on\n"
    # The shell and its other jobs have the same open file.
    assert fcntl.fcntl(writing, fcntl.F_GETFL) == flags
    os.close(reading)
    os.close(writing)


@pytest.mark.usefixtures("twin")
@pytest.mark.parametrize("kind", [pipe, sockets, terminal])
def test_a_reader_that_has_gone_is_no_error(kind: object) -> None:
    reading, writing = kind()  # type: ignore[operator]
    outlet = Outlet(writing)
    os.close(reading)
    for _ in range(100):
        assert outlet.write(LINE) == len(LINE)
    os.close(writing)
    assert outlet.write(LINE) == len(LINE), "nor is a closed descriptor"


def test_a_full_disk_is_no_error() -> None:
    full = os.open("/dev/full", os.O_WRONLY)
    assert Outlet(full).write(LINE) == len(LINE)
    os.close(full)


@pytest.mark.usefixtures("twin")
def test_a_slow_reader_gets_everything_in_order(monkeypatch: pytest.MonkeyPatch) -> None:
    """Slow, but always there within the time that is given to it."""
    monkeypatch.setattr(stdio, "PATIENCE_S", 60.0)
    reading, writing = os.pipe()
    wanted = b"".join(b"%d %s\n" % (number, b"y" * random.Random(number).randrange(3000)) for number in range(300))
    child = os.fork()
    if not child:
        os.close(reading)
        outlet = Outlet(writing)
        for line in wanted.splitlines(keepends=True):
            outlet.write(line)
        os._exit(0)
    os.close(writing)
    data = b""
    while more := os.read(reading, 5000):
        data += more
        time.sleep(0.0005)
    os.waitpid(child, 0)
    os.close(reading)
    assert data == wanted


def test_another_users_pipe_is_not_waited_for_either() -> None:
    """After sudo or su, or in a container: it cannot be opened anew."""
    reading, writing = os.pipe()
    written = 0
    while True:
        try:
            written += linux.write_by_splice(writing, LINE)
        except BlockingIOError:
            break
    assert taken(reading) == LINE * (written // 100)
    assert linux.write_by_splice(writing, LINE) == 100 and taken(reading) == LINE
    os.close(reading)
    with pytest.raises(BrokenPipeError):
        linux.write_by_splice(writing, LINE)
    assert write_with_timeout(writing, LINE, 0.0) == 0
    os.close(writing)


def test_a_journal_that_restarts_gets_the_lines_after_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """systemd says by JOURNAL_STREAM that a descriptor leads there."""
    monkeypatch.setattr(journald, "PLACE", str(tmp_path / "stdout"))
    monkeypatch.setattr(journald, "AGAIN_S", 0.0)
    ours, theirs = socket.socketpair()
    found = os.fstat(ours.fileno())
    monkeypatch.setenv("JOURNAL_STREAM", f"{found.st_dev}:{found.st_ino}")
    outlet = Outlet(ours.fileno())
    outlet.write(b"one\n")
    assert theirs.recv(100) == b"one\n"
    theirs.close()
    outlet.write(b"lost\n")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(tmp_path / "stdout"))
        listener.listen()
        for line in (b"two\n", b"three\n"):
            outlet.write(line)
        accepted, _ = listener.accept()
        with accepted:
            said = accepted.recv(1000).decode()
            assert said == journald.GREETING.decode() + stdio.format_dropped_notice(1) + "\ntwo\nthree\n"
            listener.settimeout(0.0)
            with pytest.raises(BlockingIOError):
                listener.accept()
    ours.close()


def test_another_socket_is_not_taken_for_the_journal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("JOURNAL_STREAM", "1:1")
    ours, theirs = socket.socketpair()
    with ours, theirs:
        assert journald.Journal.from_descriptor(ours.fileno()) is None


PROGRAM = """
import os, sys
from types import SimpleNamespace
from logeion.actors.runtime.output import stdio
from logeion.actors.runtime.output.log_format import set_up_logging
import logging
stdio.install_nonblocking_stdio()
opened = os.open("/dev/null", os.O_RDONLY)
set_up_logging(SimpleNamespace(level="info", format=sys.argv[1]), "me")
print("to stdout \\u03bb")
logging.getLogger("x").warning("to stderr \\u03bb")
os._exit(opened)
"""


@pytest.mark.second_tier
@pytest.mark.parametrize("closed", ["", "0<&-", "1>&-", "2>&-", "0<&- 1>&- 2>&-"])
def test_streams_may_be_closed_from_the_start(closed: str) -> None:
    """The next file that is opened must not get the number of one of them."""
    command = ["bash", "-c", f'exec "$@" {closed}', "bash", sys.executable, "-c", PROGRAM, "text"]
    done = subprocess.run(command, capture_output=True, timeout=20, env=os.environ | {"PYTHONIOENCODING": "ascii"})
    assert done.returncode == 3, done
    assert (done.stdout == b"to stdout \\u03bb\n") == ("1>" not in closed), done
    assert done.stderr.endswith(b"me to stderr \\u03bb\n") == ("2>" not in closed), done


def test_missing_lines_are_told_in_the_form_of_the_log(capfd: pytest.CaptureFixture[str]) -> None:
    program = PROGRAM.replace('print("to', 'sys.stderr.buffer._missing = 7; print("to')
    subprocess.run([sys.executable, "-c", program, "json"], timeout=20)
    lines = [json.loads(line) for line in capfd.readouterr().err.splitlines()]
    assert [line["event"] for line in lines] == [stdio.format_dropped_notice(7), "to stderr λ"]
    assert lines[0]["actor"] == "me" and lines[0]["level"] == "warning"
