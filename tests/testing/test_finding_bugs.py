"""The fixtures see doubles and aborted records, work after a fork, and leave no processor's state to the next test."""

from __future__ import annotations

import contextlib
import subprocess
import sys

import pytest

import logeion
from logeion import streams
from logeion.testing import kafka
from logeion.testing.processors import delete_processor_state, list_processor_names

pytestmark = pytest.mark.second_tier


def test_an_exact_count_sees_a_double(logeion_broker, logeion_topic):
    topic, check = logeion_topic(), logeion_broker.assert_produced
    for key in ("ada", "ada", "bob"):
        logeion_broker.produce(topic, "alert", key)
    assert len(check(topic, key="ada")) == len(check(topic, key="ada", exactly=2, timeout_s=3600)) == 2
    assert check(topic, 0, key="eve", timeout_s=0) == check(f"{topic}-missing", 0, timeout_s=0) == []
    for wanted in ({"exactly": 1, "timeout_s": 3600}, {"count": 0}, {"exactly": 3, "timeout_s": 0}):
        with pytest.raises(AssertionError, match=r"exactly \d records? with key b'ada' in .* but found 2"):
            check(topic, key="ada", **wanted)
    with pytest.raises(AssertionError, match="does not exist"):
        check(f"{topic}-missing", timeout_s=0)
    with pytest.raises(logeion.errors.ConfigError, match="leave out count"):
        check(topic, 2, exactly=3)


def test_only_committed_records_count(logeion_broker, logeion_topic, logeion_client, monkeypatch):
    monkeypatch.setattr(kafka, "QUIET_S", 0)
    topic, check = logeion_topic(), logeion_broker.assert_produced
    with logeion_client.producer(transactional_id=topic) as producer:
        with contextlib.suppress(ZeroDivisionError), producer.transaction():
            producer.send(topic, b"invoice").result(30)
            check(topic, 0, timeout_s=0)
            logeion_broker.produce(topic, "behind")
            with pytest.raises(AssertionError, match=f"cannot be counted.*transactional id '{topic}'"):
                check(topic, 0, timeout_s=0)
            assert "invoice" in logeion_broker.dump(5)
            raise ZeroDivisionError
        assert [record.value for record in logeion_broker.records(topic)] == [b"behind"]
        with pytest.raises(AssertionError, match=r"Aborted.*: 1\n.*invoice"):
            check(topic, value="invoice", timeout_s=0)
        with producer.transaction():
            producer.send(topic, b"invoice")
        with pytest.raises(AssertionError, match="but found 1"):
            check(topic, 0, value="invoice", timeout_s=3600)
    assert [record.value for record in logeion_broker.tail(topic, 3)] == [b"behind", b"invoice"]
    assert len(logeion_broker.records(topic, isolation_level="read_uncommitted")) == 3


def test_the_brokers_faults_are_cleared(logeion_broker, logeion_topic, logeion_client):
    topic, fault = logeion_topic(), logeion_broker.faults.error("Produce", "TOPIC_AUTHORIZATION_FAILED")
    logeion_broker.faults.clear()
    with logeion_client.producer() as producer:
        assert (producer.send(topic, b"order").result(30).offset, fault.hits) == (0, 0)


FORKS = """
import os, sys, logeion.testing
with logeion.testing.broker() as broker:
    topic, children = broker.topic(), []
    broker.produce(topic, "parent")
    for _ in range(2):
        children.append(os.fork())
        if not children[-1]:
            faults = broker.faults
            numbers = [faults.delay("Fetch", 1).number for _ in range(50)]
            faults.clear()
            broker.produce(topic, " ".join(map(str, numbers)), "child")
            if grandchild := os.fork():
                sys.exit(os.waitpid(grandchild, 0)[1] != 0)
            broker.produce(topic, "grandchild")
            sys.exit()
    assert [os.waitpid(child, 0)[1] for child in children] == [0, 0]
    found = broker.assert_produced(topic, 2, key="child")
    assert len({number for record in found for number in record.value.split()}) == 100
    assert broker.folder.exists() and broker.faults.delay("Fetch", 1).hits == 0
"""


def test_forked_children_use_the_broker_and_leave_it_running():
    done = subprocess.run([sys.executable, "-Wignore", "-c", FORKS], capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (0, "")


@pytest.fixture(scope="module")
def state_dir(tmp_path_factory, logeion_broker):
    yield tmp_path_factory.mktemp("state")
    with logeion.connect(logeion_broker.bootstrap) as client:
        assert [topic.name for topic in client.admin.topics() if topic.name.startswith("twice")] == []


@pytest.mark.parametrize("partitions", [2, 1])
def test_a_processor_begins_anew_in_each_test(logeion_broker, logeion_topic, state_dir, partitions):
    visits = logeion.Topic(logeion_topic(partitions, name="twice.visits"), key=str, value=str)
    totals = logeion.Topic(logeion_topic(), key=str, value=int)
    processor = streams.Processor("twice")
    seen = processor.table("seen", key=str, value=int)

    @processor.on(processor.repartition(visits))
    def count(visit, task):
        seen[visit.key] = seen.get(visit.key, 0) + 1
        task.send(totals, seen[visit.key], key=visit.key)

    logeion_broker.produce(visits, "/", "ada", partition=0)
    streams.run(processor, logeion_broker.bootstrap, until="end", state_dir=state_dir)
    logeion_broker.assert_produced(totals, value=1, timeout_s=60)
    delete_processor_state(logeion_broker, "twice", [totals.name])
    assert "twice" in list_processor_names(logeion_broker), "only the deletion of an input takes the state along"
