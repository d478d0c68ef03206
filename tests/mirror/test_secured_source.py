"""An Apache Kafka with TLS, SASL and ACLs as the source: the least rights, and what a wrong login is told."""

from __future__ import annotations

import base64
import contextlib
import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest

import logeion
from logeion import Acl, TopicPartition
from tests.harness.broker import Broker, running_broker
from tests.harness.command import run_logeion
from tests.harness.peers import QUICK_JVM
from tests.harness.polling import until
from tests.harness.ports import free_ports
from tests.harness.secured import PASSWORDS, Secrets
from tests.harness.secured_kafka import secured_kafka
from tests.harness.tools import marked
from tests.mirror.harness import WITHIN_S, assert_same, explained, mirror
from tests.mirror.sources import KAFKA_SETTINGS, require_kafka

pytestmark = [pytest.mark.second_tier, pytest.mark.timeout(300)]

PASSWORD = PASSWORDS["bob"]
ACLS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}
# The rights of bob on each topic. Read includes Describe.
RIGHTS = {
    "orders": ("read", "describe_configs"),
    "revoked": ("read", "describe_configs"),
    "hidden": (),
    "unreadable": ("describe", "describe_configs"),
    "opaque": ("read",),
}


class SecuredSource:
    """The mirror logs in as bob. The tests are the anonymous super user at ``bootstrap``."""

    def __init__(self, files: Secrets, addresses: dict[str, str], client: logeion.Client) -> None:
        self.files, self.addresses, self.bootstrap = files, addresses, addresses["PLAINTEXT"]
        self.admin, self.producer = client.admin, client.producer()
        self.admin.set_user("bob", PASSWORD)
        acls = [Acl("bob", right, "topic", topic) for topic, rights in RIGHTS.items() for right in rights]
        self.admin.create_acls([*acls, Acl("bob", "describe", "group", "*")])
        for topic in RIGHTS:
            self.admin.create_topic(topic, configs={"retention.bytes": "123456789"})
            self.write(topic)
        self.admin.commit_group_offsets("billing", {TopicPartition("orders", 0): 1})

    def write(self, topic: str) -> None:
        self.producer.send(topic, b"a value").result(WITHIN_S)

    def profile(self, folder: Path, login: str = "SCRAM-SHA-512", changes: dict[str, str] | None = None) -> str:
        """Writes a profile and its files into a new folder."""
        folder.mkdir()
        for name in ("ca.pem", "bob.pem", "bob.key"):
            shutil.copy(self.files.folder / name, folder)
        if login == "certificate":
            protocol = "SSL"
            settings = {"ssl.certificate.location": f"{folder}/bob.pem", "ssl.key.location": f"{folder}/bob.key"}
        else:
            protocol = "SASL_SSL"
            settings = {"sasl.mechanism": login, "sasl.username": "bob", "sasl.password": PASSWORD}
        settings |= {"bootstrap.servers": self.addresses[protocol], "security.protocol": protocol}
        settings |= {"ssl.ca.location": f"{folder}/ca.pem"} | (changes or {})
        file = folder / "source.properties"
        file.touch(0o600)
        file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        return str(file)


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SecuredSource]:
    require_kafka()
    files = Secrets(tmp_path_factory.mktemp("source"))
    with (
        secured_kafka(files, KAFKA_SETTINGS | ACLS, QUICK_JVM) as (_, addresses),
        logeion.connect(addresses["PLAINTEXT"]) as client,
    ):
        yield SecuredSource(files, addresses, client)


@contextlib.contextmanager
def target(folder: Path) -> Iterator[tuple[Broker, logeion.Admin]]:
    with (
        mock.patch.dict(os.environ, LOGEION_LOG__LEVEL="debug"),
        running_broker(folder / "target") as broker,
        explained(broker.bootstrap, "moving", broker.log),
        logeion.connect(broker.bootstrap) as client,
    ):
        yield broker, client.admin


@pytest.mark.parametrize(
    "login", marked(pytest.mark.release, ["SCRAM-SHA-512", "PLAIN", "certificate"], but=["SCRAM-SHA-512"])
)
def test_rights_to_read_and_describe_are_enough(source: SecuredSource, tmp_path: Path, login: str) -> None:
    with target(tmp_path) as (broker, admin):
        here = broker.bootstrap
        shown = mirror(here, "create", "moving", "--from", source.profile(tmp_path / "login", login), "orders")
        assert_same(source.bootstrap, here, ["orders"])
        # The nodes do not have the files of the administrator's host.
        shutil.rmtree(tmp_path / "login")
        broker.kill("mirror/1")
        source.write("orders")
        assert_same(source.bootstrap, here, ["orders"])
        shown += mirror(here, "describe", "moving", "-o", "json") + mirror(here, "promote", "moving", "--yes")
        assert admin.group_offsets("billing") == {TopicPartition("orders", 0): 1}
        assert {each.name: each.value for each in admin.topic_configs("orders")}["retention.bytes"] == "123456789"
    key = (source.files.folder / "bob.key").read_bytes()
    for secret in (PASSWORD, key.splitlines()[2].decode(), base64.b64encode(key).decode()):
        assert secret not in shown + broker.log.read_text()


def test_a_wrong_address_password_or_right_is_named_and_changes_nothing(source: SecuredSource, tmp_path: Path) -> None:
    closed, other_ca = f"127.0.0.1:{free_ports(1)[0]}", str(source.files.folder / "other-ca.pem")
    mistakes = [
        ({"bootstrap.servers": closed}, ["orders"], [closed, "refused", "--from"]),
        ({"sasl.password": f"not-{PASSWORD}"}, ["orders"], ["bob", "password"]),
        ({"ssl.ca.location": other_ca}, ["orders"], ["certificate"]),
        ({}, ["orders", "hidden"], ["Describe ", "hidden"]),
        ({}, ["orders", "unreadable"], ["Read ", "unreadable"]),
        ({}, ["orders", "opaque"], ["DescribeConfigs", "opaque"]),
        ({}, ["orders", "--acls"], ["Describe permission on the cluster"]),
    ]
    with target(tmp_path) as (broker, admin):
        before = admin.topics()
        for number, (changes, arguments, words) in enumerate(mistakes):
            profile = source.profile(tmp_path / f"login-{number}", changes=changes)
            done = run_logeion("mirror", "create", "moving", "--from", profile, *arguments, "-b", broker.bootstrap)
            assert done.returncode and all(word in done.stderr for word in ("the source", *words)), (words, done)
            assert PASSWORD not in done.stdout + done.stderr
            assert (admin.mirrors(), admin.topics(), admin.groups()) == ([], before, [])


@pytest.mark.release
def test_a_right_that_is_taken_away_shows_until_it_is_given_back(source: SecuredSource, tmp_path: Path) -> None:
    denial = Acl("bob", "read", "topic", "revoked", deny=True)
    with target(tmp_path) as (broker, admin):

        def error() -> str:
            return admin.describe_mirror("moving").partitions[0].error

        mirror(broker.bootstrap, "create", "moving", "--from", source.profile(tmp_path / "login"), "revoked")
        assert_same(source.bootstrap, broker.bootstrap, ["revoked"])
        source.admin.create_acls([denial])
        assert "at the source: read revoked: The client may not" in until(error, WITHIN_S, "an error", pause_s=0.1)
        source.write("revoked")
        source.admin.delete_acls([denial])
        assert_same(source.bootstrap, broker.bootstrap, ["revoked"])
        until(lambda: not error(), WITHIN_S, error, pause_s=0.1)
