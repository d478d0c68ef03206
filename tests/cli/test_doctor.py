"""``logeion doctor`` and its rules."""

import json
import shlex
import subprocess
import sys
import zipfile

import pytest
from msgspec.structs import replace

from logeion.cli.node import diagnosis, doctor
from logeion.client.admin.operations import Feature, NodeState
from logeion.console.host_facts import collect_host_facts
from tests.cli.test_usage import run
from tests.harness.broker import running_broker

GOOD = {"open_files": 100_000, "load": 0, "writable": True, "disk_bytes": 10**12, "free_bytes": 10**12, "now": 0}


def troubles(findings):
    return [f"{finding.check}: {finding.verdict}" for finding in findings if finding.advice]


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({"certificates": {"a.pem": 10**9}}, []),
        ({"free_bytes": 10**10}, ["disk: warning"]),
        ({"free_bytes": 10**8}, ["disk: problem"]),
        ({"writable": False}, ["disk: problem"]),
        ({"strays": {f"{number}.stray": 1 for number in range(99)}}, ["stray: warning"] * 21),
        ({"load": 9, "cores": 2}, ["load: warning"]),
        ({"certificates": {"a.pem": 86_400}}, ["certificate: warning"]),
        ({"certificates": {"a.pem": -1, "b.pem": None}}, ["certificate: problem"] * 2),
    ],
)
def test_a_host_is_judged(change, expected):
    assert troubles(diagnosis.check_host("here", replace(collect_host_facts("."), **GOOD | change))) == expected


def test_the_cores_of_a_container_are_named_beside_the_load_of_its_host(monkeypatch):
    monkeypatch.setattr("os.cpu_count", lambda: 64)
    monkeypatch.setattr("logeion.host.cpu_and_memory_limits", lambda: (2, None))
    findings = list(diagnosis.check_host("here", replace(collect_host_facts("."), **GOOD | {"load": 30})))
    assert "30.0 on 64 cores, of which Logeion may use 2" in str(findings) and not troubles(findings)


def test_a_slow_answer_is_no_wrong_clock():
    assert diagnosis.check_clock_skew("node 1", 101, asked=100, answered=110).verdict == "ok"
    assert diagnosis.check_clock_skew("node 1", 95, asked=100, answered=110)[2:4] == (
        "warning",
        "5.0 s behind this host",
    )


def test_a_loopback_address_is_wrong_only_on_a_network():
    nodes = [NodeState(1, "localhost", 9092, None, False)]
    assert troubles(diagnosis.check_advertised_addresses(nodes, [], ["127.0.0.1"])) == []
    assert troubles(diagnosis.check_advertised_addresses(nodes, [], ["broker.example"])) == ["address: warning"]


def test_an_unfinished_upgrade_is_named():
    versions, features = diagnosis.check_versions(
        {"node 1": "1", "node 2": "2"}, [Feature("metadata.version", 1, 2, 1)]
    )
    assert versions.verdict == "warning" and "--set metadata.version=2" in features.advice


@pytest.mark.second_tier
def test_a_low_limit_and_an_address_that_clients_cannot_reach_are_found(tmp_path, monkeypatch):
    monkeypatch.setenv("LOGEION_LISTENERS__ADVERTISE", "127.0.0.1:1")
    with running_broker(tmp_path) as broker:
        command = f"ulimit -n 500; {shlex.quote(sys.executable)} -m logeion doctor -o json -b {broker.bootstrap}"
        done = subprocess.run(["sh", "-c", command], capture_output=True)
    advice = {load["check"]: load["advice"] for load in json.loads(done.stdout)}
    assert done.returncode == 10 and "LimitNOFILE" in advice["open files"] and "advertise" in advice["address"]


@pytest.mark.second_tier
def test_a_new_cluster_gets_no_warning(tmp_path, capsys):
    with running_broker(tmp_path) as broker:
        assert "Consumers are not checked" not in run("doctor", "-b", broker.bootstrap, capsys=capsys)[2]
        found = [finding for finding in doctor.run_checks(None, broker.bootstrap, 60) if finding.where == "cluster"]
    assert "features" in [finding.check for finding in found] and not troubles(found)


def test_the_default_data_directory_counts_only_where_a_node_would_use_it(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert "disk" in [finding.check for finding in doctor.run_checks(None, "", 1)]
    assert "disk" not in [finding.check for finding in doctor.run_checks(None, "127.0.0.1:1", 1)]


def test_a_bundle_is_written_without_a_cluster_but_not_over_a_file(tmp_path, capsys):
    command = ["debug", "bundle", str(tmp_path / "b.zip"), "-b", "127.0.0.1:1"]
    assert [run(*command, capsys=capsys)[0] for _ in range(2)] == [0, 1]
    with zipfile.ZipFile(tmp_path / "b.zip") as archive:
        assert b"Connection refused" in archive.read("doctor.json")
