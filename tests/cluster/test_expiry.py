"""What a real node does with old groups, and what it says about retention and certificates."""

from __future__ import annotations

import json
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

from logeion import connect
from logeion.certificates import Authority
from tests.cli.test_queue import jobs, keep_dead_letters, logeion, records, reject
from tests.harness.broker import Broker, running_broker
from tests.harness.group_offsets import commit
from tests.harness.hosts.clock import Clock, library
from tests.harness.polling import until
from tests.harness.stored_groups import append_batches, batch_of, days_ago, group_records
from tests.harness.wire_client import WireClient

pytestmark = pytest.mark.second_tier

WITHIN_S = 90


@pytest.fixture
def broker(tmp_path: Path) -> Iterator[Broker]:
    with running_broker(tmp_path / "node") as running:
        yield running


def read_warnings(broker: Broker) -> str:
    health = logeion(broker.bootstrap, "cluster", "health", "-o", "json")
    assert health.returncode == 0, health.stdout
    return "\n".join(json.loads(health.stdout)["warnings"])


def await_line(broker: Broker, text: str) -> None:
    until(lambda: text in broker.log.read_text(), WITHIN_S, lambda: f"{text}:\n{broker.log_tail()}")


@pytest.mark.skipif(library() is None, reason="needs libfaketime: apt-get install libfaketime")
def test_idle_groups_are_left_out_refuse_no_redrive_and_go_at_their_limit(broker: Broker, tmp_path: Path) -> None:
    with connect(broker.bootstrap) as client:
        name = jobs(client, [b"job"])
        letters = keep_dead_letters(client, name, copies=True)
        reject(client, name, name, 1)
        records(client, letters, 1)
    commit(broker.bootstrap, [("young", letters, 0)])
    with WireClient(broker.bootstrap) as wire:
        topic_id = wire.create("retries", 1)
    broker.stop()
    ages = [("ancient", 401, 5), ("monthly", 300, 5), ("surplus", 9, 1), *((f"run-{n}", 8, 1) for n in range(450))]
    groups = (
        group_records(group, "retries", topic_id, days_ago(days), runs=runs, offsets=1) for group, days, runs in ages
    )
    append_batches(broker.data, map(batch_of, groups))
    clock = Clock(tmp_path / "clock")
    broker.environment = clock.ageing_environment() | {"LOGEION_GROUPS__IDLE_MAX": "452"}
    broker.start()

    listed = logeion(broker.bootstrap, "group", "ls")
    assert "young" in listed.stdout and "run-" not in listed.stdout and "453 idle groups" in listed.stderr
    assert logeion(broker.bootstrap, "group", "ls", "--all").stdout.count("run-") == 450
    with urllib.request.urlopen(f"http://{broker.admin}/metrics/cluster", timeout=WITHIN_S) as answer:
        scrape = answer.read().decode()
    assert scrape.count("kafka_consumergroup_members{") == 101 and '"monthly"' in scrape
    saved = logeion(broker.bootstrap, "backup", "create", str(tmp_path / "backup"), "retries")
    assert "453 groups" in saved.stdout, saved.stderr
    sent = logeion(broker.bootstrap, "queue", "redrive", name, "--to", "retries", "--yes")
    assert sent.returncode == 0 and "warning: idle groups of topic 'retries'" in sent.stderr, sent.stderr
    assert "453 of the 452 places of groups.idle_max" in read_warnings(broker)

    await_line(broker, "places of groups.idle_max")
    assert "have expired" not in broker.log.read_text()

    def pass_a_check() -> bool:
        if "have expired" in broker.log.read_text():
            return True
        clock.set(clock.offset_s + 660)
        return False

    until(pass_a_check, WITHIN_S, "an expiry", pause_s=2)
    await_line(broker, "'ancient' have expired (1): they were unused")
    await_line(broker, "'surplus' have expired (1): there are more idle groups")
    with connect(broker.bootstrap) as client:
        until(lambda: sum(group.idle for group in client.admin.groups()) == 451, WITHIN_S, "two groups are gone")
        assert client.admin.group_offsets("monthly") and not client.admin.group_offsets("surplus")


@pytest.mark.release
def test_a_retention_of_the_operator_wins_and_each_expired_group_gets_one_line(broker: Broker) -> None:
    with WireClient(broker.bootstrap) as wire:
        topic_id = wire.create("t", 8)
    commit(broker.bootstrap, [("first", "t", 0)])
    broker.stop()
    append_batches(broker.data, (batch_of(group_records(f"run-{n}", "t", topic_id, days_ago(1))) for n in range(90)))
    broker.environment = {"LOGEION_GROUPS__OFFSETS_RETENTION_MS": "1000"}
    broker.start()
    with connect(broker.bootstrap) as client:
        until(lambda: not client.admin.groups(), WITHIN_S, "no group is left", pause_s=0.2)
    until(lambda: broker.log.read_text().count("have expired (8)") == 90, WITHIN_S, broker.log_tail)
    assert broker.log.read_text().count("run-") == 90


def test_the_node_says_what_retention_has_deleted_and_what_stalls_it(broker: Broker) -> None:
    with connect(broker.bootstrap) as client, client.producer() as producer:
        for topic, days in (("old", 30), ("large", 0), ("ahead", -365), ("skewed", -0.1), ("kept", -365)):
            configs = {"segment.bytes": str(2**20), "message.timestamp.after.max.ms": str(2**50)}
            configs |= {"retention.ms": "-1" if topic == "kept" else "604800000"}
            client.admin.create_topic(topic, partitions=1, configs=configs)
            for _ in range(2):
                producer.send(topic, bytes(600_000), timestamp_ms=days_ago(days)).result()
            client.admin.alter_topic(topic, set_values={"retention.bytes": "1" if topic == "large" else "9000000"})
        await_line(broker, "deleted offsets 0 to 1 of partition/old-0 (1,200,144 local bytes): their timestamps")
        await_line(broker, "0 to 0 of partition/large-0 (600,072 local bytes): the partition is larger than")
        await_line(broker, "a future timestamp stalls the retention of partition/ahead-0")
        (warning,) = read_warnings(broker).splitlines()
        assert "a future timestamp stalls the retention of partition/ahead-0" in warning
        client.admin.delete_records("ahead", 0, -1)
        assert not read_warnings(broker)
    assert broker.log.read_text().count("a future timestamp") == 1


def test_health_and_the_log_name_a_certificate_until_it_is_renewed(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    files = authority.issue_certificate("console", hosts=["127.0.0.1"], days=29)
    settings = tmp_path / "settings.toml"
    settings.write_text(f'[http]\ncert_file = "{files.cert_file}"\nkey_file = "{files.key_file}"\n')
    with running_broker(tmp_path / "node", "--config", str(settings)) as broker:
        await_line(broker, "console.pem of node 1 expires on")
        assert "console.pem of node 1 expires on" in read_warnings(broker)
        authority.issue_certificate("console", hosts=["127.0.0.1"], days=31)
        until(lambda: not read_warnings(broker), WITHIN_S, "no warning")
        assert broker.log.read_text().count("expires on") == 1
