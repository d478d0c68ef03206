"""Commands that cannot do what was asked say why, and leave nothing behind."""

import os
import threading

import pytest

import logeion
from logeion.cli.shells.session import Session
from tests.steering.conftest import Commands, eventually

pytestmark = pytest.mark.second_tier


def test_a_first_group_and_a_first_transaction_name_the_drained_node(cluster, run):
    run("topic create few --replication-factor 1")
    run("cluster drain 3 --yes")
    assert "cluster undrain 3" in run.attempt("group reset first -t few --to-earliest --yes --timeout 3")[2]
    with logeion.connect(cluster.bootstrap) as client, pytest.raises(logeion.errors.LogeionError, match="undrain 3"):
        client.producer(transactional_id="first", max_block_ms=3000).begin_transaction()
    run("cluster undrain 3 --yes")
    run("group reset first -t few --to-earliest --yes")


def test_a_changed_setting_is_shown_although_the_first_node_hears_of_the_change_late(cluster, run):
    run("topic create tuned")
    with logeion.connect(cluster.bootstrap) as client:
        late = client.admin.cluster().controller_id % 3 + 1
    run_late = Commands(cluster.address(late))
    eventually(lambda: run_late.attempt("topic config tuned")[0] == 0, "the node knows the topic")
    cluster.delay(late, 0.5)
    for what, name in (("topic", "retention.ms"), ("queue", "share.record.lock.duration.ms")):
        rows = run_late.json(f"{what} config tuned --set {name}=45000")
        assert [row["value"] for row in rows if row["name"] == name] == ["45000"]


def test_a_changed_setting_is_shown_although_the_controller_has_just_died(cluster, run):
    with logeion.connect(cluster.bootstrap) as client:
        dead = client.admin.cluster().controller_id
    cluster.kill(dead)
    rows = Commands(cluster.address(dead % 3 + 1)).json("queue config orphan --set share.delivery.count.limit=7")
    assert [row["value"] for row in rows if row["name"] == "share.delivery.count.limit"] == ["7"]


def test_a_topic_that_is_deleted_while_it_moves_leaves_no_throttle(cluster, run):
    run("topic create old --partitions 1 --replication-factor 1")
    with logeion.connect(cluster.bootstrap) as client:
        with client.producer() as producer:
            for _ in range(8):
                producer.send("old", os.urandom(900_000))
        target = cluster.leader("old") % 3 + 1

        def delete():
            eventually(lambda: len(client.admin.topic("old").partitions[0].replicas) == 2, "the move")
            client.admin.delete_topic("old")

        deleting = threading.Thread(target=delete)
        deleting.start()
        code, _, err = run.attempt(f"cluster reassign old --to {target} --throttle 1kB/s --wait")
        deleting.join()
        assert code == 1 and "deleted during the move" in err

        def rates():
            return [config.value for config in client.admin.broker_configs(target) if "throttled" in config.name]

        eventually(lambda: "1000" not in rates(), rates)


@pytest.mark.parametrize(
    ("line", "code"),
    [("consume orders | head", 2), ("consume t -f > file", 2), ("group describe '|'", 0), ("consume t -g |", 0)],
)
def test_the_shell_takes_no_pipe_for_a_name(line, code, monkeypatch):
    monkeypatch.setattr("logeion.cli.kit.profiles.set_process_default", lambda profile: None)
    monkeypatch.setattr(Session, "_run_cli_command", lambda self, words: 0)
    assert Session("127.0.0.1:1", 1, "table").run(line) == code
