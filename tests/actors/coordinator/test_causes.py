"""Each rebalance names its member and its cause: in the machine, in the events and in the log."""

from __future__ import annotations

import asyncio
import itertools
from typing import Any
from unittest.mock import Mock

import pytest

from logeion.actors import messages as m
from logeion.actors.node.monitor.events.chronicle import Chronicle
from logeion.actors.node.monitor.events.rebalances import LINES, PERIOD_MS, format_rebalance
from logeion.actors.node.monitor.routes.events_api import list_events
from logeion.actors.runtime.cluster.permissions import EVERYTHING
from logeion.admin_api.shapes import Event

from .test_machine import TOPIC_ID, Driver, beat, subscription


def take_causes(group: Driver) -> list[tuple[str, str]]:
    causes, group.causes = group.causes, []
    return [(caused.cause, caused.client_id) for caused in causes]


def test_a_classic_rebalance_names_who_began_it_and_not_those_who_follow() -> None:
    group = Driver()
    (old,) = group.stable("old", client_id="old")
    token = group.join(client_id="new")
    group.join(old, client_id="old")
    assert take_causes(group) == [("joined", "old"), ("joined", "new")]
    leaving = m.LeavingMember(member_id=group.answers[token].member_id, reason="too slow")
    group.send(m.LeaveGroup(group="g", members=[leaving]))
    group.join(old, client_id="old")
    (left,) = group.causes
    assert (left.cause, left.client_id, left.host, left.reason) == ("left", "new", "127.0.0.1", "too slow")


@pytest.mark.parametrize(("topic", "cause"), [("t", "rejoined"), ("u", "resubscribed")])
def test_a_classic_member_that_joins_again_is_named(topic: str, cause: str) -> None:
    group = Driver()
    (member,) = group.stable("a")
    group.join(member, protocols=[m.GroupProtocol(name="range", metadata=subscription(topic))])
    assert take_causes(group)[1:] == [(cause, "c")]


@pytest.mark.parametrize(("session_ms", "cause", "limit_ms"), [(10_000, "expired", 10_000), (60_000, "late", 20_000)])
def test_a_removed_classic_member_is_named_with_its_timeout(session_ms: int, cause: str, limit_ms: int) -> None:
    group = Driver()
    group.stable("a", client_id="silent", session_timeout_ms=session_ms)
    group.join()
    group.wait(limit_ms / 1000 + 1)
    assert group.causes[-1].timeout_ms == limit_ms
    assert take_causes(group)[2:] == [(cause, "silent")]


def test_a_static_members_return_and_an_unused_member_id_cause_no_rebalance() -> None:
    group = Driver()
    group.stable("a", instance_id="a")
    group.join(instance_id="a", session_timeout_ms=60_000)
    group.join(require_member_id=True)
    group.wait(11)
    assert not take_causes(group)[1:] and group.machine.describe().state == "Stable"


def test_a_client_that_leaves_before_it_has_joined_is_a_cause() -> None:
    group = Driver()
    group.stable("a")
    group.join(require_member_id=True)
    [unused] = group.machine.membership.pending
    group.ask(m.LeaveGroup(group="g", members=[m.LeavingMember(member_id=unused)]))
    assert take_causes(group)[1:] == [("abandoned", "")]


def test_each_epoch_of_the_consumer_protocol_has_a_cause() -> None:
    group = Driver()
    group.ask(beat("a", 0, client_id="a"))
    epoch = group.ask(beat("b", 0, client_id="b")).member_epoch
    group.ask(beat("a", 1, [0, 1, 2, 3], client_id="a"))
    group.wait(11)
    group.ask(beat("b", epoch, client_id="b", subscribed_topics=["t", "u"]))
    group.take(group.machine.on_topics_changed({"t": (TOPIC_ID, 8)}, group.now()))
    classic = group.answers[group.join()].member_id
    group.send(m.LeaveGroup(group="g", members=[m.LeavingMember(member_id=classic)]))
    group.ask(beat("d", 0, client_id="d"))
    group.ask(beat("d", -1))
    group.wait(60)
    assert [caused.generation for caused in group.causes] == list(range(group.machine.describe().group_epoch))
    assert take_causes(group) == [
        *[("joined", "a"), ("joined", "b"), ("late", "a"), ("resubscribed", "b"), ("topics", "")],
        *[("joined", "c"), ("left", "c"), ("joined", "d"), ("left", "d"), ("expired", "b")],
    ]


def make_cause(**changes: Any) -> m.RebalanceCaused:
    fields: dict[str, Any] = {"group": "g", "generation": 1, "cause": "left"}
    return m.RebalanceCaused(**fields | changes)


def test_the_log_has_few_lines_of_a_storm_and_the_events_have_all() -> None:
    lines, now = list[Event](), Mock(return_value=0)
    chronicle = Chronicle(1, now, lines.append)
    for _ in range(LINES + 7):
        chronicle.record_rebalance(make_cause(client_id="a\nb", reason="\x1b[2J{x}"))
    chronicle.record_rebalance(make_cause(cause="expired"))
    chronicle.record_rebalance(make_cause(group="other\n"))
    now.return_value = PERIOD_MS
    chronicle.record_rebalance(make_cause())
    assert len(lines) == LINES + 3 and "7 of the same cause" in lines[-1].text
    assert all(line.text.isprintable() for line in lines)
    assert len(chronicle.list_events(m.ListEvents(rebalances=True, group="g"))) == LINES + 9
    assert not chronicle.list_events(m.ListEvents(), own=True), "an older node would show them without a check"


def test_only_a_member_that_is_old_enough_may_have_missed_its_poll() -> None:
    lines, now = list[Event](), Mock(return_value=0)
    chronicle = Chronicle(1, now, lines.append)
    for at_ms, cause, member in [(0, "joined", "a"), (6000, "joined", "ab"), *((6500, "left", x) for x in ("ab", "a"))]:
        now.return_value = at_ms
        chronicle.record_rebalance(make_cause(cause=cause, member_id=member, timeout_ms=6000))
    assert lines[2].text.endswith("has left") and "has not polled for 6000 ms" in lines[3].text


def test_a_restricted_user_learns_no_topic_from_a_rebalance() -> None:
    monitor = Mock(chronicle=Chronicle(1, lambda: 0, Mock()), peers=Mock(other_unfenced_nodes=list))
    for topics in (["open"], ["open", "wages"], None):
        monitor.chronicle.record_rebalance(make_cause(topics=topics, reason="revoking wages-0"))
    rights = Mock(allows=lambda operation, kind, name="": name in ("g", "open"))
    (event,), _ = asyncio.run(list_events(monitor, rights, m.ListEvents()))
    assert "wages" not in repr(event)
    assert asyncio.run(list_events(monitor, rights, m.ListEvents(match="wages"))) == ([], [])
    assert len((asyncio.run(list_events(monitor, EVERYTHING, m.ListEvents(match="wages"))))[0]) == 3


def format_refusals(group: Driver) -> list[str]:
    return [format_rebalance(caused) for caused in group.causes if caused.detail]


def test_two_clients_with_one_instance_id_are_both_named_with_either_protocol() -> None:
    classic, modern = Driver(), Driver()
    (old,) = classic.stable("a", client_id="a", instance_id="pod")
    classic.join(client_id="b", instance_id="pod")
    assert not format_refusals(classic)
    classic.send(m.HeartbeatGroup(group="g", member_id=old, generation=1, instance_id="pod"))
    for client in "ba":
        modern.ask(beat(client, 0, client_id=client, client_host="/127.0.0.1", instance_id="pod"))
    text = "group g refuses client 'a' at 127.0.0.1: client 'b' at 127.0.0.1 has the same group.instance.id, 'pod'"
    assert format_refusals(classic) == format_refusals(modern) == [text]


def test_a_join_that_is_refused_for_its_assignor_names_both_sides() -> None:
    group = Driver()
    group.stable("a")
    group.join(client_id="odd", protocols=[m.GroupProtocol(name="sticky\n", metadata=subscription("t"))])
    group.join(protocol_type="connect")
    group.ask(beat("new", 0, assignor="mine"))
    assert [text.partition(": ")[2] for text in format_refusals(group)] == [
        "it offers the assignors 'sticky\\n', and the members share 'range'",
        "its protocol type is 'connect', and the group's is 'consumer'",
        "it asks for the assignor 'mine', and the node has 'range, uniform'",
    ]
    assert (group.causes[1].client_id, group.causes[1].topics) == ("odd", ["t"])


def test_a_member_is_described_with_the_partitions_that_it_has_not_released() -> None:
    group = Driver()
    group.ask(beat("a", 0))
    group.ask(beat("b", 0))
    assert len(group.ask(beat("a", 1, [0, 1, 2, 3])).assignment[0].partitions) == 2
    owned = [[topic.partitions for topic in member.owned] for member in group.machine.describe().members]
    assert owned == [[[0, 1, 2, 3]], []]


@pytest.mark.parametrize(("others", "events"), [(1, 2_000), (1_500, 2), (12, 500)])
def test_the_rebalances_of_other_groups_push_out_none_of_a_services(others: int, events: int) -> None:
    chronicle = Chronicle(1, itertools.count().__next__, lambda event: None)
    for name, count in [("billing", 20), *((f"report-{number}", events) for number in range(others))]:
        for generation in range(count):
            caused = m.RebalanceCaused(group=name, generation=generation, cause="left", member_id="m" * 50, host="h")
            chronicle.record_rebalance(caused)
    kept = chronicle.list_events(m.ListEvents(group="billing", rebalances=True))
    assert [event.fields["generation"] for event in kept] == list(range(20))


def test_the_events_of_groups_with_long_names_stay_within_their_bytes() -> None:
    chronicle = Chronicle(1, lambda: 0, lambda event: None)
    for number in range(50):
        chronicle.on_group_changed(m.GroupChanged(group=f"{number:30000}", state="Empty"))
    assert [int(event.fields["group"]) for event in chronicle.list_events(m.ListEvents())] == [47, 48, 49]
