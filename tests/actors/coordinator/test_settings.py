"""What is set on one group at run time goes before the node's settings, also while the group has members."""

from __future__ import annotations

from tests.actors.coordinator.test_machine import Driver, beat


def test_a_groups_own_heartbeat_interval_and_session_timeout_count_from_the_next_heartbeat_on() -> None:
    group = Driver()
    assert group.ask(beat("a", 0)).heartbeat_interval_ms == 5_000
    group.machine.apply_group_configs(
        {"consumer.heartbeat.interval.ms": "7000", "consumer.session.timeout.ms": "50000"}
    )
    assert group.ask(beat("a", 1)).heartbeat_interval_ms == 7_000
    group.wait(49)
    assert group.ask(beat("a", 1)).code == 0, "the node's 45 s would have ended the session"
    group.machine.apply_group_configs({"consumer.session.timeout.ms": "46000"})
    assert group.ask(beat("a", 1)).heartbeat_interval_ms == 5_000, "no longer set on the group"
    group.wait(47)
    assert group.ask(beat("a", 1)).code != 0


def test_a_group_that_has_no_members_yet_begins_with_its_own_settings() -> None:
    group = Driver()
    group.machine.apply_group_configs(
        {"consumer.heartbeat.interval.ms": "9000", "share.isolation.level": "read_committed"}
    )
    assert group.ask(beat("a", 0)).heartbeat_interval_ms == 9_000
