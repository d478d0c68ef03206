"""The request Mirrors at a real node: its commands, its rights, and what happens to the secrets."""

from __future__ import annotations

import shutil
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

import logeion
from logeion import Acl
from logeion.client.admin.mirror_source import source_cluster, stored
from logeion.client.admin.mirrors import MIRRORS
from logeion.wire import apis, errors
from logeion.wire.mirrors import MirrorDefinition, Secrets, Source
from tests.harness import secured
from tests.harness.broker import Broker
from tests.harness.wire_client import ask

PASSWORD = "the-sources-password"
SECRETS = Secrets({"sasl_plain_password": PASSWORD})


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> secured.Secrets:
    return secured.Secrets(tmp_path_factory.mktemp("mirrors"))


@pytest.fixture(scope="module")
def broker(files: secured.Secrets) -> Iterator[Broker]:
    with secured.secured_broker(files, '[acls]\nenabled = true\nsuper_users = ["User:ANONYMOUS"]\n') as broker:
        yield broker
        assert "Traceback" not in broker.log.read_text(), broker.tail()


@pytest.fixture(scope="module")
def east() -> Iterator[MirrorDefinition]:
    """Its source is a port of this test that refuses connections."""
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        source = Source(f"127.0.0.1:{held.getsockname()[1]}", "SASL_PLAINTEXT", "PLAIN", "reader")
        yield MirrorDefinition(name="east", source=source)


@pytest.fixture
def admin(broker: Broker, east: MirrorDefinition) -> Iterator[logeion.Admin]:
    with logeion.Admin(bootstrap_servers=broker.bootstrap) as client:
        client.create_mirror(east, SECRETS)
        yield client
        for mirror in client.mirrors():
            client.delete_mirror(mirror.definition.name)


def as_bob(broker: Broker, protocol: str = "SASL_PLAINTEXT") -> dict[str, Any]:
    login = {"sasl_mechanism": "PLAIN", "sasl_plain_username": "bob", "sasl_plain_password": secured.PASSWORDS["bob"]}
    return {"bootstrap_servers": secured.addresses_of(broker)[protocol], "security_protocol": protocol, **login}


def test_changes_outlive_the_controller(broker: Broker, admin: logeion.Admin, east: MirrorDefinition) -> None:
    admin.pause_mirror("east")
    admin.alter_mirror("east", source=east.source, secrets=SECRETS, bytes_per_second=1000)
    broker.kill("controller/1")
    with pytest.raises(errors.DuplicateResourceError):
        admin.create_mirror(east, SECRETS)
    assert [mirror.state for mirror in admin.mirrors()] == ["paused"]
    admin.resume_mirror("east")
    assert [(mirror.state, mirror.definition.bytes_per_second) for mirror in admin.mirrors()] == [("running", 1000)]
    admin.delete_mirror("east")
    for call in (admin.delete_mirror, admin.describe_mirror, admin.promote_mirror):
        with pytest.raises(errors.ResourceNotFoundError, match="no mirror 'east'"):
            call("east")


def test_reading_needs_describe_and_each_change_needs_alter(
    broker: Broker, admin: logeion.Admin, east: MirrorDefinition
) -> None:
    with logeion.Admin(**as_bob(broker)) as bob:
        for read in (bob.mirrors, lambda: bob.describe_mirror("east")):
            with pytest.raises(errors.ClusterAuthorizationFailedError, match="DESCRIBE"):
                read()
        admin.create_acls([Acl("bob", "describe", "cluster")])
        changes = (bob.alter_mirror, bob.pause_mirror, bob.resume_mirror, bob.promote_mirror, bob.delete_mirror)
        for change in (*changes, lambda _: bob.create_mirror(east, SECRETS)):
            with pytest.raises(errors.ClusterAuthorizationFailedError, match="ALTER"):
                change("east")
        assert [mirror.state for mirror in bob.mirrors()] == ["running"]
        admin.create_acls([Acl("bob", "alter", "cluster")])
        bob.delete_mirror("east")


def test_a_bad_command_is_refused_without_being_quoted(broker: Broker) -> None:
    unknown = msgspec.msgpack.encode({"type": PASSWORD})
    for command in (b"", b"\x82\xa4type\xa5Pause\xa4name\xa1\xff", unknown, bytes(2 << 20)):
        answer = ask(broker.bootstrap, MIRRORS, 0, apis.MirrorsRequest(1000, command))
        assert answer.error_code == errors.InvalidRequestError.code and PASSWORD not in answer.error_message


@pytest.mark.asyncio
@pytest.mark.parametrize("protocol", ["SSL", "SASL_SSL"])
async def test_a_stored_source_is_reached_without_its_files(
    broker: Broker, files: secured.Secrets, protocol: str, tmp_path: Path
) -> None:
    names = {"ssl_cafile": "ca.pem", "ssl_certfile": "bob.pem", "ssl_keyfile": "bob.key"}
    paths = {setting: shutil.copy(files.folder / name, tmp_path) for setting, name in names.items()}
    source, secrets = stored(as_bob(broker, protocol) | paths)
    assert bool(secrets.texts) == (protocol == "SASL_SSL")
    for path in paths.values():
        Path(path).unlink()
    cluster = source_cluster(source, secrets, scratch=tmp_path)
    try:
        await cluster.start()
        assert cluster.metadata.cluster_id and not list(tmp_path.iterdir())
    finally:
        await cluster.close()


def test_settings_that_cannot_be_stored_are_refused(files: secured.Secrets, tmp_path: Path) -> None:
    shutil.copy(files.folder / "ca.pem", tmp_path / "01234567.0")
    for settings, reason in (
        ({"bootstrap_servers": ""}, "needs an address"),
        ({"sasl_mechanism": "OAUTHBEARER"}, "tokens"),
        ({"ssl_context": files.context()}, "name the files"),
        ({"ssl_cafile": tmp_path}, "one file"),
    ):
        with pytest.raises(errors.ConfigError, match=reason):
            stored({"bootstrap_servers": "source:9092", "security_protocol": "SSL"} | settings)
