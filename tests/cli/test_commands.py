"""The commands against a real broker, as a shell runs them."""

from __future__ import annotations

import json
import os
import re
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest

from tests.cli.commands import logeion
from tests.cli.terminals import hears_ctrl_c
from tests.harness.broker import running_broker
from tests.harness.command import run_logeion
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier


@pytest.fixture(scope="module")
def bootstrap(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with running_broker(tmp_path_factory.mktemp("cli")) as broker:
        yield broker.bootstrap


def test_lines_go_in_and_come_out_in_order(bootstrap: str) -> None:
    made = logeion(bootstrap, "topic", "create", "lines", "-p", "1")
    assert (made.returncode, made.stdout) == (0, "created lines with 1 partition\n")
    text = "".join(f"line {number}\n" for number in range(2000))
    sent = logeion(bootstrap, "produce", "lines", "-z", "lz4", given=text)
    assert (sent.returncode, sent.stdout, sent.stderr) == (0, "", "2000 records -> lines\n")
    assert logeion(bootstrap, "consume", "lines").stdout == text
    assert logeion(bootstrap, "consume", "lines", "-n", "2", "--from", "5").stdout == "line 5\nline 6\n"
    assert logeion(bootstrap, "consume", "lines", "--from", "-1").stdout == "line 1999\n"
    assert logeion(bootstrap, "consume", "lines", "--from", "end").stdout == ""
    assert logeion(bootstrap, "consume", "lines", "--from", "@2000-01-01", "-n", "1").stdout == "line 0\n"
    assert logeion(bootstrap, "consume", "lines", "--from", "@2999-01-01").stdout == ""
    beyond = logeion(bootstrap, "consume", "lines", "--from", "9999")
    assert beyond.returncode == 1 and "is not between 0 and 2000" in beyond.stderr


def test_json_keeps_key_null_headers_and_timestamp(bootstrap: str) -> None:
    logeion(bootstrap, "topic", "create", "objects", "-p", "3")
    line = {"key": "ada", "value": None, "headers": [["h", "1"], ["n", None]], "partition": 2, "timestamp": 1234}
    sent = logeion(bootstrap, "produce", "objects", "--input", "json", "-o", "json", given=json.dumps(line))
    assert json.loads(sent.stdout) == {"topic": "objects", "records": 1, "failed": 0}
    read = json.loads(logeion(bootstrap, "consume", "objects", "-o", "json").stdout)
    assert {name: read[name] for name in line} == line
    wrong = logeion(bootstrap, "produce", "objects", "--input", "json", given='{"valu": 1}')
    assert wrong.returncode == 1 and "line 1" in wrong.stderr and "try: " in wrong.stderr


def test_a_record_that_is_refused_makes_produce_fail(bootstrap: str) -> None:
    logeion(bootstrap, "topic", "create", "small", "-p", "1", "-c", "max.message.bytes=200")
    sent = logeion(bootstrap, "produce", "small", given="x" * 1000 + "\n")
    assert sent.returncode == 1
    assert "not published: 1 of 1 records" in sent.stderr and "try: " in sent.stderr


def test_settings_are_set_and_unset_in_lists_and_a_wrong_name_is_refused(bootstrap: str) -> None:
    def own(*arguments: str) -> dict[str, str]:
        values = json.loads(logeion(bootstrap, "topic", "config", "lists", "-o", "json", *arguments).stdout)
        return {value["name"]: value["value"] for value in values if value["source"] == "topic"}

    logeion(bootstrap, "topic", "create", "lists", "-c", "retention.ms=99,cleanup.policy=[compact,delete]")
    wrong = logeion(bootstrap, "topic", "config", "lists", "--unset", "cleanup.policy", "--unset", "retention_ms")
    assert wrong.returncode == 2 and "--unset retention_ms" in wrong.stderr
    assert own() == {"retention.ms": "99", "cleanup.policy": "compact,delete"}
    assert own("--unset", "retention.ms, cleanup.policy,segment.ms") == {}


def test_a_topic_is_described_configured_grown_and_deleted(bootstrap: str) -> None:
    logeion(bootstrap, "topic", "create", "life", "-p", "2")
    assert logeion(bootstrap, "topic", "create", "life").returncode == 1
    assert logeion(bootstrap, "topic", "config", "life", "--set", "retention.ms=99").returncode == 0
    values = json.loads(logeion(bootstrap, "topic", "config", "life", "-o", "json").stdout)
    assert {"name": "retention.ms", "value": "99", "source": "topic"} in values
    assert logeion(bootstrap, "topic", "config", "life", "--set", "retention.ms=abc").returncode == 1
    assert logeion(bootstrap, "topic", "grow", "life", "4").returncode == 0
    assert logeion(bootstrap, "topic", "grow", "life", "1").returncode == 1

    def described() -> Any:
        return json.loads(logeion(bootstrap, "topic", "describe", "life", "-o", "json").stdout)

    until(lambda: [p["leader"] for p in described()["partitions"]] == [1] * 4, 10, "four leaders")
    assert "life" in logeion(bootstrap, "topic", "ls").stdout
    gone = logeion(bootstrap, "topic", "delete", "life", "no-such-topic", "--yes")
    assert (gone.returncode, gone.stdout) == (3, "deleted life\n")
    assert logeion(bootstrap, "topic", "describe", "life").returncode == 3


def test_a_topic_that_is_not_there_is_3(bootstrap: str) -> None:
    assert logeion(bootstrap, "consume", "nowhere").returncode == 3
    assert logeion(bootstrap, "topic", "config", "nowhere").returncode == 3


def test_actors_have_the_fields_that_were_promised(bootstrap: str) -> None:
    logeion(bootstrap, "topic", "create", "watched", "-p", "2")

    def watched() -> list[dict[str, Any]]:
        found = json.loads(logeion(bootstrap, "actors", "-o", "json").stdout)
        assert {actor["kind"] for actor in found} >= {"supervisor", "node", "controller", "gateway"}
        return [actor for actor in found if actor["topic"] == "watched" and actor["state"] == "running"]

    until(lambda: len(watched()) == 2, 10, "two running partitions")
    for number, actor in enumerate(sorted(watched(), key=lambda actor: str(actor["id"]))):
        assert actor["id"] == f"partition/watched-{number}"
        assert (actor["kind"], actor["partition"], actor["node"], actor["restarts"]) == ("partition", number, 1, 0)
        assert psutil.pid_exists(actor["pid"]) and actor["epoch"] >= 0
    assert "partition/watched-1" in logeion(bootstrap, "actors").stdout


def test_a_reader_that_has_seen_enough_ends_it_quietly(bootstrap: str) -> None:
    logeion(bootstrap, "topic", "create", "long", "-p", "1")
    logeion(bootstrap, "produce", "long", given="x" * 100 + "\n" + "y" * 1_000_000)
    command = f"{shlex.quote(sys.executable)} -m logeion consume long --follow --from start -b {bootstrap} | head -c 10"
    done = subprocess.run(
        ["bash", "-c", f"{command}; echo ${{PIPESTATUS[0]}}"], capture_output=True, text=True, timeout=40
    )
    assert (done.stdout, done.stderr) == ("x" * 10 + "0\n", "")


def test_ctrl_c_ends_a_follower_with_130_and_no_traceback(bootstrap: str) -> None:
    logeion(bootstrap, "topic", "create", "followed", "-p", "1")
    logeion(bootstrap, "produce", "followed", given="first\n")
    follower = subprocess.Popen(
        [sys.executable, "-m", "logeion", "consume", "followed", "--follow", "--from", "start", "-b", bootstrap],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        preexec_fn=hears_ctrl_c,
    )
    assert follower.stdout is not None and follower.stderr is not None
    assert follower.stdout.readline() == b"first\n"
    follower.send_signal(signal.SIGINT)
    assert follower.wait(20) == 130
    assert follower.stderr.read().strip() == b""


@pytest.mark.parametrize(
    "flags",
    [
        pytest.param(["--lines", "1000"], marks=pytest.mark.release),
        pytest.param(["--lines", "20000"], marks=pytest.mark.release),
        ["--lines", "1000", "--kill", "node"],
    ],
)
def test_the_demo_kills_while_records_are_on_their_way_and_loses_nothing(flags: list[str]) -> None:
    done = run_logeion("demo", *flags, timeout=200)
    assert done.returncode == 0, done.stderr
    assert "kill -9" in done.stdout and "lost 0, doubled 0, out of order or changed 0" in done.stdout
    # No partition has another leader sooner.
    paused = re.search(r"paused for (\d+) ms at most", done.stdout)
    assert paused is not None and int(paused[1]) >= 5, done.stdout


def test_ctrl_c_in_the_demo_leaves_nothing_behind(tmp_path: Path) -> None:
    demo = subprocess.Popen(
        [sys.executable, "-m", "logeion", "demo"],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        preexec_fn=hears_ctrl_c,
        env=os.environ | {"TMPDIR": str(tmp_path)},
    )
    assert demo.stdout is not None and demo.stderr is not None
    assert b"3 nodes ready" in demo.stdout.readline()
    below = psutil.Process(demo.pid).children(recursive=True)
    assert below
    demo.send_signal(signal.SIGINT)
    assert demo.wait(30) == 130
    assert demo.stderr.read().strip() == b""
    until(lambda: not any(process.is_running() for process in below), 30, "no process left")
    assert list(tmp_path.iterdir()) == []


def test_several_topics_are_printed_by_a_format_and_dash_f_alone_still_follows(bootstrap: str) -> None:
    for topic in ("left", "right"):
        logeion(bootstrap, "produce", topic, "-K", ":", given=f"k:{topic} 100%\n")
    shown = logeion(bootstrap, "consume", "left", "right", "-f", r"%t %k %v %o\n").stdout
    assert sorted(shown.splitlines()) == ["left k left 100% 0", "right k right 100% 0"]
    assert logeion(bootstrap, "consume", "-f", "left", "--from", "start", "-n", "1").stdout == "left 100%\n"


def test_a_group_goes_on_behind_the_last_printed_record(bootstrap: str) -> None:
    logeion(bootstrap, "produce", "jobs", given="a\nb\nc\nd\ne\n")
    for expected in ("a\nb\n", "c\nd\n"):
        assert logeion(bootstrap, "consume", "jobs", "-g", "workers", "-n", "2").stdout == expected


def test_topics_are_listed_with_their_size_and_deleted_by_a_pattern(bootstrap: str) -> None:
    for topic in ("tmp-1", "tmp-2", "not-tmp-3"):
        logeion(bootstrap, "produce", topic, given=("x" * 1000 + "\n") * 3)
    unasked = logeion(bootstrap, "topic", "delete", "tmp-*")
    assert unasked.returncode == 2 and "tmp-1, tmp-2" in unasked.stderr
    assert logeion(bootstrap, "topic", "delete", "tmp-*", "--yes").stdout == "deleted tmp-1\ndeleted tmp-2\n"
    assert logeion(bootstrap, "topic", "delete", "__*", "--yes").returncode == 3
    (left,) = [
        load for load in json.loads(logeion(bootstrap, "topic", "ls", "-o", "json").stdout) if "tmp" in load["topic"]
    ]
    assert left["records"] == 3 and 3000 < left["size_bytes"] < 3300
