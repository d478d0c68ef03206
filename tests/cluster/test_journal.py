"""The journal of real workers: after kill -9 with segments that lack its records, at a clean stop, and switched off."""

from __future__ import annotations

import os
import signal

import pytest

import logeion
from logeion.actors.storage.journal_syncs import MAX_AGE_S
from logeion.actors.tree.worker import MANY
from logeion.log.formats import checkpoints, names
from tests.harness.broker import running_broker
from tests.harness.command import ANSWER_S, gone, run_logeion
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier

PARTITIONS, ROUNDS = 4, 12


def produce(broker, partitions=PARTITIONS):
    with logeion.connect(broker.bootstrap) as client, client.producer() as producer:
        for number in range(ROUNDS):
            for sent in [
                producer.send("t", b"value-%d" % number, partition=partition) for partition in range(partitions)
            ]:
                sent.result(ANSWER_S)


def create(broker, partitions=PARTITIONS):
    with logeion.connect(broker.bootstrap) as client:
        client.admin.create_topic("t", partitions=partitions)


def links(broker):
    return sorted(broker.data.glob("t-*/*.journal"))


@pytest.mark.parametrize("rebooted", [True, pytest.param(False, marks=pytest.mark.release)])
def test_records_that_only_the_journal_has_are_served_by_another_number_of_workers(tmp_path, monkeypatch, rebooted):
    monkeypatch.setenv("LOGEION_NODE__WORKERS", "2")
    with running_broker(tmp_path) as broker:
        create(broker)
        produce(broker)
        assert len(links(broker)) == PARTITIONS and len({link.stat().st_ino for link in links(broker)}) <= 2
        before = broker.processes()
        for number in (signal.SIGSTOP, signal.SIGKILL):
            for pid in before:
                os.kill(pid, number)
        gone(before)
        old = set(links(broker))
        for link in old:
            segment = link.with_name(names.segment_stem(0) + names.LOG)
            os.truncate(segment, segment.read_bytes().index(b"value-8"))
            if rebooted:
                point = checkpoints.RecoveryPoint(offset=0, boot_id="an earlier boot")
                link.with_name(names.RECOVERY_POINT).write_bytes(checkpoints.encode_json(point))
        verified = run_logeion("log", "verify", str(broker.data / "t-0"))
        assert verified.returncode == 0 and "4 appends are only in the journal" in verified.stdout
        monkeypatch.setenv("LOGEION_NODE__WORKERS", "1")
        broker.start()
        read = run_logeion("consume", "t", "-b", broker.bootstrap)
        assert sorted(read.stdout.split()) == sorted(f"value-{number}" for number in range(ROUNDS) for _ in range(4))
        until(lambda: old.isdisjoint(links(broker)), ANSWER_S, "the old journals are gone")
        # After a crash the logs join a new journal at once. Idle logs stay for at most two journals.
        until(lambda: not links(broker), 2 * MAX_AGE_S + ANSWER_S, "the idle logs have left the new journal")


@pytest.mark.parametrize("partitions", [PARTITIONS, MANY + 1])
def test_a_clean_stop_leaves_no_journal(tmp_path, monkeypatch, partitions):
    monkeypatch.setenv("LOGEION_NODE__WORKERS", "1")
    with running_broker(tmp_path) as broker:
        create(broker, partitions)
        produce(broker)
        assert links(broker)
        assert broker.stop() == 0 and links(broker) == []


def test_the_feature_level_switches_the_journal_of_running_logs(tmp_path):
    with running_broker(tmp_path) as broker:
        create(broker)
        produce(broker)
        features = ("cluster", "features", "-b", broker.bootstrap, "--set")
        assert run_logeion(*features, "journal.version=0", "--downgrade").returncode == 0
        until(lambda: not links(broker), ANSWER_S, "the journal is gone")
        produce(broker)
        assert links(broker) == []
        assert run_logeion(*features, "journal.version=1").returncode == 0
        produce(broker)
        assert len(links(broker)) == PARTITIONS
