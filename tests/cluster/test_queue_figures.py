"""What operators see of a queue, and what a back-up keeps of it, with three real nodes."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest
from confluent_kafka import Producer
from prometheus_client.parser import text_string_to_metric_families

import logeion
from logeion.cli.backups import archive
from logeion.testing import broker
from logeion.testing.clusters import Cluster
from logeion.wire import apis
from tests.client.queues import jobs, next_job
from tests.harness.broker import running_broker
from tests.harness.browser import address, running
from tests.harness.command import run_logeion
from tests.harness.error_codes import Code
from tests.harness.in_process import run
from tests.harness.polling import until
from tests.harness.restores import renumber
from tests.harness.share_member import Member, busy_queue, new_queue
from tests.harness.wire_client import WITHIN_S, WireClient

pytestmark = pytest.mark.second_tier

COUNTS = {"waiting": 4, "locked": 3, "delayed": 2, "dead": 1}


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    # The locks must last for all tests, and a new leader would forget them.
    settings = {"groups.share_session_timeout_ms": "3600000", "controller.session_ms": "60000"}
    with running(tmp_path_factory.mktemp("figures"), settings=settings) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def worker(nodes: Cluster) -> Iterator[Member]:
    with busy_queue(nodes, "mail") as member:
        yield member


def test_every_node_shows_the_counts_in_its_api_its_metrics_and_top(nodes: Cluster, worker: Member) -> None:
    for node in nodes.nodes:
        with httpx.Client(base_url=address(nodes, node), trust_env=False, timeout=WITHIN_S) as http:
            wanted = {
                "name": "mail",
                "members": 1,
                "topics": ["mail"],
                "archiving": 0,
                "deleted": 0,
                "hidden": False,
                **COUNTS,
            }

            def has_counts(http=http, wanted=wanted) -> bool:
                return [{key: row[key] for key in wanted} for row in http.get("/api/queues").json()["rows"]] == [wanted]

            until(has_counts, WITHIN_S, "the counts")
            (partition,) = http.get("/api/queue?name=mail").json()["rows"]
            assert partition.items() >= {"partition": 0, "start": 5, **COUNTS}.items()
            assert http.get("/api/queue?name=none").status_code == 404
            assert http.get("/api/groups").json()["rows"] == [], "a queue is no consumer group"
            families = text_string_to_metric_families(http.get("/metrics/cluster").text)
            samples = {
                sample.name: sample.value
                for family in families
                for sample in family.samples
                if sample.labels.get("group")
            }
        # These depend on how long the jobs have waited.
        for name in ("lag_seconds", "time_left_seconds", "overdue_seconds", "activity"):
            samples.pop(f"logeion_queue_{name}", None)
        assert samples == {
            "logeion_queue_lag_records": 7,
            "logeion_queue_members": 1,
            "logeion_queue_waiting_records": 4,
            "logeion_queue_locked_records": 3,
            "logeion_queue_delayed_records": 2,
            "logeion_queue_archiving_records": 0,
            "logeion_queue_dead_records_total": 1,
            "logeion_queue_deleted_records_total": 0,
        }
    shown = " ".join(run("top", "--once", "-i", "0.5s", "-b", nodes.bootstrap).split())
    assert "QUEUE WORKERS WAITING LOCKED DELAYED DEAD AGE STATE mail 1 4 3 2 1" in shown


def test_a_node_that_does_not_lead_names_the_leader(nodes: Cluster, worker: Member) -> None:
    leader = nodes.leader("mail")
    with Member(nodes.address(leader % 3 + 1), ("mail", worker.topic_id)) as stray:
        stray.get()
        answer = stray.get((0, 0, apis.ACK_ACCEPT))
    (result,) = answer.responses[0].partitions
    assert (result.error_code, result.acknowledge_error_code, result.current_leader.leader_id) == (
        Code.NOT_LEADER_OR_FOLLOWER,
        Code.NOT_LEADER_OR_FOLLOWER,
        leader,
    )
    assert [endpoint.node_id for endpoint in answer.node_endpoints] == [leader]


@pytest.mark.parametrize(("kind", "start"), [("the same", 3), ("new", 0)])
def test_a_restored_queue_goes_on_where_it_was_also_if_its_records_have_new_offsets(
    nodes: Cluster, worker: Member, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str, start: int
) -> None:
    if kind == "new":
        renumber(monkeypatch)
    with logeion.connect(nodes.bootstrap) as client:
        client.admin.delete_records("mail", 0, 3)
    assert "1 queue" in run("backup", "create", tmp_path / "saved", "-b", nodes.bootstrap)
    refused = run("backup", "restore", tmp_path / "saved", "mail=copy", "-b", nodes.bootstrap, code=1)
    assert "the queue mail has workers" in refused
    with broker() as target, logeion.connect(target.bootstrap) as client, WireClient(target.bootstrap) as wire:
        assert f"{kind} offsets, 0 groups, 1 queue" in run(
            "backup", "restore", tmp_path / "saved", "-r", 1, "-b", target.bootstrap
        )
        (backlog,) = client.admin.queue_backlog("mail").values()
        assert backlog.start_offset == start + 2
        assert (backlog.waiting, backlog.locked, backlog.delayed, backlog.dead) == (7, 0, 2, 1)
        assert ("share.retry.delay.ms", "3600000") in [
            (setting.name, setting.value) for setting in client.admin.queue_configs("mail")
        ]
        topic_id = wire.ask(3, 12, apis.MetadataRequest([apis.MetadataRequestTopic(name="mail")])).topics[0].topic_id
        with Member(target.bootstrap, ("mail", topic_id)) as again:
            offsets = [offset for first, last, _ in again.take() for offset in range(first, last + 1)]
        assert offsets == [start + offset for offset in (2, 3, 4, 9, 10, 11, 12)]


def test_a_back_up_from_before_queues_still_opens(nodes: Cluster, worker: Member, tmp_path: Path) -> None:
    run("backup", "create", tmp_path, "mail", "-b", nodes.bootstrap)
    manifest = json.loads((tmp_path / archive.MANIFEST).read_text())
    assert manifest["topics"][0].pop("queues")
    archive.write_manifest(tmp_path, manifest)
    assert "queue" not in run("backup", "restore", tmp_path, "mail=older", "-b", nodes.bootstrap).split()


def test_dead_letters_that_were_not_written_become_jobs_in_a_queue_without_their_topic(tmp_path: Path) -> None:
    key = "errors.deadletterqueue.topic.name"
    with broker() as node, logeion.connect(node.bootstrap) as client, WireClient(node.bootstrap) as wire:
        name, _ = queue = new_queue(wire, [3], {key: "dlq.missing"})
        with Member(node.bootstrap, queue) as worker:
            assert worker.beat(0).error_code == worker.beat(-1).error_code == 0
            assert (
                worker.take() == [(0, 2, 1)]
                and worker.ack((0, 2, apis.ACK_ACCEPT, apis.ACK_REJECT, apis.ACK_ACCEPT)) == 0
            )
        restore = ("backup", "restore", tmp_path, "-b", node.bootstrap)
        run("backup", "create", tmp_path, name, "-b", node.bootstrap)
        assert "warning" not in run(*restore, f"{name}=held")
        client.admin.alter_queue(name, set_values={key: ""})
        assert "gets 1 dead job again" in run(*restore, f"{name}=again")
        found = {
            tp.topic: (backlog.lag, backlog.waiting, backlog.dead)
            for tp, backlog in client.admin.queue_backlog(name).items()
        }
        assert (found["held"], found["again"]) == ((1, 0, 1), (1, 1, 0))


def test_deleted_jobs_are_shown_without_a_worker_and_after_one_has_gone_on(tmp_path):
    with running_broker(tmp_path) as broker, logeion.connect(broker.bootstrap) as client:
        name = jobs(client, [b"job"] * 5)
        where = logeion.TopicPartition(name, 0)
        client.admin.reset_queue(name, {where: 1})
        client.admin.delete_records(name, 0, 4)
        assert client.admin.queue_backlog(name)[where].deleted == 3
        with client.queue(name, group=name) as queue:
            next_job(queue).accept().result()
        shown = run_logeion("queue", "describe", name, "-b", broker.bootstrap)
        assert "has deleted 3 unfinished jobs" in shown.stderr
        until(lambda: f"has lost 3 unfinished offsets of {name}-0" in broker.log.read_text(), WITHIN_S)


def test_the_marker_behind_the_last_job_is_no_deleted_job(tmp_path):
    with running_broker(tmp_path) as broker, logeion.connect(broker.bootstrap) as client:
        name = jobs(client, [])
        where = logeion.TopicPartition(name, 0)
        producer = Producer({"bootstrap.servers": broker.bootstrap, "transactional.id": name})
        producer.init_transactions(WITHIN_S)
        producer.begin_transaction()
        producer.produce(name, b"job")
        producer.commit_transaction(WITHIN_S)
        client.admin.reset_queue(name, {where: 0})
        until(lambda: client.admin.queue_backlog(name)[where].lag == 2, WITHIN_S, "the marker")
        with client.queue(name, group=name, max_jobs=1) as queue:
            next_job(queue).accept().result()
        until(lambda: client.admin.queue_backlog(name)[where].lag == 0, WITHIN_S, "an empty queue")
        client.admin.delete_records(name, 0, 2)
        assert client.admin.queue_backlog(name)[where].deleted == 0
