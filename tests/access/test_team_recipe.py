"""The manual's ACLs of a team, on a broker that denies all else, and the refusals of what they do not cover."""

from __future__ import annotations

import json
import re
import shlex
import sqlite3
import subprocess
import sys

import pytest

import logeion
from logeion import Acl, LogeionError, TopicPartition, streams
from logeion.client.admin.queues import DEAD_LETTER_TOPIC
from logeion.database import create_tables, run_relay, save_event
from tests.cli.test_usage import run
from tests.client.queues import PATIENCE_S, next_job, records
from tests.harness.broker import running_broker
from tests.harness.manual import example
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier
RECIPE = [line for line in example("security.md", "All ACLs of a team").splitlines() if not line.startswith("#")]
ORDERS = TopicPartition("orders", 0)
SETTINGS = """
acls = {enabled = true, super_users = ["User:admin"]}
sasl = {users_file = "%s", mechanisms = ["PLAIN"]}
listeners.protocol = "SASL_PLAINTEXT"
groups.initial_rebalance_delay_ms = 0
"""


class Node:
    def __init__(self, folder, bootstrap):
        self.folder, self.bootstrap = folder, bootstrap

    def connect(self, user):
        return logeion.connect(config=self.make_settings(user))

    def write_profile(self, user):
        path = self.folder / f"{user}.properties"
        draft = path.with_suffix(".new")  # a runner may read the profile meanwhile
        draft.write_text("".join(f"{key}={value}\n" for key, value in self.make_settings(user).items()))
        draft.replace(path)
        return str(path)

    def make_settings(self, user):
        login = {"sasl.mechanism": "PLAIN", "sasl.username": user, "sasl.password": "secret"}
        return {"bootstrap.servers": self.bootstrap, "security.protocol": "SASL_PLAINTEXT", **login}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """`nobody` may use only the names that begin with `own`. `viewer` may also describe all others."""
    folder = tmp_path_factory.mktemp("team")
    (folder / "users").write_text(
        "".join(f"{user}=secret\n" for user in ("admin", "shop", "reader", "viewer", "nobody"))
    )
    (folder / "users").chmod(0o600)
    (folder / "node.toml").write_text(SETTINGS % (folder / "users"))
    (folder / "lines").write_text("teapot\n")
    with running_broker(folder, "--config", str(folder / "node.toml")) as broker:
        node = Node(folder, broker.bootstrap)
        with node.connect("admin") as client:
            for topic in ("orders", "own"):
                client.producer().send(topic, b"teapot").result(PATIENCE_S)
            client.admin.commit_group_offsets("billing", {ORDERS: 0})
            client.admin.reset_queue("mails", {ORDERS: 0})
            for kind in ("topic", "group", "transactional_id"):
                owned = [Acl(user, "all", kind, "own", prefixed=True) for user in ("viewer", "nobody")]
                client.admin.create_acls([Acl("viewer", "describe", kind, "*"), *owned])
        yield node


@pytest.fixture
def command(node, capsys, monkeypatch):
    monkeypatch.chdir(node.folder)

    def run_as(user, line, *, succeeds=True):
        words = shlex.split(line.removeprefix("logeion "))
        code, out, err = run(*words, "--profile", node.write_profile(user), capsys=capsys)
        assert (code == 0) == succeeds, err
        return out if succeeds else err

    return run_as


@pytest.fixture
def shop(node, command):
    for line in RECIPE:
        command("admin", line)
    with node.connect("shop") as client:
        yield client


def reject(record):
    raise logeion.RejectError("no stock")


def test_the_teams_service_keeps_dead_letters_and_redrives_them(shop, command):
    shop.producer().send("shop-sales", b"teapot").result(PATIENCE_S)
    with shop.consume("shop-sales", group="shop-billing", until="end") as sales:
        sales.run(reject, concurrency=1)
    assert "no stock" in command("shop", "group letters shop-billing")
    assert "sent 1 record" in command("shop", "group redrive shop-billing -y")


@pytest.mark.parametrize(("user", "exists"), [("nobody", False), ("viewer", False), ("viewer", True)])
def test_a_service_that_may_not_write_its_dead_letters_works_until_it_needs_one(node, user, exists):
    group, handled = f"own-{user}-{exists}", []

    def reject_last(record):
        handled.append(record.value)
        if record.value == group.encode():
            reject(record)

    with node.connect("admin") as client, client.producer() as producer:
        if exists:
            client.admin.create_topic(f"dlq.{group}")
        for value in (b"good", group.encode()):
            producer.send("own", value, partition=0)
    with (
        node.connect(user) as client,
        client.consume("own", group=group, until="end") as consumer,
        pytest.raises(logeion.errors.ConfigError, match=f"WRITE permission on topic 'dlq.{group}'"),
    ):
        consumer.run(reject_last, concurrency=1)
    assert b"good" in handled


def test_the_team_imports_consumes_and_redrives_and_sees_only_its_own(shop, command):
    command("shop", "topic create shop-jobs")
    for _ in range(2):
        command("shop", "produce shop-jobs lines --transaction")
    assert command("shop", "consume shop-jobs --from start").count("teapot") == 1
    with shop.queue("shop-jobs", group="shop-workers") as queue:
        next_job(queue).reject("no stock")
        until(lambda: shop.admin.dead_letters("shop-workers"), PATIENCE_S)
        command("shop", "queue redrive shop-workers -y")
        assert next_job(queue).value == b"teapot"
    assert "teapot" in command("shop", "consume shop-jobs --from start -n 1 --group shop-audit")
    assert all("shop-" in topic.name for topic in shop.admin.topics())
    assert all("shop-" in group.group for group in shop.admin.groups())


def test_the_team_relays_its_outbox_and_processes_the_events(node, shop, command, tmp_path):
    def relay():
        run_relay(shop, lambda: sqlite3.connect(tmp_path / "app.db"), until="end")

    with sqlite3.connect(tmp_path / "app.db") as connection:
        create_tables(connection)
        save_event(connection, "shop-likes", b"liked", key=b"ada")
    connection.close()
    with pytest.raises(LogeionError, match="WRITE permission") as refused, pytest.MonkeyPatch.context() as patch:
        patch.setattr("logeion.client.database.sql.OUTAGE_S", -1)  # the relay would retry for a minute
        relay()
    command("admin", RECIPE[-1].replace("OUTBOX_ID", re.findall(r"logeion-outbox\.(\w+)", str(refused.value))[0]))
    relay()
    processor = streams.Processor("shop-tally")
    last = processor.table("last", key=str, value=str)

    @processor.on(logeion.Topic("shop-likes", key=str, value=str))
    def on_like(record, task):
        last[record.key] = record.value
        task.send(logeion.Topic("shop-seen", key=str, value=str), record.value, key=record.key)

    shop.admin.create_topic("shop-seen")
    streams.run(processor, config=node.make_settings("shop"), state_dir=tmp_path, until="end")
    assert records(shop, "shop-seen", 1)[0].value == b"liked"


def test_the_team_runs_and_controls_a_program(node, shop, command, tmp_path):
    def count_running():
        return "shop-idle" in command("shop", "program ls") and command("shop", "program ls shop-idle").count("running")

    words = ["run", "--name", "shop-idle", "--profile", node.write_profile("shop"), "--state-dir", tmp_path]
    with subprocess.Popen([sys.executable, "-m", "logeion", *words, "--", "sleep", "600"]) as runner:
        try:
            until(lambda: count_running() == 1, PATIENCE_S)
            command("shop", "program pause shop-idle")
            until(lambda: "paused" in command("shop", "program ls shop-idle"), PATIENCE_S)
        finally:
            runner.terminate()


@pytest.mark.parametrize("user", ["viewer", "nobody"])
@pytest.mark.parametrize(
    ("line", "needed"),
    [
        ("produce orders lines", "write --topic orders"),
        ("consume orders --from start -n 1", "read --topic orders"),
        ("consume own --from start -n 1 --group billing", "read --group billing"),
        ("consume orders --from start -n 1 --group own", "read --topic orders"),
        ("topic create new", "create --topic new"),
        ("topic delete orders -y", "delete --topic orders"),
        ("topic grow orders 2", "alter --topic orders"),
        ("group delete billing -y", "delete --group billing"),
        ("group reset billing -t own --to-earliest -y", "read --group billing"),
        ("queue reset mails -t own --to-earliest -y", "read --group mails"),
        ("queue delete mails -y", "delete --group mails"),
        ("acl ls", "describe --cluster"),
        ("acl allow eve read --topic own", "alter --cluster"),
        ("mirror ls", "describe --cluster"),
        ("mirror pause east", "alter --cluster"),
        ("quota ls", "describe-configs --cluster"),
        ("cluster health", "describe --cluster"),
        ("cluster elect", "alter --cluster"),
        ("backup create copy", "describe-configs --cluster"),
    ],
)
def test_a_command_names_the_acl_that_it_needs(command, user, line, needed):
    assert f"`logeion acl allow USER {needed}`" in command(user, line, succeeds=False)


def transact(client, name="own", topic="own", group="own"):
    with client.producer(transactional_id=name) as producer, producer.transaction():
        producer.send(topic, b"").result(PATIENCE_S)
        producer.send_offsets_to_transaction({TopicPartition("own", 0): 0}, group)


def consume(client, topic, **options):
    client.consume(topic, auto_offset_reset="earliest", **options).poll(PATIENCE_S)


@pytest.mark.parametrize("user", ["viewer", "nobody"])
@pytest.mark.parametrize(
    ("call", "operation", "name"),
    [
        (lambda client: client.producer().send("orders", b"").result(PATIENCE_S), "WRITE", "orders"),
        (lambda client: transact(client, name="pay"), "WRITE", "pay"),
        (lambda client: transact(client, topic="orders"), "WRITE", "orders"),
        (lambda client: transact(client, group="billing"), "READ", "billing"),
        (lambda client: consume(client, "orders"), "READ", "orders"),
        (lambda client: consume(client, "own", group="billing", group_protocol="classic"), "READ", "billing"),
        (lambda client: consume(client, "own", group="billing", group_protocol="consumer"), "READ", "billing"),
        (lambda client: next_job(client.queue("own", group="mails", safe=False)), "READ", "mails"),
        (lambda client: next_job(client.queue("orders", group="own-queue", safe=False)), "READ", "orders"),
        (lambda client: client.admin.commit_group_offsets("own", {ORDERS: 0}), "READ", "orders"),
        (lambda client: client.admin.delete_group_offsets("billing", [ORDERS]), "DELETE", "billing"),
        (lambda client: client.admin.delete_queue("mails", topics=["orders"]), "DELETE", "mails"),
        (lambda client: client.admin.delete_records("orders", 0, 1), "DELETE", "orders"),
        (lambda client: client.admin.alter_topic("orders", unset=["retention.ms"]), "ALTER_CONFIGS", "orders"),
        (lambda client: client.admin.queue_configs("mails"), "DESCRIBE_CONFIGS", "mails"),
        (lambda client: client.admin.alter_queue("own", set_values={DEAD_LETTER_TOPIC: "dlq.a"}), "WRITE", "dlq.a"),
    ],
)
def test_the_client_names_the_operation_and_the_resource(node, user, call, operation, name):
    with pytest.raises(LogeionError) as refused, node.connect(user) as client:
        call(client)
    assert f"the {operation} permission" in str(refused.value) and repr(name) in str(refused.value)


def test_a_user_who_may_write_nothing_is_sent_to_the_topic_and_may_create_one_unseen(command):
    command("admin", "acl allow reader read --topic orders --topic missing")
    assert "USER write --topic orders`" in command("reader", "produce orders lines", succeeds=False)
    assert "USER create --topic missing`" in command("reader", "produce missing lines", succeeds=False)
    command("admin", "acl allow reader create --prefixed --topic unseen")
    assert command("reader", "topic create unseen") == "created unseen\n"
    assert json.loads(command("reader", "topic create unseen-too -o json"))["partitions"] is None
