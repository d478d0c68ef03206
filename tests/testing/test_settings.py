"""A setting of a test broker takes effect, by Logeion's name or Kafka's, or gets a warning."""

from __future__ import annotations

import socket
from pathlib import Path

import pytest

import logeion
import logeion.testing
from logeion.actors.settings.kafka_names import find_equivalent_setting
from logeion.actors.settings.loading import load_config
from logeion.actors.settings.translation import translate_settings

pytest_plugins = ["pytester"]


@pytest.fixture
def reserved():
    """A port that a server can take, but that the kernel gives to nobody."""
    with socket.socket() as holder:
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        yield holder


def test_values_need_not_be_texts():
    given = {
        "TOPICS__PARTITIONS": (3, "3"),
        "limits.idle_ms": (5e3, "5000"),
        "topics.auto_create": (False, "false"),
        "tls.ca_file": (Path("ca"), "ca"),
        "topics.configs": ({"cleanup.policy": ["compact", "delete"]}, "cleanup.policy=compact,delete"),
        "listeners.more": ([{"port": 0}], '[{"port": 0}]'),
    }
    for name, (value, text) in given.items():
        assert translate_settings({name: value}) == ({name.lower().replace("__", "."): text}, [])
    with pytest.raises(logeion.errors.ConfigError, match=r"node\.rack is None"):
        translate_settings({"node.rack": None})


def test_milliseconds_win_over_hours_and_each_ignored_setting_is_named():
    ignored = {
        "log.retention.hours": 1,
        "num.partitions": 2,
        "log.cleaner.backoff.ms": 1,
        "listeners": "SSL://:1",
        "colour": 1,
    }
    settings, warnings = translate_settings(
        ignored | {"log.retention.ms": -1, "topics.partitions": 3, "topics.configs": "segment.ms=5"}
    )
    assert (settings["topics.configs"], settings["topics.partitions"]) == ("segment.ms=5,retention.ms=-1", "3")
    assert {warning.split()[0].partition("=")[0] for warning in warnings} == set(ignored)


def test_a_node_accepts_the_ids_of_a_compose_file(tmp_path):
    broker = logeion.testing.Broker(tmp_path, {"CLUSTER_ID": "abc", "KAFKA_BROKER_ID": -1})
    config = load_config(environment=broker._popen_options()["env"]).config
    assert (config.cluster.id, config.node.id) == ("abc", 1)
    assert [warning.split()[0] for warning in broker.warnings] == ["KAFKA_BROKER_ID=-1"]


def test_of_two_brokers_that_start_together_one_gets_the_port(tmp_path, reserved):
    port = str(reserved.getsockname()[1])
    first, second = (logeion.testing.Broker(tmp_path, {"http.port": port}) for _ in range(2))
    assert (first._choose_port("http.port"), second._choose_port("http.port")) == (port, "0")
    first.stop()
    assert second._choose_port("http.port") == port
    second.stop()


@pytest.mark.second_tier
def test_a_broker_describes_the_settings_that_it_got_by_kafkas_names(logeion_client, reserved, monkeypatch, caplog):
    usual = {row.name: row.value for row in logeion_client.admin.broker_configs(1) if "logeion." not in row.name}
    assert [name for name in usual if not find_equivalent_setting(name)] == []
    given = {
        name: int(value) + 1
        for name, value in usual.items()
        if find_equivalent_setting(name).ours and (value or "").isdigit() and int(value) < 2**31 - 1
    }
    assert len(given) > 40
    port = reserved.getsockname()[1]
    monkeypatch.setenv("KAFKA_PROCESS_ROLES", "broker")
    with logeion.testing.broker(given | {"listeners.port": port, "node.data_dir": "elsewhere"}) as broker:
        with logeion.connect(f"127.0.0.1:{port}") as client:
            assert {row.name: int(row.value) for row in client.admin.broker_configs(2, given)} == given
        assert broker.log.read_text().count("KAFKA_PROCESS_ROLES") == 1
        with pytest.raises(logeion.testing.BrokerError, match="no schema registry"):  # the only node is not node 1
            broker.registry_url()
    assert len(broker.warnings) == 2 and "node.data_dir has no effect" in caplog.text


@pytest.mark.second_tier
def test_a_port_that_another_worker_has_is_named_in_the_summary(pytester, reserved, monkeypatch):
    port = reserved.getsockname()[1]
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    pytester.makeini(f"[pytest]\nusefixtures = logeion_broker\nlogeion_settings = listeners.port = {port}")
    pytester.makepyfile("""
        import pathlib, time

        def test_both_brokers_run_at_once(logeion_broker):
            pathlib.Path(f"broker-{logeion_broker.bootstrap}").touch()
            deadline = time.monotonic() + 60
            while len(list(pathlib.Path().glob("broker-*"))) < 2:
                assert time.monotonic() < deadline
                time.sleep(0.02)
    """)
    plugins = "-p", "logeion.testing.plugin", "-p", "xdist.plugin"
    done = pytester.runpytest_subprocess("-q", "-Werror", *plugins, "-n2", "--dist=each")
    done.assert_outcomes(passed=2)
    assert (pytester.path / f"broker-127.0.0.1:{port}").exists()
    done.stdout.fnmatch_lines([f"logeion_broker: listeners.port={port} has no effect: another fixture*"])


@pytest.mark.parametrize("setting", ["listeners.port", "http.port"])
@pytest.mark.parametrize("start", [logeion.testing.broker, lambda settings: logeion.testing.cluster(1, settings)])
def test_a_port_of_another_server_is_an_error(reserved, start, setting):
    reserved.listen()
    port = reserved.getsockname()[1]
    for _ in range(2):  # a failed start must not count as a fixture that has the port
        with pytest.raises(logeion.testing.BrokerError, match=f"{setting}={port}: .*in use"), start({setting: port}):
            pass


@pytest.mark.release
def test_the_other_fixtures_take_their_ports(reserved, monkeypatch):
    port = reserved.getsockname()[1]
    with logeion.testing.secured_broker({"http.port": port, "sasl.enabled.mechanisms": "SCRAM-SHA-512"}) as broker:
        assert (broker.details["nodes"][0]["admin"], broker.warnings) == ([f"127.0.0.1:{port}"], [])
    monkeypatch.setenv("KAFKA_PROCESS_ROLES", "broker")
    with logeion.testing.cluster(1, {"KAFKA_LISTENERS": f"PLAINTEXT://:{port}"}) as cluster:
        assert cluster.bootstrap == f"127.0.0.1:{port}"
    with logeion.testing.cluster(3, {"broker.id": 7}) as cluster:
        assert "node.id has no effect" in cluster.warnings[-1]
        assert cluster.log.read_text().count("KAFKA_PROCESS_ROLES") == 1
