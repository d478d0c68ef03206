"""Transactions, queues and the operator's commands for a user who lacks a right."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

import logeion
from logeion import Acl, errors
from logeion.wire import apis
from logeion.wire.records import Record, build_batch
from tests.access.table import ask
from tests.cli.test_usage import run
from tests.client.queues import PATIENCE_S, jobs, next_job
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


def test_a_worker_says_that_it_may_not_start_a_new_queue_at_the_oldest_job(guarded, client, capsys, caplog):
    name = jobs(client, [b"early"])
    client.admin.create_acls([Acl("*", "read", "group", name)])
    with client.queue(name, group=name, safe=False) as queue, client.producer() as producer:
        assert until(lambda: producer.send(name, b"late") and queue.poll(0.2), PATIENCE_S).value == b"late"
    assert f"`logeion queue reset {name} --to-earliest`" in caplog.text
    assert run("queue", "reset", name, "--to-earliest", "-y", "-b", guarded.bootstrap, capsys=capsys)[0] == 0
    assert next_job(client.queue(name, group=name, safe=False)).value == b"early"


def test_a_safe_worker_with_few_rights_needs_a_queue_that_is_set_up(guarded, client, capsys):
    name = jobs(client, [b"job"])
    rights = [Acl("*", right, "group", name) for right in ("read", "describe_configs")]
    rights.append(Acl("*", "write", "topic", f"dlq.{name}"))
    client.admin.create_acls(rights)
    with client.queue(name, group=name) as queue:
        with pytest.raises(logeion.ConfigError, match=f"`logeion queue setup {name}`.*safe=False"):
            next_job(queue)
    client.admin.delete_acls(rights)
    assert run("queue", "setup", name, "-b", guarded.bootstrap, capsys=capsys)[0] == 0
    client.admin.create_acls(rights)
    job = next_job(client.queue(name, group=name))
    assert (job.value, job.delivery_count) == (b"job", 1)
