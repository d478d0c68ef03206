"""One node's file cannot weaken the cluster: retention, the cleanup policy and ACLs."""

from __future__ import annotations

import pytest

from logeion.actors import messages as m
from logeion.actors.gateway.admin.config_rows import ConfigSource, topic_default_synonyms
from logeion.actors.metadata.image import MetadataImage
from logeion.actors.metadata.safety import POLICY, RANKS, format_settings, settings_to_report
from logeion.actors.metadata.security import Acl, AclChanged
from logeion.log.config import LogConfig
from logeion.wire.acls import Operation, PatternType, Permission, ResourceType
from logeion.wire.errors import BrokerNotAvailableError, InvalidConfigError
from tests.actors.controller.controller_world import World, refused
from tests.actors.controller.test_safety import configure, report

TIME, SIZE = "retention.ms", "retention.bytes"
HOUR, WEEK, MONTH = "3600000", "604800000", "2592000000"


class Files:
    """Nodes from 1 on, each with its value of one key. None is a file without that line."""

    def __init__(self, *values: str | None, key: str = TIME, old: bool = False) -> None:
        self.world, self.key = World(len(values)), key
        self.files: dict[int, dict[str, str]] = {}
        for node, value in enumerate(values, 1):
            self.restart(node, value, old=old)

    def restart(self, node: int, value: str | None, *, old: bool = False) -> None:
        self.files[node] = {} if value is None else {self.key: value}
        said = {key: text for key, text in settings_to_report(self.files[node]).items() if not old or key in RANKS}
        assert isinstance(self.world.register(node, safety=None if old else said), m.NodeRegistered)
        epoch, applied = self.world.epochs[node], len(self.world.log)
        answer = self.world.ask(m.Heartbeat(node=node, broker_epoch=epoch, applied=applied, safety=said))
        assert isinstance(answer, m.HeartbeatAnswered)

    def remove(self, node: int) -> None:
        del self.files[node]
        self.world.ask(m.UnregisterNode(node=node))

    def image(self, node: int) -> MetadataImage:
        image = MetadataImage(self.files[node], node)
        assert (
            image.build_from_snapshot(self.world.log).defaults
            == image.build_from_snapshot(self.world.image.snapshot_records()).defaults
        )
        return image.build_from_snapshot(self.world.log)

    @property
    def used(self) -> list[str | None]:
        return [self.image(node).effective_topic_configs("t").get(self.key) for node in self.files]


@pytest.mark.parametrize(
    ("key", "values", "longest"),
    [
        (TIME, (None, None, None), None),
        (TIME, (None, HOUR, None), HOUR),
        (TIME, (None, None, WEEK), WEEK),
        (TIME, (HOUR, MONTH, WEEK), MONTH),
        (TIME, ("-1", MONTH, None), "-1"),
        (TIME, ("9", " 10", "0"), "10"),
        (SIZE, (None, "5000", "900"), "5000"),
        (SIZE, ("5000", "-1", None), "-1"),
    ],
)
def test_all_nodes_use_the_longest_retention_that_a_file_has_chosen(key, values, longest) -> None:
    cluster = Files(*values, key=key)
    assert cluster.used == [longest] * 3
    for image in map(cluster.image, cluster.files):
        shown = topic_default_synonyms(image, key)[0]
        assert shown.source == (ConfigSource.DEFAULT if longest is None else ConfigSource.STATIC_BROKER)
        assert shown.value == (longest or WEEK)
        assert LogConfig.from_topic(image.defaults).retention_is_minimum == (key == SIZE or longest is None)


def test_a_lower_retention_holds_once_the_last_file_has_it_and_a_value_of_run_time_wins() -> None:
    cluster = Files(MONTH, MONTH)
    cluster.restart(1, HOUR)
    assert cluster.used == [MONTH] * 2
    assert f"{TIME}={MONTH} (from node 2; less safe on node 1)" in format_settings(cluster.image(1).shared_settings())
    cluster.restart(2, HOUR)
    assert cluster.used == [HOUR] * 2
    configure(cluster.world, "", "log.retention.ms", "5")
    assert cluster.used == ["5"] * 2 and TIME not in cluster.image(1).shared_settings()


@pytest.mark.parametrize(("now", "used"), [("-1", "-1"), (None, None)])
def test_an_edited_file_counts_before_its_node_has_reported_it(now, used) -> None:
    cluster = Files(HOUR, None)
    cluster.files[1] = {TIME: now} if now else {}
    assert cluster.used[0] == used


def test_a_starting_node_keeps_the_clusters_retention_before_its_first_heartbeat() -> None:
    cluster = Files("-1", "-1")
    cluster.files[3] = {TIME: HOUR}
    cluster.world.register(3)
    assert cluster.used == ["-1"] * 3


def test_an_upgrade_shortens_nothing_while_a_file_is_unknown() -> None:
    cluster = Files(HOUR, None, "-1", old=True)
    cluster.restart(1, HOUR)
    cluster.restart(2, None)
    assert cluster.used == [HOUR, None, "-1"]
    cluster.restart(3, "-1")
    assert cluster.used == ["-1"] * 3


@pytest.mark.parametrize(("key", "short"), [(TIME, HOUR), (SIZE, "5000")])
def test_an_upgraded_cluster_spreads_a_short_retention_only_after_its_files_have_agreed(key, short) -> None:
    cluster = Files(short, None, key=key, old=True)
    cluster.restart(1, short)
    cluster.restart(2, None)
    assert cluster.used == [short, None] and key not in cluster.image(1).shared_settings()
    cluster.restart(2, short)
    cluster.restart(2, None)
    assert cluster.used == [short, short]
    cluster.restart(2, None, old=True)
    assert cluster.used == [short, None], "a roll back"


def test_the_retention_of_a_removed_node_stays_until_a_file_changes() -> None:
    cluster = Files(HOUR, None, "-1")
    cluster.remove(3)
    cluster.restart(1, HOUR)
    cluster.restart(3, None)
    assert cluster.used == ["-1"] * 3
    assert f"{TIME}=-1 (from a removed node" in format_settings(cluster.image(1).shared_settings())
    cluster.restart(2, WEEK)
    assert cluster.used == [WEEK] * 3


@pytest.mark.parametrize(("values", "used"), [((None, HOUR), None), ((MONTH, MONTH), MONTH), (("5", HOUR), HOUR)])
def test_a_removed_node_leaves_only_a_retention_that_keeps_more(values, used) -> None:
    cluster = Files(*values)
    cluster.remove(2)
    assert cluster.used == [used]


def test_a_node_with_another_cleanup_policy_is_refused_and_leaves_no_trace() -> None:
    cluster = Files(None, "delete", key=POLICY)
    written = len(cluster.world.log)
    for node in (2, 3):
        answer = cluster.world.register(node, safety=settings_to_report({POLICY: "compact"}))
        assert f"node {node} has cleanup.policy=compact, but node 1 last ran with delete" in answer.reason
        assert "cluster config --set log.cleanup.policy=compact" in answer.reason
    assert len(cluster.world.log) == written


def test_two_nodes_that_register_together_are_compared_too() -> None:
    world = World(0)
    world.register(1, safety=settings_to_report({}))
    refused(world.register(2, safety=settings_to_report({POLICY: "compact"})))


def test_a_refusal_waits_for_a_node_that_may_start_with_a_mended_file_but_only_for_one_session() -> None:
    cluster = Files("compact", key=POLICY)
    world, plain = cluster.world, settings_to_report({})
    world.machine.begin_leading(world.now)
    assert world.register(2, safety=plain).code == BrokerNotAvailableError.code
    world.now += 60
    assert world.register(2, safety=plain).code == InvalidConfigError.code
    cluster.restart(1, None)
    cluster.restart(2, None)


def test_the_cleanup_policy_changes_on_a_single_node_and_by_a_value_for_all_nodes() -> None:
    Files(None, key=POLICY).restart(1, "compact")
    cluster = Files("compact,delete", "delete, compact", key=POLICY)
    configure(cluster.world, "", "log.cleanup.policy", "compact")
    cluster.restart(1, "compact")
    unset = m.AlterConfigs(
        resource="broker", name="", changes=[m.ConfigChange(key="log.cleanup.policy", operation="delete")]
    )
    assert "compact on node 1, compact,delete on node 2" in cluster.world.ask(unset).reason
    cluster.restart(2, "compact")
    assert isinstance(cluster.world.ask(unset), m.ConfigsAltered) and cluster.used == ["compact"] * 2


def test_nodes_whose_policies_have_differed_since_an_upgrade_can_restart() -> None:
    cluster = Files(None, "compact", key=POLICY, old=True)
    for node, file in cluster.files.items():
        report(cluster.world, node, file)
    cluster.restart(2, "compact")
    cluster.restart(2, None)


def test_the_first_acl_keeps_out_starting_nodes_without_acls_but_not_running_ones() -> None:
    world = World(2)
    assert isinstance(world.register(2, incarnation="running", lacks_acls=True), m.NodeRegistered)
    acl = Acl(ResourceType.TOPIC, "t", PatternType.LITERAL, "User:a", "*", Operation.READ, Permission.ALLOW)
    world.record(world.machine._apply_records([AclChanged(acl=acl)]))
    assert isinstance(world.register(2, incarnation="running", lacks_acls=True), m.NodeRegistered)
    for node in (2, 3):
        assert "set acls.enabled = false" in world.register(node, lacks_acls=True).reason
    assert 3 not in world.image.brokers and isinstance(world.register(3), m.NodeRegistered)
