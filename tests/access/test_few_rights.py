"""Transactions, queues and the operator's commands for a user who lacks a right."""

from __future__ import annotations

import json
from collections.abc import Iterator
from unittest.mock import AsyncMock

import pytest

import logeion
from logeion import Acl, errors
from logeion.client.queues import preparation
from logeion.wire import apis
from logeion.wire.records import Record, build_batch
from tests.access.table import ask
from tests.cli.test_usage import run
from tests.client.queues import COPY, PATIENCE_S, jobs, next_job, records, wait_until_finished
from tests.client.transactions import committed
from tests.harness.broker import Broker
from tests.harness.error_codes import Code
from tests.harness.polling import until
from tests.harness.wire_client import WireClient

pytestmark = pytest.mark.second_tier


@pytest.fixture
def client(guarded: Broker) -> Iterator[logeion.Client]:
    with logeion.connect(guarded.bootstrap) as client:
        yield client
        client.admin.delete_acls(client.admin.acls())


@pytest.mark.parametrize(
    ("name", "hiding"),
    [
        ("denied", Acl("*", "describe", "transactional_id", "denied", deny=True)),
        ("shop-1", Acl("shop", "write", "transactional_id", "shop-", prefixed=True)),
        ("any", Acl("shop", "write", "transactional_id", "*")),
    ],
)
def test_a_hidden_transaction_is_not_taken_for_a_hanging_one(guarded, client, capsys, name, hiding):
    producer = client.producer(transactional_id=name)
    producer.begin_transaction()
    producer.send(name, b"live").result()
    client.admin.create_acls([hiding])
    options = ("--older-than", "0", "-b", guarded.bootstrap)
    code, _, err = run("transaction", "abort", "--hanging", "-y", *options, capsys=capsys)
    assert code == 6 and "all transactional ids" in err
    code, _, err = run("cluster", "health", *options, capsys=capsys)
    assert code == 0 and "not checked" in err
    client.admin.delete_acls([hiding])
    producer.commit_transaction()
    assert committed(guarded.bootstrap, name) == [b"live"]


def test_a_hidden_state_topic_does_not_mean_that_nothing_hangs(client):
    client.admin.create_acls([Acl("shop", "describe", "topic", "__transaction_state")])
    with pytest.raises(errors.TopicAuthorizationFailedError):
        client.admin.hanging_transactions()


def test_a_transactional_batch_needs_the_id_of_its_producer_and_the_right_to_it(guarded, client):
    for name in ("mine", "theirs"):
        client.producer(transactional_id=name).begin_transaction()
    theirs = client.admin.transaction("theirs")
    client.admin.create_acls([Acl("shop", "write", "transactional_id", "theirs")])
    ids = {"producer_id": theirs.producer_id, "producer_epoch": theirs.producer_epoch}
    batch = build_batch([Record(0, 0, None, b"", [])], **ids, base_sequence=0, transactional=True)
    data = [apis.TopicProduceData("borrowed", partition_data=[apis.PartitionProduceData(0, batch)])]
    with WireClient(guarded.bootstrap) as wire:
        wire.create("borrowed", 1)
        for version in (9, 12):
            for name, code in {
                None: Code.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
                "": Code.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
                "theirs": Code.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
                "mine": Code.INVALID_PRODUCER_ID_MAPPING,
            }.items():
                answer = ask(wire, apis.ProduceRequest(name, -1, 10_000, data), version)
                assert answer.responses[0].partition_responses[0].error_code == code, name


def test_doctor_checks_what_it_may_and_takes_a_missing_right_for_no_problem(guarded, client, capsys):
    client.admin.create_acls([Acl("*", "alter", "cluster")])
    denial = Acl("*", "describe", "cluster", deny=True)
    client.admin.create_acls([denial])
    found = json.loads(run("doctor", "-o", "json", "-b", guarded.bootstrap, capsys=capsys)[1])
    client.admin.delete_acls([denial])
    verdicts = {item["check"]: item["verdict"] for item in found}
    assert verdicts.items() >= {"address": "ok", "health": "warning", "host": "warning"}.items()


def test_group_lag_shows_the_groups_that_the_user_may_describe(guarded, client, capsys):
    client.admin.create_topic("lagging")
    for name in ("shown", "hidden"):
        run("group", "reset", name, "-t", "lagging", "--to-earliest", "-y", "-b", guarded.bootstrap, capsys=capsys)
    client.admin.create_acls([Acl("*", "describe", "group", "hidden", deny=True)])
    code, out, err = run("group", "lag", "-b", guarded.bootstrap, capsys=capsys)
    assert code == 0 and "shown" in out and "may not describe 1 group: 'hidden'" in err


@pytest.mark.parametrize("options", [{}, {"safe": True}, {"auto_offset_reset": "latest"}])
def test_a_worker_that_may_only_read_needs_no_setup(client, caplog, options):
    name = jobs(client, [b"early"])
    client.admin.create_acls([Acl("*", "read", "group", name), Acl("*", "read", "topic", f"dlq.{name}")])
    with client.queue(name, group=name, **options) as queue, client.producer() as producer:
        job = until(lambda: producer.send(name, b"late") and queue.poll(0.2), PATIENCE_S)
    assert job.value == (b"late" if "auto_offset_reset" in options else b"early")
    assert "may not" not in caplog.text


def test_a_worker_that_may_only_read_postpones_a_job_beyond_its_attempts(client):
    name = jobs(client, [b"job"], {"share.delivery.count.limit": "2"})
    only_read = [Acl("*", "read", "group", name), Acl("*", "read", "topic", name)]
    client.admin.create_acls([*only_read, Acl("*", "all", "topic", f"dlq.{name}", deny=True)])
    with client.queue(name, group=name) as queue:
        for after in (0, 0, 0, 3600):
            job = next_job(queue)
            assert job.delivery_count == 1
            job.release(logeion.RetryLaterError(after=after)).result(PATIENCE_S)
    assert [(row.delayed, row.dead) for row in client.admin.queue_backlog(name).values()] == [(1, 0)]


@pytest.mark.parametrize("asks_for_copies", [False, True])
def test_a_letter_shows_no_job_to_those_who_may_not_read_it(guarded, client, capsys, asks_for_copies):
    name = jobs(client, [b"secret"], {COPY: "true"} if asks_for_copies else None)
    # Whoever may change the group's settings cannot have the jobs copied by a worker that may only read.
    if asks_for_copies:
        client.admin.create_acls([Acl("*", "read", "topic", f"dlq.{name}")])
    with client.queue(name, group=name) as queue:
        next_job(queue).reject("the secret is wrong")
        wait_until_finished(client, name)
        client.admin.create_acls(hiding := [Acl("*", "read", "topic", name, deny=True)])
        (letter,) = records(client, f"dlq.{name}", 1)
        assert (letter.key, letter.value) == (None, None) and "secret" not in repr(letter.headers)
        with pytest.raises(errors.TopicAuthorizationFailedError):
            client.admin.redrive(name, to=jobs(client, []))
    client.admin.delete_acls(hiding)
    assert run("queue", "redrive", name, "-y", "-b", guarded.bootstrap, capsys=capsys)[0] == 0
    job = next_job(client.queue(name, group=name))
    assert (job.key, job.value, job.offset) == (b"key of secret", b"secret", 1)


def test_a_redrive_takes_no_other_record_for_the_original_of_a_letter(guarded, client, capsys):
    name = jobs(client, [b"old"])
    with client.queue(name, group=name) as queue:
        next_job(queue).reject()
        wait_until_finished(client, name)
    client.admin.delete_topic(name)
    client.admin.create_topic(name, partitions=1)
    with logeion.connect(guarded.bootstrap) as other, other.queue(name, group=name) as queue:
        other.producer().send(name, b"new").result(PATIENCE_S)
        next_job(queue).accept().result(PATIENCE_S)
    code, _, err = run("queue", "redrive", name, "-y", "-b", guarded.bootstrap, capsys=capsys)
    assert code and "the original is gone" in err


def test_after_the_setup_command_the_letters_have_copies(guarded, client, capsys):
    name = jobs(client, [b"job"])
    assert run("queue", "setup", name, "-b", guarded.bootstrap, capsys=capsys)[0] == 0
    with client.queue(name, group=name) as queue:
        next_job(queue).reject()
        assert records(client, f"dlq.{name}", 1)[0].value == b"job"


def test_where_queues_need_a_setup_a_worker_that_may_only_read_warns_and_works(client, caplog, monkeypatch):
    monkeypatch.setattr(preparation, "has_safe_queue_defaults", AsyncMock(return_value=False))
    name = jobs(client, [b"job"])
    client.admin.create_acls([Acl("*", "read", "group", name)])
    with client.queue(name, group=name, safe=True) as queue:
        with pytest.raises(logeion.ConfigError, match=f"`logeion queue setup {name}`"):
            next_job(queue)
    job = next_job(client.queue(name, group=name))
    assert f"`logeion queue reset {name} --to-earliest`" in caplog.text and "may not set up" in caplog.text
    assert (job.value, job.delivery_count) == (b"job", 1)
