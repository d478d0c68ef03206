"""A new topic of dead letters keeps no less than the operator's default, and the manual finds those that do."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

import logeion
import logeion.testing
from logeion.wire.letter_topics import OFFSETS_KEPT, TAKES_LETTERS, choose_letters_retention_ms
from tests.client.queues import jobs, next_job, wait_until_finished
from tests.harness import peers
from tests.harness.tools import ROOT

DAY = 86_400_000


def broker(offset_days=400, **retention):
    return {OFFSETS_KEPT: str(offset_days * 1440)} | {f"log.retention.{key}": str(retention[key]) for key in retention}


@pytest.mark.parametrize(
    ("brokers", "kept_ms"),
    [
        ([broker(ms=7 * DAY)], 90 * DAY),
        ([broker(ms=0)], 90 * DAY),
        ([broker(ms=-1)], None),
        ([broker(ms=90 * DAY)], None),
        ([broker(ms=365 * DAY)], None),
        ([broker(ms=7 * DAY), broker(10, ms=7 * DAY)], 10 * DAY),
        ([broker(7, ms=30 * DAY)], None),
        ([broker(ms=7 * DAY), broker(ms=-1)], None),
        ([broker(hours=168)], 90 * DAY),
        ([broker(hours=-1)], None),
        ([broker(hours=8760)], None),
        ([broker(hours=168, minutes=525_600)], None),
        ([broker(hours=8760, minutes=525_600, ms=DAY)], 90 * DAY),
        ([broker(ms=7 * DAY) | {"log.cleanup.policy": "compact"}], -1),
        ([broker(ms=7 * DAY) | {"log.cleanup.policy": "compact,delete"}], 90 * DAY),
        ([broker()], None),
        ([{"log.retention.ms": "1"}], None),
        ([], None),
    ],
)
def test_only_a_default_that_is_known_to_be_shorter_is_raised(brokers, kept_ms):
    assert choose_letters_retention_ms(brokers) == kept_ms


def own_retention(client, topic):
    settings = client.admin.topic_configs(topic)
    return next((int(row.value) for row in settings if row.name == "retention.ms" and row.source == "topic"), None)


def make_safe_queue(client, worker=None):
    """Returns the topic of its dead letters."""
    name = jobs(client, [b"a"])
    with (worker or client).queue(name, group=name, safe=True) as queue:
        next_job(queue).reject()
        wait_until_finished(client, name)
    return f"dlq.{name}"


def reject_a_record(client, worker):
    """Returns the topic of the group's dead letters."""

    def reject(record):
        raise logeion.RejectError("bad")

    name = jobs(client, [b"a"])
    with worker.consume(name, group=name, until="end") as consumer:
        consumer.run(reject, concurrency=1)
    return f"dlq.{name}"


@pytest.mark.release
def test_a_worker_that_may_not_describe_the_cluster_leaves_the_default_unless_the_broker_makes_the_topic():
    with logeion.testing.secured_broker() as secured, logeion.connect(**secured.admin) as admin:
        assert own_retention(admin, reject_a_record(admin, admin)) == 90 * DAY
        admin.admin.create_acls([logeion.Acl("worker", "all", kind, "*") for kind in ("topic", "group")])
        with logeion.connect(**secured.user("worker")) as worker:
            assert own_retention(admin, reject_a_record(admin, worker)) is None
            assert own_retention(admin, make_safe_queue(admin, worker)) == 90 * DAY


def check_cluster_that_keeps_30_days(bootstrap, folder):
    """Its offsets last seven days, so 0.4.0 gave letters seven days."""
    section = (ROOT / "docs/operate/upgrading.md").read_text().partition("### Dead letters with a shortened")[2]
    script, commands = re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)[:2]
    (folder / "shortened.py").write_text(script)
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    with logeion.connect(bootstrap) as client:
        assert own_retention(client, make_safe_queue(client)) is None
        before = {"dlq.short": 7 * DAY, "dlq.raised": 90 * DAY, "dlq.endless": -1, "orders": DAY}
        for name, kept_ms in before.items():
            client.admin.create_topic(name, configs={"retention.ms": kept_ms, TAKES_LETTERS: name != "orders"})
        environment = os.environ | {"LOGEION_BOOTSTRAP": bootstrap, "PATH": path}
        subprocess.run(["sh", "-ec", commands], cwd=folder, env=environment, check=True, timeout=120)
        assert {name: own_retention(client, name) for name in before} == before | {"dlq.short": None}


@pytest.mark.second_tier
def test_a_longer_default_stays_and_the_manual_restores_it(tmp_path):
    settings = {"topics.configs": f"retention.ms={30 * DAY}", "groups.offsets_retention_ms": 7 * DAY}
    with logeion.testing.broker(settings) as running:
        check_cluster_that_keeps_30_days(running.bootstrap, tmp_path)


@pytest.mark.release
def test_the_same_holds_on_apache_kafka(tmp_path):
    peers.FRAMEWORKS["queues"]()
    with peers.kafka_broker(tmp_path, {"log.retention.hours": "720"}, libs=peers.QUEUES_LIBS) as kafka:
        check_cluster_that_keeps_30_days(kafka.bootstrap, tmp_path)
