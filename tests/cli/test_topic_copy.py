"""``topic copy`` between two clusters. The second one is Apache Kafka, if KAFKA_BOOTSTRAP names it."""

from __future__ import annotations

import asyncio
import json
import os
import random
import signal
import subprocess
import time
import uuid

import httpx
import msgspec
import pytest

import logeion
import logeion.aio
from logeion.cli.kit.common import CliError
from logeion.cli.records import copy_receipt, copying
from logeion.client.admin.admin import Admin
from logeion.client.consumer.group_offsets import CommittedOffset
from logeion.client.partitioner import by_murmur2, partition_by_crc32
from logeion.client.producer.producer import Producer
from logeion.errors import PolicyViolationError
from logeion.schemas.framing import KEY_HEADER, VALUE_HEADER, encode_schema_prefix
from tests.cli import test_usage
from tests.cli.test_selection import count_offsets
from tests.harness.broker import running_broker
from tests.harness.command import LOGEION
from tests.harness.in_process import records, values
from tests.harness.polling import until
from tests.harness.ports import free_ports

pytestmark = pytest.mark.second_tier

NOW_MS = int(time.time() - 600) * 1000
# Apache Kafka has no such setting.
STRATEGY = "io.confluent.kafka.serializers.subject.TopicNameStrategy"
# Commits come so often in this program that a small copy has many of them.
HASTY = (
    "import sys; from logeion.cli.records import copying; from logeion.cli.main import main; "
    "copying.COMMIT_S = 0.005; main(sys.argv[1:])"
)


class Sale(msgspec.Struct):
    amount: int


@pytest.fixture(scope="module")
def here(tmp_path_factory):
    with running_broker(tmp_path_factory.mktemp("here"), "--registry-port", "0") as broker:
        yield broker.bootstrap


@pytest.fixture(scope="module")
def there(tmp_path_factory):
    if given := os.environ.get("KAFKA_BOOTSTRAP"):
        yield given
        return
    with running_broker(tmp_path_factory.mktemp("there")) as broker:
        yield broker.bootstrap


@pytest.fixture
def run(here, capsys, monkeypatch):
    monkeypatch.setattr("sys.stdin", None)

    def command(*words, code=0, at=here):
        ended, out, err = test_usage.run(*map(str, words), "-b", at, capsys=capsys)
        assert ended == code, out + err
        return out, err

    return command


def new_topic(bootstrap, partitions, count=0, configs=None):
    name = f"t-{uuid.uuid4().hex[:8]}"
    with logeion.connect(bootstrap) as client:
        client.admin.create_topic(name, partitions=partitions, configs=configs)
    fill(bootstrap, name, range(count))
    return name


def fill(bootstrap, topic, numbers):
    with logeion.connect(bootstrap) as client, client.producer(batch_size=2000, raise_on_failure=True) as producer:
        for number in numbers:
            producer.send(topic, b"%d" % number, b"k%d" % (number % 50), timestamp_ms=NOW_MS + number)


def committed(run, bootstrap, topic, count):
    """(partition, key, number) of the committed records, once the last marker has arrived."""

    def read():
        lines = run("consume", topic, "--committed", "--format", r"%p %k %v\n", at=bootstrap)[0].splitlines()
        return len(lines) >= count and [(int(at), key, int(value)) for at, key, value in map(str.split, lines)]

    return sorted(until(read, 30, "the copied records", pause_s=0.1), key=lambda row: row[0])


def own_settings(bootstrap, topic):
    with logeion.connect(bootstrap) as client:
        return {row.name: row.value for row in client.admin.topic_configs(topic) if row.source == "topic"}


def large_document():
    """3.8 MB that fit a topic's default limit with gzip, but not with lz4."""
    draw = random.Random(1).randrange
    return json.dumps([{"id": draw(10**6), "price": draw(10**4), "state": "open"} for _ in range(80_000)]).encode()


def interrupt_copy(words, bootstrap, target, how):
    """Ends the command when it has written some more records."""
    before = count_offsets(bootstrap, target)
    with subprocess.Popen([LOGEION[0], "-c", HASTY, *words], stdin=subprocess.DEVNULL) as process:
        try:
            until(lambda: process.poll() is not None or count_offsets(bootstrap, target) > before + 1000, 90)
            process.send_signal(how)
            return process.wait(60)
        finally:
            process.kill()


@pytest.mark.parametrize(("outward", "partitions"), [pytest.param(True, 3, marks=pytest.mark.release), (False, 2)])
def test_a_copy_that_is_killed_three_times_has_each_record_once(here, there, run, outward, partitions):
    first, second = (here, there) if outward else (there, here)
    source, target = new_topic(first, 3, 60_000), new_topic(second, partitions)
    words = ["topic", "copy", source, target, "--since", "1d", "--target-bootstrap", second]
    for how in (signal.SIGKILL, signal.SIGKILL, signal.SIGINT, signal.SIGKILL):
        assert interrupt_copy([*words, "-b", first], second, target, how) == (130 if how == signal.SIGINT else -9)
    assert "continues an earlier copy" in run(*words, at=first)[1]
    copied = committed(run, second, target, 60_000)
    assert sorted(number for _, _, number in copied) == list(range(60_000))
    lasts = {}
    for partition, key, number in copied:
        assert partition == by_murmur2(key.encode(), partitions) and number > lasts.get(key, -1)
        lasts[key] = number
    assert run(*words, at=first)[0] == f"0 records -> {target}\n"


def test_a_new_target_is_like_the_source_as_far_as_its_cluster_allows(here, there, run, tmp_path):
    settings = {"cleanup.policy": "compact", "retention.ms": "-1", "segment.ms": "7200000"}
    source = new_topic(here, 4, 10, settings | {"confluent.key.subject.name.strategy": STRATEGY})
    (tmp_path / "other.properties").write_text(f"bootstrap.servers={there}\n")
    run("topic", "copy", source, source, "--target-profile", tmp_path / "other.properties", "-c", "segment.ms=3600000")
    assert committed(run, there, source, 10) == committed(run, here, source, 10)
    with logeion.connect(there) as client:
        found = {row.name: row.value for row in client.admin.topic_configs(source)}
        assert len(client.admin.topic(source).partitions) == 4
    assert found.items() >= (settings | {"segment.ms": "3600000"}).items()
    assert "the same topic" in run("topic", "copy", source, source, code=2)[1]


def test_it_asks_before_it_adds_to_records_and_a_later_run_adds_only_the_new_ones(here, run, monkeypatch):
    monkeypatch.setattr(copy_receipt, "PARTITIONS_PER_GROUP", 2)
    source, target = new_topic(here, 3, 20), new_topic(here, 3, 1)
    _, err = run("topic", "copy", source, target, code=2)
    assert "adds up to 20 committed records" in err and "add --yes" in err
    assert run("topic", "copy", source, target, "--yes")[0] == f"20 records -> {target}\n"
    fill(here, source, range(20, 25))
    assert "adds up to 5 committed records" in run("topic", "copy", source, target, code=2)[1]
    assert run("topic", "copy", source, target, "--yes")[0] == f"5 records -> {target}\n"
    assert sorted(row[2] for row in committed(run, here, target, 26)) == [0, *range(25)]
    run("topic", "grow", source, 4)
    assert "has grown" in run("topic", "copy", source, target, "--yes", code=1)[1]


def test_a_receipt_of_format_1_in_several_groups_is_continued(here, run, monkeypatch):
    def encode_format_1(receipt, progress):
        offsets, first = [cursor.offset for cursor in progress.cursors], logeion.TopicPartition(target, 0)
        shared = {"format": 1, "partitions": progress.partitions, "times": progress.times, "is_complete": True}
        texts = {at: json.dumps(shared | {"offsets": offsets[at : at + 3]}) for at in (0, 3)}
        return {receipt._name_part(at): {first: CommittedOffset(0, text)} for at, text in texts.items()}

    source, target = new_topic(here, 5, 50), new_topic(here, 5)
    with monkeypatch.context() as patch:
        patch.setattr(copy_receipt.Receipt, "encode_changes", encode_format_1)
        run("topic", "copy", source, target)
    monkeypatch.setattr(copy_receipt, "PARTITIONS_PER_GROUP", 2)
    for first in (50, 100):
        fill(here, source, range(first, first + 50))
        assert run("topic", "copy", source, target, "--yes")[0] == f"50 records -> {target}\n"
    assert committed(run, here, target, 150) == committed(run, here, source, 150)


def test_a_key_that_has_moved_in_the_source_is_in_one_partition_and_in_order(here, run):
    source = new_topic(here, 2, 100)
    run("topic", "grow", source, 3)
    fill(here, source, range(100, 200))
    run("topic", "copy", source, f"{source}-2", "--partitioner", "crc32")
    copied = committed(run, here, f"{source}-2", 200)
    assert copied == sorted(copied, key=lambda row: (row[0], row[2])) and len(copied) == 200
    assert all(partition == partition_by_crc32(key.encode(), 3) for partition, key, _ in copied)


def test_a_record_that_the_target_refuses_ends_the_copy_and_is_not_passed(here, run):
    source, target = new_topic(here, 1, 3), new_topic(here, 1, configs={"max.message.bytes": "5000"})
    with logeion.connect(here) as client, client.producer() as producer:
        producer.send(source, b"3", os.urandom(20_000).hex().encode())
    assert "the same command continues" in run("topic", "copy", source, target, code=1)[1]
    run("topic", "config", target, "--set", "max.message.bytes=100000")
    run("topic", "copy", source, target)
    assert [row[2] for row in committed(run, here, target, 4)] == [0, 1, 2, 3]


def test_old_records_get_a_warning_if_retention_will_delete_them(here, run):
    source = new_topic(here, 1, configs={"retention.ms": "-1"})
    fill(here, source, [-(10**10)])
    _, err = run("topic", "copy", source, f"{source}-2", "-c", "retention.ms=604800000")
    assert "than its retention (7 days, 0:00:00), so" in err
    assert run("topic", "copy", source, f"{source}-3")[1] == f"created topic {source}-3 with 1 partition\n"
    assert [record.timestamp for record in records(here, f"{source}-3")] == [NOW_MS - 10**10]


def test_a_record_without_a_timestamp_is_copied_so(here, run):
    async def send():
        async with logeion.aio.connect(here) as client, Producer(client.cluster) as producer:
            await producer.prepare(source)
            for stamp in stamps:
                producer.place(source, b'{"x": 1}', None, [], 0, stamp)

    source, stamps = new_topic(here, 1, configs={"retention.ms": "-1"}), [-1, NOW_MS, -1, 0]
    asyncio.run(send())
    run("topic", "copy", source, f"{source}-2")
    assert [record.timestamp for record in records(here, f"{source}-2")] == stamps
    assert run("consume", f"{source}-2", "--tail", 2, "-o", "csv")[0].split() == ["x", "1", "1"]


def test_a_target_that_does_not_answer_is_named(here, run):
    address = f"127.0.0.1:{free_ports(1)[0]}"
    _, err = run("topic", "copy", "a", "b", "--target-bootstrap", address, "--timeout", 2, code=5)
    assert "the target's cluster" in err and "check --target-bootstrap" in err


def test_a_new_target_gets_no_validation_of_subjects_that_it_lacks(here, run):
    source = new_topic(here, 1, configs={"confluent.value.schema.validation": "true"})
    with logeion.connect(here) as client, client.producer(raise_on_failure=True) as producer:
        producer.send(logeion.Topic(source, value=Sale, codec="avro"), Sale(7), timestamp_ms=NOW_MS)
    out, err = run("topic", "copy", source, f"{source}-2")
    assert out == f"1 record -> {source}-2\n" and err.count("is left out") == 1
    target = new_topic(here, 1, configs={"confluent.value.schema.validation": "true"})
    _, err = run("topic", "copy", source, target, code=1)
    assert "no version of the subject" in err and "change the target's settings" in err


def test_a_new_target_keeps_the_times_and_takes_all_records_also_in_a_later_run(here, there, run):
    source, document = new_topic(here, 1), large_document()
    with logeion.connect(here) as client, client.producer(compression_type="gzip", raise_on_failure=True) as producer:
        producer.send(source, b"without a key", timestamp_ms=NOW_MS).result(30)
        producer.send(source, os.urandom(1_040_000), b"above the later limit").result(30)
        settings = {
            "cleanup.policy": "compact",
            "min.compaction.lag.ms": "86400000",
            "max.message.bytes": "1000000",
            "message.timestamp.type": "LogAppendTime",
            "message.timestamp.before.max.ms": "1",
        }
        client.admin.alter_topic(source, set_values=settings)
        for turn in range(2):
            producer.send(source, document, b"%d" % turn).result(30)
            producer.send(source, b"small", b"last %d" % turn).result(30)
            run("topic", "copy", source, source, "--target-bootstrap", there, "--yes")
            ours, theirs = ([(each.timestamp, each.value) for each in records(at, source)] for at in (here, there))
            assert ours == theirs and len(ours) == 4 + 2 * turn
            assert own_settings(there, source) == settings | {"retention.bytes": "-1"}


@pytest.mark.parametrize("step", ["Copy.run", "Copy._check_records", "tighten_settings"])
def test_a_copy_that_has_ended_early_still_gives_the_target_its_settings(here, run, monkeypatch, step):
    async def fail(*_):
        raise CliError("the end")

    settings = {"cleanup.policy": "compact", "message.timestamp.type": "LogAppendTime"}
    source, own = new_topic(here, 1, 3, settings), ["-c", "retention.ms=86400000"]
    with monkeypatch.context() as patch:
        patch.setattr(f"{copying.__name__}.{step}", fail)
        run("topic", "copy", source, f"{source}-2", *own, code=1)
    assert own_settings(here, f"{source}-2")["cleanup.policy"] == "delete"
    # A receipt remembers -c.
    assert "no effect" not in run("topic", "copy", source, f"{source}-2", *own * (step == "Copy.run"))[1]
    assert own_settings(here, f"{source}-2") == settings | {"retention.ms": "86400000"}
    assert records(here, f"{source}-2")[0].timestamp == records(here, source)[0].timestamp


def test_a_new_target_has_its_codec_and_the_users_rules_for_records_from_the_start(here, run):
    source = new_topic(here, 1, configs={"compression.type": "zstd"})
    with logeion.connect(here) as client, client.producer(raise_on_failure=True) as producer:
        producer.send(source, b"without a key")
    validated = "topic", "copy", source, f"{source}-2", "-c", "confluent.value.schema.validation=true"
    assert "names no schema" in run(*validated, code=1)[1]
    compacted = "topic", "copy", source, (target := f"{source}-3"), "-c", "cleanup.policy=compact"
    assert "no record without a key" in run(*compacted, code=1)[1]
    assert own_settings(here, target)["compression.type"] == "zstd"
    run("topic", "config", target, "--set", "cleanup.policy=delete")
    assert run(*compacted)[0] == f"1 record -> {target}\n"
    assert own_settings(here, target) == {"cleanup.policy": "delete", "compression.type": "zstd"}


def test_it_asks_before_an_existing_target_replaces_the_times(here, run):
    source, target = new_topic(here, 1, 3), new_topic(here, 1, configs={"message.timestamp.type": "LogAppendTime"})
    assert "lose their timestamps" in run("topic", "copy", source, target, code=2)[1]
    assert run("topic", "copy", source, target, "--yes")[0] == f"3 records -> {target}\n"
    assert own_settings(here, target) == {"message.timestamp.type": "LogAppendTime"}


def test_settings_that_a_policy_refuses_are_left_out(here, run, monkeypatch):
    async def create_by_policy(admin, name, *, configs, **more):
        if "segment.ms" in configs or int(configs.get("max.message.bytes", 0)) > 2**23:
            raise PolicyViolationError("not in this cluster")
        await create_topic(admin, name, configs=configs, **more)

    source, create_topic = (
        new_topic(here, 1, 3, {"segment.ms": "60000", "retention.ms": "86400000"}),
        Admin.create_topic,
    )
    monkeypatch.setattr(Admin, "create_topic", create_by_policy)
    out, err = run("topic", "copy", source, f"{source}-2")
    assert out.startswith("3 records") and err.count("is left out") == 1 and "segment.ms=60000 is left out" in err
    assert own_settings(here, f"{source}-2") == {"retention.ms": "86400000"}
    assert "is left out" not in run("topic", "copy", source, f"{source}-3", "-c", "segment.ms=60000", code=1)[1]


def test_another_cluster_gets_only_schema_ids_that_mean_the_same_there(here, there, run, tmp_path):
    def register(url, subject, field, **spelling):
        schema = {"type": "record", "name": "Sale", "fields": [{"name": field, "type": "long"}]}
        body = {"schema": json.dumps(schema, **spelling)}
        number = httpx.post(f"{url}/subjects/{subject}/versions", json=body).raise_for_status().json()["id"]
        return number, httpx.get(f"{url}/subjects/{subject}/versions/1").json()["guid"]

    def copy(*flags, code, to=None, **record):
        name = new_topic(first.bootstrap, 1, 1)
        with logeion.connect(first.bootstrap) as client, client.producer(linger_ms=10_000) as producer:
            producer.send(name, None, b"ada")
            producer.send(name, **{"value": b"\2", "key": b"\2"} | record)
        words = "topic", "copy", name, name, "--target-bootstrap", to or second.bootstrap
        err = run(*words, *flags, code=code, at=first.bootstrap)[1]
        if code:
            assert values(to or second.bootstrap, name) == [b"0"] and "--no-schema-check" in err
            run(*words, *flags, code=code, at=first.bootstrap)
            run(*words, "--no-schema-check", at=first.bootstrap)
        assert len(values(to or second.bootstrap, name)) == 3
        return err

    ports = free_ports(2)
    ours, theirs = (f"http://127.0.0.1:{port}" for port in ports)
    with (
        running_broker(tmp_path / "first", "--registry-port", str(ports[0])) as first,
        running_broker(tmp_path / "second", "--registry-port", str(ports[1])) as second,
    ):
        assert register(ours, "a", "same")[0] == register(theirs, "a", "same", indent=2, sort_keys=True)[0] == 1
        (_, guid), _ = register(ours, "b", "cents"), register(theirs, "b", "euros")
        register(ours, "c", "more")
        same, other, lacking, unknown = (encode_schema_prefix(number) for number in (1, 2, 3, 77))
        copy(value=same + b"\2", key=unknown, code=0)
        copy(key=(5).to_bytes(8), code=0)
        assert "the value of" in copy(value=other + b"\2", code=1)
        assert "schema 2, which is another schema" in copy(key=other + b"\2", code=1)
        assert "schema 3, which the target's registry lacks" in copy(headers=[(KEY_HEADER, lacking)], code=1)
        assert f"schema {guid}" in copy(headers=[(VALUE_HEADER, encode_schema_prefix(guid))], code=1)
        assert "no registry of the target is known" in copy(value=same + b"\2", to=there, code=1)
        copy(key=unknown + b"binary", to=there, code=0)
        (tmp_path / "shared.properties").write_text(f"schema.registry.url={ours}\n")
        copy("--target-profile", tmp_path / "shared.properties", value=other + b"\2", code=0)
