"""Each client at a secured listener: it writes a value and returns what it reads back, or its error as text."""

from __future__ import annotations

import asyncio
import contextlib
import io
import json
import logging
import os
import ssl
import subprocess
import time
import uuid
from collections.abc import Callable
from functools import partial
from types import SimpleNamespace
from typing import Any

import aiokafka
import confluent_kafka
import kafka
import msgspec
from kafka.net.sasl.oauth import AbstractTokenProvider

import logeion
from logeion.errors import LogeionError
from tests.harness.peers import NODE_MODULES, NODE_PACKAGE, java_program

WITHIN_S = 30


class Login(msgspec.Struct, kw_only=True):
    """For OAUTHBEARER, ``password`` is the token. The value is written once after each pause."""

    address: str
    protocol: str
    ca: str
    cert: str | None
    key: str | None
    mechanism: str | None
    user: str
    password: str
    topic: str
    value: str = msgspec.field(default_factory=lambda: uuid.uuid4().hex)
    pauses_ms: tuple[int, ...] = (0,)
    # Clients that try again after a refusal get less time.
    patience_s: int = WITHIN_S


def python_settings(login: Login) -> dict[str, Any]:
    context = ssl.create_default_context(cafile=login.ca)
    if login.cert:
        context.load_cert_chain(login.cert, login.key)
    settings = {"bootstrap_servers": login.address, "security_protocol": login.protocol, "ssl_context": context}
    sasl = {"sasl_mechanism": login.mechanism, "sasl_plain_username": login.user, "sasl_plain_password": login.password}
    return settings | sasl if login.mechanism else settings


def with_logeion(login: Login) -> str:
    settings = python_settings(login) | {"sasl_oauth_token_provider": SimpleNamespace(token=lambda: login.password)}
    if not login.mechanism:
        del settings["sasl_oauth_token_provider"]
    with logeion.Producer(**settings) as producer:
        for pause in login.pauses_ms:
            time.sleep(pause / 1000)
            offset = producer.send(login.topic, login.value.encode()).get(WITHIN_S).offset
    with logeion.Consumer(login.topic, **settings, auto_offset_reset="earliest") as consumer:
        return next(record.value.decode() for record in consumer if record.offset == offset)


def with_kafka_python(login: Login) -> str:
    class Given(AbstractTokenProvider):
        def token(self) -> str:
            return login.password

    settings = python_settings(login)
    settings |= {"sasl_oauth_token_provider": Given(), "bootstrap_timeout_ms": login.patience_s * 1000}
    with contextlib.closing(kafka.KafkaProducer(**settings, enable_idempotence=False)) as producer:
        for pause in login.pauses_ms:
            time.sleep(pause / 1000)
            written = producer.send(login.topic, login.value.encode()).get(WITHIN_S)
    with contextlib.closing(kafka.KafkaConsumer(**settings, consumer_timeout_ms=WITHIN_S * 1000)) as consumer:
        consumer.assign([written.topic_partition])
        consumer.seek(written.topic_partition, written.offset)
        return next(consumer).value.decode()


async def with_aiokafka(login: Login) -> str:
    class Given(aiokafka.abc.AbstractTokenProvider):
        async def token(self) -> str:
            return login.password

    settings = python_settings(login) | {"sasl_oauth_token_provider": Given()}
    producer = aiokafka.AIOKafkaProducer(**settings)
    try:
        await producer.start()
        written = await producer.send_and_wait(login.topic, login.value.encode())
    finally:
        await producer.stop()
    async with aiokafka.AIOKafkaConsumer(**settings, fetch_max_wait_ms=20) as consumer:
        consumer.assign([written.topic_partition])
        consumer.seek(written.topic_partition, written.offset)
        return (await consumer.getone()).value.decode()


def librdkafka_settings(login: Login) -> dict[str, Any]:
    settings = {"bootstrap.servers": login.address, "security.protocol": login.protocol, "ssl.ca.location": login.ca}
    if login.cert:
        settings |= {"ssl.certificate.location": login.cert, "ssl.key.location": login.key}
    if login.mechanism == "OAUTHBEARER":
        settings |= {"sasl.mechanism": login.mechanism, "oauth_cb": lambda _: (login.password, time.time() + 3600)}
    elif login.mechanism:
        settings |= {"sasl.mechanism": login.mechanism, "sasl.username": login.user, "sasl.password": login.password}
    return settings


def with_confluent(login: Login) -> str:
    events: list[Any] = []
    producer = confluent_kafka.Producer(librdkafka_settings(login) | {"error_cb": events.append, "log_level": 0})
    for pause in login.pauses_ms:
        time.sleep(pause / 1000)
        producer.produce(
            login.topic, login.value, on_delivery=lambda error, message: events.append(error or message.offset())
        )
        while not events:
            producer.poll(0.02)
        if not isinstance(offset := events.pop(0), int):
            return str(offset)
    reading = librdkafka_settings(login) | {"group.id": login.value, "enable.auto.commit": False}
    with contextlib.closing(confluent_kafka.Consumer(reading)) as consumer:
        consumer.assign([confluent_kafka.TopicPartition(login.topic, 0, offset)])
        return consumer.poll(WITHIN_S).value().decode()


def with_kcat(login: Login) -> str:
    command = ["kcat", "-t", login.topic, *(f"-X{key}={value}" for key, value in librdkafka_settings(login).items())]
    run = partial(subprocess.run, capture_output=True, text=True, timeout=WITHIN_S)
    written = run([*command, "-P"], input=login.value)
    return written.stderr if written.returncode else run([*command, "-C", "-o-1", "-c1"]).stdout.strip()


def one_by_one(attempt: Callable[[Login], str], logins: list[Login]) -> list[str]:
    """The outcome of a failure includes the client's log, where the Python clients name the cause."""
    outcomes = []
    for login in logins:
        handler = logging.StreamHandler(io.StringIO())
        logging.root.addHandler(handler)
        try:
            outcomes.append(attempt(login))
        except (LogeionError, kafka.errors.KafkaError, aiokafka.errors.KafkaError) as error:
            outcomes.append(f"{error!r} / {handler.stream.getvalue()}")
        finally:
            logging.root.removeHandler(handler)
    return outcomes


def in_program(command: list[str], logins: list[Login]) -> list[str]:
    environment = os.environ | {"NODE_PATH": str(NODE_MODULES)}
    done = subprocess.run(command, input=msgspec.json.encode(logins), capture_output=True, env=environment, timeout=200)
    assert done.returncode == 0, done.stderr[-2000:]
    return json.loads(done.stdout)


ATTEMPTS: dict[str, Callable[[list[Login]], list[str]]] = {
    "logeion": partial(one_by_one, with_logeion),
    "kafka-python": partial(one_by_one, with_kafka_python),
    "aiokafka": partial(one_by_one, lambda login: asyncio.run(with_aiokafka(login))),
    "confluent-kafka": partial(one_by_one, with_confluent),
    "kcat": partial(one_by_one, with_kcat),
    "kafkajs": partial(in_program, ["node", str(NODE_PACKAGE.with_name("login.js"))]),
    "java": lambda logins: in_program(java_program("Login"), logins),
}
