"""Each kind of thing that a cluster stores. A part adds some more before each step, and checks all after it.

For a new kind of stored thing, add a class to ``PARTS``.
"""

from __future__ import annotations

import os
import shutil
from collections import Counter
from pathlib import Path

import msgspec
import pyarrow
import pytest

import logeion
from logeion import Topic, TopicPartition, streams
from logeion.client.acls import Acl
from logeion.errors import PolicyViolationError, SaslAuthenticationFailedError, TopicAuthorizationFailedError
from logeion.launcher import Launcher, wait_or_kill
from tests.harness.in_process import run
from tests.harness.polling import until
from tests.hosts.network import ROUTER

WAIT_S = 120.0
COMPACT_SOON = {"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0"}


def rows(client, topic):
    """The committed records of a topic, in each partition's order."""
    return pyarrow.table(client.scan(topic, text=True)).to_pylist()


def values(client, topic):
    return [row["value"] for row in rows(client, topic)]


def send(client, topic, records):
    """One small batch for each (key, value): such appends are synced by the journal."""
    with client.producer() as producer:
        for key, value in records:
            producer.send(topic, value, key=key).result(WAIT_S)


def wait_compacted(client, topic):
    def has_gaps():
        offsets = [row["_offset"] for row in rows(client, topic) if row["_partition"] == 0]
        return len(offsets) <= offsets[-1] and offsets[0] > 0

    until(has_gaps, WAIT_S, f"{topic} is compacted", pause_s=0.5)


class Part:
    """``steps`` has the names of the steps so far. ``profile`` is that of a super user."""

    def __init__(self, profile: Path, steps: list[str]) -> None:
        self.profile, self.steps = profile, steps


class Records(Part):
    def create(self, client):
        client.admin.create_topic("records", partitions=3, configs={"retention.ms": "-1"})
        self.sent = []

    def add(self, client, step):
        client.admin.create_topic(f"deleted-{step}")
        client.admin.delete_topic(f"deleted-{step}")
        with client.producer() as producer:
            for number in range(10):
                texts = [f"{step} {number} {partition}" for partition in range(3)]
                sent = [producer.send("records", text.encode(), partition=at) for at, text in enumerate(texts)]
                self.sent += [(at, sent[at].result(WAIT_S).offset, text) for at, text in enumerate(texts)]

    def check(self, client):
        found = [(row["_partition"], row["_offset"], row["value"]) for row in rows(client, "records")]
        assert sorted(found) == sorted(self.sent)
        settings = {setting.name: setting.value for setting in client.admin.topic_configs("records")}
        assert (settings["retention.ms"], settings["min.insync.replicas"]) == ("-1", "2")
        assert not [topic for topic in client.admin.topics() if topic.name.startswith("deleted-")]


class Compacted(Part):
    def create(self, client):
        client.admin.create_topic("compacted", configs=COMPACT_SOON)

    def add(self, client, step):
        name = step.encode()
        send(client, "compacted", [(b"last", name), (b"gone", name), (name, b"old"), (name, b"new"), (b"gone", None)])
        if step == "back_up":
            wait_compacted(client, "compacted")

    def check(self, client):
        newest = {row["_key"]: row["value"] for row in rows(client, "compacted")}
        assert newest == {"last": self.steps[-1], "gone": None} | dict.fromkeys(self.steps, "new")


class Transactions(Part):
    def create(self, client):
        client.admin.create_topic("transactions", partitions=2)

    def add(self, client, step):
        with client.producer(transactional_id="bank") as producer:
            for value, end in ((b"aborted", producer.abort_transaction), (step.encode(), producer.commit_transaction)):
                producer.begin_transaction()
                for partition in range(2):
                    producer.send("transactions", value, partition=partition).result(WAIT_S)
                end()

    def check(self, client):
        assert sorted(values(client, "transactions")) == sorted(2 * self.steps)


class Groups(Part):
    """A group of each protocol stands before the last record. The topic does not begin at offset 0."""

    PROTOCOLS = ("classic", "consumer")

    def create(self, client):
        client.admin.create_topic("grouped")
        send(client, "grouped", [(None, b"deleted"), (None, b"first")])
        client.admin.delete_records("grouped", 0, 1)

    def add(self, client, step):
        send(client, "grouped", [(None, step.encode())])
        for name in self.PROTOCOLS:
            with client.consume("grouped", group=name, group_protocol=name, auto_offset_reset="earliest") as consumer:
                assert consumer.poll(WAIT_S).value.decode() == ["first", *self.steps][-2]
                consumer.commit()

    def check(self, client):
        records = rows(client, "grouped")
        assert [row["value"] for row in records] == ["first", *self.steps]
        for name in self.PROTOCOLS:
            assert client.admin.group_offsets(name) == {TopicPartition("grouped", 0): records[-1]["_offset"]}


class Finished(Part):
    """A group puts off its first record, so its commit lists the others. A restored topic is another one."""

    def create(self, client):
        client.admin.create_topic("listed")
        send(client, "listed", [(None, b"later")])

    def run_to_end(self, client):
        def handle(record):
            if record.value == b"later":
                raise logeion.RetryLaterError
            handled.append(record.value.decode())

        handled = []
        with client.consume("listed", group="listed", until="end") as records, pytest.raises(logeion.RetryLaterError):
            records.run(handle, concurrency=1)
        return handled

    def add(self, client, step):
        send(client, "listed", [(None, step.encode())])
        assert self.run_to_end(client) == [step]

    def check(self, client):
        assert self.run_to_end(client) == (self.steps if self.steps[-1] == "back_up" else [])


class Queue(Part):
    """Each step meets an accepted, a dead and a waiting job. The next worker must get only the waiting one."""

    def create(self, client):
        client.admin.create_topic("jobs")
        client.admin.create_topic("dlq.work", configs={"errors.deadletterqueue.group.enable": "true"})
        letters = {"errors.deadletterqueue.topic.name": "dlq.work", "errors.deadletterqueue.copy.record.enable": "true"}
        client.admin.alter_queue("work", set_values=letters)
        send(client, "jobs", [(None, b"waiting")])

    def add(self, client, step):
        send(client, "jobs", [(None, b"accepted"), (None, step.encode())])
        with client.queue("jobs", group="work") as queue:
            for value in ("waiting", "accepted", step):
                job = queue.poll(WAIT_S)
                assert job.value.decode() == value
                (job.reject() if value == step else job.accept()).result(WAIT_S)
        until(lambda: self.backlog(client).lag == 0, WAIT_S, "the dead letter is written")
        send(client, "jobs", [(None, b"waiting")])

    def backlog(self, client):
        return client.admin.queue_backlog("work")[TopicPartition("jobs", 0)]

    def check(self, client):
        # The lag is unknown while the partition moves back to its preferred leader.
        backlog = until(lambda: (found := self.backlog(client)).lag is not None and found, WAIT_S, "a known lag")
        assert (backlog.lag, backlog.dead) == (1, len(self.steps)), backlog
        assert values(client, "dlq.work") == self.steps


class Schemas(Part):
    """Each step registers a version with one more field."""

    def create(self, client):
        client.admin.create_topic("typed")

    def add(self, client, step):
        self.newest = msgspec.defstruct("Event", [(name, bool, False) for name in self.steps], module="life")
        self.topic = Topic("typed", value=self.newest, codec="avro")
        send(client, self.topic, [(None, self.newest(**{step: True}))])

    def check(self, client):
        with client.consume(self.topic, auto_offset_reset="earliest") as consumer:
            for step in self.steps:
                assert consumer.poll(WAIT_S).value == self.newest(**{step: True})


class Processor(Part):
    """Counts by key. Its changelog is compacted before the back-up, and every second run has lost its files."""

    KEYS = ("ada", "bob", "cy", "di", "ed")

    def create(self, client):
        self.clicks, self.totals = Topic("clicks", key=str, value=str), Topic("totals", key=str, value=str)
        for topic in (self.clicks, self.totals):
            client.admin.create_topic(topic.name, partitions=2)
        self.processor = streams.Processor("counter")
        self.counts = self.processor.table("counts", key=str, value=int)

        @self.processor.on(self.clicks)
        def count(record, task):
            self.counts[record.key] = self.counts.get(record.key, 0) + 1
            task.send(self.totals, f"{record.key} {record.value} {self.counts[record.key]}", key=record.key)

    def add(self, client, step):
        send(client, self.clicks, [(key, step) for key in self.KEYS])
        folder = self.profile.with_name("state")
        if len(self.steps) % 2:
            shutil.rmtree(folder, ignore_errors=True)
        timeouts = {"session_timeout_ms": 60_000, "transaction_timeout_ms": 60_000}
        streams.run(self.processor, until="end", state_dir=folder, profile=self.profile, **timeouts)
        for topic in self.processor.changelogs:
            client.admin.alter_topic(topic, set_values=COMPACT_SOON)
        if step == "back_up":
            wait_compacted(client, "counter-counts-changelog")

    def check(self, client):
        expected = [f"{key} {step} {count}" for key in self.KEYS for count, step in enumerate(self.steps, 1)]
        assert Counter(values(client, "totals")) == Counter(expected)
        with streams.view(client, self.counts) as view:
            assert {key: view.get(key) for key in self.KEYS} == dict.fromkeys(self.KEYS, len(self.steps))


class Mirrors(Part):
    """After the upgrade, two mirrors copy one topic each from a source that asks for a password.

    ``moved`` is promoted before the replacement. ``standby`` copies until the restore makes its topic writable.
    """

    NAMES = ("moved", "standby")
    PASSWORD = "password-at-the-source"

    def create(self, client):
        users, self.login = self.profile.with_name("source.users"), self.profile.with_name("source.properties")
        users.touch(0o600)
        users.write_text(f"mirror={self.PASSWORD}\n")
        settings = {"LISTENERS__PROTOCOL": "SASL_PLAINTEXT", "SASL__USERS_FILE": str(users)}
        self.node = Launcher(self.profile.parent.with_name("source"))
        environment = os.environ | {f"LOGEION_{name}": value for name, value in settings.items()}
        self.node.launch(self.node.build_up_command("--bind", ROUTER), env=environment)
        assert self.node.await_ready(WAIT_S), self.node.log_tail()
        self.login.touch(0o600)
        self.login.write_text(
            f"bootstrap.servers={self.node.read_listener_addresses()[0]}\nsecurity.protocol=SASL_PLAINTEXT\n"
            f"sasl.mechanism=SCRAM-SHA-512\nsasl.username=mirror\nsasl.password={self.PASSWORD}\n"
        )
        self.source = logeion.connect(profile=self.login)
        self.sent, self.states, self.at_source = {name: [] for name in self.NAMES}, {}, set(self.NAMES)
        for name in self.NAMES:
            self.source.admin.create_topic(name)
            send(self.source, name, [(None, b"deleted")])
            self.source.admin.delete_records(name, 0, 1)

    def add(self, client, step):
        if step == "power_cut":
            for name in self.NAMES:
                run("mirror", "create", name, name, "--from", self.login, "--profile", self.profile)
                self.states[name] = "running"
        elif step == "replacement":
            client.admin.promote_mirror("moved")
            self.states["moved"] = "promoted"
            self.at_source.remove("moved")
        for name in self.NAMES:
            self.write(self.source if name in self.at_source else client, name, step)
        if step == "back_up":
            self.check(client)
            self.states, self.at_source = {}, set()
            self.source.close()
            wait_or_kill(self.node.process, WAIT_S, self.node.terminate())

    def write(self, client, name, step):
        """An aborted and a committed record. The group of the same name stands before the latter."""
        with client.producer(transactional_id=name) as producer:
            for value, end in ((b"aborted", producer.abort_transaction), (step.encode(), producer.commit_transaction)):
                producer.begin_transaction()
                offset = producer.send(name, value).result(WAIT_S).offset
                end()
        client.admin.commit_group_offsets(name, {TopicPartition(name, 0): offset})
        self.sent[name].append((offset, step))

    def check(self, client):
        assert {mirror.definition.name: mirror.state for mirror in client.admin.mirrors()} == self.states
        for name in self.NAMES if self.steps != ["upgrade"] else ():
            if name in self.at_source:
                until(
                    lambda name=name: self.differences(client, name) is None, WAIT_S, f"{name} is copied", pause_s=0.2
                )
                with pytest.raises(PolicyViolationError):
                    send(client, name, [(None, b"refused")])
            assert self.differences(client, name) is None
        if self.steps[-1] == "go_on":
            assert self.PASSWORD not in (self.node.folder.with_name("saved") / "manifest.json").read_text()

    def differences(self, client, name):
        """The group's offsets or the records, if they are wrong."""
        if (offsets := client.admin.group_offsets(name)) != {TopicPartition(name, 0): self.sent[name][-1][0]}:
            return offsets
        found = [(row["_offset"], row["value"]) for row in rows(client, name)]
        return None if found == self.sent[name] else found


class Tiered(Part):
    """A topic of the earlier release is tiered after the upgrade. Each later step meets its records only in the store.

    The topic does not begin at offset 0.
    """

    def create(self, client):
        client.admin.create_topic("tiered")
        send(client, "tiered", [(None, b"deleted")])
        client.admin.delete_records("tiered", 0, 1)
        self.sent = []

    def add(self, client, step):
        if step == "power_cut":
            client.admin.alter_topic("tiered", set_values={"remote.storage.enable": "true", "local.retention.ms": "1"})
        with client.producer(transactional_id="tiered") as producer:
            for value, end in ((b"aborted", producer.abort_transaction), (step.encode(), producer.commit_transaction)):
                producer.begin_transaction()
                offset = producer.send("tiered", value).result(WAIT_S).offset
                end()
        self.sent.append((offset, step))
        if step != "upgrade":
            until(lambda: self.first_on_disk() > offset, WAIT_S, "the records have left all disks", pause_s=0.1)

    def first_on_disk(self):
        return min(int(file.stem) for file in self.profile.parents[1].glob("host-*/disk/data/tiered-0/*.log"))

    def check(self, client):
        assert [(row["_offset"], row["value"]) for row in rows(client, "tiered")] == self.sent


class Users(Part):
    """Each step has a user, who may read one topic and has a quota."""

    def create(self, client):
        client.admin.set_user("former", "password-of-former")
        client.admin.delete_user("former")

    def add(self, client, step):
        client.admin.set_user(step, f"password-of-{step}")
        client.admin.create_acls([Acl(step, "read", "topic", "records")])
        client.admin.set_quota({"producer_byte_rate": 1e6}, user=step)

    def log_in(self, user):
        password = f"password-of-{user}"
        return logeion.connect(profile=self.profile, sasl_plain_username=user, sasl_plain_password=password)

    def check(self, client):
        assert set(client.admin.acls()) == {Acl(step, "read", "topic", "records") for step in self.steps}
        assert sorted(quota.user for quota in client.admin.quotas()) == sorted(self.steps)
        for user in self.steps:
            with self.log_in(user) as own:
                assert own.admin.topic("records").partitions
                with pytest.raises(TopicAuthorizationFailedError):
                    own.admin.topic("jobs")
        with pytest.raises(SaslAuthenticationFailedError):
            self.log_in("former")


# The plain records come last, so that a power cut finds them in the journal.
PARTS = (Users, Compacted, Transactions, Groups, Finished, Queue, Schemas, Processor, Mirrors, Tiered, Records)
