"""``produce`` and ``consume`` as people use them: pipes, terminals, files of all kinds, Ctrl-C, full disks."""

from __future__ import annotations

import fcntl
import json
import os
import re
import shlex
import signal
import subprocess
import sys
import termios
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest
from confluent_kafka import Producer

from tests.cli.commands import logeion
from tests.cli.terminals import at_terminal, hears_ctrl_c
from tests.harness.broker import running_broker
from tests.harness.command import run_logeion
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier


@pytest.fixture(scope="module")
def bootstrap(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with running_broker(tmp_path_factory.mktemp("publishing")) as broker:
        logeion(broker.bootstrap, "topic", "create", "orders", "-p", "1")
        yield broker.bootstrap


def run(bootstrap: str, *arguments: str, given: bytes = b"") -> tuple[int, bytes, str]:
    done = run_logeion(*arguments, "-b", bootstrap, given=given, timeout=40)
    return done.returncode, done.stdout, done.stderr.decode()


def values(bootstrap: str, topic: str) -> list[str]:
    return [json.loads(line)["value"] for line in run(bootstrap, "consume", topic, "-o", "json")[1].splitlines()]


@pytest.mark.parametrize(
    ("number", "code", "word"), [(signal.SIGINT, 130, "interrupted"), (signal.SIGTERM, 143, "terminated")]
)
def test_a_line_is_published_while_the_pipe_stays_open_and_ctrl_c_counts(
    bootstrap: str, number: signal.Signals, code: int, word: str
) -> None:
    topic = f"piped-{code}"
    logeion(bootstrap, "topic", "create", topic, "-p", "1")
    command = [sys.executable, "-m", "logeion", "produce", topic, "-b", bootstrap]
    producing = subprocess.Popen(
        command, stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True, preexec_fn=hears_ctrl_c
    )
    assert producing.stdin is not None and producing.stderr is not None
    producing.stdin.write("one\ntwo\nhalf a li")
    producing.stdin.flush()
    until(lambda: values(bootstrap, topic) == ["one", "two"], 20, "two lines")
    producing.send_signal(number)
    assert producing.wait(20) == code
    assert producing.stderr.read().strip() == f"{word}: 2 records published, 1 not"
    producing.stdin.close()


def test_ctrl_c_does_not_wait_for_a_broker_that_hangs(tmp_path: Path) -> None:
    with running_broker(tmp_path) as broker:
        assert run(broker.bootstrap, "produce", "hung", given=b"before\n")[0] == 0
        command = [sys.executable, "-m", "logeion", "produce", "hung", "-b", broker.bootstrap]
        producing = subprocess.Popen(
            command, stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True, preexec_fn=hears_ctrl_c
        )
        assert producing.stdin is not None and producing.stderr is not None
        producing.stdin.write("one\n")
        producing.stdin.flush()
        until(lambda: values(broker.bootstrap, "hung") == ["before", "one"], 20, "the first line")
        stopped = [psutil.Process(pid) for pid in broker.processes()]
        try:
            for process in stopped:
                process.suspend()
            producing.stdin.write("two\nthree\n")
            producing.stdin.flush()
            until(lambda: not waiting_bytes(producing), 20, "the lines are read")
            producing.send_signal(signal.SIGINT)
            assert producing.wait(20) == 130
        finally:
            for process in stopped:
                process.resume()
        told = producing.stderr.read().strip()
        assert told.startswith("interrupted: 1 record published, 2 not")
        producing.stdin.close()


def waiting_bytes(process: subprocess.Popen[str]) -> int:
    """What the process has not read of its stdin."""
    assert process.stdin is not None
    return int.from_bytes(fcntl.ioctl(process.stdin, termios.FIONREAD, bytes(4)), sys.byteorder)


def test_at_a_terminal_each_line_is_shown_and_ctrl_c_ends_it(bootstrap: str) -> None:
    logeion(bootstrap, "topic", "create", "typed", "-p", "1")
    with at_terminal("produce", "typed", "-b", bootstrap) as session:
        session.sees("end with Ctrl-D")
        session.type("one\n")
        session.sees("-> typed[0] @ 0")
        session.type("two\n")
        session.sees("-> typed[0] @ 1")
        session.process.send_signal(signal.SIGINT)
        assert session.ends() == 130
        assert "interrupted: 2 records published, 0 not" in session.shown


def test_ctrl_c_in_a_file_says_how_far_it_came(bootstrap: str, tmp_path: Path) -> None:
    """The file is far too long to be published within the test."""
    logeion(bootstrap, "topic", "create", "long", "-p", "1")
    path = tmp_path / "long.txt"
    lines = 8_000_000
    path.write_bytes(b"0123456789\n" * lines)
    with at_terminal("produce", "long", str(path), "-b", bootstrap) as session:
        until(lambda: re.search(r"[1-9][\d,]* records published", session.shown), 60, "the first acknowledgement")
        session.process.send_signal(signal.SIGINT)
        assert session.ends() == 130
        told = session.shown[session.shown.index("interrupted: ") :].splitlines()[0]
    published, rest = told.removeprefix("interrupted: ").split(" records published, ")
    lost = int(rest.removeprefix("at least ").split()[0])
    assert int(published) > 0 and lost > 0
    assert int(published) + lost == lines or ("at least" in rest and int(published) + lost < lines)
    described = json.loads(run(bootstrap, "topic", "describe", "long", "-o", "json")[1])
    if "without an answer" not in rest:
        assert described["partitions"][0]["end"] == int(published)


@pytest.mark.parametrize("form", [["--input", "json"], ["-K", ":"]])
def test_a_malformed_line_says_what_is_published(bootstrap: str, form: list[str]) -> None:
    good, bad = (b'{"value": "a"}\n', b'{"value": \n') if form[1] == "json" else (b"k:v\n", b"v\n")
    code, _, err = run(bootstrap, "produce", "orders", *form, given=good * 2 + bad + good * 3)
    assert code == 1 and err.startswith("error: line 3") and "; 2 records published, 4 not\ntry: " in err


def test_a_dump_is_read_back_as_the_same_records(bootstrap: str) -> None:
    for topic in ("dumped", "restored"):
        logeion(bootstrap, "topic", "create", topic, "-p", "3")
    producer = Producer({"bootstrap.servers": bootstrap})
    for number, key in enumerate((b"k", None, b"\xff\x00", b"")):
        headers = [("h", b"1"), ("h", None), ("h", b"\xfe"), ("name", "ö".encode())]
        producer.produce("dumped", b"a\r\n\x1b[2J\xff" * number, key, headers=headers, timestamp=1_700_000_000_000)
    producer.produce("dumped", None, b"gone")
    assert producer.flush(10) == 0
    code, dump, _ = run(bootstrap, "consume", "dumped", "-o", "json")
    assert code == 0 and len(dump.splitlines()) == 5
    assert run(bootstrap, "produce", "restored", "--input", "json", given=dump)[0] == 0
    again = run(bootstrap, "consume", "restored", "-o", "json")[1]
    assert sorted(again.replace(b'"restored"', b'"dumped"').splitlines()) == sorted(dump.splitlines())


def test_records_from_before_1970_and_without_a_timestamp_come_back(bootstrap: str) -> None:
    logeion(bootstrap, "topic", "create", "old", "-p", "1")
    given = [{"value": "x", "timestamp": stamp} for stamp in (-1, -86_400_000, 0, 5)]
    code, _, err = run(bootstrap, "produce", "old", "--input", "json", given="\n".join(map(json.dumps, given)).encode())
    assert code == 0, err
    read = [json.loads(line) for line in run(bootstrap, "consume", "old", "-o", "json")[1].splitlines()]
    assert [record["timestamp"] for record in read] == [-1, -86_400_000, 0, 5]
    assert [record["time"] and record["time"][:10] for record in read] == [
        None,
        "1969-12-31",
        "1970-01-01",
        "1970-01-01",
    ]


def test_a_record_for_a_partition_that_is_not_there_says_how_to_make_it(bootstrap: str) -> None:
    line = b'{"value": "a", "partition": 4}'
    code, _, err = run(bootstrap, "produce", "orders", "--input", "json", given=line)
    assert (
        code == 1 and "line 1: topic 'orders' has 1 partitions, but no partition 4; 0 records published, 1 not" in err
    )
    assert "try: " in err and "topic grow orders 5" in err


def test_files_of_windows_are_read_right_and_what_was_changed_is_said(bootstrap: str, tmp_path: Path) -> None:
    logeion(bootstrap, "topic", "create", "windows", "-p", "1")
    (tmp_path / "utf16.txt").write_bytes("café\r\none\r\n".encode("utf-16"))
    (tmp_path / "marked.txt").write_bytes("café\r\none".encode("utf-8-sig"))
    code, _, err = run(bootstrap, "produce", "windows", str(tmp_path / "utf16.txt"), str(tmp_path / "marked.txt"))
    assert code == 0 and "utf16.txt is UTF-16" in err and "4 records -> windows" in err
    assert values(bootstrap, "windows") == ["café", "one"] * 2


@pytest.mark.parametrize("command", [["consume"], ["consume", "--follow"], ["topic", "describe"], ["topic", "config"]])
def test_a_mistyped_topic_is_refused_and_the_nearest_named(bootstrap: str, command: list[str]) -> None:
    code, _, err = run(bootstrap, *command, "ordres", "--timeout", "3600")  # it must not wait for the topic
    assert code == 3
    assert err.splitlines() == [
        "error: there is no topic 'ordres'; did you mean 'orders'?",
        f"try: `logeion topic ls -b {bootstrap}` lists the topics",
    ]
    assert "ordres" not in logeion(bootstrap, "topic", "ls").stdout


def test_a_topic_that_produce_created_is_named(bootstrap: str) -> None:
    err = run(bootstrap, "produce", "ordrs", given=b"x\n")[2]
    assert err.splitlines()[0] == "created topic ordrs with 1 partition; did you mean 'orders'?"
    assert run(bootstrap, "produce", "ordrs", given=b"x\n")[2] == "1 record -> ordrs\n"
    assert run(bootstrap, "produce", "orders-of-1999", given=b"x\n")[2].startswith(
        "created topic orders-of-1999 with 1 partition\n"
    )


def test_to_begin_past_the_end_is_an_error_for_any_number_of_partitions(bootstrap: str) -> None:
    logeion(bootstrap, "topic", "create", "two", "-p", "2")
    for topic in ("orders", "two"):
        code, out, err = run(bootstrap, "consume", topic, "--from", "1000000")
        assert (code, out) == (1, b"") and "1000000" in err and "try: --from" in err
    assert "no record from 2999-01-01" in run(bootstrap, "consume", "two", "--from", "@2999-01-01")[2]


def test_a_terminal_shows_what_a_record_would_do_to_it_and_a_pipe_gets_it(bootstrap: str) -> None:
    logeion(bootstrap, "topic", "create", "wild", "-p", "1")
    wild = "\x1b[2J \x1b]0;title\x07 \x9b2J \u202egnp.exe \r tab\there".encode() + b" \xff"
    run(bootstrap, "produce", "wild", given=wild)
    assert run(bootstrap, "consume", "wild")[1] == wild + b"\n"
    for form in ("table", "json"):
        with at_terminal("consume", "wild", "-o", form, "-b", bootstrap) as session:
            assert session.ends() == 0
            shown = session.shown
        assert not {"\x1b", "\x07", "\x9b", "\u202e", "\r"} & set(shown)
        assert ("\\x1b[2J" in shown and "\\u202egnp" in shown) if form == "table" else json.loads(shown)["value"]


@pytest.mark.parametrize("command", ["consume words", "group ls", "group lag", "group describe ομάδα"])
def test_a_terminal_of_another_encoding_shows_escapes(bootstrap: str, command: str) -> None:
    run(bootstrap, "produce", "words", given="ομάδα\n".encode())
    run(bootstrap, "group", "reset", "ομάδα", "-t", "words", "--to-earliest", "--yes")
    with at_terminal(*command.split(), "-b", bootstrap, env={"PYTHONIOENCODING": "latin-1"}) as session:
        assert session.ends() == 0
        assert "\\u03bf\\u03bc\\u03ac\\u03b4\\u03b1" in session.shown
    names = run(bootstrap, "group", "ls", "-o", "json")[1]
    assert "ομάδα" in {load["group"] for load in json.loads(names)}


@pytest.mark.parametrize(
    ("command", "codes", "told"),
    [
        ("consume orders > /dev/full", {1}, "error: cannot write to stdout: No space left on device\n"),
        ("topic ls > /dev/full", {1}, "error: cannot write to stdout: No space left on device\n"),
        ("--help > /dev/full", {1}, "error: cannot write: No space left on device\n"),
        ("topic ls -o json > /dev/full", {1}, "error: cannot write to stdout: No space left on device\n"),
        ("consume orders >&-", {1}, "error: stdout is closed: the output cannot be written\n"),
        ("topic config orders --set retention.ms=9999999 >&-", {1}, "error: stdout is closed"),
        ("topic grow orders 1 >&-", {1}, "already has 1"),
        ("produce orders <&-", {0}, "0 records -> orders\n"),
        ("topic delete nothing-here <&-", {3}, "there is no topic 'nothing-here'"),
    ],
)
def test_closed_and_full_streams_are_told_in_a_line(bootstrap: str, command: str, codes: set[int], told: str) -> None:
    run(bootstrap, "produce", "orders", given=b"x\n")
    environment = os.environ | {"LOGEION_BOOTSTRAP": bootstrap}
    line = f"{shlex.quote(sys.executable)} -m logeion {command}"
    done = subprocess.run(["bash", "-c", line], capture_output=True, text=True, timeout=40, env=environment)
    assert done.returncode in codes and told in done.stderr
    assert "Traceback" not in done.stderr and "Exception ignored" not in done.stderr


@pytest.mark.parametrize(
    "command", ["consume many", "consume many -o json", "topic config many", "topic config many -o json"]
)
def test_a_pipe_that_is_read_no_further_is_no_failure(bootstrap: str, command: str) -> None:
    run(bootstrap, "produce", "many", given=b"0123456789\n" * 20_000)
    line = f"{shlex.quote(sys.executable)} -m logeion {command} -b {bootstrap} | true; echo ${{PIPESTATUS[0]}}"
    done = subprocess.run(["bash", "-c", line], capture_output=True, text=True, timeout=40)
    assert (done.stdout, done.stderr) == ("0\n", "")


def test_a_code_page_is_guessed_for_json_and_named_for_lines(bootstrap: str) -> None:
    logeion(bootstrap, "topic", "create", "towns", "-p", "1")
    given = '{"value": "Győr"}\n{"value": "Hódmezővásárhely"}\n{"value": "Gödöllő"}'.encode("cp1250")
    code, _, err = run(bootstrap, "produce", "towns", "--input", "json", given=given)
    assert code == 0 and "not UTF-8" in err and "if 'Győr' or 'Hódmezővásárhely'" in err
    assert run(bootstrap, "produce", "towns", "--encoding", "cp1250", given="Kőszeg".encode("cp1250"))[0] == 0
    code, _, err = run(bootstrap, "produce", "towns", "--encoding", "base64", given=b"a")
    assert code == 2 and "there is no encoding 'base64'" in err
    assert run(bootstrap, "consume", "towns")[1].decode() == "Győr\nHódmezővásárhely\nGödöllő\nKőszeg\n"


def test_a_slow_pipe_tells_of_lines_that_wait_for_a_guess_and_counts_them(bootstrap: str) -> None:
    command = [sys.executable, "-m", "logeion", "produce", "waiting", "--input", "json", "-b", bootstrap]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        assert process.stdin and process.stderr
        try:
            process.stdin.write('{"value": "Bonn"}\n{"value": "Köln"}\n{"value": "Ulm"}\n'.encode("cp1252"))
            process.stdin.flush()
            assert any(b"with --encoding they do not" in line for line in process.stderr)
            until(lambda: run(bootstrap, "consume", "waiting")[1] == b"Bonn\n", 60)
        finally:
            process.terminate()
        assert b"1 record published, 2 not" in process.stderr.read()
