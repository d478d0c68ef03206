"""Bugs that other replicated logs have had, as scenarios: who is in sync, who leads, who may ack."""

from __future__ import annotations

from logeion.actors import messages as m
from logeion.actors.controller.isr import alter_isr
from logeion.actors.partition.effects import ProposeIsr
from logeion.actors.replica.machine import Dial
from logeion.wire.errors import (
    FencedLeaderEpochError,
    IneligibleReplicaError,
    InvalidUpdateVersionError,
    NotEnoughReplicasError,
)
from tests.harness.error_codes import Code
from tests.sim.stage import Stage
from tests.sim.world.nodes import NodeProcess


def proposal(stage: Stage, isr: list[int], **changes: object) -> m.AlterPartition:
    """What the leader would send for this ISR, with the epochs as they are."""
    newest, image = stage.truth.newest, stage.controller().image
    assert newest is not None
    fields: dict[str, object] = {
        "topic_id": stage.key[0],
        "partition": stage.key[1],
        "leader_epoch": newest.leader_epoch,
        "partition_epoch": newest.partition_epoch,
        "isr": isr,
        "isr_epochs": [image.brokers[node].broker_epoch for node in isr],
        "node": newest.leader,
        "broker_epoch": image.brokers[newest.leader].broker_epoch,
    }
    return m.AlterPartition(**{**fields, **changes})  # type: ignore[arg-type]


def refused(stage: Stage, request: m.AlterPartition) -> int:
    """The code of the controller's refusal; it must have decided nothing."""
    decision = stage.controller().handle(request, 1e9)
    assert decision.records == [] and isinstance(decision.reply, m.Refused), decision
    return decision.reply.code


def test_waiters_are_answered_when_a_shrink_lets_the_watermark_move() -> None:
    """KAFKA-13091, KAFKA-13254."""
    stage = Stage()
    producer = stage.producer()
    stage.send(producer)
    hung = stage.followers()[0]
    stage.follower(hung).freeze()
    began = stage.engine.time
    stage.give(producer, 3)
    stage.wait(lambda: not producer.waiting)
    assert hung not in stage.isr
    assert stage.engine.time - began < stage.settings.lag_time_max_s + 0.5
    stage.calm()


def test_a_fenced_or_stopping_replica_is_not_taken_back() -> None:
    """KAFKA-13916, KIP-841."""
    stage = Stage()
    gone = stage.followers()[0]
    everybody = stage.isr
    stage.down(gone)
    stage.wait(lambda: gone in stage.judge.image.fenced and gone not in stage.isr)
    assert refused(stage, proposal(stage, everybody)) == IneligibleReplicaError.code
    stage.hosts[gone].start()
    stage.settle()
    node = stage.hosts[gone].processes["node"]
    assert isinstance(node, NodeProcess)
    node.drain(30.0)
    stage.wait(lambda: gone in stage.judge.image.shutting_down and gone not in stage.isr)
    assert refused(stage, proposal(stage, everybody)) == IneligibleReplicaError.code
    leader = stage.leader()
    stage.pause(1.0)
    assert gone not in leader.machine.progress.isr.maximal
    stage.down(gone)
    stage.calm()


def test_a_replica_with_an_empty_disk_is_not_taken_back_by_a_late_proposal() -> None:
    """KAFKA-14139, KAFKA-14617, KIP-903."""
    stage = Stage(nodes=4, voters=1, assigned=[2, 3, 4])
    producer = stage.producer()
    stage.send(producer, 3)
    emptied = stage.followers()[0]
    late = proposal(stage, stage.isr)
    host = stage.wipe(emptied)
    stage.wait(lambda: emptied not in stage.isr)
    before = stage.judge.image.brokers[emptied].broker_epoch
    # It registers, but does not get its log back before the late proposal comes.
    leads = stage.leader().host
    stage.network.block([(leads, emptied), (emptied, leads)])
    host.start()
    stage.wait(
        lambda: (
            stage.judge.image.brokers[emptied].broker_epoch > before and stage.judge.image.is_eligible_for_isr(emptied)
        )
    )
    assert emptied not in stage.isr and emptied in late.isr
    again = proposal(stage, late.isr, isr_epochs=late.isr_epochs)
    assert refused(stage, again) == IneligibleReplicaError.code
    # The same with the epoch of its new registration would be taken: the epochs are what is looked at.
    fresh = proposal(stage, late.isr)
    assert alter_isr(stage.controller().image, fresh) is not None
    stage.calm()
    log = stage.follower(emptied).log
    assert log is not None and log.end_offset == 3


def test_the_last_replica_standing_does_not_lead_after_it_lost_its_tail() -> None:
    """KIP-966: it is in no ISR and no ELR any more; a member of the ELR leads."""
    stage = Stage(flush="os", min_isr=2, nodes=4, voters=1, assigned=[2, 3, 4])
    producer = stage.producer()
    stage.send(producer, 3)
    last = stage.leader()
    for node in stage.followers():
        stage.down(node)
    stage.wait(lambda: stage.truth.newest.isr == [last.host])  # type: ignore[union-attr]
    elr = list(stage.truth.newest.elr)  # type: ignore[union-attr]
    assert elr
    stage.append(last)
    stage.down(last.host, power=True)
    stage.pause(0.5)
    stage.hosts[last.host].start()
    stage.wait(lambda: last.host not in stage.truth.newest.isr + stage.truth.newest.elr, limit=20.0)  # type: ignore[union-attr]
    for node in elr:
        stage.hosts[node].start()
    stage.wait(lambda: stage.leader_of(stage.truth) is not None, limit=20.0)
    assert stage.leader().host in elr
    stage.calm()
    assert stage.truth.end >= 3


def test_a_replica_that_shuts_down_holds_no_ack_back() -> None:
    """KAFKA-15021."""
    stage = Stage()
    producer = stage.producer()
    stage.send(producer)
    leaving = stage.followers()[0]
    node = stage.hosts[leaving].processes["node"]
    assert isinstance(node, NodeProcess)
    node.drain(30.0)
    epoch = stage.truth.newest.leader_epoch  # type: ignore[union-attr]
    stage.wait(lambda: leaving not in stage.isr, limit=2.0)
    assert stage.truth.newest.leader_epoch == epoch, "a shrink is no election"  # type: ignore[union-attr]
    stage.down(leaving)
    began = stage.engine.time
    stage.send(producer, 5)
    assert stage.engine.time - began < 0.3
    stage.calm()


def test_a_proposal_that_was_committed_but_not_answered_does_no_harm_when_it_is_repeated() -> None:
    """KAFKA-14144: its leader learns of it from the metadata log."""
    stage = Stage()
    away = stage.followers()[0]
    stage.follower(away).freeze()
    producer = stage.producer()
    stage.give(producer)
    leader = stage.leader()
    stage.wait(lambda: away not in stage.isr)
    again = proposal(stage, stage.isr, partition_epoch=stage.truth.newest.partition_epoch - 1)  # type: ignore[union-attr]
    older = proposal(stage, [leader.host], partition_epoch=again.partition_epoch)
    assert refused(stage, older) == InvalidUpdateVersionError.code
    assert refused(stage, again) == InvalidUpdateVersionError.code
    stage.wait(lambda: leader.machine.progress.isr.partition_epoch == stage.truth.newest.partition_epoch)  # type: ignore[union-attr]
    isr = leader.machine.progress.isr
    number = isr.propose(isr.committed | {away})
    isr.on_proposal_response(number, InvalidUpdateVersionError.code, leader.now)
    assert away in isr.maximal, "nobody knows: it counts until the log tells"
    slice = leader.machine.progress.slice
    newer = m.Slice(
        **{
            **{name: getattr(slice, name) for name in slice.__struct_fields__},
            "partition_epoch": slice.partition_epoch + 1,
            "applied": slice.applied + 1,
        }
    )
    isr.on_slice_changed(newer, leader.now)
    assert isr.maximal == frozenset(slice.isr)


def test_a_slice_that_says_nothing_new_interrupts_nothing() -> None:
    """KAFKA-13790: the same leader epoch starts no fetcher anew and moves no epoch start."""
    stage = Stage()
    producer = stage.producer()
    stage.send(producer, 2)
    leader, follower = stage.leader(), stage.follower(stage.followers()[0])
    start, dial = leader.machine.offsets.epoch_start, follower.machine.dial
    assert not [
        effect
        for effect in leader.machine.on_slice_changed(leader.machine.progress.slice, leader.now)
        if type(effect) is ProposeIsr
    ]
    effects = follower.machine.on_slice_changed(follower.machine.slice, follower.now)
    assert not [effect for effect in effects if isinstance(effect, Dial)]
    hung = stage.followers()[1]
    stage.follower(hung).freeze()
    stage.send(producer, 2)
    stage.wait(lambda: hung not in stage.isr)
    stage.wait(lambda: follower.machine.slice.partition_epoch > 0, "the same leader epoch, a newer partition epoch")
    assert (leader.machine.offsets.epoch_start, follower.machine.dial) == (start, dial)
    stage.calm()


def test_a_leader_that_is_cut_off_acknowledges_nothing() -> None:
    """The classic zombie: acks=1 and acks=all wait in vain, and nothing of it stays."""
    stage = Stage()
    producer = stage.producer()
    stage.send(producer, 2)
    zombie = stage.leader()
    stage.isolate(zombie.host)
    assert isinstance(stage.append(zombie, acks=1), m.Refused)
    answer = stage.append(zombie, acks=-1)
    assert isinstance(answer, m.Refused)
    stage.wait(lambda: stage.truth.newest.leader != zombie.host, limit=20.0)  # type: ignore[union-attr]
    assert zombie.alive, "it does not know yet"
    answer = stage.append(zombie, acks=-1)
    assert not isinstance(answer, m.Appended)
    stage.send(producer, 2)
    stage.calm()
    assert stage.truth.end == 4, "what the zombie took is gone"
    stale = proposal(stage, [zombie.host], leader_epoch=0, node=zombie.host)
    assert refused(stage, stale) in (FencedLeaderEpochError.code, Code.STALE_BROKER_EPOCH)


def test_a_clock_that_jumps_shrinks_nothing() -> None:
    """Lags, sessions and leases are measured by the monotonic clock."""
    stage = Stage()
    producer = stage.producer()
    stage.send(producer)
    before = stage.truth.newest
    for jump in (1_800_000, -7_200_000, 86_400_000):
        for host in stage.hosts.values():
            host.wall_shift += jump
        stage.pause(2.0)
    assert stage.truth.newest is before
    stage.calm()


def test_a_batch_that_is_there_and_comes_again_while_too_few_are_in_sync_holds_up_nothing() -> None:
    """Its producer has the ack already, so it will not send the batch once more (found by seed 2431 of its time)."""
    stage = Stage()
    leader = stage.leader()
    first, second, third = (stage.batch(7, sequence, 1) for sequence in range(3))
    assert isinstance(stage.append(leader, acks=-1, batch=first), m.Appended)
    for node in stage.followers():
        stage.follower(node).freeze()
    stage.append(leader)
    stage.wait(lambda: leader.machine.isr == {leader.host})
    late = stage.append(leader, acks=-1, batch=first)
    assert isinstance(late, m.Refused) and late.code == NotEnoughReplicasError.code
    for node in stage.followers():
        stage.follower(node).thaw()
    stage.wait(lambda: len(leader.machine.isr) == 3)
    assert isinstance(stage.append(leader, acks=-1, batch=second), m.Appended)
    # One that was new when it was refused still comes first.
    for node in stage.followers():
        stage.follower(node).freeze()
    stage.append(leader)
    stage.wait(lambda: leader.machine.isr == {leader.host})
    assert isinstance(stage.append(leader, acks=-1, batch=third), m.Refused)
    for node in stage.followers():
        stage.follower(node).thaw()
    stage.wait(lambda: len(leader.machine.isr) == 3)
    behind = stage.append(leader, acks=-1, batch=stage.batch(7, 3, 1))
    assert isinstance(behind, m.Refused) and behind.code == NotEnoughReplicasError.code
    assert isinstance(stage.append(leader, acks=-1, batch=third), m.Appended)
    stage.calm()


def test_a_duplicate_is_not_acknowledged_before_the_original_is_committed() -> None:
    stage = Stage()
    stage.follower(stage.followers()[0]).freeze()
    batch = stage.batch(7, 0, 1)
    assert isinstance(stage.append(stage.leader(), batch=batch), m.Appended)
    assert isinstance(stage.append(stage.leader(), acks=-1, batch=batch), m.Refused)
    stage.calm()


def test_what_a_follower_had_before_it_lost_its_disk_does_not_bring_it_back_into_the_isr() -> None:
    stage = Stage(nodes=4, voters=1, assigned=[2, 3, 4])
    stage.send(stage.producer(), 3)
    stage.settle()
    held = stage.delay(stage.leader(), m.LogFetched, 0.5)
    stage.wipe(4).start()
    stage.wait(lambda: held)
    stage.calm()


def test_a_follower_that_has_reached_a_new_leaders_old_watermark_does_not_join_the_isr_yet() -> None:
    """KAFKA-7128: what the old leader has committed may reach up to the start of the new epoch."""
    stage = Stage(nodes=4, voters=1, assigned=[2, 3, 4], lag_time_max_s=5.0)
    stage.send(stage.producer())
    stage.down(2)
    stage.follower(4).freeze()
    stage.wait(lambda: stage.leads(3))
    assert (stage.leader().machine.high_watermark, stage.truth.end) == (0, 1)
    held = stage.delay(stage.leader(), m.LogFetched, 0.5)
    stage.wipe(4).start()
    stage.wait(lambda: held)
    stage.pause(0.4)
    assert stage.isr == [3]
    stage.calm()
