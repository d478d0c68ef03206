"""The installed wheel at work, so that each dependency is used. `make matrix` runs this in each environment."""

from __future__ import annotations

import contextlib
import importlib
import os
import pkgutil
import signal
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

import logeion
from logeion import builds
from logeion.testing import Kafka
from logeion.wire.apis import MetadataRequest
from tests.harness.broker import Broker
from tests.harness.polling import until
from tests.harness.secured import MECHANISMS, Secrets, SecuredClient, addresses_of, secured_broker

# The libraries of the extras, which the matrix does not install, and the modules that may need them.
OPTIONAL = {
    "google": ("logeion.schemas.protobuf.", "logeion.client.codecs.protobuf"),
    "jsonschema_rs": ("logeion.schemas.json_schema.",),
    "opentelemetry": ("logeion.otel",),
    "pyarrow": ("logeion.client.frames.", "logeion.cli.exports.parquet"),
}


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Secrets:
    return Secrets(tmp_path_factory.mktemp("secrets"))


@pytest.fixture(scope="module")
def broker(files: Secrets) -> Iterator[Broker]:
    with secured_broker(files) as running:
        yield running
    said = running.log.read_text()
    assert "Traceback" not in said and "Warning:" not in said, said


def test_every_module_imports_from_the_wheel() -> None:
    assert Path(logeion.__file__).is_relative_to(sys.prefix)
    for module in pkgutil.walk_packages(logeion.__path__, "logeion."):
        if not module.name.endswith("__main__"):
            try:
                importlib.import_module(module.name)
            except ModuleNotFoundError as error:
                if not module.name.startswith(OPTIONAL.get(error.name, ())):
                    raise


def test_the_node_runs_the_build_of_this_part(broker: Broker) -> None:
    build = os.environ.get("LOGEION_BUILD", "plain (nothing has been compiled)")
    assert f"build: {build}" in broker.log.read_text()
    if sys.version_info[:2] > builds.NEWEST_PYTHON:
        assert "logeion compile" not in broker.log.read_text()
    mapped = Path(f"/proc/{broker.pids('gateway')[0]}/maps").read_text()
    assert ("/_compiled/logeion." in mapped) == (build == "compiled")


@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_a_user_logs_in(files: Secrets, broker: Broker, mechanism: str) -> None:
    with SecuredClient(addresses_of(broker)["SASL_SSL"], files.context()) as client:
        assert client.log_in(mechanism, files.conversation(mechanism)).error_code == 0


def test_a_certificate_names_its_user(files: Secrets, broker: Broker) -> None:
    with SecuredClient(addresses_of(broker)["SSL"], files.context("alice")) as client:
        assert client.ask(3, 12, MetadataRequest(topics=[])).brokers


def test_records_of_each_codec_outlive_a_worker_and_the_whole_tree(broker: Broker) -> None:
    codecs = ("gzip", "snappy", "lz4", "zstd")
    with logeion.Admin(bootstrap_servers=broker.bootstrap) as admin:
        admin.create_topic("kept", partitions=1)
    for codec in codecs:
        with logeion.Producer(bootstrap_servers=broker.bootstrap, compression_type=codec) as producer:
            producer.send("kept", codec.encode() * 1000)
    os.kill(broker.process_of("partition/kept-0"), signal.SIGKILL)
    old = broker.pid_of("supervisor")
    os.kill(old, signal.SIGKILL)
    until(lambda: broker.pids("supervisor") not in ([], [old]) and broker.serves(), 60, "a new tree")
    with contextlib.closing(Kafka(broker.bootstrap)) as kafka:
        assert [record.value for record in kafka.records("kept")] == [codec.encode() * 1000 for codec in codecs]


def test_the_shell_runs_commands(broker: Broker) -> None:
    lines = "topic create shown\ntopic describe shown\ntree\n"
    done = subprocess.run(["logeion", "shell", "-b", broker.bootstrap], input=lines, capture_output=True, text=True)
    assert done.returncode == 0 and "shown" in done.stdout and "gateway" in done.stdout, done.stdout + done.stderr


@pytest.mark.parametrize("path", ["/", "/metrics"])
def test_the_admin_port_answers(files: Secrets, broker: Broker, path: str) -> None:
    [token] = files.folder.rglob("read.token")
    headers = {"Authorization": f"Bearer {token.read_text().strip()}"}
    request = urllib.request.Request(f"http://{broker.admin}{path}", headers=headers)
    with urllib.request.urlopen(request, timeout=60) as answer:
        assert b"logeion" in answer.read().lower()
