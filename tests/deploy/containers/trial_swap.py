"""Compose services of Apache's, Confluent's and Bitnami's Kafka, in which only `image:` has changed."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

import logeion
from tests.client.queues import records
from tests.deploy.containers.podman import IMAGE, SOCKET, healthy, inspect, logs, podman
from tests.deploy.containers.shell import Shell, engine
from tests.harness.polling import until
from tests.harness.tools import ROOT

pytestmark = [pytest.mark.release, pytest.mark.timeout(900)]
NODE = "shop-kafka-1"
[APACHE] = re.findall(r"```yaml\n(.*?)```", (ROOT / "docs/recipes/replace-kafka.md").read_text(), re.S)
CONFLUENT = """
services:
  kafka:
    image: logeion:local
    hostname: kafka
    ports: ["29092:29092"]
    volumes: ["./data:/var/lib/kafka/data"]
    environment:
      KAFKA_BROKER_ID: 7
      KAFKA_ZOOKEEPER_CONNECT: zookeeper:2181
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka:9092,PLAINTEXT_HOST://localhost:29092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_NUM_PARTITIONS: 3
"""
BITNAMI = """
services:
  kafka:
    image: logeion:local
    ports: ["9094:9094"]
    volumes: ["kafka_data:/bitnami"]
    environment:
      - ALLOW_PLAINTEXT_LISTENER=yes
      - KAFKA_CFG_NODE_ID=0
      - KAFKA_CFG_PROCESS_ROLES=controller,broker
      - KAFKA_CFG_CONTROLLER_QUORUM_VOTERS=0@kafka:9093
      - KAFKA_CFG_CONTROLLER_LISTENER_NAMES=CONTROLLER
      - KAFKA_CFG_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093,EXTERNAL://:9094
      - KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://:9092,EXTERNAL://localhost:9094
      - KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:PLAINTEXT,EXTERNAL:PLAINTEXT,PLAINTEXT:PLAINTEXT
      - KAFKA_CFG_NUM_PARTITIONS=3
volumes:
  kafka_data:
"""


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[Shell]:
    with engine(SOCKET):
        yield Shell(tmp_path)


def start_service(shell: Shell, text: str) -> None:
    (shell.folder / "compose.yaml").write_text(text.replace("logeion:local", IMAGE))
    shell("docker compose -p shop up -d")
    until(lambda: "ready in" in logs(NODE) or not inspect(NODE)["State"]["Running"], 120)
    assert healthy(NODE)


@pytest.mark.parametrize(
    ("text", "outside", "inside"),
    [(APACHE, 9092, 19092), (CONFLUENT, 29092, 9092), (BITNAMI, 9094, 9092)],
    ids=["apache", "confluent", "bitnami"],
)
def test_the_host_and_a_container_are_served_and_records_outlast_down_and_up(
    shell: Shell, text: str, outside: int, inside: int
) -> None:
    def run_beside(*words: str, input: str = "") -> str:
        return podman("run", "--rm", "-i", "--network=shop_default", IMAGE, *words, f"-bkafka:{inside}", input=input)

    # Kafka has used this folder.
    shell("mkdir -p data/orders-0; echo version=1 > data/meta.properties; chown -R 1000:0 data; chmod 775 data")
    start_service(shell, text)
    assert not re.search("is not used|admits everybody|LOG_DIRS|LISTENER", logs(NODE))
    with logeion.connect(f"localhost:{outside}") as client:
        client.producer().send("orders", b"host").result(60)
        assert len(client.admin.topic("orders").partitions) == 3
    run_beside("produce", "orders", input="container\n")
    shell("docker compose -p shop down")
    start_service(shell, text)
    with logeion.connect(f"localhost:{outside}") as client:
        assert {record.value for record in records(client, "orders", 2)} == {b"container", b"host"}
    read = run_beside("consume", "orders", "--from=start", "--group=billing", "-n2")
    assert "container" in read and "host" in read
    assert set(os.listdir(shell.folder / "data")) - {"logeion"} == {"orders-0", "meta.properties"}


def test_a_service_with_sasl_gets_no_further_listener_and_two_warnings(shell: Shell) -> None:
    start_service(shell, BITNAMI.replace("EXTERNAL:PLAINTEXT", "EXTERNAL:SASL_PLAINTEXT"))
    assert "admits everybody" in logs(NODE)
    assert "admits everybody" in shell(f"docker exec {NODE} logeion cluster health 2>&1")
    sockets = Path(f"/proc/{inspect(NODE)['State']['Pid']}/net/tcp").read_text()
    assert re.findall(r": 0{8}:(\w+) ", sockets) == [f"{9092:X}"]
