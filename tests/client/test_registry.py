"""Topics with schemas, against a real node and its registry. A server in front of the registry makes the faults."""

from __future__ import annotations

import asyncio
import dataclasses
import pickle
import subprocess
import sys
import uuid
from base64 import b64encode
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import msgspec
import pydantic
import pytest

import logeion
from logeion import Topic
from logeion.certificates import Authority
from logeion.client.registry import errands
from logeion.schemas.framing import KEY_HEADER, VALUE_HEADER, encode_schema_prefix
from logeion.testing.running import Registry, Running
from logeion.testing.secured import secured_broker
from tests.client.fronts import HANG_UP, SILENT, Front, front_of
from tests.harness.polling import until
from tests.harness.protos import message_class
from tests.harness.registry import Rest

WAIT_S = 60


class Order(msgspec.Struct):
    id: int


@dataclasses.dataclass
class Later:
    __avro_name__ = "Order"
    id: int
    note: str = "none"


class Model(pydantic.BaseModel):
    id: int
    note: str = "none"
    tags: list[Model] = pydantic.Field([], alias="Tags")


@pytest.fixture
def client(logeion_registry: Registry) -> Iterator[logeion.Client]:
    """A client that knows only the brokers."""
    with logeion.connect(logeion_registry.bootstrap) as connected:
        yield connected


@pytest.fixture
def name() -> str:
    return f"orders-{uuid.uuid4().hex[:8]}"


@pytest.fixture
def front(logeion_registry: Registry) -> Iterator[Front]:
    with front_of(logeion_registry.url) as running:
        yield running


def publish(client: logeion.Client, topic: Any, *values: Any, **given: Any) -> None:
    with client.producer() as producer:
        for value in values:
            producer.send(topic, value, **given).result(WAIT_S)


def read(client: logeion.Client, topic: Any, count: int) -> list[Any]:
    with client.consume(topic, auto_offset_reset="earliest") as consumer:
        return [consumer.poll(WAIT_S) for _ in range(count)]


def values(client: logeion.Client, topic: Any, count: int) -> list[Any]:
    return [record.value for record in read(client, topic, count)]


def test_two_versions_of_a_class_read_each_other(client: logeion.Client, logeion_registry: Registry, name: str) -> None:
    old, new = Topic(name, key=int, value=Order, codec="avro"), Topic(name, key=int, value=Later, codec="avro")
    publish(client, old, Order(1), key=7)
    publish(client, pickle.loads(pickle.dumps(new)), Later(2, "gift"))
    assert [(record.key, record.value) for record in read(client, old, 2)] == [(7, Order(1)), (None, Order(2))]
    assert values(client, new, 2) == [Later(1), Later(2, "gift")]
    rest = Rest(logeion_registry.url)
    key, value = (rest.get(f"/subjects/{name}-{part}/versions/1") for part in ("key", "value"))
    (raw,) = read(client, name, 1)
    assert (raw.key, raw.value) == (b"\0" + key["id"].to_bytes(4) + b"\x0e", b"\0" + value["id"].to_bytes(4) + b"\2")

    headers = [
        (KEY_HEADER, encode_schema_prefix(key["guid"])),
        (VALUE_HEADER, b"stale"),
        (VALUE_HEADER, encode_schema_prefix(value["guid"])),
    ]
    publish(client, name, b"\6", key=b"\2", headers=headers)
    last = read(client, new, 3)[2]
    assert (last.key, last.value) == (1, Later(3))


@pytest.mark.second_tier
def test_json_schema_lets_a_class_gain_a_field(client: logeion.Client, name: str) -> None:
    topics = [Topic(name, key=str, value=kind, codec="json-schema") for kind in (Order, Later, Model)]
    for topic, value in zip(topics, (Order(1), Later(2, "a"), Model(id=3, Tags=[Model(id=4)])), strict=True):
        publish(client, topic, value, key="plain")
    assert values(client, topics[1], 3) == [Later(1), Later(2, "a"), Later(3)]
    assert values(client, topics[2], 3)[2].tags[0].id == 4
    raw = read(client, name, 1)[0]
    assert (raw.key, raw.value[0], raw.value[5:]) == (b"plain", 0, b'{"id":1}')
    with pytest.raises(TypeError, match=r"Expected `int`, got `str` - at `\$.id`"):
        publish(client, topics[0], Order("1"))  # type: ignore[arg-type]


@pytest.mark.second_tier
def test_json_schema_writes_only_what_its_schema_has() -> None:
    topic = Topic("t", value=Order, codec="json-schema")
    more = msgspec.defstruct("More", [("secret", str)], bases=(Order,))(1, "s")
    with pytest.raises(TypeError, match="not a subclass"):
        topic.encode(more, None)
    with pytest.raises(TypeError, match=r"\['a'\]\[1\]: More.*not a subclass"):
        Topic("t", value=dict[str, list[Order]], codec="json-schema").encode({"a": [Order(2), more]}, None)
    with pytest.raises(TypeError, match="does not fit"):
        topic.encode(Order("1"), None)  # type: ignore[arg-type]
    with pytest.raises(TypeError, match="not dict"):
        topic.encode({"id": 1}, None)  # type: ignore[arg-type]
    lossy = pydantic.create_model("Lossy", n=(int, pydantic.Field(0, serialization_alias="N")))
    with pytest.raises(logeion.ConfigError, match="writes 'N', but does not read it"):
        Topic("t", value=list[lossy], codec="json-schema")


@pytest.mark.second_tier
def test_a_class_that_changes_itself_at_each_read_is_refused() -> None:
    class Price(msgspec.Struct):
        cents: int

        def __post_init__(self) -> None:
            self.cents *= 100

    with pytest.raises(TypeError, match="cents: 100 would come back as 10000"):
        Topic("t", value=Price, codec="json-schema").encode(Price(1), None)


@pytest.mark.second_tier
def test_protobuf_registers_its_imports_and_tells_messages_apart(client: logeion.Client, name: str) -> None:
    def files(more: str) -> dict[str, str]:
        return {
            f"{name}/money.proto": "package shop; message Money { int64 cents = 1; }",
            "order.proto": f'package shop; import "{name}/money.proto"; import "google/protobuf/timestamp.proto"; '
            "message Refund { google.protobuf.Timestamp at = 1; } "
            f"message Order {{ map<string, int32> counts = 1; message Line {{ Money price = 1; {more} }} }}",
        }

    old, new = (message_class("shop.Order.Line", files(more)) for more in ("", "string note = 2;"))
    refund = message_class("shop.Refund", files(""))
    for value in (old(price={"cents": 1}), new(price={"cents": 2}, note="a"), refund()):
        publish(client, Topic(name, value=type(value), codec="protobuf"), value)
    assert [raw[5:8] for raw in values(client, name, 3)] == [b"\4\2\2", b"\4\2\2", b"\0"]
    with client.consume(Topic(name, value=new, codec="protobuf"), auto_offset_reset="earliest") as consumer:
        assert consumer.poll(WAIT_S).value == new(price={"cents": 1})
        assert consumer.poll(WAIT_S).value == new(price={"cents": 2}, note="a")
        with pytest.raises(logeion.DecodeError, match=r"holds shop\.Refund, not shop\.Order\.Line"):
            consumer.poll(WAIT_S)
    with pytest.raises(logeion.ConfigError, match="protoc"):
        Topic(name, value=Order, codec="protobuf")


@pytest.mark.second_tier
def test_a_writers_schema_may_refer_to_others(client: logeion.Client, logeion_registry: Registry, name: str) -> None:
    rest = Rest(logeion_registry.url)
    rest.register(f"{name}%2Fpart", '{"type":"record","name":"Order","fields":[{"name":"id","type":"int"}]}')
    references = [{"name": "Order", "subject": f"{name}/part", "version": 1}]
    found = rest.register(f"{name}-value", '["string","Order"]', references=references)
    publish(client, name, encode_schema_prefix(found["id"]) + b"\2\6")
    assert values(client, Topic(name, value=Order, codec="avro"), 1) == [Order(3)]


@pytest.mark.second_tier
def test_a_schema_that_is_refused_sends_nothing(client: logeion.Client, logeion_registry: Registry, name: str) -> None:
    topic = Topic(name, value=Order, codec="avro")
    with logeion.connect(logeion_registry.bootstrap, config={"auto.register.schemas": "false"}) as careful:
        with pytest.raises(logeion.RegistryError, match="logeion schema register") as caught:
            publish(careful, topic, Order(1))
        assert caught.value.code == 40401
        publish(client, topic, Order(2))
        publish(careful, topic, Order(3))
    stricter = msgspec.defstruct("Order", [("id", int), ("owner", str)])
    with pytest.raises(logeion.RegistryError, match=f"{name}-value.*owner.*default") as caught:
        publish(client, Topic(name, value=stricter, codec="avro"), stricter(4, "ada"))
    assert pickle.loads(pickle.dumps(caught.value)).status == 409
    publish(client, topic, Order(5))
    assert values(client, topic, 3) == [Order(2), Order(3), Order(5)]


@pytest.mark.second_tier
def test_bad_records_follow_the_topics_policy(client: logeion.Client, logeion_registry: Registry, name: str) -> None:
    topic = Topic(name, value=Order | None, codec="avro", on_decode_error=f"dead-letter:{name}-dead")
    other = Rest(logeion_registry.url).register(f"{name}-other", '{"type":"object"}', schemaType="JSON")
    publish(
        client,
        name,
        b"text",
        encode_schema_prefix(2**31 - 1) + b"\2",
        b"\0\xff\xff\xff\xff",
        encode_schema_prefix(other["id"]) + b"{}",
    )
    publish(client, topic, None, Order(1))
    assert values(client, topic, 2) == [None, Order(1)]
    reasons = [dict(record.headers)["logeion.dead-letter.error"] for record in read(client, f"{name}-dead", 4)]
    for reason, said in zip(reasons, (b"names no schema", b"no schema 21", b"no schema -1", b"is JSON"), strict=True):
        assert said in reason


@pytest.mark.second_tier
@pytest.mark.parametrize(
    ("answer", "error"),
    [
        (HANG_UP, logeion.RegistryUnavailableError),
        (SILENT, logeion.RegistryUnavailableError),
        ((503, b'{"error_code": 50004, "message": "no leader"}'), logeion.RegistryUnavailableError),
        ((404, b"<html>no such page</html>"), logeion.RegistryError),
        ((401, b'{"error_code": 40101, "message": "log in"}'), logeion.RegistryError),
        ((200, b"{}"), logeion.RegistryError),
    ],
)
def test_a_registry_that_fails_makes_no_consumer_skip_a_record(
    client: logeion.Client, logeion_registry: Registry, front: Front, name: str, answer: Any, error: type[Exception]
) -> None:
    topic = Topic(name, value=Order, codec="avro", on_decode_error="skip")
    publish(client, topic, Order(1))
    publish(client, Topic(name, value=Later, codec="avro"), Later(2), Later(3))
    with logeion.connect(logeion_registry.bootstrap, schema_registry_url=front.url) as behind:
        with behind.consume(topic, group=name, auto_offset_reset="earliest") as consumer:
            assert consumer.poll(WAIT_S).value == Order(1)
            front.answer = answer
            registry = consumer.subscriber._readers._errands._registry
            registry._deadline_s = 0.2 if error is logeion.RegistryUnavailableError else WAIT_S
            with pytest.raises(error):
                until(lambda: consumer.poll(0), WAIT_S, "the error")
            consumer.commit()
            assert list(consumer.committed().values()) == [1]
            front.answer, registry._deadline_s = None, WAIT_S
            assert [consumer.poll(WAIT_S).value for _ in range(2)] == [Order(2), Order(3)]


@pytest.mark.second_tier
@pytest.mark.asyncio
async def test_asyncio_goes_on_while_the_registry_is_silent(
    logeion_registry: Registry, front: Front, name: str
) -> None:
    topic = Topic(name, value=Order, codec="avro")
    async with logeion.aio.connect(logeion_registry.bootstrap, schema_registry_url=front.url) as client:
        producer, consumer = client.producer(), client.consume(topic, auto_offset_reset="earliest")
        with pytest.raises(logeion.ClientError, match="prepare"):
            producer.send_nowait(topic, Order(0))
        front.answer = SILENT
        sends = asyncio.gather(*(producer.send(topic, Order(number)) for number in range(20)))
        await asyncio.to_thread(until, lambda: front.asked, WAIT_S, "the registration")
        await producer.send(f"{name}-plain", b"is not held up")
        assert not sends.done()
        front.speaks.set()
        assert [placed.offset for placed in await sends] == list(range(20))
        await producer.send_nowait(topic, Order(20))

        front.speaks.clear()
        waiting = asyncio.ensure_future(consumer.batch())
        await asyncio.to_thread(until, lambda: len(front.asked) == 2, WAIT_S, "the consumer's request")
        waiting.cancel()
        front.speaks.set()
        assert [record.value.id for record in await consumer.batch(21, WAIT_S)] == list(range(21))
    assert [method for method, _, _ in front.asked] == ["GET", "POST", "GET"]


@pytest.mark.second_tier
def test_a_consumer_waits_for_a_registry_and_takes_the_next_url(
    client: logeion.Client, logeion_registry: Registry, front: Front, name: str
) -> None:
    topic = Topic(name, value=Order, codec="avro")
    publish(client, topic, Order(1))
    with front_of(logeion_registry.url) as second:
        front.answer = second.answer = HANG_UP
        with logeion.connect(logeion_registry.bootstrap, schema_registry_url=f"{front.url}, {second.url}") as behind:
            consumer, closed = (behind.consume(topic, auto_offset_reset="earliest") for _ in range(2))
            until(lambda: closed.poll(0.01) is None and len(second.asked) > 1, WAIT_S, "a second round")
            closed.close()
            second.answer = None
            assert consumer.poll(None).value == Order(1)


@pytest.mark.second_tier
def test_a_queue_keeps_its_job_while_the_registry_fails(logeion_registry: Registry, front: Front, name: str) -> None:
    topic = Topic(name, value=Later, codec="avro", on_decode_error="skip")
    with logeion.connect(logeion_registry.bootstrap, schema_registry_url=front.url) as client:
        publish(client, Topic(name, value=Order, codec="avro"), Order(1))
        publish(client, name, encode_schema_prefix(2**31 - 1))
        publish(client, topic, Later(2, "gift"), Later(3))
        front.answer = (401, b"no")
        with client.queue(topic, group=name) as queue:
            for _ in range(7):  # more often than a job is delivered
                with pytest.raises(logeion.RegistryError):
                    queue.poll(WAIT_S)
            front.answer = HANG_UP
            assert queue.poll(0.05) is None
            front.answer = None
            for expected in (Later(1), Later(2, "gift")):
                with queue.poll(WAIT_S) as job:
                    assert (job.value, job.delivery_count) == (expected, 1)
        front.answer, asked = SILENT, len(front.asked)
        with client.queue(topic, group=name) as queue, ThreadPoolExecutor(1) as threads:
            waiting = threads.submit(queue.poll, None)
            until(lambda: len(front.asked) > asked, WAIT_S, "the queue's request")
            queue.stop()
            assert waiting.result(WAIT_S) is None
    with logeion.connect(logeion_registry.bootstrap) as client, client.queue(name, group=name) as queue:
        assert queue.poll(WAIT_S).delivery_count == 1


@pytest.mark.second_tier
def test_full_caches_forget_and_ask_again(
    logeion_registry: Registry, front: Front, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(errands, "KEPT_MAX", 2)
    topics = [Topic(name, key=int, value=kind, codec="avro") for kind in (Order, Later)]
    with logeion.connect(logeion_registry.bootstrap, schema_registry_url=front.url) as client:
        with client.producer() as producer:
            for number in range(4):
                producer.send(topics[number % 2], (Order, Later)[number % 2](number), number)
        assert [(record.key, record.value.id) for record in read(client, topics[0], 4)] == [(n, n) for n in range(4)]
    methods = [method for method, _, _ in front.asked]
    assert methods.count("POST") > 3 and methods.count("GET") > 3


class Tokens:
    def token(self) -> str:
        return "fresh"


@pytest.mark.second_tier
def test_logins_are_sent_and_never_shown(logeion_registry: Registry, front: Front, name: str) -> None:
    basic = "Basic " + b64encode("ada:s3cr@t ü".encode()).decode()
    with_user = front.url.replace("//", "//ada:s3cr%40t%20%C3%BC@")
    front.answer = (401, b"no")
    for config, login in (
        ({"schema.registry.url": front.url}, None),
        ({"schema.registry.url": with_user}, basic),
        ({"schema.registry.url": front.url, "basic.auth.user.info": "ada:s3cr@t ü"}, basic),
        ({"schema.registry.url": front.url, "bearer.auth.token": "abc"}, "Bearer abc"),
        ({"schema.registry.url": front.url, "bearer.auth.token": Tokens()}, "Bearer fresh"),
    ):
        with logeion.connect(logeion_registry.bootstrap, config=config) as client:
            with pytest.raises(logeion.RegistryError, match="basic_auth_user_info") as caught:
                publish(client, Topic(name, value=Order, codec="avro"), Order(1))
        assert front.asked[-1][2] == login and "s3cr" not in str(caught.value)


@pytest.mark.second_tier
@pytest.mark.parametrize("url", ["127.0.0.1:1", "ada:s3cret@127.0.0.1", "http://ada:s3cret/x@127.0.0.1", "http://"])
def test_a_url_that_is_none_is_refused(logeion_registry: Registry, url: str) -> None:
    with logeion.connect(logeion_registry.bootstrap, schema_registry_url=url) as client:
        with pytest.raises(logeion.ConfigError, match="http://HOST:PORT") as caught:
            publish(client, Topic("orders", value=Order, codec="avro"), Order(1))
    assert "s3cret" not in str(caught.value)


@pytest.mark.second_tier
def test_a_secured_cluster_gives_its_login_only_to_its_own_registry(name: str, tmp_path: Path) -> None:
    topic = Topic(name, value=Order, codec="avro")
    with secured_broker({"registry.port": "0"}) as broker:
        with logeion.connect(**broker.admin) as client:
            publish(client, topic, Order(1))
        given = broker.admin | {"schema_registry_url": broker.registry_url()}
        other = Authority(tmp_path).cert_file
        for settings, reason in (
            (given, "basic_auth_user_info"),
            (given | {"schema_registry_ssl_cafile": other}, "not trusted"),
        ):
            with logeion.connect(**settings) as client, pytest.raises(logeion.RegistryError, match=reason):
                read(client, topic, 1)
        with logeion.connect(**given, basic_auth_credentials_source="SASL_INHERIT") as client:
            assert values(client, topic, 1) == [Order(1)]


@pytest.mark.second_tier
def test_brokers_without_a_registry_say_so(logeion_broker: Running) -> None:
    with logeion.connect(logeion_broker.bootstrap) as client:
        with pytest.raises(logeion.ConfigError, match="set schema_registry_url"):
            publish(client, Topic("orders", value=Order, codec="avro"), Order(1))


@pytest.mark.second_tier
def test_a_program_without_schemas_loads_nothing_for_them() -> None:
    program = "import sys, logeion; logeion.connect, logeion.aio; logeion.Topic('t', value=int); print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout.split()
    assert not [name for name in loaded if name.startswith(("logeion.schemas", "h11", "fastavro", "google.protobuf"))]
