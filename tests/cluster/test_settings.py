"""What is set while a node runs does what it says, and still does after a restart and a killed Node."""

from __future__ import annotations

import contextlib
import os
import signal
import socket
import struct
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest
from confluent_kafka import Producer

from tests.harness.broker import Broker, running_broker
from tests.harness.polling import until
from tests.interop.settings import BROKER, DELETE, GROUP, LOGGER, SET, TOPIC, Admin

pytestmark = pytest.mark.second_tier

GATEWAY = "logeion.actors.gateway"
# ApiVersions v0.
VERSIONS = struct.pack(">ihhih", 10, 18, 0, 7, -1)


@pytest.fixture
def broker(tmp_path: Path) -> Iterator[Broker]:
    with running_broker(tmp_path) as running:
        yield running


def logs_closed_connections(broker: Broker) -> bool:
    """Whether the Gateway logs at DEBUG, where the end of each connection is told."""
    before = broker.log.stat().st_size
    admin = Admin(broker.bootstrap)
    for _ in range(20):
        admin.listed([BROKER])
    with broker.log.open("rb") as log:
        log.seek(before)
        return b" closed: " in log.read()


def test_a_logger_of_one_part_logs_more_at_once_after_a_restart_and_until_it_is_told_otherwise(broker: Broker) -> None:
    admin = Admin(broker.bootstrap)
    assert not logs_closed_connections(broker)
    assert admin.alter(LOGGER, "1", (GATEWAY, SET, "DEBUG")) == 0
    until(lambda: logs_closed_connections(broker), 30, "the Gateway logs more")
    assert admin.value(LOGGER, "1", GATEWAY) == ("DEBUG", 6)
    assert admin.value(LOGGER, "1", "root") == ("INFO", 6)
    broker.stop()
    broker.start()
    until(lambda: logs_closed_connections(broker), 30, "the Gateway logs more after a restart")
    assert Admin(broker.bootstrap).alter(LOGGER, "1", (GATEWAY, DELETE, None)) == 0
    until(lambda: not logs_closed_connections(broker), 30, "the Gateway logs as its configuration says")


def test_settings_of_all_kinds_are_there_after_a_restart_and_a_killed_node(broker: Broker) -> None:
    admin = Admin(broker.bootstrap)
    assert admin.create("orders") == 0
    assert admin.alter(BROKER, "", ("message.max.bytes", SET, "2000")) == 0
    assert admin.alter(GROUP, "billing", ("consumer.session.timeout.ms", SET, "50000")) == 0

    def set_as_before() -> bool:
        admin = Admin(broker.bootstrap)
        return (
            admin.value(TOPIC, "orders", "max.message.bytes") == ("2000", 3)
            and admin.value(GROUP, "billing", "consumer.session.timeout.ms") == ("50000", 8)
            and refused(broker, b"x" * 3_000)
            and not refused(broker, b"x" * 1_000)
        )

    until(set_as_before, 30, "the settings hold")
    os.kill(broker.pid_of("] node"), signal.SIGKILL)
    until(set_as_before, 30, "the settings hold after Node was killed")
    broker.stop()
    broker.start()
    until(set_as_before, 30, "the settings hold after a restart")


def test_one_address_has_as_many_connections_as_all_brokers_were_told(broker: Broker) -> None:
    host, _, port = broker.bootstrap.rpartition(":")
    assert Admin(broker.bootstrap).alter(BROKER, "", ("max.connections.per.ip", SET, "5")) == 0

    def kept(count: int) -> int:
        """How many of ``count`` connections answer."""
        with contextlib.ExitStack() as stack:
            opened = [stack.enter_context(socket.create_connection((host, int(port)), 30)) for _ in range(count)]
            answered = 0
            for sock in opened:
                with contextlib.suppress(ConnectionError):
                    sock.sendall(VERSIONS)
                    answered += len(sock.recv(8)) == 8
            return answered

    until(lambda: kept(9) == 5, 30, "the limit holds")
    # Until the Gateway has closed those five, it would refuse the next client too.
    gateway = psutil.Process(broker.pid_of("] gateway"))
    until(
        lambda: (
            not any(connection.raddr and connection.laddr.port == int(port) for connection in gateway.net_connections())
        ),
        30,
    )
    assert Admin(broker.bootstrap).alter(BROKER, "", ("max.connections.per.ip", DELETE, None)) == 0
    until(lambda: kept(9) == 9, 30, "the node's own limit holds again")


def refused(broker: Broker, value: bytes) -> bool:
    """Whether a record of this size is too large; fails the test for any other error."""
    producer = Producer({"bootstrap.servers": broker.bootstrap, "message.timeout.ms": 30_000, "log_level": 3})
    errors: list[str] = []
    producer.produce("orders", value, on_delivery=lambda error, _: errors.append(error.name() if error else ""))
    producer.flush(40)
    assert errors in ([""], ["MSG_SIZE_TOO_LARGE"]), errors
    return bool(errors[0])
