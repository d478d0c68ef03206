"""Events of topics whose schemas are in a registry."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from decimal import Decimal

import msgspec
import pytest
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session

import logeion
from logeion import Topic
from logeion.client.database import publisher, relay
from logeion.client.database.envelope import pack_envelope
from logeion.database import run_consumer, run_relay, save_event
from tests.client.fronts import HANG_UP, SILENT, front_of
from tests.client.test_subjects import PAID, PAYMENT, Line, Payment
from tests.database.conftest import on, on_all
from tests.database.test_adapters import django_settings
from tests.harness.polling import until
from tests.harness.protos import message_class
from tests.harness.registry import Rest
from tests.harness.tools import ROOT

pytestmark = pytest.mark.second_tier
PROTOS = {
    "units.proto": "enum Unit { PIECE = 0; BOX = 1; }",
    "lines.proto": 'import "units.proto"; message First {} message Line { int32 quantity = 1; Unit unit = 2; }',
}


class Shop(ExitStack):
    """An outbox, and a node with a registry."""

    def __init__(self, db, node, new_topic):
        super().__init__()
        self.db, self.node, self.new_topic, self.rest = db, node, new_topic, Rest(node.url)

    def connect(self, **settings):
        return self.enter_context(logeion.connect(self.node.bootstrap, **settings))

    def lines(self):
        return Topic(self.new_topic(), key=str, value=Line, codec="avro")

    def save(self, topic, *events):
        """Each event is (key, value)."""
        with self.db.transaction() as connection:
            for key, value in events:
                save_event(connection, topic, value, key)

    def start_relay(self, **settings):
        stop, client = threading.Event(), self.connect(**settings)
        running = self.enter_context(ThreadPoolExecutor(1)).submit(run_relay, client, self.db, stop=stop)
        self.callback(lambda: (stop.set(), running.result(60)))

    def read(self, topic):
        with self.connect().consume(topic, until="end") as records:
            return [(its.key, its.value) for its in records]

    def errors(self):
        return self.db.ask("SELECT error, blocks FROM logeion_outbox WHERE error IS NOT NULL")

    def wait_until_empty(self):
        until(lambda: not self.db.count("logeion_outbox"), 60)

    def assert_published_like_a_producer(self, client, topic, events):
        self.save(topic, *events)
        run_relay(client, self.db, until="end")
        relayed = self.node.records(topic.name)
        with client.producer() as producer:
            for key, value in events:
                producer.send(topic, value, key)
        sent = [its for its in self.node.records(topic.name) if not its.headers]
        assert len(relayed) == len(events) and not self.db.count("logeion_outbox")
        assert [(its.partition, its.key, its.value) for its in relayed] == [
            (its.partition, its.key, its.value) for its in sent
        ]


@pytest.fixture
def shop(db, logeion_registry, logeion_topic):
    with Shop(db, logeion_registry, logeion_topic) as made:
        yield made


def line_class(codec):
    return message_class("Line", PROTOS) if codec == "protobuf" else Line


@on_all
def test_keys_values_tombstones_and_partitions_are_those_of_a_producer(shop):
    client = shop.connect()
    for codec in ("avro", "json-schema", "protobuf"):
        line = line_class(codec)
        topic = Topic(shop.new_topic(5), key=line, value=line | None, codec=codec)
        events = [(line(quantity=number), line(quantity=-number)) for number in range(12)]
        shop.assert_published_like_a_producer(client, topic, [*events, (line(quantity=1), None)])


def test_a_session_saves_an_event_and_run_consumer_gets_its_class_and_headers(shop, engine_with):
    topic, client, seen = shop.lines(), shop.connect(), []
    with Session(engine := engine_with()) as session, session.begin():
        save_event(session, topic, Line(3), "ada", headers={"trace": b"1"})
    run_relay(client, engine, until="end")
    run_consumer(client, engine, topic, group=topic.name, handler=lambda its, _: seen.append(its), until="end")
    assert [(its.key, its.value, its.headers[0]) for its in seen] == [("ada", Line(3), ("trace", b"1"))]


@on("postgresql")
def test_an_async_session_saves_an_event(shop):
    async def save():
        engine = create_async_engine(shop.db.url.replace(":", "+asyncpg:", 1))
        async with AsyncSession(engine) as session, session.begin():
            await session.run_sync(save_event, topic, Line(3), "ada")
        await engine.dispose()

    topic = shop.lines()
    asyncio.run(save())
    run_relay(shop.connect(), shop.db, until="end")
    assert shop.read(topic) == [("ada", Line(3))]


DJANGO = """
import json, sys, django, logeion
from django.conf import settings
from django.db import connection, transaction
from logeion.database import run_relay, save_event
from tests.client.test_subjects import Line
settings.configure(DATABASES={"default": json.loads(sys.argv[1])})
django.setup()
with transaction.atomic():
    save_event(connection, logeion.Topic(sys.argv[3], key=str, value=Line, codec="avro"), Line(3), "ada")
with logeion.connect(sys.argv[2]) as client:
    run_relay(client, connection, until="end")
"""


@on("postgresql")
def test_django_saves_and_publishes_an_event(shop, kind):
    topic, settings = shop.lines(), json.dumps(django_settings(shop.db, kind))
    command = [sys.executable, "-c", DJANGO, settings, shop.node.bootstrap, topic.name]
    subprocess.run(command, cwd=ROOT, check=True, timeout=200)
    assert shop.read(topic) == [("ada", Line(3))]


@pytest.mark.parametrize(
    ("codec", "format", "schema"),
    [
        ("avro", "AVRO", json.dumps(PAYMENT)),
        ("json-schema", "JSON", '{"type": "object"}'),
        ("protobuf", "PROTOBUF", 'syntax = "proto3"; message First {} message Line { int32 quantity = 1; }'),
    ],
    ids=["avro", "json-schema", "protobuf"],
)
def test_the_relay_writes_in_the_latest_version_if_its_client_says_so(shop, codec, format, schema):
    is_proto = codec == "protobuf"
    value = message_class("Line", {"a.proto": "message Line { int32 quantity = 1; }"})(quantity=3) if is_proto else PAID
    topic = Topic(shop.new_topic(), key=str, value=type(value), codec=codec)
    shop.rest.register(f"{topic.name}-value", schema, schemaType=format)
    shop.assert_published_like_a_producer(shop.connect(use_latest_version=True), topic, [("ada", value)])
    assert shop.rest.get(f"/subjects/{topic.name}-value/versions") == [1]


def test_a_value_that_the_latest_version_cannot_hold_waits_for_one_that_can(shop):
    topic, fine = Topic(shop.new_topic(), key=str, value=Payment, codec="avro"), Payment(Decimal("0.001"), PAID.at)
    shop.rest.ask("PUT", f"/config/{topic.name}-value", {"compatibility": "NONE"})
    shop.rest.register(f"{topic.name}-value", json.dumps(PAYMENT))
    shop.save(topic, ("ada", fine))
    shop.start_relay(use_latest_version=True)
    assert "does not fit the schema" in until(shop.errors, 60)[0][0]
    shop.rest.register(f"{topic.name}-value", topic.schemas["value"].source.text)
    shop.wait_until_empty()
    assert shop.read(topic) == [("ada", fine)]


def test_a_relay_that_may_not_register_holds_an_event_until_its_schema_is_there(shop):
    shop.save(topic := shop.lines(), ("ada", Line(1)))
    shop.start_relay(auto_register_schemas=False)
    assert "logeion schema register" in until(shop.errors, 60)[0][0]
    assert f"{topic.name}-value" not in shop.rest.get("/subjects")
    shop.rest.register(f"{topic.name}-value", topic.schemas["value"].source.text)
    shop.wait_until_empty()
    assert shop.read(topic) == [("ada", Line(1))]


def test_schemas_are_registered_in_the_order_of_their_events(shop):
    name = shop.new_topic()
    for version in range(8):
        line = msgspec.defstruct("Line", [(f"field_{version}", int, 0)])
        shop.save(Topic(name, value=line, codec="avro"), (None, line()))
    run_relay(shop.connect(), shop.db, until="end")
    for version in range(8):
        assert f"field_{version}" in shop.rest.get(f"/subjects/{name}-value/versions/{version + 1}")["schema"]


@on_all
def test_an_incompatible_schema_holds_back_only_its_key_until_the_subject_takes_it(shop):
    old = shop.lines()
    priced = msgspec.defstruct("Line", [("quantity", int), ("price", int)])
    shop.save(old, ("ada", Line(1)))
    shop.save(Topic(old.name, key=str, value=priced, codec="avro"), ("ada", priced(2, 9)))
    shop.save(old, ("ada", Line(3)), ("bob", Line(4)))
    shop.start_relay()
    until(lambda: shop.errors() and shop.db.count("logeion_outbox") == 2, 60)
    assert f"subject '{old.name}-value'" in shop.errors()[0][0] and "price" in shop.errors()[0][0]
    shop.rest.ask("PUT", f"/config/{old.name}-value", {"compatibility": "NONE"})
    shop.wait_until_empty()
    assert shop.read(old) == [("ada", Line(1)), ("bob", Line(4)), ("ada", Line(2)), ("ada", Line(3))]


@pytest.mark.parametrize("answer", [HANG_UP, SILENT, (503, b"later")], ids=["hangs up", "silent", "503"])
def test_events_wait_in_order_while_the_registry_is_down_and_other_topics_go_on(shop, answer, monkeypatch, caplog):
    monkeypatch.setattr(publisher, "GRACE_S", 0)
    front, topic, plain = shop.enter_context(front_of(shop.node.url)), shop.lines(), shop.new_topic()
    front.answer, events = answer, [("ada", Line(number)) for number in range(5)]
    shop.save(topic, *events[:3])
    shop.save(plain, (b"", b"before"))
    assert not front.asked
    shop.start_relay(schema_registry_url=front.url, request_timeout_ms=3_600_000)
    until(lambda: "have waited" in caplog.text and "schema registry" in caplog.text, 60)
    shop.save(topic, *events[3:])
    shop.save(plain, (b"", b"during"))
    until(lambda: shop.db.count("logeion_outbox") == 5, 60)
    assert shop.read(plain) == [(b"", b"before"), (b"", b"during")] and not shop.errors()
    front.answer = None
    front.speaks.set()
    shop.wait_until_empty()
    assert shop.read(topic) == events


def test_a_run_to_the_end_raises_if_the_registry_stays_down(shop, monkeypatch):
    monkeypatch.setattr(relay, "OUTAGE_S", 0.2)
    front = shop.enter_context(front_of(shop.node.url))
    front.answer = HANG_UP
    shop.save(shop.lines(), ("ada", Line(1)))
    with pytest.raises(logeion.RegistryUnavailableError):
        run_relay(shop.connect(schema_registry_url=front.url), shop.db, until="end")
    assert shop.db.count("logeion_outbox") == 1


def test_a_relay_without_a_registry_holds_the_topic_and_says_why(db, topic, logeion_client, monkeypatch):
    now_ms = publisher.now_ms()
    monkeypatch.setattr(publisher, "now_ms", lambda: now_ms)  # no retry comes due
    with db.transaction() as connection:
        for key in (b"ada", b"bob"):
            save_event(connection, Topic(topic, value=Line, codec="avro"), Line(1), key)
    run_relay(logeion_client, db, until="end")
    [(error, blocks), second] = db.ask("SELECT error, blocks FROM logeion_outbox ORDER BY id")
    assert "no schema registry is known" in error and (blocks, second) == (topic, (None, None))


def test_a_relay_of_the_first_format_reads_only_events_without_a_schema():
    """That of 0.6.0 holds back an event for which this decoder fails."""
    decoder, headers = msgspec.msgpack.Decoder(list[tuple[str, bytes | None]]), [("trace", b"1")]
    assert decoder.decode(pack_envelope(headers, {})) == headers
    with pytest.raises(msgspec.DecodeError):
        decoder.decode(pack_envelope(headers, Topic("lines", value=Line, codec="avro").schemas))


@pytest.mark.parametrize("change", [{"format": 3}, {"schemas": b"damaged"}], ids=str)
def test_an_event_of_a_newer_or_damaged_format_is_held_back(shop, change):
    shop.save(topic := shop.lines(), ("ada", Line(1)))
    [(packed,)] = shop.db.ask("SELECT headers FROM logeion_outbox")
    changed = msgspec.msgpack.encode(msgspec.msgpack.decode(packed) | change)
    shop.db.ask("UPDATE logeion_outbox SET headers = ?", changed)
    shop.start_relay()
    assert "newer relay" in until(shop.errors, 60)[0][0] and shop.read(topic) == []
