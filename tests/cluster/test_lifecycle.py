"""The life of a cluster with TLS, passwords and ACLs, by the commands of docs/operate/lifecycle.md."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from logeion.actors.storage import identity
from logeion.certificates import LOOPBACK, Authority
from logeion.cli.main import cli
from tests.harness.cluster import running_cluster
from tests.harness.polling import until
from tests.harness.served import Served

pytestmark = pytest.mark.second_tier

RECORDS = sorted(f"{number:04}{'x' * 500}" for number in range(400))


class Secured(Served):
    """Four nodes, of which the first one votes."""

    def __init__(self, folder: Path) -> None:
        authority = Authority(folder / "certs")
        cert, key = authority.issue_certificate("node", hosts=LOOPBACK)
        users = folder / "users"
        users.touch(0o600)
        users.write_text("admin=password-of-admin\nada=password-of-ada\n")
        settings = f"""
            [tls]\ncert_file = "{cert}"\nkey_file = "{key}"
            [sasl]\nmechanisms = ["PLAIN"]\nusers_file = "{users}"
            [acls]\nenabled = true\nsuper_users = ["User:admin"]
            [groups]\noffsets_partitions = 1
            [controller]\nsession_ms = 3000
        """
        super().__init__(folder, "abcd", settings)
        for node in self.nodes:
            self.edit(node, "[listeners]", '[listeners]\nprotocol = "SASL_SSL"')
        for user in ("admin", "ada"):
            (folder / f"{user}.properties").write_text(
                f"security.protocol=SASL_SSL\nssl.ca.location={authority.cert_file}\n"
                f"sasl.mechanism=PLAIN\nsasl.username={user}\nsasl.password=password-of-{user}\n"
            )

    def profile(self, user: str = "admin") -> str:
        return f"--profile={self.folder}/{user}.properties"

    def run(self, line: str, code: int = 0, user: str = "admin") -> str:
        """A command within this process, which saves the time of its start."""
        done = CliRunner().invoke(cli, f"{line} {self.profile(user)} -b {self.bootstrap}", catch_exceptions=False)
        print(f"$ logeion {line}\n{done.output[:600]}")
        assert done.exit_code == code, done.output
        return done.output if code else done.stdout

    def shown(self, line: str) -> Any:
        return json.loads(self.run(f"{line} -o json"))

    def expect(self, column: str, wanted: dict[int, object]) -> None:
        def found() -> dict[int, object]:
            return {row["node"]: row[column] for row in self.shown("cluster nodes")}

        until(lambda: found() == wanted, 20, f"{column} {wanted}")


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Secured]:
    nodes = Secured(tmp_path)
    try:
        nodes.start(1, 2)
        yield nodes
    finally:
        nodes.destroy()


@pytest.mark.release
@pytest.mark.timeout(400)
def test_a_secured_cluster_loses_all_its_first_nodes_and_keeps_its_records(cluster: Secured) -> None:
    lines = cluster.folder / "lines"
    lines.write_text("".join(f"{record[:4]}:{record}\n" for record in RECORDS))
    cluster.run("topic create orders -p 6 -r 2")
    cluster.ask("produce", "orders", str(lines), "-K", ":", cluster.profile())
    for step in (
        refuse,
        join,
        drain,
        move_actors,
        restart,
        replace,
        decommission_a_lost_node,
        move_a_coordinator,
        restore,
    ):
        step(cluster)
    assert sorted(cluster.ask("consume", "orders", cluster.profile()).split()) == RECORDS


def refuse(cluster: Secured) -> None:
    assert "replication factor of 2" in cluster.run("cluster drain 2 -y", 1)
    assert "no node 9" in cluster.run("cluster decommission 9 -y", 3)
    assert "--yes" in cluster.run("cluster restart", 2)
    cluster.run("acl allow ada all --cluster")
    until(lambda: "may not describe 1 topic" in cluster.run("cluster decommission 2 -y", 6, "ada"), 30, "the ACL")
    cluster.expect("state", {1: "running", 2: "running"})


def join(cluster: Secured) -> None:
    cluster.launch(3, "--join", cluster.profile())
    until((cluster.folder / "data-3/joined").exists, 90, "node 3 has joined")
    cluster.expect("replicas", {1: 4, 2: 4, 3: 4})
    cluster.expect("leads", {1: 2, 2: 2, 3: 2})


def drain(cluster: Secured) -> None:
    assert len(cluster.shown("cluster drain 2 --dry-run")["moves"]) == 4
    slowly = f"-m logeion cluster drain 2 -y --throttle 1kB/s --parallel 1 {cluster.profile()} -b {cluster.bootstrap}"
    with subprocess.Popen([sys.executable, *slowly.split()], stderr=subprocess.PIPE, text=True) as command:
        try:
            until(lambda: cluster.shown("cluster reassign"), 30, "a move")
            command.send_signal(signal.SIGINT)
            assert "the same command does the rest" in command.communicate(timeout=30)[1]
        finally:
            command.kill()
    cluster.expect("state", {1: "running", 2: "draining", 3: "running"})
    cluster.run("cluster drain 2 -y --throttle 1GB/s")
    cluster.run("topic create later -p 3 -r 2")
    assert "undrain 2" in cluster.run("topic create wide -r 3", 1)
    assert "undrain 2" in cluster.run("cluster reassign later --to 1,2", 1)
    assert not cluster.shown("cluster rebalance")["moves"]
    cluster.expect("replicas", {1: 9, 2: 0, 3: 9})
    cluster.run("cluster undrain 2")
    cluster.run("cluster rebalance -y")
    cluster.expect("replicas", {1: 6, 2: 6, 3: 6})


def runs(cluster: Secured, actor: str, node: int) -> bool:
    trees = cluster.shown(f"tree {actor}")["nodes"]
    return any((row["id"], row["node"]) == (actor, node) for tree in trees for row in tree["actors"])


def move_actors(cluster: Secured) -> None:
    cluster.run("cluster reassign orders:0 --to 1,2 --wait")
    for name, node in (("partition/orders-0", 2), ("replica/orders-0@1", 3), ("partition/orders-0", 1)):
        cluster.run(f"actor move {name} {node} -y")
        until(lambda name=name, node=node: runs(cluster, name.partition("@")[0], node), 20, f"{name} on node {node}")


def restart(cluster: Secured) -> None:
    cluster.run("cluster health --wait 30")
    failed = cluster.run("cluster restart 2 3 -y --run 'exit {node}'", 1)
    assert "exit code 2" in failed and "command: 2 3" in failed
    cluster.edit(2, 'rack = "b"', 'rack = "e"')
    cluster.edit(2, "/users", "/mistyped")
    assert "node 2 has not restarted" in cluster.run("cluster restart 2 -y --wait 4s", 4)
    until(lambda: "mistyped" in cluster.tail(2), 30, "the cause in the log")
    cluster.edit(2, "/mistyped", "/users")
    upgraded = CliRunner().invoke(cli, f"cluster upgrade 2 -y {cluster.profile('admin')} -b {cluster.bootstrap}")
    assert upgraded.exit_code == 0 and "finalise" not in upgraded.output, "a new cluster has nothing to finalise"
    cluster.expect("rack", {1: "a", 2: "e", 3: "c"})


def replace(cluster: Secured) -> None:
    cluster.start(4)
    cluster.run("cluster replace 1 4 -y")
    cluster.ended(1)
    cluster.expect("role", {2: "broker", 3: "broker", 4: "controller"})


def decommission_a_lost_node(cluster: Secured) -> None:
    cluster.kill(2, lose=True)
    cluster.expect("state", {2: "fenced", 3: "running", 4: "running"})
    assert "node 2 is fenced" in cluster.run("cluster restart 3 -y --wait 100ms", 4)
    cluster.run("cluster decommission 2 -y")
    cluster.expect("replicas", {3: 9, 4: 9})
    assert cluster.shown("cluster health --wait 30")["healthy"]


def move_a_coordinator(cluster: Secured) -> None:
    def consume(number: int) -> list[str]:
        return cluster.ask("consume", "orders", "-g", "billing", "-n", str(number), cluster.profile()).split()

    first = consume(100)
    [node] = [
        number for number in (3, 4) if cluster.shown(f"actor move coordinator/billing {number} --dry-run")["moves"]
    ]
    cluster.run(f"actor move coordinator/billing {node} -y")
    assert sorted(first + consume(300)) == RECORDS
    assert runs(cluster, "coordinator/billing", node)


def restore(cluster: Secured) -> None:
    cluster.run(f"backup create {cluster.folder}/saved")
    cluster.run("topic delete orders later -y")
    cluster.run("cluster health --wait 30")
    assert "400 records at the same offsets, 1 group" in cluster.run(f"backup restore {cluster.folder}/saved")


@pytest.mark.parametrize(
    ("old", "new", "cause"),
    [
        ("/secret", "/gone", "/gone"),
        ("id = 1", "id = 7", "data of node 1"),
        ("voters", "generation = 1\nvoters", "recover"),
    ],
)
def test_the_check_before_a_restart_finds_what_would_end_the_start(
    tmp_path: Path, old: str, new: str, cause: str
) -> None:
    Served(tmp_path, "a")
    file, data = tmp_path / "node-1.toml", tmp_path / "data-1"
    data.mkdir()
    (data / identity.NAME).write_text(identity.format_properties(identity.Identity(node=1, directory_id="d")))
    file.write_text(file.read_text().replace(old, new))
    done = CliRunner().invoke(cli, f"serve --check --config {file}")
    assert done.exit_code == 1 and cause in done.output


def test_a_node_of_one_machine_restarts_within_its_command(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 2, "--no-restart") as nodes:
        before = nodes.actors("node")
        done = CliRunner().invoke(cli, f"cluster restart 1 -y --wait 60s -b {nodes.listener(1)}")
        assert done.exit_code == 0, done.output
        assert nodes.actors("node") != before
