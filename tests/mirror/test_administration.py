"""The request Mirrors at a real node: its commands, its rights, and what happens to the secrets."""

from __future__ import annotations

import os
import shutil
import signal
import socket
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import psutil
import pytest

import logeion
from logeion import Acl
from logeion.actors.controller.storage import DIRECTORY
from logeion.client.admin.controller import Controller
from logeion.client.admin.mirror_source import build_source_cluster, source_from_settings
from logeion.client.admin.mirrors import MIRRORS
from logeion.log.checks.dump import dump_batches
from logeion.wire import apis, errors
from logeion.wire.mirrors import Describe, MirrorDefinition, Result, Secrets, Source
from tests.harness import secured
from tests.harness.broker import Broker
from tests.harness.command import run_logeion
from tests.harness.polling import until
from tests.harness.served import served
from tests.harness.tools import require_commit
from tests.harness.wire_client import WireClient, ask
from tests.mirror.harness import assert_same, read

BEFORE_MIRRORS = "c6cf3d73"
PASSWORD = "the-sources-password"
SECRETS = Secrets({"sasl_plain_password": PASSWORD})


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> secured.Secrets:
    return secured.Secrets(tmp_path_factory.mktemp("mirrors"))


@pytest.fixture(scope="module")
def broker(files: secured.Secrets) -> Iterator[Broker]:
    with secured.secured_broker(files, '[acls]\nenabled = true\nsuper_users = ["User:ANONYMOUS"]\n') as broker:
        yield broker
        broker.must_have_no_traceback()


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
    await_no_process(broker)


def await_no_process(broker: Broker) -> None:
    """The process of a deleted mirror could take a request about the next one, and then end."""
    until(lambda: "mirror/1" not in broker.actors(), 60, "the mirror process ends")


def as_bob(broker: Broker, protocol: str = "SASL_PLAINTEXT") -> dict[str, Any]:
    login = {"sasl_mechanism": "PLAIN", "sasl_plain_username": "bob", "sasl_plain_password": secured.PASSWORDS["bob"]}
    return {"bootstrap_servers": secured.addresses_of(broker)[protocol], "security_protocol": protocol, **login}


@pytest.mark.second_tier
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


def test_a_mirror_is_described_while_its_process_hangs(broker: Broker, admin: logeion.Admin) -> None:
    admin.describe_mirror("east")
    pid = broker.process_of("mirror/1")
    os.kill(pid, signal.SIGSTOP)
    try:
        # The loop's thread runs on until the main thread has had the CPU to take the signal.
        until(lambda: psutil.Process(pid).status() == psutil.STATUS_STOPPED, 60, "the process stops")
        answer = ask(broker.bootstrap, MIRRORS, 0, apis.MirrorsRequest(0, msgspec.msgpack.encode(Describe("east"))))
    finally:
        os.kill(pid, signal.SIGCONT)
    [mirror] = msgspec.msgpack.decode(answer.result, type=Result).mirrors
    assert mirror.state == "running" and "the progress is unknown" in mirror.problems[0]


def test_reading_needs_describe_and_each_change_needs_alter(
    broker: Broker, admin: logeion.Admin, east: MirrorDefinition
) -> None:
    with logeion.Admin(**as_bob(broker)) as bob:
        for reading in (bob.mirrors, lambda: bob.describe_mirror("east")):
            with pytest.raises(errors.ClusterAuthorizationFailedError, match="DESCRIBE"):
                reading()
        admin.create_acls([Acl("bob", "describe", "cluster")])
        changes = (bob.alter_mirror, bob.pause_mirror, bob.resume_mirror, bob.promote_mirror, bob.delete_mirror)
        for change in (*changes, lambda _: bob.create_mirror(east, SECRETS)):
            with pytest.raises(errors.ClusterAuthorizationFailedError, match="ALTER"):
                change("east")
        assert [mirror.state for mirror in bob.mirrors()] == ["running"]
        admin.create_acls([Acl("bob", "alter", "cluster")])
        bob.delete_mirror("east")


def test_a_command_whose_answer_is_lost_succeeds(
    broker: Broker, admin: logeion.Admin, east: MirrorDefinition, monkeypatch: pytest.MonkeyPatch
) -> None:
    call_once, answers = Controller.call_once, []

    async def every_second(*arguments: Any) -> Any:
        answers.append(await call_once(*arguments))
        if len(answers) % 2:
            raise errors.NetworkError
        return answers[-1]

    monkeypatch.setattr(Controller, "call_once", every_second)
    admin.delete_mirror("east")
    await_no_process(broker)
    admin.create_mirror(east, SECRETS)
    assert "promoted before" in admin.promote_mirror("east", force=True).problems[0]
    assert "promoted before" in admin.promote_mirror("east").notes[0]
    assert admin.describe_mirror("east").state == "promoted"


@pytest.mark.second_tier
def test_only_the_metadata_log_has_the_password(broker: Broker, admin: logeion.Admin, tmp_path: Path) -> None:
    until(lambda: "127.0.0.1" in str(admin.describe_mirror("east").problems), 60, "the mirror fails to connect")
    shown = [msgspec.json.encode([admin.mirrors(), admin.describe_mirror("east")]), broker.log.read_bytes()]
    for command in (("debug", "bundle"), ("backup", "create")):
        done = run_logeion(*command, str(tmp_path / command[0]), "-b", broker.bootstrap)
        assert done.returncode == 0, done.stderr
    with zipfile.ZipFile(tmp_path / "debug") as bundle:
        assert b"mirror east is created" in bundle.read("node-1/events.json")
        shown += map(bundle.read, bundle.namelist())
    shown += (path.read_bytes() for path in (tmp_path / "backup").rglob("*") if path.is_file())
    [directory] = broker.folder.rglob(DIRECTORY)
    shown.append(msgspec.json.encode(list(dump_batches(directory, records=True))))
    assert not [text for text in shown if PASSWORD.encode() in text]
    assert any(PASSWORD.encode() in path.read_bytes() for path in directory.glob("*.log"))
    assert not directory.stat().st_mode & 0o007


@pytest.mark.second_tier
def test_data_from_before_mirrors_goes_to_format_5(broker: Broker, tmp_path: Path) -> None:
    require_commit(BEFORE_MIRRORS)
    definition = MirrorDefinition(name="west", source=Source(broker.bootstrap), topics=("theirs",))

    def fill(bootstrap: str, topic: str) -> None:
        with WireClient(bootstrap) as wire:
            wire.create(topic, 1)
            wire.produce(topic, 0)

    def restart(sources: dict[int, Path]) -> None:
        cluster.stop(1)
        cluster.sources = sources
        cluster.start(1)

    with served(tmp_path, "a", commit=BEFORE_MIRRORS) as cluster:
        target, earlier = cluster.bootstrap, cluster.sources
        fill(broker.bootstrap, "theirs")
        fill(target, "ours")
        ours = read(target, "ours")
        # Until the level is finalised, nothing is written that the last release cannot read.
        for sources in ({}, earlier, {}):
            restart(sources)
            with logeion.Admin(bootstrap_servers=target) as admin:
                with pytest.raises(errors.UnsupportedVersionError, match=r"mirror\.version=1"):
                    admin.create_mirror(definition)
                assert read(target, "ours") == ours
        cluster.ask("cluster", "features", "--set", "mirror.version=1")
        with logeion.Admin(bootstrap_servers=target) as admin:
            admin.create_mirror(definition)
            restart({})
            assert_same(broker.bootstrap, target, ["theirs"])
            assert admin.promote_mirror("west").topics == ["theirs"]
        assert ours[0] and read(target, "ours") == ours
        assert not cluster.folder_of(1, DIRECTORY).stat().st_mode & 0o007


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
    source, secrets = source_from_settings(as_bob(broker, protocol) | paths)
    assert bool(secrets.texts) == (protocol == "SASL_SSL")
    for path in paths.values():
        Path(path).unlink()
    cluster = build_source_cluster(source, secrets, scratch=tmp_path)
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
            source_from_settings({"bootstrap_servers": "source:9092", "security_protocol": "SSL"} | settings)
