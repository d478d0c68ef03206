"""Commands ask before a change of settings or a restore deletes records, and only then."""

from __future__ import annotations

import json
import shutil
import signal
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import logeion
from logeion import Acl
from logeion.cli.backups import archive, due
from logeion.cli.kit.common import INTERRUPTED, USAGE, run_with_cluster_client
from logeion.client.admin import deletions, retention
from logeion.client.admin.admin import BROKER_RESOURCE, ConfigValue
from logeion.client.admin.retention import Disk, is_any_disk_crowded, is_unchosen, parse_retention
from logeion.client.net.cluster import Cluster
from logeion.client.net.connection import Connection
from logeion.console.jobs import STATUS_PREFIX
from logeion.testing import Broker, broker
from logeion.testing.secured import secured_broker
from logeion.wire import apis
from tests.cli.terminals import at_terminal
from tests.harness.in_process import run, values
from tests.harness.secured import profile

DAY = 86_400_000
WEEK = {"retention.ms": str(7 * DAY), "cleanup.policy": "delete"}
FOR_EVER = {"retention.ms": "-1"}


class Shop:
    """A node. Its commands believe in a disk with ``room`` bytes until it is half full."""

    def __init__(self, node: Broker, client: logeion.Client) -> None:
        self.node, self.admin, self._producer, self.room = node, client.admin, client.producer(), 10**12

    def topic(self, configs: dict[str, str], *ages_days: float, keys: str = "abc") -> str:
        name = self.node.topic(1, configs=configs)
        for days, key in zip(ages_days, keys, strict=False):
            at_ms = int(time.time() * 1000 - days * DAY)
            self._producer.send(name, b"x" * 2000, key.encode(), timestamp_ms=at_ms).result()
        return name

    def run(self, *words: object, code: int = 0) -> str:
        return run(*words, "-b", self.node.bootstrap, code=code)

    def own(self, topic: str) -> dict[str, str | None]:
        return {row.name: row.value for row in self.admin.topic_configs(topic) if row.source == "topic"}


@pytest.fixture(scope="module")
def node() -> Iterator[Broker]:
    with broker() as running:
        yield running


def open_shop(node: Broker, monkeypatch: pytest.MonkeyPatch) -> Iterator[Shop]:
    async def fetch_disks(_: object) -> dict[int, Disk]:
        return {1: Disk("host", 2**40, shop.room)}

    for module in (deletions, due, retention):
        monkeypatch.setattr(module, "fetch_disks", fetch_disks)
    with logeion.connect(node.bootstrap) as client:
        yield (shop := Shop(node, client))


@pytest.fixture
def shop(node: Broker, monkeypatch: pytest.MonkeyPatch) -> Iterator[Shop]:
    yield from open_shop(node, monkeypatch)


@pytest.fixture
def other(monkeypatch: pytest.MonkeyPatch) -> Iterator[Shop]:
    """A node whose defaults the test may change."""
    with broker() as running:
        yield from open_shop(running, monkeypatch)


def pretend_older_brokers(monkeypatch: pytest.MonkeyPatch) -> None:
    """Apache Kafka and 0.6.0 lack the field in their ApiVersions."""
    monkeypatch.setattr(Connection, "keeps_old_records", property(lambda _: False, lambda *_: None), raising=False)


@pytest.mark.parametrize(
    ("value", "source", "unchosen"),
    [(7, "default", True), (7, "broker", False), (7, "brokers (dynamic)", False), (1, "default", False)],
)
def test_only_the_default_of_seven_days_is_unchosen(value: int, source: str, unchosen: bool) -> None:
    assert is_unchosen(ConfigValue("retention.ms", str(value * DAY), source)) == unchosen


@pytest.mark.parametrize(
    ("settings", "is_minimum", "roomy", "crowded", "words"),
    [
        ({}, False, 7 * DAY, 7 * DAY, "records go after 7 days"),
        ({}, True, -1, 7 * DAY, "at least 7 days; older records go only while a disk is over half full"),
        ({"remote.storage.enable": "TRUE"}, True, -1, -1, "no limit of age, in the store"),
        ({"cleanup.policy": "compact"}, True, -1, -1, "compaction keeps only the newest record of each key"),
        ({"retention.bytes": "5000"}, True, -1, 7 * DAY, "a partition has over 5,000 bytes"),
    ],
)
def test_the_rule(settings: dict[str, str], is_minimum: bool, roomy: int, crowded: int, words: str) -> None:
    rule = parse_retention(WEEK | settings, is_minimum=is_minimum)
    assert (rule.deleting_age_ms(is_crowded=False), rule.deleting_age_ms(is_crowded=True)) == (roomy, crowded)
    assert words in rule.describe()


def test_a_restore_counts_all_copies_on_a_shared_disk_but_no_tiered_topic() -> None:
    local = due.Arriving("t", parse_retention(WEEK), 0, [100, 100], 3, was_compacted=False)
    tiered = local._replace(retention=parse_retention(WEEK | {"remote.storage.enable": "true"}))
    added = due.bytes_for_each_node([local, tiered], 3)
    assert added == 200
    assert not is_any_disk_crowded({node: Disk(f"host-{node}", 9000, 500) for node in range(3)}, added)
    assert is_any_disk_crowded({node: Disk("host", 9000, 500) for node in range(3)}, added)


@pytest.mark.second_tier
def test_a_node_tells_its_room_as_df_counts_it(node: Broker) -> None:
    (disk,) = run_with_cluster_client(node.bootstrap, 30, retention.fetch_disks).values()
    _, used, free = shutil.disk_usage(tempfile.gettempdir())
    # Other tests write meanwhile.
    assert disk.room == pytest.approx(max((free - used) / 2, 0), abs=(used + free) / 10)


@pytest.mark.second_tier
@pytest.mark.parametrize(
    ("configs", "keys", "change", "loss"),
    [
        (FOR_EVER, "abc", "--set retention.ms=6m", "at 2 offsets, which are older than 6 minutes"),
        (FOR_EVER, "abc", "--set retention.ms=20d", "at 1 offset, which are older than 20 days"),
        (FOR_EVER, "abc", "--set retention.ms=+1000", "which are older than 1 second"),
        (FOR_EVER, "abc", "--set retention.ms=180d", ""),
        (FOR_EVER, "abc", "--set retention.ms=9223372036854775807", ""),
        (FOR_EVER, "abc", "--unset retention.ms", ""),
        (FOR_EVER, "", "--set retention.ms=1,retention.bytes=1,cleanup.policy=compact", ""),
        ({}, "abc", "--set retention.ms=7d", "at 2 offsets, which are older than 7 days"),
        ({"retention.ms": str(20 * DAY)}, "abc", "--set retention.ms=15d", ""),
        (FOR_EVER | {"segment.bytes": "3000"}, "abc", "--set retention.bytes=1000", "and may keep 1,000"),
        (FOR_EVER | {"segment.bytes": "3000"}, "abc", "--set retention.bytes=1MB", ""),
        (FOR_EVER, "aba", "--set cleanup.policy=compact", "all but the newest record of each key"),
        (FOR_EVER, "abc", "--set cleanup.policy=compact", ""),
        (WEEK | {"cleanup.policy": "compact"}, "abc", "--unset cleanup.policy", "older than 7 days"),
        (WEEK | {"cleanup.policy": "compact"}, "abc", "--set retention.ms=1", ""),
        (
            {"cleanup.policy": "compact", "min.compaction.lag.ms": str(99 * DAY)},
            "aba",
            "--unset min.compaction.lag.ms",
            "all but the newest record of each key",
        ),
    ],
)
def test_topic_config_asks_if_records_would_go(
    shop: Shop, configs: dict[str, str], keys: str, change: str, loss: str
) -> None:
    name = shop.topic(configs, 30, 10, 0, keys=keys)
    words = ("topic", "config", name, *change.split())
    if loss:
        said = shop.run(*words, code=USAGE)
        assert loss in said and "add --yes" in said and shop.own(name) == configs
    assert "warning" not in shop.run(*words, *["--yes"] * bool(loss))
    assert shop.own(name) != configs


@pytest.mark.second_tier
def test_the_default_deletes_on_a_crowded_disk_and_on_other_brokers(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    name = shop.topic({}, 0)
    assert "retention: at least 7 days; older" in shop.run("topic", "describe", name)
    assert json.loads(shop.run("topic", "describe", name, "-o", "json"))["retention"]["is_minimum"]
    unset = ("topic", "config", shop.topic(FOR_EVER, 30), "--unset", "retention.ms")
    shop.room = 0
    assert "older than 7 days, if a disk is over half full" in shop.run(*unset, code=USAGE)
    shop.room = 10**12
    pretend_older_brokers(monkeypatch)
    assert "older than 7 days\n" in shop.run(*unset, code=USAGE)
    assert "retention: records go after 7 days" in shop.run("topic", "describe", name)


@pytest.mark.second_tier
def test_a_change_that_is_refused_is_not_asked_about(shop: Shop) -> None:
    said = shop.run("topic", "config", shop.topic(FOR_EVER, 30), "--set", "retention.ms=1,segment.ms=0", code=1)
    assert "segment.ms" in said and "--yes" not in said


@pytest.mark.second_tier
def test_cluster_config_asks_about_the_topics_that_inherit(other: Shop) -> None:
    other.run("cluster", "config", "--set", "log.retention.ms=-1")
    inherits, own, young = other.topic({}, 30), other.topic(FOR_EVER, 30), other.topic({}, 0)
    for node in ((), ("--node", 1)):
        said = other.run("cluster", "config", *node, "--set", "log.retention.ms=1d", code=USAGE)
        assert f"{inherits} loses the records at 1 offset" in said and own not in said and young not in said
    other.run("cluster", "config", "--set", "log.retention.ms=60d")
    other.room = 0
    assert inherits in other.run("cluster", "config", "--unset", "log.retention.ms", code=USAGE)
    assert values(other.node.bootstrap, inherits)
    other.run("cluster", "config", "--set", "log.retention.ms=1d", "--yes")
    assert "older than 1 day" in other.run("topic", "config", own, "--unset", "retention.ms", code=USAGE)


@pytest.mark.second_tier
def test_a_team_needs_only_its_topic_and_is_asked_about_what_it_cannot_check() -> None:
    with secured_broker() as node, logeion.connect(**node.admin) as client:
        ada = profile(node, node.user("ada"))
        client.admin.create_acls([Acl("ada", right, "topic", "t") for right in ("describe", "alter_configs", "delete")])
        client.producer().send("t", b"value", b"key").result()
        run("topic", "config", "t", "--set", "retention.ms=1d,retention.bytes=1GB", *ada)
        assert "add --yes" in run("topic", "config", "t", "--set", "cleanup.policy=compact", *ada, code=USAGE)


@pytest.mark.second_tier
def test_cluster_config_asks_about_hidden_topics_only_if_a_default_becomes_stricter() -> None:
    with secured_broker() as node, logeion.connect(**node.admin) as client:
        change = ("cluster", "config", *profile(node, node.user("ops")), "--set")
        client.admin.create_acls([Acl("ops", "alter_configs", "cluster")])
        client.producer().send("t", b"value", b"key").result()
        for setting in ("log.retention.ms=30d", "log.retention.bytes=1GB", "log.cleanup.policy=compact"):
            assert "that this user may not describe may lose records" in run(*change, setting, code=USAGE)
        run(*change, "log.retention.ms=30d", "--yes")
        run(*change, "log.retention.ms=60d")
        client.admin.create_acls([Acl("ops", "describe", "topic", "t")])
        assert "could not be checked" in run(*change, "log.retention.ms=30d", code=USAGE)
        run(*change, "log.retention.ms=-1")


@pytest.mark.second_tier
def test_a_default_that_kafka_has_in_hours_counts(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    fetch_layers = deletions._fetch_layers

    async def describe_as_kafka(cluster: Cluster, kind: int, *more: Any) -> list[dict[str, deletions.Layers]]:
        """With log.retention.hours=24, Kafka lists no default for a topic, and no value for log.retention.ms."""
        if kind == BROKER_RESOURCE:
            hours = apis.DescribeConfigsResourceResult(name="log.retention.hours", value="24", config_source=4)
            return [{"log.retention.ms": {}, hours.name: deletions._parse_layers(hours)}]
        return [found | {"retention.ms": {1: "-1"}} for found in await fetch_layers(cluster, kind, *more)]

    monkeypatch.setattr(deletions, "_fetch_layers", describe_as_kafka)
    said = shop.run("topic", "config", shop.topic(FOR_EVER, 3), "--unset", "retention.ms", code=USAGE)
    assert "older than 1 day" in said


def restore(shop: Shop, folder: Path, name: str, new: str, *more: str, code: int = 0) -> str:
    return shop.run("backup", "restore", folder, f"{name}={name}-{new}", *more, code=code)


@pytest.mark.second_tier
def test_a_restore_asks_if_its_records_would_go_at_once(
    shop: Shop, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    name = shop.topic({}, 8, 0)
    shop.run("backup", "create", tmp_path, name)
    # An older release has saved the same.
    assert archive.read_manifest(tmp_path).topics[0].inherited["retention.ms"] == str(7 * DAY)
    assert "warning" not in restore(shop, tmp_path, name, "kept") and shop.own(f"{name}-kept") == {}
    for setting, loss in (
        ("retention.ms=7d", "older than 7 days, because that is its retention"),
        ("retention.bytes=100", "has over 100 bytes"),
        ("cleanup.policy=compact", "all but the newest"),
    ):
        assert loss in restore(shop, tmp_path, name, "lost", "-c", setting, code=USAGE)
    shop.room = 1000
    assert "a disk will be over half full" in restore(shop, tmp_path, name, "lost", code=USAGE)
    assert "a disk will be over half full" in restore(shop, tmp_path, name, "lost", "--dry-run")
    assert "warning" not in restore(shop, tmp_path, name, "saved", "-c", "retention.ms=-1")
    shop.room = 10**12
    pretend_older_brokers(monkeypatch)
    assert "older than 7 days" in restore(shop, tmp_path, name, "lost", code=USAGE)
    assert f"{name}-lost" not in {topic.name for topic in shop.admin.topics()}
    assert "2 records" in restore(shop, tmp_path, name, "lost", "--yes")


@pytest.mark.second_tier
def test_a_restore_does_not_ask_about_old_heartbeats(shop: Shop, other: Shop, tmp_path: Path) -> None:
    shop.admin.create_topic(name := f"{STATUS_PREFIX}billing", partitions=1, configs={"retention.ms": "-1"})
    with logeion.connect(shop.node.bootstrap) as client:
        client.producer().send(name, b"{}", timestamp_ms=int(time.time() * 1000) - DAY).result()
    shop.run("backup", "create", tmp_path, name)
    said = other.run("backup", "restore", tmp_path, "-c", "retention.ms=1h")
    assert "1 record" in said and "warning" not in said


@pytest.mark.second_tier
def test_restores_and_copies_keep_a_retention_chosen_or_unchosen(shop: Shop, other: Shop, tmp_path: Path) -> None:
    def carry(source: Shop, target: Shop, name: str) -> list[str | None]:
        source.run("backup", "create", tmp_path / name, name)
        restore(target, tmp_path / name, name, "restored", "--yes")
        source.run("topic", "copy", name, f"{name}-copied", "--target-bootstrap", target.node.bootstrap)
        return [target.own(f"{name}-{new}").get("retention.ms") for new in ("restored", "copied")]

    other.run("cluster", "config", "--set", "log.retention.ms=7d")
    assert carry(other, shop, other.topic({}, 0)) == [str(7 * DAY)] * 2
    other.run("cluster", "config", "--set", "log.retention.ms=1d")
    assert carry(shop, other, name := shop.topic({}, 3)) == [None, None]
    assert "older than 1 day" in restore(other, tmp_path / name, name, "again", code=USAGE)


@pytest.mark.second_tier
def test_a_copy_of_old_records_warns_only_of_a_crowded_disk(shop: Shop) -> None:
    name = shop.topic({}, 8, 0)
    assert "warning" not in shop.run("topic", "copy", name, f"{name}-1")
    shop.room = 0
    assert "and a disk is over half full" in shop.run("topic", "copy", name, f"{name}-2")


@pytest.mark.second_tier
def test_a_writer_of_old_records_warns_once_when_the_disk_has_filled(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(retention, "DISKS_AGAIN_S", 0)
    name, warned = shop.topic({}), []

    async def write(cluster: Cluster) -> None:
        records = retention.DueRecords(cluster)
        for room in (10**12, 0, 0):
            shop.room = room
            warned.append(bool(await records.warning_if_past_retention(name, 8 * DAY)))

    run_with_cluster_client(shop.node.bootstrap, 30, write)
    assert warned == [False, True, False]


@pytest.mark.second_tier
def test_one_ctrl_c_ends_the_question_of_a_restore(shop: Shop, tmp_path: Path) -> None:
    shop.run("backup", "create", tmp_path, name := shop.topic(FOR_EVER, 8))
    words = ("backup", "restore", str(tmp_path), f"{name}={name}-2", "-c", "retention.ms=1d")
    with at_terminal(*words, "-b", shop.node.bootstrap) as session:
        session.sees("[y/N]")
        session.process.send_signal(signal.SIGINT)
        assert session.ends() == INTERRUPTED
