"""``produce --tombstone`` reaches a key wherever it is, and in whichever bytes."""

import json
import uuid

import pytest
from confluent_kafka import Producer
from confluent_kafka.schema_registry import SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

import logeion
import logeion.testing
from logeion import Acl
from logeion.cli.kit.common import NOT_AUTHORISED, NOT_FOUND, USAGE
from logeion.testing.secured import secured_broker
from tests.cli import commands
from tests.harness.in_process import records, run
from tests.harness.secured import profile

pytestmark = pytest.mark.second_tier


class Shop:
    """A compacted topic with three partitions."""

    def __init__(self, broker, client):
        self.broker, self.client, self.topic = broker, client, uuid.uuid4().hex
        client.admin.create_topic(self.topic, partitions=3, configs={"cleanup.policy": "compact"})

    def write(self, key, partition, headers=None):
        with self.client.producer() as producer:
            producer.send(self.topic, b"value", key, partition=partition, headers=headers).result()

    def erase(self, *keys, more=(), code=0):
        flags = [f"--tombstone={key}" for key in keys]
        return run("produce", self.topic, *flags, *more, "-b", self.broker.bootstrap, code=code)

    def stored(self):
        count = len(self.client.admin.topic(self.topic).partitions)
        return [(n, record) for n in range(count) for record in records(self.broker.bootstrap, self.topic, n)]

    def kept(self):
        """The keys that compaction would keep, with their partitions."""
        return {place for place, value in {(n, r.key): r.value for n, r in self.stored()}.items() if value is not None}

    def tombstones(self):
        return [(n, record.key) for n, record in self.stored() if record.value is None]


@pytest.fixture(scope="module")
def broker():
    with logeion.testing.broker({"registry.port": "0"}) as broker:
        yield broker


@pytest.fixture
def shop(broker):
    with logeion.connect(broker.bootstrap) as client:
        yield Shop(broker, client)


def test_keys_of_two_clients_are_erased_after_the_topic_has_grown(shop):
    keys = [f"customer-{n}" for n in range(30)]
    for partitions, partitioner in ((4, "consistent_random"), (7, "murmur2")):
        shop.client.admin.grow_topic(shop.topic, partitions)
        producer = Producer({"bootstrap.servers": shop.broker.bootstrap, "partitioner": partitioner, "log_level": 0})
        for key in (*keys, "other"):
            producer.produce(shop.topic, "value", key=key)
        assert producer.flush(60) == 0
    before = shop.kept()
    done = commands.logeion(shop.broker.bootstrap, "produce", shop.topic, "--tombstone", "-", given="\r\n".join(keys))
    assert done.returncode == 0, done.stderr
    erased = {place for place in before if place[1] != b"other"}
    assert len(erased) > 40 and sorted(shop.tombstones()) == sorted(erased) and shop.kept() == before - erased
    assert "10 other keys found too" in done.stderr and f"{len(erased)} tombstones ->" in done.stderr


def test_a_dry_run_says_where_the_keys_are_and_a_missing_key_gets_one_tombstone(shop):
    shop.write(b"ada", 0), shop.write(b"ada", 2)
    said = shop.erase("ada", "adda", "ada", more=["--dry-run"])
    assert "'ada' is in partitions 0, 2" in said and "no partition has 'adda'" in said and "dry run: 3 records" in said
    assert shop.tombstones() == []
    assert "no partition has 'adda'" in shop.erase("ada", "adda")
    assert sorted(key for _, key in shop.tombstones()) == [b"ada", b"ada", b"adda"] and not shop.kept()


def test_a_mistyped_topic_is_not_created(shop):
    run("produce", name := shop.topic + "x", "--tombstone", "ada", "-b", shop.broker.bootstrap, code=NOT_FOUND)
    assert name not in run("topic", "ls", "-b", shop.broker.bootstrap)


def test_keys_in_aborted_and_open_transactions_are_erased_without_a_wait(shop):
    with shop.client.producer(transactional_id=shop.topic, transaction_timeout_ms=600_000) as producer:
        with pytest.raises(InterruptedError), producer.transaction():
            producer.send(shop.topic, b"aborted", b"ada", partition=0).result()
            raise InterruptedError
        with producer.transaction():
            producer.send(shop.topic, b"open", b"ada", partition=1).result()
            shop.write(b"ada", 2)
            shop.erase("ada")
    assert shop.tombstones() == [(0, b"ada"), (1, b"ada"), (2, b"ada")] and not shop.kept()


def test_a_receipt_does_not_keep_a_key_that_has_come_back(shop):
    for more in (["--transaction"], ["--transaction", "-p", "1"]):
        for _ in range(2):
            shop.write(b"ada", 1)
            shop.erase("ada", more=more)
            assert not shop.kept()
    shop.erase("ada", more=["--transaction"])
    before = shop.tombstones()
    assert "already in" in shop.erase("ada", more=["--transaction"]) and shop.tombstones() == before


@pytest.mark.parametrize("names_subject", [False, True])
def test_a_key_is_found_under_each_version_of_its_schema_and_in_a_header(shop, names_subject):
    registry = SchemaRegistryClient({"url": shop.broker.registry_url()})
    fields = [{"name": "id", "type": "long"}, {"name": "shop", "type": "string"}]
    for partition, (order, in_header) in enumerate(((fields, False), (fields, True), (fields[::-1], False))):
        schema = json.dumps({"type": "record", "name": "Key", "fields": order})
        settings = {"schema.id.serializer": header_schema_id_serializer} if in_header else {}
        for number in (7, 8):
            context = SerializationContext(shop.topic, MessageField.KEY, headers := [])
            key = AvroSerializer(registry, schema, conf=settings)({"id": number, "shop": "é"}, context)
            shop.write(key, partition, headers)
    shop.write((7).to_bytes(8), 0)  # a number of Java looks as if it named a schema
    sevens = [(n, record.key, record.headers) for n, record in shop.stored() if record.offset == 0]
    shop.erase('{"shop":"é", "id":7}', more=["--key-subject", f"{shop.topic}-key"] * names_subject)
    assert [(n, record.key, record.headers) for n, record in shop.stored() if record.value is None] == sevens
    assert len({key for _, key, _ in sevens}) == 3 and len(shop.kept()) == 4


def test_text_finds_a_key_whose_schema_is_a_string(shop):
    serialize = AvroSerializer(SchemaRegistryClient({"url": shop.broker.registry_url()}), '"string"')
    shop.write(serialize("ada", SerializationContext(shop.topic, MessageField.KEY)), 2)
    assert "'ada' is in partition 2" in shop.erase("ada") and not shop.kept()
    assert "null is no key" in shop.erase("null", more=["--key-subject", f"{shop.topic}-key"], code=USAGE)


def test_keys_that_cannot_be_decoded_are_not_reported_as_missing(shop):
    shop.write(b"\0\0\1\0\0\6ada", 1), shop.write((42).to_bytes(8), 2), shop.write(b"bob", 0)
    said = shop.erase("ada", "42", "bob", code=1)
    assert "'ada', '42' may be among" in said and "--registry" in said and shop.tombstones() == []
    shop.erase("bob")
    assert shop.tombstones() == [(0, b"bob")]


def test_a_user_who_may_only_write_publishes_nothing_and_is_told_of_the_partition_option():
    with secured_broker() as node, logeion.connect(**node.admin) as client:
        erase = ("produce", "t", "--tombstone", "ada", *profile(node, node.user("ada")))
        client.admin.create_acls([Acl("ada", "write", "topic", "t")])
        client.producer().send("t", b"value", b"ada").result()

        def read_values():
            with client.consume("t", until="end") as found:
                return [record.value for record in found]

        said = run(*erase, code=NOT_AUTHORISED)
        assert "nothing is published" in said and "-p N" in said and "read" in said
        assert read_values() == [b"value"]
        run(*erase, "-p", 0)
        assert read_values() == [b"value", None]
