"""The container image's defaults, without an engine."""

from __future__ import annotations

import json
import os
import re
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from logeion.actors.gateway.port.passwords import Passwords
from logeion.actors.metadata.image import MetadataImage
from logeion.actors.settings.addresses import advertised
from logeion.actors.settings.config import Config
from logeion.actors.settings.container import VOLUME
from logeion.actors.storage import identity
from logeion.actors.tree import command, options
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
            patch.setattr(command, "run", lambda flags: loaded.append(options.settings(flags)))
            CliRunner().invoke(up, words, env=variables, catch_exceptions=False)
        return loaded[0]

    return load


def places(loaded):
    config = loaded.config
    return config.node.data_dir, config.listeners.bind, advertised(config.listeners.all()[0])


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
    config = options.settings(options.Options(guarded=True)).config
    assert (config.node.data_dir, config.listeners) == (str(volume), Config().listeners)


def test_an_upgrade_keeps_the_data_that_the_earlier_image_wrote_despite_the_variable(start, volume):
    (volume / "meta.properties").touch()
    loaded = start(OWN, LOGEION_NODE__DATA_DIR="/data")
    assert loaded.config.node.data_dir == str(volume) and "holds a node's data" in loaded.warnings[0]
    assert not start(OWN, LOGEION_NODE__DATA_DIR=f"{volume}/").warnings


KAFKAS, OURS = "version=1\nnode.id=1\n", identity.text(identity.Identity(node=1, directory_id="a"))


@pytest.mark.parametrize(
    ("files", "writable", "used"),
    [
        ({}, False, "volume"),
        ({"data": KAFKAS}, False, "volume"),
        ({"data": KAFKAS}, True, "data/logeion"),
        ({"data/logeion": OURS}, True, "data/logeion"),
        ({"data": KAFKAS, "data/logeion": OURS}, False, "data/logeion"),
        ({"data": OURS}, False, "data"),
        ({"data": ""}, True, "data"),
    ],
)
def test_an_unusable_directory_is_replaced_unless_it_holds_a_nodes_data(start, tmp_path, files, writable, used):
    for folder, text in files.items():
        (tmp_path / folder).mkdir(parents=True)
        (tmp_path / folder / identity.NAME).write_text(text)
    loaded = start(OWN, writable=writable, LOGEION_NODE__DATA_DIR=str(tmp_path / "data"))
    assert loaded.config.node.data_dir == str(tmp_path / used)
    assert any("DATA_DIR names" in warning for warning in loaded.warnings) == (used != "data")
    assert any("deleted with the container" in warning for warning in loaded.warnings) == (used != "volume")


def test_an_empty_variable_leaves_the_data_in_the_images_volume(start, volume):
    assert start(OWN, LOGEION_NODE__DATA_DIR="").config.node.data_dir == str(volume)


@pytest.mark.parametrize("mount", ["/var/lib/kafka/data", "/bitnami", "/logs"])
def test_a_volume_of_kafka_gets_a_warning_while_it_is_unused(start, mount):
    for variables, count in (({}, 1), ({"LOGEION_NODE__DATA_DIR": f"{mount}/logeion"}, 0)):
        warnings = start(OWN, writable=True, mounts=[mount], KAFKA_LOG_DIRS="/logs/a,/logs/b", **variables).warnings
        assert sum(f"volume at {mount} is not used" in warning for warning in warnings) == count


def test_only_the_image_takes_a_users_file_that_all_can_read(volume, monkeypatch):
    users = volume / "users"
    users.write_text("ann=secret")
    users.chmod(0o666)
    with pytest.raises(ConfigError, match="open to all"):
        Passwords(str(users))
    users.chmod(0o444)
    assert Passwords(str(users)).account(MetadataImage(), "ann").accepts("secret")
    monkeypatch.delenv(VOLUME)
    with pytest.raises(ConfigError, match="open to all"):
        Passwords(str(users))


def test_the_health_check_finds_the_node_that_has_stayed_in_the_images_volume(volume, monkeypatch):
    (volume / "run").mkdir()
    probe.note_address(volume, "http://127.0.0.1:1")
    monkeypatch.setenv("LOGEION_NODE__DATA_DIR", str(volume / "empty"))
    monkeypatch.setattr(probe.http_client, "request", lambda *arguments, tls: SimpleNamespace(status=200))
    assert probe.trouble(str(volume)) == ""
