"""Every public function of the client names an argument of a wrong type, and takes the ordinary ones."""

from __future__ import annotations

import asyncio
import inspect
import re
import socket
import typing
import uuid

import pytest

import logeion
from logeion import Acl, ConfigError, Start, Topic, TopicPartition
from logeion.client import settings
from logeion.client.blocking.producer import SendFuture
from logeion.compat.kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer
from logeion.errors import TopicAlreadyExistsError
from logeion.testing import Kafka
from logeion.wire import apis
from logeion.wire.mirrors import MirrorDefinition, Source
from tests.harness.polling import until

# What programs do not call with arguments of their own: the connection, and the decoding that runs for each record.
INTERNAL = {"Cluster", "Topic.read", "Topic.decode_value", "Queue.__init__", "Subscriber.__init__", "Job.__init__"}
INTERNAL |= {"TopicScan.__init__", "Receipt.__init__", "Batch.__init__"}
CONNECTION = {"cluster", "background"}
# They take any object.
OPEN = {"add_callback.args", "add_errback.args"}


def unique():
    return f"t-{uuid.uuid4().hex[:12]}"


def public_callables():
    """(class or None, function) for all that the client's modules offer."""
    modules = (logeion, logeion.aio, logeion.client)
    things = [getattr(module, name) for module in modules for name in dir(module) if not name.startswith("_")]
    for thing in dict.fromkeys(t for t in [*things, SendFuture, Kafka] if inspect.isclass(t) or inspect.isfunction(t)):
        if inspect.isfunction(thing):
            yield None, thing
        elif not issubclass(thing, BaseException) and thing.__name__ not in INTERNAL:
            for name, method in inspect.getmembers(thing, inspect.isfunction):
                hidden = (name.startswith("_") and name != "__init__") or f"{thing.__name__}.{name}" in INTERNAL
                if not hidden and not (method.__doc__ or "").startswith("Internal:"):
                    yield thing, method


async def outcome(call):
    """What the call raises, also if it only returns something that does the work."""
    try:
        result = call()
        if inspect.isawaitable(result):
            await result
        elif inspect.isasyncgen(result):
            await anext(result)
        elif inspect.isgenerator(result):
            next(result)
        elif hasattr(result, "gen"):
            await result.__aenter__() if hasattr(result, "__aenter__") else result.__enter__()
    except Exception as error:
        return error
    return None


@pytest.mark.second_tier
@pytest.mark.not_on_tansu("it has no queues")
def test_every_public_function_names_an_argument_of_a_wrong_type(bootstrap, topic, monkeypatch):
    monkeypatch.setenv("LOGEION_BOOTSTRAP", bootstrap)  # for a constructor that goes on to connect

    async def main(client, kafka):
        async with logeion.aio.connect(bootstrap) as aclient:
            producer, aproducer = client.producer(), aclient.producer()
            future = producer.send(topic, b"job")
            await aproducer.prepare(topic)
            core = await logeion.client.Producer(aclient.cluster).__aenter__()
            await core.prepare(topic)
            queue = client.queue(topic, group=unique(), safe=False)
            job = queue.poll(60)
            consumer = aclient.consume(topic)
            objects = [client, client.admin, producer, future, client.consume(topic), queue, job, job.accept(), kafka]
            objects += [aclient, aclient.admin, aproducer, core, aproducer.send_nowait(topic, b""), consumer]
            objects += [aclient.consumer(), aclient.queue(topic, group=unique()), Topic(topic)]
            by_class = {type(thing): thing for thing in objects} | {logeion.aio.Subscriber: consumer}
            where = TopicPartition(topic, 0)
            # A right value for each argument that has no default.
            right = dict.fromkeys(("name", "topic", "group", "transactional_id", "password"), topic)
            right |= {"offsets": {}, "positions": {}, "values": {}, "partitions": [], "tp": where, "paused": True}
            right |= {"start": Start("start"), "cluster": aclient.cluster, "request": apis.MetadataRequest()}
            right |= {"value": b"", "key": b"", "callback": print, "handler": print}
            right |= {"definition": MirrorDefinition(name="m", source=Source(bootstrap))}
            faults, tried = [], 0
            for kind, function in public_callables():
                parameters = list(inspect.signature(function).parameters.values())[kind is not None :]
                parameters = [p for p in parameters if p.kind is not p.VAR_KEYWORD]
                needed = [p for p in parameters if p.default is p.empty and p.kind is not p.VAR_POSITIONAL]
                title = f"{kind.__module__}.{kind.__name__}.{function.__name__}" if kind else function.__name__
                for wrong in parameters:
                    if (
                        f"{function.__name__}.{wrong.name}" in OPEN
                        or wrong.name in CONNECTION
                        or wrong.annotation == "object"
                    ):
                        continue
                    if kind is None or function.__name__ == "__init__":
                        target = kind or function
                    else:
                        target = getattr(by_class[kind], function.__name__)
                    named = {p.name: 1 if p.annotation == "int" else right[p.name] for p in needed if p is not wrong}
                    rest = [object()] if wrong.kind is wrong.VAR_POSITIONAL else []
                    named |= {} if rest else {wrong.name: object()}
                    async with asyncio.timeout(60):
                        error = await outcome(lambda: target(*rest, **named))  # noqa: B023
                    tried += 1
                    word = wrong.name.removesuffix("s")
                    if not isinstance(error, TypeError | ConfigError) or not re.search(rf"\b{word}s?\b", str(error)):
                        faults.append(f"{title}({wrong.name}): {error!r}")
            await core.close()
            assert tried > 300
            return faults

    with logeion.connect(bootstrap) as client:
        kafka = Kafka(bootstrap)
        try:
            faults = asyncio.run(main(client, kafka))
        finally:
            kafka.close()
    assert not faults, "\n".join(faults)


KINDS = [kind for kind in vars(settings).values() if typing.is_typeddict(kind)]


@pytest.mark.parametrize("kind", KINDS)
def test_every_setting_names_itself_and_no_flag_takes_false_for_true(kind):
    for name, hint in typing.get_type_hints(kind).items():
        dotted = name.replace("_", ".")
        with pytest.raises(ConfigError, match=name):
            settings.validate_settings(kind, {name: object()})
        with pytest.raises(ConfigError, match=dotted):
            settings.validate_settings(kind, {}, {dotted: object()})
        if hint is bool:
            assert settings.validate_settings(kind, {name: "false"})[name] is False
            with pytest.raises(TypeError, match=name):
                settings.validate_settings(kind, {name: "off"})


def test_none_does_not_turn_off_the_check_of_certificates():
    assert settings.validate_settings(settings.ClientSettings, {"ssl_verify": None})["ssl_verify"] is not False


def test_the_fields_of_an_argument_are_checked_too(bootstrap):
    assert Acl("ada", "read", "topic", Topic("orders"), deny="false") == Acl("ada", "read", "topic", "orders")
    with pytest.raises(TypeError, match="the principal of an Acl must be a str"):
        Acl(7, "read", "topic", "orders")
    with logeion.connect(bootstrap) as client:
        with pytest.raises(TypeError, match="deny must be True or False"):
            client.admin.acls(deny="no")
        with pytest.raises(TypeError, match="the ssl_verify of the source of definition must be"):
            client.admin.create_mirror(MirrorDefinition(name="m", source=Source(bootstrap, ssl_verify="no")))


@pytest.mark.not_on_tansu("it cannot change a topic")
def test_a_topic_stands_for_its_name_and_settings_may_be_numbers_and_flags(bootstrap):
    orders = Topic(unique(), value=str)
    with logeion.connect([bootstrap]) as client:
        admin = client.admin

        def own():
            return {found.name: found.value for found in admin.topic_configs(orders) if found.source == "topic"}

        configs = {"retention.ms": 8.64e7, "min.cleanable.dirty.ratio": 0.25, "unclean.leader.election.enable": False}
        admin.create_topic(orders, partitions=1, configs=configs, validate_only="false")
        admin.create_topic(orders, partitions=5, exist_ok=True)
        with pytest.raises(TopicAlreadyExistsError):
            admin.create_topic(orders, exist_ok="false")
        assert len(admin.topic(orders).partitions) == 1
        assert [own()[name] for name in configs] == ["86400000", "0.25", "false"]
        admin.alter_topic(orders, set_values={"segment.ms": 60_000}, unset="retention.ms")
        until(lambda: "retention.ms" not in own() and own()["segment.ms"] == "60000", 60, own)
        with client.producer() as producer:
            producer.send(orders, "tea", headers={"city": "Köln", "raw": b"\xff"}).result(60)
        with client.consume([orders], auto_offset_reset="earliest") as records:
            assert records.poll(60).headers == [("city", "Köln".encode()), ("raw", b"\xff")]
        with client.queue([orders], group=orders.name, safe=False) as jobs:
            assert jobs.poll(60).value == "tea"
        admin.commit_group_offsets(f"g-{orders.name}", {(orders, 0): 1})
        assert admin.group_offsets(f"g-{orders.name}") == {(orders.name, 0): 1}
        assert admin.delete_records(orders, 0, 1) == 1
        admin.grow_topic(orders, 2)
        admin.delete_topic(orders)


def test_the_testing_calls_take_a_topic(bootstrap):
    orders, kafka = Topic(unique(), value=str), Kafka(bootstrap)
    try:
        assert kafka.topic(name=orders, configs={"retention.ms": 60_000}) == orders.name
        kafka.produce(orders, "tea", headers={"a": "b"})
        assert kafka.records(orders)[0].headers == [("a", b"b")]
        assert kafka.offset(unique(), orders) is None
        kafka.delete_topics(orders)
    finally:
        kafka.close()


def test_every_kind_of_client_without_an_address_takes_the_environments(bootstrap, topic, monkeypatch):
    async def with_asyncio():
        for made in (logeion.aio.connect(), logeion.aio.Admin(), logeion.aio.Producer(), logeion.aio.Consumer(topic)):
            async with made:
                pass

    monkeypatch.setenv("LOGEION_BOOTSTRAP", bootstrap)
    asyncio.run(with_asyncio())
    with logeion.connect() as client:
        assert list(map(str, client.cluster.bootstrap)) == bootstrap.split(",")
    for make in (logeion.Admin, logeion.Producer, KafkaProducer, KafkaConsumer, KafkaAdminClient):
        make().close()
    with logeion.Consumer(topic):
        pass


def test_an_argument_and_a_profile_go_before_the_environment_which_errors_name(bootstrap, monkeypatch, tmp_path):
    profile = tmp_path / "shop.properties"
    profile.write_text(f"bootstrap.servers={bootstrap}\n")
    monkeypatch.setenv("LOGEION_BOOTSTRAP", "127.0.0.1:0")
    logeion.connect(bootstrap).close()
    logeion.connect(profile=profile).close()
    with pytest.raises(ConfigError, match="LOGEION_BOOTSTRAP: bootstrap address"):
        logeion.connect()
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        monkeypatch.setenv("LOGEION_BOOTSTRAP", f"127.0.0.1:{closed.getsockname()[1]}")
        with pytest.raises(logeion.ConnectError, match="LOGEION_BOOTSTRAP in the environment names this address"):
            logeion.connect()


def test_a_misspelled_variable_is_named(monkeypatch, caplog):
    monkeypatch.delenv("LOGEION_BOOTSTRAP", raising=False)
    monkeypatch.setenv("LOGEION_BOOTSTRAP_SERVERS", "127.0.0.1:1")
    assert settings.to_cluster_arguments({})[0] == "localhost:9092"
    assert "LOGEION_BOOTSTRAP_SERVERS in the environment is not read" in caplog.text
