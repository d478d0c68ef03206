"""Daily chores: declare a topic, pipe records, delete a key, find the console."""

import bz2
import gzip
import json
import logging
import subprocess
import uuid

import pytest
from confluent_kafka import Producer

import logeion
from logeion import aio
from logeion.cli.generate import reader_alerts
from logeion.cli.records.items import Form, Items
from tests.cli import commands
from tests.harness.broker import running_broker
from tests.harness.tools import require_tool


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    with running_broker(tmp_path_factory.mktemp("habits"), "--registry-port", "0") as broker:
        yield broker


@pytest.fixture(scope="module")
def client(broker):
    with logeion.connect(broker.bootstrap) as client:
        yield client


@pytest.fixture
def run(broker):
    def run(line, given="", code=0):
        done = commands.logeion(broker.bootstrap, *line.split(), given=given)
        assert done.returncode == code, done.stderr
        return done

    return run


@pytest.fixture
def topic():
    return uuid.uuid4().hex


def read(client, topic):
    with client.consume(topic, until="end") as records:
        return list(records)


def in_partitions(partitions):
    return "".join(json.dumps({"value": "x" * 100, "partition": number}) + "\n" for number in partitions)


def notes_for(data, **form):
    items = Items(["file"], Form(**form))
    for chunk in (data[:1], data[1:], b""):
        list(items.parse_chunk(chunk))
    return " ".join(items.notes)


@pytest.mark.parametrize(
    "text", [b'{\n "a": 1\n}', b"\xef\xbb\xbf[\r\n 1\r\n]", b'[{\n"a": 1}]', b'{ "a": 1,\n "b": 2 }']
)
def test_indented_json_gets_a_note(text):
    assert "file looks like indented JSON" in notes_for(text)


@pytest.mark.parametrize("text", [b'{"a": 1}\n{\n', b"[INFO] one,\n[INFO] two\n", b"[]\n{}\n", b"BZh9 is a name\n"])
def test_ordinary_lines_get_no_note(text):
    assert notes_for(text) == ""


def test_a_compressed_file_and_an_empty_value_get_a_note():
    assert "zcat" in notes_for(gzip.compress(b"a\nb\n")) and "bzcat" in notes_for(bz2.compress(b"a\nb\n"))
    assert notes_for(b"a:1\nb:\nc:\n", separator=b":").count("line 2 of file has an empty value") == 1


@pytest.mark.second_tier
def test_a_new_topic_gets_the_partitions_that_a_long_pipe_names(run, client, topic):
    partitions = [0] * 3000 + [1, 4]
    assert "has grown to 5 partitions" in run(f"produce {topic} --input json", in_partitions(partitions)).stderr
    assert sorted(record.partition for record in read(client, topic)) == partitions


@pytest.mark.second_tier
def test_a_topic_with_too_few_partitions_gets_nothing_and_one_hint_is_enough(run, client, topic, tmp_path):
    client.admin.create_topic(topic, partitions=1)
    (file := tmp_path / "records.json").write_text(in_partitions([0] * 3000 + [1, 2]))
    for done in (
        run(f"produce {topic} --input json {file}", code=1),
        run(f"produce {topic} --input json", in_partitions([0, 1, 2]), code=1),
    ):
        assert "nothing is published" in done.stderr and f"topic grow {topic} 3" in done.stderr
    assert read(client, topic) == []
    assert "A second run publishes" in run(f"produce {topic} --input json", file.read_text(), code=1).stderr
    run(f"produce {topic} --input json", '{"value": {"partition": 9}}\n')


@pytest.mark.second_tier
def test_tombstones_reach_the_keys_of_librdkafka(run, broker, client, topic):
    client.admin.create_topic(topic, partitions=6)
    producer = Producer({"bootstrap.servers": broker.bootstrap, "log_level": 0})
    for key in ("ada", "bob", "joe", "eve"):
        producer.produce(topic, "value", key=key)
    assert producer.flush(60) == 0
    assert "note" not in run(f"produce {topic} --tombstone ada --tombstone bob").stderr
    run(f"produce {topic} -K : -Z --partitioner crc32", "joe:\neve:new\n")
    last = {(record.partition, record.key): record.value for record in read(client, topic)}
    assert sorted((key, value) for (_, key), value in last.items()) == [
        (b"ada", None), (b"bob", None), (b"eve", b"new"), (b"joe", None),
    ]  # fmt: skip
    assert "--tombstone KEY finds" in run(f"produce {topic} -K : -Z", "ada:\n").stderr
    assert "reads no input" in run(f"produce {topic} --tombstone ada -K :", code=2).stderr


@pytest.mark.second_tier
def test_command_and_client_warn_alike_about_a_topic_that_differs(run, client, topic, caplog):
    same = f"topic create {topic} --if-not-exists -p 2 -c retention.ms=7d,min.cleanable.dirty.ratio=0.50"
    same += " -c cleanup.policy=delete,compact -c preallocate=FALSE"
    assert run(same).stdout.startswith("created")
    assert (run(same).stderr, len(json.loads(run(f"{same} -o json").stdout)["partitions"])) == ("", 2)
    warning = f"topic '{topic}' exists, and stays as it is: partitions 2, not 3; retention.ms=604800000, not 1000"
    assert run(f"topic create {topic} --if-not-exists -p 3 -c retention.ms=1s").stderr == f"warning: {warning}\n"
    with caplog.at_level(logging.WARNING, "logeion.client"):
        client.admin.create_topic(topic, exist_ok=True)
        client.admin.create_topic(topic, partitions=3, configs={"retention.ms": 1000}, exist_ok=True)
    assert caplog.messages == [warning]
    run(f"topic create {topic}", code=1)


@pytest.mark.second_tier
def test_the_settings_of_topics_queues_and_nodes_take_units(run, client, topic):
    client.admin.create_topic(topic)
    for line, name, value in (
        (f"topic config {topic} --set segment.bytes=2MiB", "segment.bytes", "2097152"),
        (f"queue config {topic} --set share.record.lock.duration.ms=45s", "share.record.lock.duration.ms", "45000"),
        ("cluster config --set log.retention.ms=2w", "log.retention.ms", "1209600000"),
    ):
        assert {row["name"]: row["value"] for row in json.loads(run(f"{line} -o json").stdout)}[name] == value


@pytest.mark.second_tier
def test_the_consoles_address_is_printed_again(run, broker):
    link = run("console").stdout.strip()
    assert "/#token=" in link and f"Open the console: {link.partition('/#')[0]} " in broker.log.read_text()
    assert link.partition("=")[2] not in broker.log.read_text()


@pytest.mark.parametrize("call", [aio.connect, aio.Consumer, logeion.Consumer])
def test_the_settings_of_confluent_kafka_are_not_taken_for_hosts_or_topics(call):
    with pytest.raises(logeion.ConfigError, match="config="):
        call({"bootstrap.servers": "127.0.0.1:1", "group.id": "billing"})


@pytest.mark.second_tier
def test_the_command_of_an_alert_quotes_the_groups_name(tmp_path):
    name = "it's $(a) group"
    rule = {"alert": "A", "expr": "lag", "annotations": {"summary": reader_alerts._SEE_GROUP}}
    expected = {"exp_labels": {"consumergroup": name}}
    expected["exp_annotations"] = {"summary": r"Run: logeion group describe 'it'\''s $(a) group'"}
    test = {
        "input_series": [{"series": f'lag{{consumergroup="{name}"}}', "values": "1"}],
        "alert_rule_test": [{"alertname": "A", "eval_time": "0m", "exp_alerts": [expected]}],
    }
    (tmp_path / "rules.yml").write_text(json.dumps({"groups": [{"name": "g", "rules": [rule]}]}))
    (tmp_path / "test.yml").write_text(json.dumps({"rule_files": ["rules.yml"], "tests": [test | {"interval": "1m"}]}))
    promtool = require_tool("promtool", "apt-get install prometheus")
    subprocess.run([promtool, "test", "rules", "test.yml"], cwd=tmp_path, check=True)


@pytest.mark.second_tier
def test_a_scan_and_a_consumer_say_what_to_use_in_place_of_other_libraries_words(client, topic):
    client.admin.create_topic(topic)
    with pytest.raises(AttributeError, match="from_arrow"):
        client.scan(topic).to_pandas()
    with pytest.raises(logeion.ConfigError, match="seek_to_time"):
        client.consume(topic, since=0)


@pytest.mark.second_tier
def test_a_schema_encodes_the_key_of_a_tombstone_and_leaves_its_value_null(run, client, topic, tmp_path):
    (schema := tmp_path / "key.avsc").write_text('"string"')
    run(f"schema register {topic} {schema}")
    produce = f"produce {topic} --key-subject {topic} --subject {topic}"
    run(f"{produce} -K : -Z", '"ada":"tea"\n"ada":\n')
    run(f'{produce} --tombstone "ada"')
    first, *others = read(client, topic)
    assert first.value and [(record.key, record.value) for record in others] == [(first.key, None)] * 2
    assert "--tombstone: " in run(f"{produce} --tombstone 7", code=2).stderr
