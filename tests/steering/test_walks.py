"""The common problems of operating.md: the test causes each, and types the commands as they stand there."""

import re

import pytest
from confluent_kafka.admin import AdminClient, NewTopic

import logeion
from tests.harness.tools import ROOT
from tests.steering.conftest import eventually

pytestmark = pytest.mark.second_tier


def walk(run, title):
    """Each command must print the lines that the page shows. There … stands for any text."""
    section = (ROOT / "docs/operate/operating.md").read_text(encoding="utf-8").partition(f"### {title}\n")[2]
    steps = re.search(r"```console\n(.*?)```", section, re.DOTALL)[1].split("$ logeion ")[1:]
    assert 1 <= len(steps) <= 3
    for step in steps:
        must_print(run, *step.splitlines())


def must_print(run, command, *lines):
    wanted = [".*".join(map(re.escape, " ".join(line.split()).split("…"))) for line in lines]

    def printed():
        shown = [" ".join(line.split()) for line in run.attempt(command)[1].splitlines()]
        return all(any(re.fullmatch(item, line) for line in shown) for item in wanted)

    eventually(printed, lambda: "".join(run.attempt(command)[1:]))


def test_find_the_partition_that_lacks_a_copy(cluster, run):
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
    admin.create_topics([NewTopic("payments", 1, replica_assignment=[[1, 2, 3]])])["payments"].result(30)
    run.actor("replica/payments-0@3")
    run("actor pause replica/payments-0@3 --for 5m --yes")
    with logeion.connect(cluster.bootstrap) as client, client.producer() as producer:
        producer.send("payments", b"payment").result(30)
    walk(run, "A partition is under-replicated")


def test_find_the_actor_that_keeps_crashing(cluster, run):
    cluster.topic(name="clicks", replication_factor=1)
    for before in range(3):
        run.actor(
            "partition/clicks-0", lambda row, before=before: (row["restarts"], row["state"]) == (before, "running")
        )
        cluster.crash(cluster.actor("partition/clicks-0"))
    walk(run, "An actor is in a crash loop")
