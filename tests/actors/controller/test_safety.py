"""The cluster's safety settings, from the files that the nodes report."""

from __future__ import annotations

import pytest

from logeion.actors import messages as m
from logeion.actors.controller import recovery
from logeion.actors.controller.features import SAFE_DOWNGRADE, UNSAFE_DOWNGRADE, UPGRADE
from logeion.actors.metadata.features import SUPPORTED
from logeion.actors.metadata.image import BrokerChanged, MetadataImage
from logeion.actors.metadata.safety import FLUSH, MIN_ISR, SAFETY_VERSION, UNCLEAN, settings_to_report
from tests.actors.controller.controller_world import World, refused

TWO = {MIN_ISR: "2"}


def report(world: World, node: int, file: dict[str, str]) -> m.Message:
    beat = m.Heartbeat(
        node=node, broker_epoch=world.epochs[node], applied=len(world.log), safety=settings_to_report(file)
    )
    return world.ask(beat)


def cluster(*files: dict[str, str], voters: int = 1, old: bool = False) -> World:
    """The Controller runs on node 1."""
    world = World(len(files), voters=voters, file=files[0])
    if old:
        world.of_first_release()
    for node, file in enumerate(files, 1):
        report(world, node, file)
    return world


def level(world: World, upgrade: int) -> m.Message:
    change = m.FeatureChange(name=SAFETY_VERSION, level=int(upgrade == UPGRADE), upgrade=upgrade)
    return world.ask(m.UpdateFeatures(changes=[change]))


def configure(world: World, broker: str, key: str, value: str) -> None:
    change = m.ConfigChange(key=key, operation="set", value=value)
    assert isinstance(world.ask(m.AlterConfigs(resource="broker", name=broker, changes=[change])), m.ConfigsAltered)


def used(world: World, key: str) -> str:
    """The value of topic t, which is the same for any node and file, from the log and from a snapshot."""
    (value,) = {
        MetadataImage(file, node).build_from_snapshot(records).topic_config_value("t", key)
        for node, file in ((1, {}), (2, {MIN_ISR: "7", FLUSH: "os", UNCLEAN: "true"}))
        for records in (world.log, world.image.snapshot_records())
    }
    return value


@pytest.mark.parametrize(
    ("key", "values", "voters", "safest"),
    [
        (MIN_ISR, (None, "2", "1"), 1, "2"),
        (MIN_ISR, ("9", " 10", None), 1, "10"),
        (MIN_ISR, (None, None, None), 1, "1"),
        (MIN_ISR, (None, None, None), 3, "2"),
        (MIN_ISR, ("1", "1", None), 5, "2"),
        (MIN_ISR, ("1", "1", "1"), 3, "1"),
        (UNCLEAN, ("true", "true", None), 3, "false"),
        (UNCLEAN, ("true", "TRUE", "true"), 3, "true"),
        (FLUSH, ("os", None, "interval"), 3, "ack"),
        (FLUSH, ("os", "os", "interval"), 3, "interval"),
    ],
)
def test_all_nodes_use_the_safest_value(key, values, voters, safest) -> None:
    assert used(cluster(*({key: value} if value else {} for value in values), voters=voters), key) == safest


def test_settings_made_at_run_time_win_over_files_but_one_node_cannot_allow_unclean_elections() -> None:
    world = cluster(TWO, TWO, {})
    configure(world, "", MIN_ISR, "1")
    assert used(world, MIN_ISR) == "1"
    world.topic(min_insync_replicas=3)
    assert used(world, MIN_ISR) == "3"
    configure(world, "1", UNCLEAN, "true")
    assert used(world, UNCLEAN) == "false"
    configure(world, "", UNCLEAN, "true")
    assert used(world, UNCLEAN) == "true"


def test_a_stopped_node_counts_until_it_is_unregistered_and_a_lower_minimum_clears_the_elr() -> None:
    world = cluster({}, {}, TWO)
    world.topic()
    world.kill(2, 3)
    assert world.shown() == (1, [1], [2, 3])
    world.ask(m.UnregisterNode(node=3))
    assert used(world, MIN_ISR) == "1" and world.shown() == (1, [1], [])


def test_the_edited_file_of_a_single_node_counts_but_not_for_the_power_cut_before() -> None:
    world = cluster({FLUSH: "os"})
    world.topic("t", [1])
    world.register(1, boot="next")
    report(world, 1, {})
    assert used(world, FLUSH) == "ack" and "t-0" in world.image.unacknowledged_losses
    report(world, 1, {FLUSH: "os"})
    assert used(world, FLUSH) == "os"


def test_a_repeated_report_and_a_bad_one_write_nothing() -> None:
    world = cluster(TWO)
    written = len(world.log)
    report(world, 1, TWO)
    refused(report(world, 1, {FLUSH: "never"}))
    assert len(world.log) == written


def test_the_level_waits_for_the_files_of_all_nodes_and_then_keeps_older_releases_out() -> None:
    world = cluster({}, {MIN_ISR: "3"}, old=True)
    # As a Controller of an older release unregisters a node.
    gone = BrokerChanged(node=2, broker_epoch=world.epochs[2], fenced=True, unregistered=True)
    world.record(world.machine._apply_records([gone]))
    world.register(3)
    assert "needs the settings of node 3" in level(world, UPGRADE).reason
    report(world, 3, TWO)
    assert world.image.min_isr("t") == 1
    assert isinstance(level(world, UPGRADE), m.Recorded) and used(world, MIN_ISR) == "2"
    refused(world.register(4, features=SUPPORTED | {SAFETY_VERSION: [0, 0]}))


@pytest.mark.parametrize(("dead", "after"), [((), (4, [4], [])), ((4,), (-1, [], [4]))])
def test_the_level_drops_an_elr_that_a_leader_with_a_lower_minimum_may_have_outrun(dead, after) -> None:
    world = cluster(TWO, TWO, TWO, {}, old=True)
    world.topic("t", [4, 2, 3], [1, 2, 3])
    world.topic("own", [4, 2, 3], min_insync_replicas=2)
    world.kill(2, 3)
    world.kill(*dead)
    others = world.state(1), world.state(0, "own")
    level(world, UPGRADE)
    assert world.shown() == after
    assert (world.state(1), world.state(0, "own")) == others


def test_a_safe_downgrade_changes_the_value_of_no_node() -> None:
    world = cluster(TWO, {}, {FLUSH: "os"}, voters=3)
    assert "nodes 2, 3 would no longer use min.insync.replicas=2" in level(world, SAFE_DOWNGRADE).reason
    configure(world, "", MIN_ISR, "2")
    assert "node 3 would no longer use logeion.flush=ack" in level(world, SAFE_DOWNGRADE).reason
    report(world, 3, {})
    assert isinstance(level(world, SAFE_DOWNGRADE), m.Recorded) and not world.image.safety


def test_an_unsafe_downgrade_clears_the_elr_that_the_files_do_not_protect() -> None:
    world = cluster({}, {}, {}, voters=3)
    world.topic()
    world.kill(2, 3)
    level(world, UNSAFE_DOWNGRADE)
    assert world.shown() == (1, [1], [])


def test_recovery_keeps_the_values_and_the_removal_of_a_lost_node_allows_no_unclean_election() -> None:
    world = cluster({UNCLEAN: "true"}, {UNCLEAN: "true"}, {}, voters=3)
    world.topic()
    survivor = recovery.SurvivorReport(node=1, cluster_id="test", generation=0, metadata=(1, 1), copies=[])
    assert recovery.rewrite_image_for_recovery(world.image, [survivor]).unclean == ["t"]
    world.machine.handle(m.UnregisterNode(node=3), world.now)
    assert world.image.safety[UNCLEAN].value == "true"
    assert (world.image.min_isr("t"), world.image.allows_unclean_election("t")) == (2, False)
