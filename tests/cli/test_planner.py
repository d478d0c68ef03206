"""The plans of rebalance, drain, decommission, replace and ``actor move``."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import permutations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from logeion.actors.controller.placement import place_replicas
from logeion.cli.kit.common import CliError
from logeion.cli.lifecycle import goals
from logeion.cli.lifecycle.planner import (
    Layout,
    Move,
    NoRoomError,
    Racks,
    count_racks,
    plan_moves_off_nodes,
    plan_rebalance_moves,
)
from logeion.cli.lifecycle.rolling import availability_warnings
from logeion.cli.lifecycle.survey import Survey
from logeion.cli.lifecycle.switch import fill_command_template
from logeion.client.admin.operations import NodeState, PartitionState
from logeion.client.positions import TopicPartition

T0 = TopicPartition("t", 0)


@st.composite
def clusters(draw: st.DrawFn) -> tuple[Layout, Racks]:
    racks = dict(enumerate(draw(st.lists(st.sampled_from(["a", "b", "c", None]), min_size=2, max_size=8))))
    replicas = st.lists(st.integers(0, draw(st.integers(0, len(racks) - 1))), min_size=1, max_size=4, unique=True)
    rows = draw(st.lists(replicas, min_size=1, max_size=12)) * draw(st.integers(1, 5))
    return {TopicPartition("tuv"[number % 3], number): tuple(row) for number, row in enumerate(rows)}, racks


def applied(layout: Layout, moves: list[Move]) -> Layout:
    for where, before, after in moves:
        assert layout[where] == before and len(set(after)) == len(after) == len(before)
    return {**layout, **{move.where: move.after for move in moves}}


def held(layout: Layout) -> Counter[int]:
    return Counter(node for replicas in layout.values() for node in replicas)


@pytest.mark.second_tier
@given(clusters())
def test_without_racks_the_nodes_are_level_after_the_fewest_possible_copies(cluster: tuple[Layout, Racks]) -> None:
    layout, nodes = cluster
    moves = plan_rebalance_moves(layout, {}, nodes)
    share, extra = divmod(held(layout).total(), len(nodes))
    assert {held(applied(layout, moves))[node] for node in nodes} <= {share, share + 1}
    surplus = [load - share - (rank < extra) for rank, (_, load) in enumerate(held(layout).most_common())]
    assert sum(move.new_replica_count for move in moves) == sum(max(0, move) for move in surplus)


@pytest.mark.second_tier
@given(clusters())
def test_a_rebalance_uses_all_racks_and_leaves_nothing_to_do(cluster: tuple[Layout, Racks]) -> None:
    layout, racks = cluster
    after = applied(layout, plan_rebalance_moves(layout, racks, racks))
    load, led = held(after), Counter(replicas[0] for replicas in after.values())
    for replicas in after.values():
        assert count_racks(replicas, racks) == min(len(replicas), count_racks(racks, racks))
        assert all(led[replicas[0]] - led[node] <= 1 for node in replicas)
    assert all(
        load[permutation] - load[other] <= 1
        for permutation, other in permutations(racks, 2)
        if racks[permutation] == racks[other]
    )
    assert plan_rebalance_moves(after, racks, racks) == []


@pytest.mark.second_tier
@given(clusters())
def test_only_the_joining_node_receives_and_a_drained_node_never(cluster: tuple[Layout, Racks]) -> None:
    layout, racks = cluster
    last = max(racks)
    moves = plan_rebalance_moves(layout, racks, racks, last)
    for _, before, after in moves:
        assert set(after) - set(before) <= {last} and count_racks(after, racks) >= count_racks(before, racks)
    assert plan_rebalance_moves(applied(layout, moves), racks, racks, last) == []
    assert held(applied(layout, plan_rebalance_moves(layout, racks, range(last))))[last] == held(layout)[last]


@pytest.mark.second_tier
@given(clusters(), st.sets(st.integers(0, 2), min_size=1), st.integers(0, 10))
def test_a_drain_moves_only_what_it_must_also_if_interrupted(
    cluster: tuple[Layout, Racks], leaving: set[int], done: int
) -> None:
    layout, racks = cluster
    staying = racks.keys() - leaving
    if max(map(len, layout.values())) > len(staying):
        with pytest.raises(NoRoomError):
            plan_moves_off_nodes(layout, racks, racks, leaving)
        return
    moves = plan_moves_off_nodes(layout, racks, racks, leaving)
    assert held(applied(layout, moves)).keys() <= staying
    assert sum(move.new_replica_count for move in moves) == sum(held(layout)[node] for node in leaving)
    for _, before, after in moves:
        assert count_racks(after, racks) >= min(count_racks(before, racks), count_racks(staying, racks))
    assert plan_moves_off_nodes(applied(layout, moves[:done]), racks, racks, leaving) == moves[done:]


@pytest.mark.second_tier
def test_new_nodes_get_a_part_of_every_topic_among_ten_thousand_partitions() -> None:
    racks = {node: "abc"[node % 3] for node in range(12)}
    rows = place_replicas(range(9), 10_000, 3, 0, racks)
    layout = {TopicPartition(f"t{number // 100}", number % 100): tuple(row) for number, row in enumerate(rows)}
    moves = plan_rebalance_moves(layout, racks, racks)
    after = applied(layout, moves)
    assert set(held(after).values()) == {2_500} and sum(move.new_replica_count for move in moves) == 7_500
    by_topic = Counter((where.topic, node) for where, replicas in after.items() for node in replicas)
    assert set(by_topic.values()) <= {24, 25, 26}


def seen(nodes: int, voters: Sequence[int] = (1, 2, 3), down: Sequence[int] = (), topic: str = "t") -> Survey:
    """A cluster with one partition, on the nodes 1 and 2."""
    states = {node: NodeState(node, "localhost", 1, None, node in down) for node in range(1, nodes + 1)}
    state = PartitionState(topic, False, 0, min({1, 2} - set(down), default=-1), 0, (1, 2), (1, 2), (), ())
    return Survey(states, set(), {TopicPartition(topic, 0): state}, {}, list(voters), 1)


def test_a_vote_is_handed_over_once_and_given_up_only_for_good() -> None:
    assert goals.plan_drain(seen(5), [1], for_good=False).votes == [(4, True), (1, False)]
    assert goals.plan_drain(seen(5, [1, 2, 3, 4]), [1], for_good=False).votes == [(1, False)]
    assert goals.plan_drain(seen(5), [1], 5, for_good=True) == ([Move(T0, (1, 2), (5, 2))], [(5, True), (1, False)])
    assert goals.plan_drain(seen(3), [1], for_good=False).votes == []
    assert goals.plan_drain(seen(3), [1], for_good=True).votes == [(1, False)]


@pytest.mark.parametrize(
    ("cluster", "node", "cause"),
    [
        (seen(3, down=[2]), 3, "no majority"),
        (seen(4, down=[2]), 1, "node 2 is down"),
        (seen(4, [3], down=[1, 2]), 1, "no leader"),
    ],
)
def test_a_plan_that_could_not_end_is_refused(cluster: Survey, node: int, cause: str) -> None:
    with pytest.raises(CliError, match=cause):
        goals.plan_drain(cluster, [node], for_good=True)


def test_a_drain_waits_for_the_moves_of_an_earlier_run() -> None:
    begun = Move(T0, (1, 2), (4, 2))
    for node in (1, 4):
        assert goals.plan_drain(seen(4)._replace(under_way={T0: begun}), [node], for_good=True).moves == [begun]
    lost = seen(4, down=[4])._replace(under_way={T0: begun})
    assert goals.plan_drain(lost, [4], for_good=True).moves == [Move(T0, (4, 2), (1, 2))]


def test_a_coordinator_moves_with_its_partition() -> None:
    for actor in ("coordinator/billing", "index/__consumer_offsets-0"):
        assert goals.replica_move_for_actor(seen(3, topic="__consumer_offsets"), actor, 3).after == (3, 2)


@pytest.mark.parametrize(
    ("actor", "cause"),
    [
        ("gateway/1", "its own"),
        ("partition/t-1", "no actor"),
        ("coordinator/g", "no actor"),
        ("replica/t-0", "which follower"),
        ("replica/t-0@2", "already"),
    ],
)
def test_an_impossible_move_of_an_actor_says_why(actor: str, cause: str) -> None:
    with pytest.raises(CliError, match=cause):
        goals.plan_actor_move(seen(3), actor, 1)


def test_a_restart_warns_of_topics_and_quorums_without_a_spare() -> None:
    assert availability_warnings(seen(3), [1], {"t": 1}) == availability_warnings(seen(3, [1]), [3], {"t": 2}) == []
    assert len(availability_warnings(seen(3, [1]), [1], {"t": 2})) == 2


@pytest.mark.parametrize("host", ["a b", "a;b", "-v", "$HOME", ""])
def test_only_a_plain_host_name_goes_into_the_users_command(host: str) -> None:
    assert fill_command_template("echo {host} {node} ${X}", NodeState(2, "::1", 1, None, False)) == "echo ::1 2 ${X}"
    with pytest.raises(CliError, match="no host name"):
        fill_command_template("echo {host}", NodeState(2, host, 1, None, False))
