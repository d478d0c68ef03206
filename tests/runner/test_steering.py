"""``logeion program``, ``tree``, ``top`` and units. The program and the ACLs are those of docs/use/programs.md."""

from __future__ import annotations

import json
import re
import shlex
import subprocess
from pathlib import Path

import pytest

import logeion
from tests.harness.broker import Broker
from tests.harness.command import READY_S, run_logeion
from tests.harness.jobs import JobRunner, python, running_job
from tests.harness.polling import until
from tests.harness.secured import PASSWORDS, Secrets, addresses_of, secured_broker
from tests.harness.tools import ROOT, require_tool

pytestmark = pytest.mark.second_tier

PAGE = (ROOT / "docs/use/programs.md").read_text(encoding="utf-8")
(BILLING,) = re.findall(r"^```python\n(.*?)^```", PAGE, re.S | re.M)
# With the file "broken", each start crashes.
FRAGILE = ["sh", "-c", "test -e broken && exit 3; exec sleep 3600"]


def says(bootstrap: str, line: str, code: int = 0) -> str:
    done = run_logeion(*shlex.split(line), "-b", bootstrap, timeout=120)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def pids(*runners: JobRunner) -> set[int]:
    return {runner.instance(0).pid for runner in runners}


def test_the_pages_program_runs_and_shows_everywhere(broker: Broker, client: logeion.Client, tmp_path: Path) -> None:
    client.admin.create_topic("orders", partitions=1)
    with running_job(tmp_path, broker.bootstrap, "billing", python(BILLING)) as runner, client.producer() as producer:
        until(
            lambda: producer.send("orders", b"tea").result(30) and "b'tea'" in runner.log.read_text(),
            READY_S,
            pause_s=0.1,
        )
        pid = runner.instance(0, "running").pid
        for line, shown in {
            "program ls": r"billing +running +1 +1/1 +0",
            "program ls billing": rf"billing\.here\.0 +running +{pid} +0",
            "tree billing": r"program billing on here +running\n└ billing\.here\.0 +running +0",
            "top --once -i 0.5": r"PROGRAM +RUNNING +RESTARTS .* STATE\nbilling +1/1 +0 .* running",
        }.items():
            until(lambda: re.search(shown, says(broker.bootstrap, line)), 20, lambda: says(broker.bootstrap, line))  # noqa: B023
        producer.send("orders", b"more")
        last = producer.send("orders", b"last").result(30).offset
        until(lambda: "b'last'" in runner.log.read_text(), READY_S)
    # The stop may come before the loop has asked for the next record.
    assert sum(client.admin.group_offsets("billing").values()) in (last, last + 1)
    assert json.loads(says(broker.bootstrap, "program ls billing -o json"))["state"] == "stopped"
    typed = run_logeion("shell", "-b", broker.bootstrap, given="output json\nprogram ls\n")
    assert typed.stdout == says(broker.bootstrap, "program ls -o json")
    assert "no host runs the program" in says(broker.bootstrap, "program restart billing", 1)
    assert "there is no program other" in says(broker.bootstrap, "program pause other", 3)


@pytest.mark.release
def test_orders_reach_all_hosts_and_a_later_runner_obeys_only_those_that_still_hold(
    broker: Broker, client: logeion.Client, tmp_path: Path
) -> None:
    def on(host: str):
        return running_job(tmp_path, broker.bootstrap, "two", FRAGILE, "--max-instances=2", host=host)

    def job(line: str, code: int = 0) -> str:
        """By the earlier name, which scripts still use."""
        return says(broker.bootstrap, f"program {line}", code)

    with on("a") as a:
        with on("b") as b:
            before = pids(a, b)
            until(lambda: re.search(r"two +\w+ +2 ", job("ls")), READY_S)
            with client.producer() as producer:
                for topic in ("_job-orders.two", "_job-status.two"):
                    producer.send(topic, b"not ours", b"pause")
            assert job("restart two") == "restarted 1 instance on a\nrestarted 1 instance on b\n"
            assert pids(a, b).isdisjoint(before)

            before = pids(b)
            (tmp_path / "broken").touch()
            assert "a: the restart was given up: instance 0 exited with 3" in job("restart two", 1)
            (tmp_path / "broken").unlink()
            assert pids(b) == before
            assert job("restart two --host b") == "restarted 1 instance on b\n"
            assert pids(b).isdisjoint(before)
            assert "its hosts are a, b" in job("restart two --host c", 3)

            assert "--max-instances 3" in job("scale two 3", 2)
            job("scale two 2")
            job("pause two")
            assert "sleep 3600" not in {*a.processes().values(), *b.processes().values()}
        with on("b") as b:
            b.instance(1, "paused")
            assert "has started" not in b.log.read_text().rpartition("runner starts")[2]
            job("resume two")
            b.instance(1)
            assert "an operator restarts" not in b.log.read_text().rpartition("runner starts")[2]


def test_acls_say_for_each_job_who_reports_who_sees_and_who_steers(tmp_path: Path) -> None:
    files = Secrets(tmp_path)
    with secured_broker(files, '[acls]\nenabled = true\nsuper_users = ["User:ANONYMOUS"]\n') as broker:
        address = addresses_of(broker)["SASL_PLAINTEXT"]
        for user, password in PASSWORDS.items():
            login = f"sasl.mechanism=PLAIN\nsasl.username={user}\nsasl.password={password}"
            (tmp_path / f"{user}.properties").write_text(f"security.protocol=SASL_PLAINTEXT\n{login}\n")

        def as_user(user: str, line: str, code: int = 0) -> str:
            return says(address, f"{line} --profile {tmp_path}/{user}.properties", code)

        lines = [
            line.replace("allow billing", "allow alice").replace("ada", "bob")
            for line in re.findall(r"^logeion (acl .*?) *(?:#.*)?$", PAGE, re.M)
        ]
        with running_job(tmp_path, address, "billing", FRAGILE, "--profile=./alice.properties") as runner:
            runner.instance(0)
            assert "cannot read commands" in runner.log.read_text()
            for line in lines[:2]:
                says(broker.bootstrap, line)
            until(
                lambda: all(f"can {what} again" in runner.log.read_text() for what in ("report", "read commands")), 30
            )
            assert "billing" not in as_user("bob", "program ls")
            says(broker.bootstrap, lines[2])
            assert "billing" in as_user("bob", "program ls")
            as_user("bob", "program pause billing", 6)
            for user, topic in (("alice", "_job-orders.billing"), ("bob", "_job-status.billing")):
                forged = run_logeion(
                    "produce", topic, "-b", address, f"--profile={tmp_path}/{user}.properties", given="{}"
                )
                assert "not published: 1 of 1" in forged.stderr and "logeion acl allow" in forged.stderr
            says(broker.bootstrap, lines[3])
            as_user("bob", "program pause billing")
            runner.instance(0, "paused")
        (tmp_path / "alice.properties").write_text((tmp_path / "alice.properties").read_text().strip() + "wrong")
        with running_job(tmp_path, address, "refused", ["true"], "--profile=./alice.properties") as runner:
            assert runner.wait() == 0


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ("--name a.b true", "without dots"),
        ("--name a -n 3 --max-instances 2 true", "less than -n 3"),
        ("--name a --max-memory much true", "write it as 500MB"),
        ("--name a billing.py", "-- python SCRIPT"),
    ],
)
def test_bad_arguments_are_named(arguments: str, error: str) -> None:
    done = run_logeion("run", "-b", "127.0.0.1:1", *arguments.split())
    assert done.returncode == 2 and error in done.stderr


def test_a_unit_passes_systemds_check_and_its_command_runs(broker: Broker, tmp_path: Path) -> None:
    flags = ["--name=unit", "-n2", "--hung-after=1m", "--max-memory=1G", f"--state-dir={tmp_path}"]
    done = run_logeion("generate", "systemd", "run", *flags, "-b", broker.bootstrap, "--", "echo", "-e", "a b")
    (tmp_path / "unit.service").write_text(done.stdout)
    analyze = require_tool("systemd-analyze", "apt-get install systemd")
    checked = subprocess.run([analyze, "verify", tmp_path / "unit.service"], capture_output=True, text=True, timeout=60)
    assert (checked.returncode, "unit.service" in checked.stderr) == (0, False), checked.stderr
    (command,) = re.findall(r"^ExecStart=(.*)", done.stdout, re.M)
    assert subprocess.run(shlex.split(command), capture_output=True, text=True, timeout=60).stdout == 2 * "a b\n"
