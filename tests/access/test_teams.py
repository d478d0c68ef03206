"""Redrives and imports of a user who may not see the groups of other teams."""

from __future__ import annotations

import asyncio
import hashlib
from types import SimpleNamespace

import msgspec
import pytest

import logeion
from logeion import Acl, TopicPartition
from logeion.actors import messages as m
from logeion.actors.gateway.groups import hidden_readers
from logeion.actors.runtime.cluster.permissions import TOPIC
from logeion.client.admin.admin import Admin
from logeion.client.letters import redrive_harms
from logeion.client.letters.sources import LetterSource
from tests.cli.test_usage import run
from tests.client.queues import PATIENCE_S, jobs, next_job
from tests.client.transactions import committed
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier


@pytest.fixture
def client(guarded):
    with logeion.connect(guarded.bootstrap) as client:
        yield client
        client.admin.delete_acls(client.admin.acls())


def check(broker, topic):
    """The harms and the warnings of a redrive to this topic."""

    async def ask():
        warnings = []
        async with logeion.aio.connect(broker.bootstrap) as client:
            return await redrive_harms.find_redrive_side_effects(
                client.cluster, LetterSource("queue", "dlq.queue", True, frozenset()), [topic], warnings.append
            ), warnings

    return asyncio.run(ask())


def hide(client, group):
    """The members keep their permission to read."""
    client.admin.create_acls([Acl("*", "read", "group", group), Acl("*", "describe", "group", group, deny=True)])


@pytest.mark.parametrize("kind", ["offsets", "member", "queue", "reset queue"])
def test_a_hidden_reader_stops_a_redrive_of_its_topic_only_and_is_not_named(guarded, client, capsys, kind):
    topic, other, group = jobs(client, [b"job"]), jobs(client, [b"job"]), f"secret {kind}"
    if kind == "offsets":
        client.admin.commit_group_offsets(group, {TopicPartition(topic, 0): 0})
    elif kind == "member":
        consumer = client.consume(topic, group=group, enable_auto_commit=False, auto_offset_reset="earliest")
        until(lambda: consumer.poll(0.2), PATIENCE_S)
    elif kind == "queue":
        with client.queue(topic, group=group) as queue:
            next_job(queue)
    else:
        assert not run(
            "queue", "reset", group, "-t", topic, "--to-earliest", "-y", "-b", guarded.bootstrap, capsys=capsys
        )[0]
    hide(client, group)
    [harm], warnings = check(guarded, topic)
    assert "may not describe" in harm and "secret" not in harm and not warnings
    assert check(guarded, other) == ([], [])


def test_only_a_writer_is_told_and_without_an_answer_a_restricted_user_is_warned(guarded, client):
    topic = jobs(client, [b"job"])
    client.admin.create_acls([Acl("*", right, "topic", topic) for right in ("read", "describe_configs")])
    assert check(guarded, topic) == ([], [])
    client.admin.commit_group_offsets(topic, {TopicPartition(topic, 0): 0})
    hide(client, topic)
    found = [check(guarded, topic)]
    denial = Acl("*", "describe", "cluster", deny=True)
    client.admin.create_acls([Acl("*", "alter", "cluster"), denial])
    found.append(check(guarded, topic))
    client.admin.delete_acls([denial])
    assert all(not harms and "cannot tell" in warning for harms, [warning] in found)


@pytest.mark.parametrize(("most", "text"), [(1000, "(sleeper)"), (0, "were not checked")])
def test_an_idle_reader_causes_only_a_warning(guarded, client, monkeypatch, most, text):
    topic, listed = jobs(client, [b"job"]), Admin.groups
    client.admin.commit_group_offsets("sleeper", {TopicPartition(topic, 0): 0})

    async def a_week_later(admin):
        return [msgspec.structs.replace(group, idle=True) for group in await listed(admin)]

    monkeypatch.setattr(Admin, "groups", a_week_later)
    monkeypatch.setattr(redrive_harms, "IDLE_MAX", most)
    harms, [warning] = check(guarded, topic)
    assert not harms and text in warning


@pytest.mark.parametrize("most", [1, 0])
def test_the_broker_tells_idle_hidden_readers_from_active_ones(monkeypatch, most):
    async def topic_of_its_name(cluster, groups, name, deadline):
        return {name}

    monkeypatch.setattr(hidden_readers, "_find_group_topics", topic_of_its_name)
    monkeypatch.setattr(hidden_readers, "IDLE_MAX", most)
    rights = SimpleNamespace(allows=lambda operation, kind, name: kind == TOPIC)
    entries = [m.GroupEntry(group="a"), m.GroupEntry(group="b", idle=True)]
    rows = asyncio.run(hidden_readers.find_hidden_readers(None, None, rights, entries, ["a", "b"], None))
    assert [(row.active, row.idle) for row in rows] == [(True, not most), (False, True)]


@pytest.mark.parametrize(
    "kept",
    [{"group": "describe"}, {"group": "describe", "transactional_id": "write"}, {"group": "read"}],
    ids=["describe", "ids", "groups"],
)
def test_a_receipt_names_its_topic_only_if_the_plain_name_is_refused(guarded, client, capsys, tmp_path, kept):
    topic = f"shop-{tmp_path.name}"

    async def find_id():
        async with logeion.aio.connect(guarded.bootstrap) as other:
            return (await other.cluster.topic(topic)).topic_id

    def name_receipts(files, middle=""):
        digests = [hashlib.sha256(file.encode()).digest() + f"{topic} {topic_id}".encode() for file in files]
        return {f"logeion-produce-{middle}{hashlib.sha256(digest).hexdigest()[:32]}" for digest in digests}

    def allow(operations, prefix="logeion-produce-", user="*"):
        acls = [Acl(user, operation, kind, prefix, prefixed=True) for kind, operation in operations.items()]
        client.admin.create_acls(acls)
        return acls

    def produce(names, *, succeeds=True):
        for name in names:
            (tmp_path / name).write_text(name)
        files = [str(tmp_path / name) for name in names]
        code, _, err = run("produce", topic, *files, "--transaction", "-b", guarded.bootstrap, capsys=capsys)
        assert (code == 0) == succeeds, err
        return err

    def list_groups():
        return {listed.group for listed in client.admin.groups()}

    client.admin.create_topic(topic, partitions=1)
    topic_id, before, needed = asyncio.run(find_id()), list_groups(), {"group": "read", "transactional_id": "write"}
    produce("a")
    allow(needed, user="other")
    assert f"READ permission on group 'logeion-produce-{topic}." in produce("b", succeeds=False)
    broad = allow(needed)
    allow(needed, "logeion-produce-shop-")
    produce("ab")
    assert list_groups() - before == name_receipts("ab")
    assert topic not in repr(client.admin.transactions())

    client.admin.delete_acls(broad)
    partial = allow(kept)
    assert "not checked" not in produce("ac")
    client.admin.delete_acls(partial)
    assert "not checked" in produce("acd")

    allow(needed)
    produce("de")
    assert list_groups() - before == name_receipts("abde") | name_receipts("acd", f"{topic}.")
    assert committed(guarded.bootstrap, topic) == [b"a", b"b", b"c", b"d", b"e"]


def test_health_warns_of_the_topics_that_it_cannot_see(guarded, client, capsys):
    def warnings():
        return run("cluster", "health", "-b", guarded.bootstrap, capsys=capsys)[2]

    topic = jobs(client, [b"job"])
    assert "may not describe" not in warnings()
    client.admin.create_acls([Acl("other", "all", "topic", topic)])
    assert "not checked: 1 topic that" in warnings()
    client.admin.create_acls([Acl("*", "alter", "cluster")])
    assert "cannot be counted" in warnings()
