"""A node's heartbeats, the way they take, controlled shutdown, and the pings that tell a hung actor from a busy one."""

from __future__ import annotations

import pytest

from logeion.actors import messages as m
from logeion.actors.metadata.features import SUPPORTED
from logeion.actors.node.machine.events import (
    AnyEffect,
    Beat,
    DrainAsked,
    Drained,
    SendPing,
    Stop,
)
from logeion.actors.node.machine.heartbeats import AGAIN_S, DETOUR_S, PATIENCE_S, Heartbeats
from logeion.actors.node.machine.pings import AT_WORK_S, LOOK_S, ROUTINE_S, SUSPECT_S

from .host_world import GATEWAY, Host

LEADER = "partition/orders-0"


class Sender:
    """Heartbeats alone, and the effects that they have had."""

    def __init__(self, *voters: int) -> None:
        self.effects: list[AnyEffect] = []
        self.beats = Heartbeats(1, 0.1, voters, self.effects.append, {})
        self.now = 0.0
        self.beats.start(self.now)

    def elapse(self, seconds: float) -> list[Beat]:
        """What is sent until then."""
        before = len(self.effects)
        end = self.now + seconds
        while (due := min(self.beats.deadlines)) <= end:
            self.now = max(self.now, due)
            self.beats.on_timer(self.now, 7, 100)
        self.now = end
        return [effect for effect in self.effects[before:] if isinstance(effect, Beat)]

    def answer(self, *, may_stop: bool = False) -> None:
        last = next(effect for effect in reversed(self.effects) if isinstance(effect, Beat))
        self.beats.on_response(last.attempt, may_stop, self.now)


def test_one_is_sent_an_interval_and_one_is_outstanding() -> None:
    sender = Sender()
    [first] = sender.elapse(PATIENCE_S / 2)
    assert first.message == m.Heartbeat(node=1, broker_epoch=7, applied=100, reach=m.Reach())
    sender.answer()
    [second] = sender.elapse(0)
    assert second.attempt > first.attempt
    sender.answer()
    assert not sender.elapse(0.09)
    assert len(sender.elapse(0.01)) == 1


def test_who_votes_by_now_is_asked_before_those_of_the_configuration() -> None:
    sender = Sender(2, 3)
    sender.beats.update_voters({5: ("host5", 9645), 1: ("host1", 9645), 2: ("host2", 9645)})
    assert [beat.voter for beat in sender.elapse(4 * PATIENCE_S)] == [None, 2, 5, 3, None]
    sender.beats.update_voters({7: ("host7", 9645)})
    assert [beat.voter for beat in sender.elapse(2.5 * PATIENCE_S)] == [7, 2]


def test_unanswered_they_go_by_another_voter_and_come_home_later() -> None:
    sender = Sender(1, 2, 3)
    ways = [beat.voter for beat in sender.elapse(3 * PATIENCE_S)]
    assert ways == [None, 2, 3, None]
    sender.elapse(PATIENCE_S)
    sender.answer()
    ways = []
    for _ in range(int(DETOUR_S / 0.1) + 2):
        ways += [beat.voter for beat in sender.elapse(0.1)]
        sender.answer()
    assert ways[:40] == [2] * 40 and ways[-1] is None, "a way that works is kept for a while"


def test_a_node_that_needs_its_own_controller_takes_no_detour_until_that_answers() -> None:
    sender = Sender(1, 2, 3)
    assert [beat.voter for beat in sender.elapse(PATIENCE_S)] == [None, 2]
    sender.beats.pin_to_local_controller()
    sender.answer()  # of the detour, which says nothing about the way home
    assert {beat.voter for beat in sender.elapse(10 * PATIENCE_S)} == {None}
    sender.answer()
    assert 2 in {beat.voter for beat in sender.elapse(3 * PATIENCE_S)}


def test_a_refusal_is_answered_by_another_way_at_once() -> None:
    sender = Sender(1, 2)
    [first] = sender.elapse(0)
    sender.beats.on_request_failed(first.attempt, sender.now)
    [second] = sender.elapse(AGAIN_S)
    assert (first.voter, second.voter) == (None, 2)
    sender.beats.on_request_failed(first.attempt, sender.now)
    assert not sender.elapse(AGAIN_S), "what an older one met is no news"


def test_an_answer_to_an_older_attempt_counts_but_not_one_to_the_last_round() -> None:
    sender = Sender(1, 2)
    [first] = sender.elapse(0)
    [second] = sender.elapse(PATIENCE_S)
    sender.beats.on_response(first.attempt, False, sender.now)
    [third] = sender.elapse(0)
    sender.beats.on_response(second.attempt, False, sender.now)
    [fourth] = sender.elapse(PATIENCE_S)
    assert fourth.attempt == third.attempt + 1, "it is still unanswered"


@pytest.fixture
def host() -> Host:
    host = Host()
    host.connect()
    host.settle()
    host.create("orders")
    host.settle()
    return host


def test_a_node_is_let_in_once_clients_can_reach_it_and_it_has_read_its_registration() -> None:
    host = Host()
    host.catch_up()
    host.register()
    host.list_actors()
    host.elapse(1)
    assert not host.beats and "no gateway listens" in host.node.readiness.not_ready_reasons()
    host.connect()
    assert host.node.readiness.not_ready_reasons() == ["the controller has not let this node in yet"]
    host.settle()
    assert host.node.readiness.ready


def test_a_node_that_was_cut_off_is_fenced_and_let_in_again(host: Host) -> None:
    host.cut = True
    host.elapse(2)
    host.settle()
    assert host.node.readiness.not_ready_reasons() == ["the controller has not let this node in yet"]
    host.cut = False
    host.elapse(1)
    host.settle()
    assert host.node.readiness.ready and LEADER in host.processes


def test_a_node_whose_registration_is_replaced_registers_again(host: Host) -> None:
    epoch = host.node.state.broker_epoch
    other = m.RegisterNode(node=1, incarnation="other", directory_id="d", host="h", port=1, features=SUPPORTED)
    host.ask(other)
    host.elapse(0.2)
    assert host.registering
    host.settle()
    assert host.node.state.broker_epoch is not None and epoch is not None and host.node.state.broker_epoch > epoch
    assert host.node.readiness.ready


def test_a_single_node_is_drained_at_once(host: Host) -> None:
    host.step(DrainAsked(request=5, timeout_s=10))
    assert host.drained == [5]


def test_a_draining_node_goes_when_it_leads_nothing_any_more(host: Host) -> None:
    host.join(2)
    host.create("pair", 2, [1, 2])
    host.settle()
    host.step(DrainAsked(request=5, timeout_s=10))
    assert not host.drained
    for _ in range(8):
        host.elapse(0.1)
        host.settle()
    assert host.controller.image.shutting_down == {1}
    host.elapse(0.3)
    host.settle()
    assert host.drained == [5]
    pair = host.controller.image.topic("pair")
    assert pair is not None and {partition.leader for partition in pair.partitions.values()} == {2}
    assert not any(actor.startswith("replica/") for actor in host.processes), "nobody counts on them any more"


def test_a_drain_ends_in_time_though_no_controller_answers(host: Host) -> None:
    host.join(2)
    host.settle()
    host.cut = True
    host.step(DrainAsked(request=5, timeout_s=3))
    host.elapse(2.9)
    assert not host.drained
    host.elapse(0.2)
    assert host.drained == [5]


# Pings


def suspect(host: Host, actor: str) -> int:
    incarnation = host.processes[actor].incarnation
    host.step(m.Suspect(actor=actor, incarnation=incarnation))
    return incarnation


def kills(host: Host) -> list[str]:
    return [message.actor for message in host.to_supervisor if isinstance(message, Stop) and message.force]


def test_a_suspect_that_answers_lives(host: Host) -> None:
    suspect(host, LEADER)
    assert [ping.actor for ping in host.pings] == [LEADER]
    host.elapse(2)
    assert not kills(host)


def test_a_suspect_that_does_not_answer_is_killed_and_started_again(host: Host) -> None:
    host.hung.add(LEADER)
    suspect(host, LEADER)
    host.elapse(SUSPECT_S - 0.01)
    assert not kills(host)
    host.elapse(0.02)
    assert kills(host) == [LEADER]
    host.hung.clear()
    host.settle()
    assert host.processes[LEADER].epoch == 1 and host.node.readiness.ready


def test_every_process_is_pinged_now_and_then_and_no_actor_in_it(host: Host) -> None:
    workers = {f"worker/1.{number}" for number in range(300)}
    for worker in sorted(workers):
        host.run_fixed(worker, 9)
    host.elapse(10)
    host.pings.clear()
    began = host.now
    for _ in range(200):
        host.elapse(0.1)
        assert len(host.pings) <= (host.now - began) * 40 + 10, "spread evenly"
    assert {ping.actor for ping in host.pings} == workers


def test_a_process_that_hangs_unsuspected_is_found(host: Host) -> None:
    host.run_fixed("worker/1.1", 9)
    host.hung.add("worker/1.1")
    host.elapse(25)
    assert "worker/1.1" in kills(host)


def test_gateways_and_the_controller_are_pinged_too(host: Host) -> None:
    host.run_fixed("gateway/1", 9)
    host.hung.add("gateway/1")
    host.step(m.Suspect(actor="gateway/1", incarnation=9))
    host.elapse(SUSPECT_S + 0.01)
    assert kills(host) == ["gateway/1"]
    host.step(m.ActorExited(actor="gateway/1", incarnation=9))
    host.elapse(30)
    assert kills(host) == ["gateway/1"], "its successor is the Supervisor's business"


def test_who_does_not_run_yet_is_not_pinged(host: Host) -> None:
    host.create("slow")
    host.catch_up()
    host.supervise()
    host.greet("partition/slow-0")
    host.hung.add("partition/slow-0")
    suspect(host, "partition/slow-0")
    host.elapse(60)
    assert "partition/slow-0" not in {ping.actor for ping in host.pings} and not kills(host)


@pytest.mark.parametrize("stalls_s", [[5.0], [0.25, 0.26]], ids=["once for long", "twice, and never much"])
def test_a_node_that_did_not_run_reads_the_answer_before_it_judges(host: Host, stalls_s: list[float]) -> None:
    """In the first stall the ping is still unsent, and in the second its answer is unread. The process sleeps."""
    host.hung.add(LEADER)
    host.activity = lambda: ("S", 0)
    incarnation = suspect(host, LEADER)
    for stall_s in stalls_s:
        host.now += stall_s
        host.elapse(0)
    assert LEADER not in kills(host)
    host.hung.clear()
    host.answer(SendPing(actor=LEADER, incarnation=incarnation))
    host.elapse(ROUTINE_S)
    assert not kills(host)


@pytest.mark.parametrize(
    ("states", "share", "seconds"),
    [
        ("R", 1.0, AT_WORK_S),
        ("SR", 0.05, 20 * AT_WORK_S),
        ("SD", 0.5, 2 * AT_WORK_S),
        ("S", 0.1, AT_WORK_S),
        ("T", 0.0, 0),
    ],
    ids=["spins", "starved", "works between syncs", "only its neighbours work", "stopped"],
)
def test_a_silent_actor_is_killed_once_its_process_has_had_the_time(
    host: Host, states: str, share: float, seconds: float
) -> None:
    host.hung.add(LEADER)
    began = host.now
    host.activity = lambda: (states, round(100 * share * (host.now - began)))
    suspect(host, LEADER)
    while not kills(host) and host.now < began + seconds + 2:
        host.elapse(LOOK_S)
    assert seconds <= host.now - began < seconds + 1
    [kill] = [message for message in host.to_supervisor if isinstance(message, Stop)]
    assert kill.reason.startswith("no sign of life for")


def test_a_silent_actor_whose_process_waits_for_the_disk_is_not_killed(host: Host) -> None:
    host.hung.add(LEADER)
    host.activity = lambda: ("SD", 0)
    suspect(host, LEADER)
    for _ in range(round(10 * AT_WORK_S / LOOK_S)):
        host.elapse(LOOK_S)
    assert not kills(host)
    host.activity = lambda: ("SS", 0)
    for _ in range(5):
        host.elapse(LOOK_S)
    assert kills(host) == [LEADER]


def test_one_that_will_not_die_is_reported(host: Host) -> None:
    host.join(2)
    topic_id = host.create("pair", 1, [1, 2])
    host.settle()
    host.hung.add("partition/pair-0")
    suspect(host, "partition/pair-0")
    host.elapse(2 * SUSPECT_S + 0.1)
    assert kills(host) == ["partition/pair-0"] * 2
    [asked] = host.to_controller
    assert isinstance(asked, m.ReplicasDown) and asked.replicas[0].topic_id == topic_id
    host.answer_grant()
    state = host.controller.image.partition(topic_id, 0)
    assert state is not None and state.leader == 2


def test_a_drained_request_is_answered_once() -> None:
    sender = Sender()
    sender.beats.begin_controlled_shutdown(3, 1.0, sender.now)
    [beat] = sender.elapse(0)
    assert beat.message.stopping
    sender.answer(may_stop=True)
    sender.elapse(2)
    assert [effect.request for effect in sender.effects if isinstance(effect, Drained)] == [3]


def test_the_gateway_of_this_world_is_no_actor_that_runs(host: Host) -> None:
    host.step(m.Suspect(actor=GATEWAY.actor, incarnation=GATEWAY.incarnation))
    assert not host.pings
