"""The move from one node to three, by a backup."""

import json
import re
import shlex

import pytest

import logeion
from logeion.cli.node.doctor import run_checks
from tests.harness.broker import running_broker
from tests.harness.cluster import running_cluster
from tests.harness.in_process import run, values
from tests.harness.polling import until
from tests.harness.tools import ROOT

pytestmark = pytest.mark.second_tier


def findings_of_copies(bootstrap):
    return [finding for finding in run_checks(None, bootstrap, 60) if finding.check == "copies"]


def test_a_restore_gives_the_default_copies_and_the_cure_for_fewer_works(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    create, restore = re.findall(r"`logeion (backup .*?)`", (ROOT / "docs/operate/setup.md").read_text())
    (tmp_path / "one").mkdir()
    (tmp_path / "three").mkdir()
    with running_broker(tmp_path / "one") as broker, logeion.connect(broker.bootstrap) as client:
        for name in ("orders", "-odd"):
            client.admin.create_topic(name, partitions=2)
        client.producer().send("orders", b"first", partition=0).result()
        run(*create.replace("OLD_NODE:9092", broker.bootstrap).split())
        assert "copies" not in run("backup", "restore", "moving", "orders=again", "-b", broker.bootstrap)
    with running_cluster(tmp_path / "three") as cluster:
        at = ("-b", cluster.bootstrap)
        assert "warning" not in run(*restore.split(), "orders=whole", *at)
        assert len(cluster.partition("whole-0").replicas) == 3
        assert not findings_of_copies(cluster.bootstrap)
        run("backup", "restore", "moving", "--replicas", "1", *at)
        (finding,) = findings_of_copies(cluster.bootstrap)
        assert finding.verdict == "warning" and finding.found.startswith("2 topics with fewer than 3 copies")
        add, spread = (shlex.split(command) for command in re.findall(r"`logeion (.*?)`", finding.advice))
        run(*add[:2], *at, *add[2:])
        until(lambda: not json.loads(run("cluster", "reassign", "-o", "json", *at)), 60)
        run(*spread, "--yes", *at)
        assert not findings_of_copies(cluster.bootstrap)
        assert values(cluster.bootstrap, "orders") == [b"first"]
