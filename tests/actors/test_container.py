"""The container image's defaults, without an engine."""

from __future__ import annotations

import json
import os
import re
import socket
import subprocess
import sys
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from logeion.actors.gateway.port.passwords import Passwords
from logeion.actors.lanes.bind import bind
from logeion.actors.launch import command, image_directory, image_settings, options
from logeion.actors.launch.image_settings import mark_directory_for_kafka_vars
from logeion.actors.launch.secured import security_warnings
from logeion.actors.metadata.image import MetadataImage
from logeion.actors.settings import container
from logeion.actors.settings.addresses import advertised_host_port
from logeion.actors.settings.config import Config
from logeion.actors.settings.container import VOLUME
from logeion.actors.storage import identity
from logeion.cli.node.up import up
from logeion.console import probe
from logeion.wire.errors import ConfigError
from tests.harness.tools import ROOT

DOCKERFILE = (ROOT / "Dockerfile").read_text()
OWN = json.loads(re.findall(r"^CMD (.*)", DOCKERFILE, re.MULTILINE)[0])[1:]


@pytest.fixture
def volume(tmp_path, monkeypatch):
    monkeypatch.setenv(re.findall(r"^ENV (\w+)=", DOCKERFILE, re.MULTILINE)[0], str(tmp_path / "volume"))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(image_directory.host, "read_mount_points", set)
    monkeypatch.setattr(container, "PROPERTIES_FILES", ["server.properties"])
    # The examples' ports may be taken on this machine.
    monkeypatch.setattr(image_settings, "bind", lambda addresses, port, setting: bind(addresses, 0, setting=setting))
    (tmp_path / "volume").mkdir()
    return tmp_path / "volume"


@pytest.fixture
def start(volume, monkeypatch):
    """Gives the settings of ``up`` in a container with these mounts. ``writable`` is about its working directory."""

    def load(words, *, writable=False, mounts=(), **variables):
        loaded = []
        with monkeypatch.context() as patch:
            patch.setattr(os, "access", lambda path, mode: writable or mode != os.W_OK or str(path) in mounts)
            patch.setattr(os.path, "ismount", lambda path: str(path) in ("/", "/tmp", str(volume), *mounts))
            patch.setattr(command, "run", lambda flags: loaded.append(options.load_settings(flags)))
            CliRunner().invoke(up, words, env=variables, catch_exceptions=False)
        return loaded[0]

    return load


def places(loaded):
    config = loaded.config
    return config.node.data_dir, config.listeners.bind, advertised_host_port(config.listeners.all_listeners()[0])


@pytest.mark.parametrize("words", [OWN, ["--registry-port", "8081"]])
def test_the_defaults_hold_under_the_images_command_and_under_a_users(start, volume, words):
    loaded = start(words)
    assert places(loaded) == (str(volume), ["0.0.0.0"], "127.0.0.1:9092") and not loaded.warnings


def test_variables_and_a_file_override_the_defaults(start, volume, tmp_path):
    loaded = start(OWN, mounts=[str(tmp_path)], LOGEION_NODE__DATA_DIR="data", LOGEION_LISTENERS__PORT="19092")
    assert places(loaded) == ("data", ["0.0.0.0"], "127.0.0.1:19092") and not loaded.warnings
    (tmp_path / "node.toml").write_text('[listeners]\nbind = ["127.0.0.2"]\nadvertise = "kafka"')
    assert places(start(["--config", "node.toml"])) == (str(volume), ["127.0.0.2"], "kafka:9092")


def test_a_command_with_a_directory_of_its_own_keeps_it_and_opens_no_port(start, volume, tmp_path):
    (volume / "meta.properties").touch()
    found = [start(["--data", "/data"]), start([], LOGEION_NODE__DATA_DIR="/data"), start([], writable=True)]
    (tmp_path / "logeion-data").mkdir()
    found.append(start([]))
    assert [loaded.config.node.data_dir for loaded in found] == ["/data"] * 2 + ["./logeion-data"] * 2
    assert all(loaded.config.listeners == Config().listeners for loaded in found)
    assert "deleted with the container" in found[2].warnings[0]


def test_a_node_of_a_cluster_gets_only_the_directory(volume, monkeypatch):
    monkeypatch.setattr(os, "access", lambda path, mode: False)
    config = options.load_settings(options.Options(guarded=True)).config
    assert (config.node.data_dir, config.listeners) == (str(volume), Config().listeners)


def test_an_upgrade_keeps_the_data_that_the_earlier_image_wrote_despite_the_variable(start, volume):
    (volume / "meta.properties").touch()
    loaded = start(OWN, LOGEION_NODE__DATA_DIR="/data")
    assert loaded.config.node.data_dir == str(volume) and "holds a node's data" in loaded.warnings[0]
    assert not start(OWN, LOGEION_NODE__DATA_DIR=f"{volume}/").warnings


KAFKAS, OURS = "version=1\nnode.id=1\n", identity.format_properties(identity.Identity(node=1, directory_id="a"))


@pytest.mark.parametrize(
    ("files", "writable", "used"),
    [
        ({}, False, "data"),
        ({"data": KAFKAS}, False, "data/logeion"),
        ({"data": KAFKAS}, True, "data/logeion"),
        ({"data/logeion": OURS}, True, "data/logeion"),
        ({"data": KAFKAS, "data/logeion": OURS}, False, "data/logeion"),
        ({"data": OURS}, False, "data"),
        ({"data": ""}, True, "data"),
    ],
)
def test_the_images_volume_never_replaces_a_named_directory(start, tmp_path, files, writable, used):
    for folder, text in files.items():
        (tmp_path / folder).mkdir(parents=True)
        (tmp_path / folder / identity.NAME).write_text(text)
    loaded = start(OWN, writable=writable, LOGEION_NODE__DATA_DIR=str(tmp_path / "data"))
    assert loaded.config.node.data_dir == str(tmp_path / used)
    assert any("DATA_DIR names" in warning for warning in loaded.warnings) == (used != "data")
    assert any("deleted with the container" in warning for warning in loaded.warnings)


def test_an_empty_variable_leaves_the_data_in_the_images_volume(start, volume):
    assert start(OWN, LOGEION_NODE__DATA_DIR="").config.node.data_dir == str(volume)


@pytest.mark.parametrize("mount", ["/var/lib/kafka/data", "/bitnami", "/logs"])
def test_a_volume_of_kafka_gets_a_warning_while_it_is_unused(start, mount):
    for variables, count in (
        ({"LOGEION_NODE__DATA_DIR": "data"}, 1),
        ({"LOGEION_NODE__DATA_DIR": f"{mount}/logeion"}, 0),
    ):
        warnings = start(OWN, writable=True, mounts=[mount], KAFKA_LOG_DIRS="/logs/a,/logs/b", **variables).warnings
        assert sum(f"volume at {mount} is not used" in warning for warning in warnings) == count


def test_only_the_image_takes_a_users_file_that_all_can_read(volume, monkeypatch):
    users = volume / "users"
    users.write_text("ann=secret")
    users.chmod(0o666)
    with pytest.raises(ConfigError, match="open to all"):
        Passwords(str(users))
    users.chmod(0o444)
    assert Passwords(str(users)).find_account(MetadataImage(), "ann").verify_password("secret")
    monkeypatch.delenv(VOLUME)
    with pytest.raises(ConfigError, match="open to all"):
        Passwords(str(users))


def test_the_health_check_finds_the_node_that_has_stayed_in_the_images_volume(volume, monkeypatch):
    (volume / "run").mkdir()
    probe.write_address_file(volume, "http://127.0.0.1:1")
    monkeypatch.setenv("LOGEION_NODE__DATA_DIR", str(volume / "empty"))
    monkeypatch.setattr(probe.http_client, "send_http_request", lambda *arguments, tls: SimpleNamespace(status=200))
    assert probe.why_not_ready(str(volume)) == ""


def test_the_health_check_finds_the_node_in_kafkas_volume(volume, tmp_path, monkeypatch):
    (tmp_path / "logeion/run").mkdir(parents=True)
    probe.write_address_file(tmp_path / "logeion", "http://127.0.0.1:1")
    monkeypatch.setenv("KAFKA_LOG_DIRS", str(tmp_path))
    monkeypatch.setattr(probe.http_client, "send_http_request", lambda *arguments, tls: SimpleNamespace(status=200))
    assert probe.why_not_ready(str(volume)) == ""


@pytest.mark.parametrize(
    ("name", "text", "said"),
    [
        ("LISTENERS__BIND", "", "bind"),
        ("LISTENERS__BIND", "ü..a", "ü..a"),
        ("NODE__DATA_DIR", "file/data", "file/data"),
    ],
)
def test_an_unusable_address_or_directory_ends_the_start(volume, name, text, said):
    (volume.parent / "file").touch()
    command = [sys.executable, "-m", "logeion", "up", *OWN, "--port=0", "--admin-port=0"]
    variables = os.environ | {"LOGEION_LISTENERS__BIND": "127.0.0.1", f"LOGEION_{name}": text}
    ended = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=60)
    assert ended.returncode == 1 and said in ended.stderr and "Traceback" not in ended.stderr
    assert not (volume / identity.NAME).exists()


@pytest.mark.parametrize(("name", "ours", "kept"), [("a", False, False), ("a", True, True), ("logeion", False, True)])
def test_an_unreadable_directory_has_a_nodes_data_if_its_owner_or_name_is_ours(volume, monkeypatch, name, ours, kept):
    def refuse(*arguments):
        raise PermissionError

    os.mkdir(name)
    monkeypatch.setattr(image_directory, "open", refuse, raising=False)
    monkeypatch.setattr(image_directory, "IMAGE_UID", os.geteuid() if ours else -1)
    assert image_directory._has_node_data(name) == kept


SERVICE = {
    "KAFKA_LISTENERS": "in://:19092, OUT://127.0.0.1:9092,QUORUM://:9093",
    "KAFKA_ADVERTISED_LISTENERS": "IN://kafka:19092,OUT://localhost:1234",
    "KAFKA_CONTROLLER_LISTENER_NAMES": "QUORUM",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "IN:PLAINTEXT,OUT:PLAINTEXT,QUORUM:SASL_SSL,SSL:SSL",
    "KAFKA_LOG_RETENTION_HOURS": "2",
}
INSIDE, OUTSIDE, DEFAULT = "0.0.0.0 19092 kafka:19092", "127.0.0.1 9092 localhost:1234", "0.0.0.0 9092 127.0.0.1"


def list_listeners(loaded):
    return [
        f"{','.join(each.bind)} {each.port} {each.advertise}".strip()
        for each in loaded.config.listeners.all_listeners()
    ]


@pytest.mark.parametrize(
    ("changes", "listeners"),
    [
        ({}, [OUTSIDE, INSIDE]),
        ({"KAFKA_LISTENERS": ""}, [INSIDE, "0.0.0.0 1234 localhost:1234"]),
        (
            {
                "KAFKA_LISTENERS": "",
                "KAFKA_ADVERTISED_LISTENERS": "",
                "KAFKA_CFG_ADVERTISED_LISTENERS": "PLAINTEXT://box:5",
            },
            ["0.0.0.0 9092 box:5"],
        ),
        ({"KAFKA_LISTENERS": "PLAINTEXT://[::]:9094"}, ["0.0.0.0,:: 9094"]),
        (
            {"KAFKA_ADVERTISED_LISTENERS": "IN://:5", "HOSTNAME": "box"},
            ["127.0.0.1 9092 127.0.0.1:9092", "0.0.0.0 19092 box:5"],
        ),
        ({"LOGEION_LISTENERS__ADVERTISE": "own"}, ["127.0.0.1 9092 own", INSIDE]),
        ({"LOGEION_LISTENERS__PORT": "19092"}, [INSIDE, OUTSIDE]),
        ({"LOGEION_LISTENERS__BIND": "127.0.0.1"}, [OUTSIDE, "127.0.0.1 19092 kafka:19092"]),
    ],
)
def test_kafkas_listeners_apply_below_our_own_settings(start, changes, listeners):
    assert list_listeners(start(OWN, **SERVICE | changes)) == listeners


@pytest.mark.parametrize(
    "changes",
    [
        {"LOGEION_LISTENERS__PROTOCOL": "SASL_PLAINTEXT"},
        {"LOGEION_LISTENERS__MORE": "[]"},
        {"LOGEION_LISTENERS__PORT": "9092", "KAFKA_LISTENERS": "IN://:19092"},
        {"KAFKA_CONTROLLER_QUORUM_VOTERS": "1@a:9093,2@b:9093"},
        {"KAFKA_ADVERTISED_LISTENERS": "IN://${HOST}:19092"},
        *({"KAFKA_LISTENERS": text} for text in ("9092", "IN://:9644", "IN://ü..a:1", "I N://:1", "IN://:70000")),
    ],
)
def test_listeners_that_cannot_apply_get_a_warning_and_open_nothing(start, changes):
    loaded = start(OWN, **SERVICE | changes)
    assert list_listeners(loaded) == [DEFAULT] and "Kafka's listeners" in loaded.warnings[0]


@pytest.mark.parametrize(
    "changes",
    [
        {"KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "IN:PLAINTEXT,OUT:sasl_plaintext"},
        {"KAFKA_LISTENERS": "IN://:19092,SASL_SSL://:9095"},
        {"KAFKA_LISTENERS": "CLIENT://:9095", "KAFKA_CLIENT_PASSWORDS": "hunter2"},
        {"KAFKA_CFG_AUTHORIZER_CLASS_NAME": "StandardAuthorizer"},
    ],
)
def test_kafkas_security_opens_no_listener_and_is_a_warning_until_ours_replaces_it(start, monkeypatch, changes):
    for name, text in (SERVICE | changes).items():
        monkeypatch.setenv(name, text)
    loaded = start(OWN)
    [warning] = security_warnings(loaded.config)
    assert list_listeners(loaded) == [DEFAULT] and "admits everybody at port 9092" in warning
    assert "hunter2" not in f"{warning} {loaded.warnings}"
    assert not list(security_warnings(start(OWN, LOGEION_LISTENERS__PROTOCOL="SASL_PLAINTEXT").config))


def test_each_valid_topic_default_applies_below_our_own(start):
    given = {
        "KAFKA_CFG_AUTO_CREATE_TOPICS_ENABLE": "false",
        "KAFKA_NUM_PARTITIONS": "4",
        "KAFKA_MESSAGE_MAX_BYTES": "5000",
        "KAFKA_LOG_CLEANUP_POLICY": "shred",
        "KAFKA_DEFAULT_REPLICATION_FACTOR": "3",
    }
    loaded = start(OWN, **SERVICE, **given, LOGEION_TOPICS__PARTITIONS="1", LOGEION_TOPICS__CONFIGS="retention.ms=9")
    topics, (invalid, ignored) = loaded.config.topics, loaded.warnings
    assert (topics.partitions, topics.auto_create, topics.replication_factor) == (1, False, 0)
    assert topics.configs == {"retention.ms": "9", "max.message.bytes": "5000"}
    assert "CLEANUP_POLICY" in invalid and re.findall(r"KAFKA_\w+", ignored) == ["KAFKA_DEFAULT_REPLICATION_FACTOR"]


def test_a_directory_of_an_earlier_release_stays_and_ignores_kafkas_variables_until_it_is_marked(start, volume):
    (volume / identity.NAME).write_text(OURS)
    assert start(OWN, writable=True, mounts=["/bitnami"], **SERVICE).config == start(OWN).config
    mark_directory_for_kafka_vars(volume)
    assert start(OWN, **SERVICE).config.topics.configs == {"retention.ms": "7200000"}


@pytest.mark.parametrize("words", [OWN, ["--registry-port", "8081"]])
def test_kafkas_directory_is_used_if_it_is_a_writable_volume_or_has_our_data(start, volume, tmp_path, words):
    def choose(*mounts):
        return start(words, mounts=mounts, KAFKA_LOG_DIRS=f"{first},{second}").config.node.data_dir

    first, second = tmp_path / "kafka/first", tmp_path / "second"
    first.mkdir(parents=True)
    second.mkdir()
    assert choose() == choose(str(first.parent)) == str(volume)
    assert choose(str(first), str(second)) == f"{first}/logeion"
    (second / "logeion").mkdir()
    (second / "logeion" / identity.NAME).write_text(OURS)
    assert choose(str(first), str(second)) == f"{second}/logeion"


def test_a_volume_on_the_containers_file_system_is_used_and_a_later_serve_keeps_it(
    start, volume, tmp_path, monkeypatch
):
    used = tmp_path / "my logs/logeion"
    monkeypatch.setenv("KAFKA_LOG_DIRS", str(used.parent))
    monkeypatch.setattr(image_directory.host, "read_mount_points", lambda: {str(used.parent)})
    assert start(OWN, writable=True).config.node.data_dir == str(used)
    monkeypatch.setattr(os, "access", lambda path, mode: path != ".")
    assert options.load_settings(options.Options(guarded=True)).config.node.data_dir == str(volume)
    used.mkdir(parents=True)
    (used / identity.NAME).write_text(OURS)
    assert options.load_settings(options.Options(guarded=True)).config.node.data_dir == str(used)


def test_a_taken_port_of_kafkas_gets_a_warning_at_the_start_but_not_beside_the_running_node(start, monkeypatch):
    monkeypatch.setattr(image_settings, "bind", bind)
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        monkeypatch.setenv("KAFKA_LISTENERS", f"IN://127.0.0.1:{port}")
        loaded, shown = (
            start(OWN),
            image_settings.load_config_with_image_layers(None, os.environ, {}, {}, image_command=True),
        )
    assert list_listeners(loaded) == [DEFAULT] and f"cannot listen on 127.0.0.1:{port}" in loaded.warnings[0]
    assert shown.config.listeners.port == port


@pytest.mark.parametrize(
    ("text", "is_secured"),
    [
        ("#authorizer.class.name=A\nlistener.security.protocol.map=IN:PLAINTEXT,SSL:SSL", False),
        ("listeners=SSL://:9093", False),
        ("authorizer.class.name = A\r\n", True),
        ("authorizer.class.name=StandardAuthorizer\nsuper.users=User:ANONYMOUS", True),
        ("listener.security.protocol.map=A:PLAINTEXT,\\\n  IN\\:SASL_SSL", True),
    ],
)
def test_a_mounted_file_of_kafkas_gets_a_warning_and_its_security_counts(
    start, tmp_path, monkeypatch, text, is_secured
):
    (tmp_path / "server.properties").write_text(text)
    monkeypatch.setenv("KAFKA_LISTENERS", "IN://127.0.0.1:19092")
    loaded = start(OWN)
    assert "server.properties has no effect" in loaded.warnings[-1]
    assert (list_listeners(loaded) == [DEFAULT]) == is_secured
    assert any("security of server.properties" in warning for warning in security_warnings(loaded.config)) == is_secured


def test_bitnamis_default_listener_does_not_advertise_the_loopback_address(start):
    assert list_listeners(start(OWN, KAFKA_CFG_ZOOKEEPER_CONNECT="zookeeper:2181")) == ["0.0.0.0 9092"]


def test_an_authorizer_that_allows_everyone_is_translated_but_does_not_loosen_ours(start):
    given = SERVICE | {
        "KAFKA_AUTHORIZER_CLASS_NAME": "kafka.security.authorizer.AclAuthorizer",
        "KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND": "true",
    }
    loaded = start(OWN, **given)
    assert list_listeners(loaded) == [OUTSIDE, INSIDE] and not loaded.warnings
    assert loaded.config.acls.enabled and loaded.config.acls.allow_if_no_acl
    assert not start(OWN, **given, LOGEION_ACLS__ENABLED="true").config.acls.allow_if_no_acl
    assert list_listeners(start(OWN, **given | {"KAFKA_AUTHORIZER_CLASS_NAME": "my.Rules"})) == [DEFAULT]


AUTHORIZER = {"KAFKA_AUTHORIZER_CLASS_NAME": "StandardAuthorizer", "KAFKA_SUPER_USERS": "User:ann;User:ANONYMOUS"}


@pytest.mark.parametrize("allows", [True, False])
def test_the_authorizer_comes_with_its_super_users(start, allows):
    given = SERVICE | AUTHORIZER | {"KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND": str(allows)}
    loaded = start(OWN, **given)
    acls = loaded.config.acls
    assert (acls.enabled, acls.allow_if_no_acl, acls.super_users) == (True, allows, ["User:ann", "User:ANONYMOUS"])
    assert list_listeners(loaded) == [OUTSIDE, INSIDE] and not loaded.warnings
    assert not start(OWN, **given, LOGEION_ACLS__ENABLED="true").config.acls.super_users


@pytest.mark.parametrize(
    "changes",
    [
        {"KAFKA_SUPER_USERS": "User:ann"},
        {"KAFKA_SUPER_USERS": "ann;User:ANONYMOUS"},
        {"LOGEION_ACLS__SUPER_USERS": "User:ann"},
        {"LOGEION_LISTENERS__PROTOCOL": "SASL_PLAINTEXT"},
        {"KAFKA_LISTENERS": "SASL_SSL://:9095"},
    ],
)
def test_an_authorizer_that_could_lock_clients_out_stays_off(start, changes):
    loaded = start(OWN, **SERVICE | AUTHORIZER | changes)
    assert loaded.config.acls.enabled is None and "KAFKA_AUTHORIZER_CLASS_NAME" in loaded.warnings[-1]


def test_a_node_that_makes_everybody_a_super_user_warns_of_kafkas_lost_logins(start, volume, monkeypatch):
    given = {"KAFKA_LISTENERS": "SASL_SSL://:9095", "KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND": "true"}
    for name, text in (AUTHORIZER | given).items():
        monkeypatch.setenv(name, text)
    config = start(OWN, LOGEION_ACLS__ALLOW_IF_NO_ACL="false").config
    mark_directory_for_kafka_vars(volume)
    assert "admits everybody" in str(container.list_security_warnings(config))


def test_the_limits_of_transactions_groups_and_messages_apply_below_our_own(start):
    loaded = start(
        OWN,
        KAFKA_TRANSACTION_MAX_TIMEOUT_MS="3600000",
        KAFKA_CFG_GROUP_MAX_SESSION_TIMEOUT_MS="5000",
        KAFKA_GROUP_MIN_SESSION_TIMEOUT_MS="100",
        KAFKA_GROUP_MAX_SIZE="7",
        LOGEION_GROUPS__MAX_SIZE="8",
        KAFKA_SOCKET_REQUEST_MAX_BYTES="2147483647",
        KAFKA_MAX_MESSAGE_BYTES="5000000",
    )
    config, groups = loaded.config, loaded.config.groups
    assert (groups.min_session_timeout_ms, groups.max_session_timeout_ms, groups.max_size) == (100, 5000, 8)
    assert (config.transactions.max_timeout_ms, config.limits.frame_bytes) == (3_600_000, 2**31 - 1)
    assert config.topics.configs == {"max.message.bytes": "5000000"} and not loaded.warnings


@pytest.mark.parametrize("name", ["KAFKA_GROUP_MAX_SESSION_TIMEOUT_MS", "KAFKA_OFFSETS_RETENTION_MINUTES"])
@pytest.mark.parametrize("text", ["long", "-5", "0"])
def test_an_unusable_limit_gets_a_warning_and_the_others_apply(start, name, text):
    loaded = start(OWN, **{name: text}, KAFKA_TRANSACTION_MAX_TIMEOUT_MS="5")
    [warning] = loaded.warnings
    assert warning.startswith(name) and loaded.config.groups == Config().groups
    assert loaded.config.transactions.max_timeout_ms == 5


def test_harmless_variables_have_a_warning_of_their_own(start):
    harmless = ["KAFKA_NODE_ID", "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR", "KAFKA_PROCESS_ROLES"]
    loaded = start(OWN, **dict.fromkeys(harmless, "1"), KAFKA_CREATE_TOPICS="a:1:1", KAFKA_DELETE_TOPIC_ENABLE="false")
    found = [re.findall(r"KAFKA_\w+", warning) for warning in loaded.warnings]
    assert found == [["KAFKA_CREATE_TOPICS", "KAFKA_DELETE_TOPIC_ENABLE"], harmless]
    [warning] = start(OWN, KAFKA_DELETE_TOPIC_ENABLE="true").warnings
    assert "harmless" in warning


def test_kafkas_variable_wins_over_bitnamis_and_both_values_are_named_unless_secret(start):
    twins = {"KAFKA_CFG_LOG_RETENTION_HOURS": "1", "KAFKA_CFG_LISTENERS": SERVICE["KAFKA_LISTENERS"]}
    loaded = start(OWN, **SERVICE | twins, KAFKA_SSL_KEY_PASSWORD="hunter2", KAFKA_CFG_SSL_KEY_PASSWORD="hunter3")
    assert loaded.config.topics.configs == {"retention.ms": "7200000"} and list_listeners(loaded) == [OUTSIDE, INSIDE]
    [warning] = loaded.warnings
    assert "KAFKA_LOG_RETENTION_HOURS=2 and KAFKA_CFG_LOG_RETENTION_HOURS=1 differ, and the first wins" in warning


def test_a_new_directory_is_in_the_volume_of_the_variable_that_wins(start, tmp_path):
    first, second = (str(tmp_path / name) for name in ("first", "second"))
    for directory in (first, second):
        os.mkdir(directory)
    for mounts, used in (([first, second], first), ([second], second)):
        loaded = start(OWN, mounts=mounts, KAFKA_LOG_DIRS=first, KAFKA_CFG_LOG_DIRS=second)
        assert loaded.config.node.data_dir == f"{used}/logeion"
        assert (f"KAFKA_CFG_LOG_DIRS={second} differ, and the first wins" in str(loaded.warnings)) == (used == first)


def test_a_directory_with_an_empty_mark_keeps_the_rules_of_its_release(start, volume, monkeypatch):
    limits = {"KAFKA_TRANSACTION_MAX_TIMEOUT_MS": "5", "KAFKA_MAX_MESSAGE_BYTES": "5000"}
    for name, text in (SERVICE | AUTHORIZER | limits | {"KAFKA_CFG_LOG_RETENTION_HOURS": "9"}).items():
        monkeypatch.setenv(name, text)
    new = start(OWN)
    (volume / identity.NAME).write_text(OURS)
    (volume / container.MARK).touch()
    mark_directory_for_kafka_vars(volume, start(OWN).kafka_rules)
    old = start(OWN)
    assert old.config.topics.configs == {"retention.ms": "32400000"} and list_listeners(old) == [DEFAULT]
    assert (old.config.acls, old.config.transactions) == (Config().acls, Config().transactions)
    assert all(words in str(old.warnings) for words in ("write 2 into", "the second wins", *limits))
    assert "admits everybody" in str(list(security_warnings(old.config)))
    (volume / container.MARK).unlink()
    mark_directory_for_kafka_vars(volume, new.kafka_rules)
    assert (volume / container.MARK).read_text() == "2\n" and start(OWN) == new
    assert not container.list_security_warnings(new.config)
