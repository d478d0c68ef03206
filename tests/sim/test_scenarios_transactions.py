"""Scenarios of transactions, under the judge of ``transaction_world``. Each ends with a reader of all records."""

from __future__ import annotations

from collections.abc import Coroutine
from contextlib import suppress
from typing import Any

from logeion.actors import messages as m
from tests.sim.faults.transactions import StepFaults
from tests.sim.stage import FAR, Stage
from tests.sim.transaction_clients import PRODUCE, Caller, Producer, Reader, Refused, _produce_code
from tests.sim.transaction_world import TransactionWorld
from tests.sim.world.cluster_judge import Truth
from tests.sim.world.disk import Killed
from tests.sim.world.world import TOPIC


class TransactionStage(Stage, TransactionWorld):
    """One node, unless the settings say otherwise."""

    def __init__(self, **settings: Any) -> None:
        alone = {"nodes": 1, "voters": 1, "replicas": 1, "min_isr": 1, "partitions": 2}
        super().__init__(gateways=1, **alone | settings)

    def boot(self) -> None:
        self.faults = StepFaults(self, until=0.0)
        super().boot()

    @property
    def truth(self) -> Truth:
        return self.partitions(TOPIC)[0]

    def coordinator(self) -> Any:
        return next(
            process for process in self.made if process.alive and process.on and process.spec.kind == "transactions"
        )

    def do(self, caller: Caller, work: Coroutine[Any, Any, Any]) -> bool:
        """Have the client do this. Returns False if it is refused."""
        done = []

        async def attempt() -> None:
            with suppress(Refused):
                done.append(await work)

        caller.begin(attempt())
        self.wait(lambda: caller.done)
        return bool(done)

    def read(self) -> None:
        """One fetch from the start, with read_committed."""
        reader = Reader(self, "reader")
        self.do(reader, reader._fetch(self.truth, 0, 10_000, []))

    def finish(self) -> None:
        self.faults.heal()
        self.last_judgement()


class Client(Producer):
    """Does only what the scenario says. ``bumps``: it has a new epoch for each transaction (KIP-890)."""

    world: TransactionStage

    def __init__(self, stage: TransactionStage, transactional_id: str = "a", *, bumps: bool = False) -> None:
        super().__init__(stage, transactional_id, transactions=0)
        self.bumps, self.timeout_ms = bumps, 3000
        stage.wait(lambda: self.done)
        assert stage.do(self, self._initialise())

    def open(self, batches: int = 1) -> None:
        """Begin a transaction, and send this number of batches in it."""
        self.transaction = self.judge.begin(self.transactional_id)
        assert self.bumps or self.world.do(self, self._add([self.world.truth]))
        for _ in range(batches):
            assert self.world.do(self, self.sending())

    def sending(self) -> Coroutine[Any, Any, Any]:
        """The request for the next batch of the transaction, which is made now and sent when it is awaited."""
        body = self._produce(self.transaction, self.world.truth)
        return self.ask(self.world.truth, PRODUCE, self._produce_version, [body], _produce_code)

    def end(self, *, commit: bool) -> None:
        assert self.world.do(self, self._end(self.transaction, commit))

    def abort(self) -> None:
        """Also wait until the marker is committed."""
        self.end(commit=False)
        self.world.wait(lambda: self.judge.idle)


def commit_while_the_coordinator_dies(*, unsent: type[m.Message]) -> None:
    stage = TransactionStage()
    client = Client(stage)
    client.open()
    coordinator = stage.coordinator()
    held = stage.delay(coordinator, unsent, FAR)
    stage.engine.after(0.2, coordinator.kill)
    client.end(commit=True)
    stage.finish()
    assert held and not coordinator.alive


def test_a_commit_whose_decision_is_lost_with_the_coordinator_is_neither_answered_nor_marked() -> None:
    commit_while_the_coordinator_dies(unsent=m.Append)


def test_a_new_coordinator_finishes_a_prepared_commit() -> None:
    commit_while_the_coordinator_dies(unsent=m.WriteMarker)


def test_a_fenced_producer_gets_no_new_epoch() -> None:
    stage = TransactionStage()
    zombie = Client(stage)
    Client(stage)
    if granted := stage.do(zombie, zombie._initialise()):
        zombie.open()
        zombie.end(commit=True)
    assert not granted


def test_a_batch_that_comes_after_the_abort_is_refused_in_both_protocols() -> None:
    stage = TransactionStage()
    for name, bumps in (("old", False), ("new", True)):
        client = Client(stage, name, bumps=bumps)
        client.open()
        late = client.sending()
        client.abort()
        assert not stage.do(client, late)
    stage.finish()


def test_a_verification_that_a_marker_has_overtaken_opens_no_transaction() -> None:
    stage = TransactionStage()
    client = Client(stage)
    client.open()
    client.abort()
    client.open(batches=0)
    held = stage.delay(stage.a_gateway(1), m.Done, 0.2)
    sending = client.loop.create_task(client.sending())
    stage.wait(lambda: held)
    client.abort()
    stage.wait(sending.done)
    refusal = sending.exception()
    stage.finish()
    assert isinstance(refusal, Refused)


def test_the_late_copy_of_a_marker_does_not_end_the_next_transaction() -> None:
    stage = TransactionStage()
    client, coordinator = Client(stage), stage.coordinator()
    client.open()
    held = stage.delay(coordinator, m.WriteMarker, 1.5)
    client.end(commit=False)
    stage.wait(lambda: held)
    coordinator.run(held[0].close)
    client.open()
    assert held[0].peer.open, "the first copy is still on its way"
    stage.wait(lambda: not held[0].peer.open)
    client.end(commit=True)
    stage.finish()


def test_a_marker_that_is_lost_with_its_leader_is_written_again_and_older_aborts_stay_listed() -> None:
    stage = TransactionStage(nodes=3, voters=3, replicas=3, min_isr=2)
    client, leader = Client(stage), stage.leader()
    client.open()
    client.abort()
    client.open()
    for node in stage.followers():
        stage.hold(leader, stage.follower(node), FAR)
    client.end(commit=True)
    stage.wait(lambda: stage.judge.replica(leader.host, stage.truth).here.end > stage.truth.end)
    stage.pause(0.2)
    stage.down(leader.host)
    stage.leader()
    stage.finish()
    assert stage.said(f"{leader.host}:replica/{stage.truth.directory} truncates")


def test_a_long_transaction_holds_readers_back_across_a_restart_and_its_abort_is_listed_segments_later() -> None:
    stage = TransactionStage(segment_bytes=1024)
    long, short = Client(stage, "long"), Client(stage, "short")
    long.open()
    short.open(batches=16)
    stage.read()
    short.end(commit=True)
    stage.leader().kill()
    stage.leader()
    stage.read()
    long.abort()
    stage.finish()


def test_a_reader_may_pass_an_abort_whose_leader_was_killed_in_the_step_that_committed_it() -> None:
    stage = TransactionStage()
    client, leader, reader = Client(stage), stage.leader(), Reader(stage, "reader")
    client.open()
    stepped = leader.stepped

    def die_at_the_marker() -> None:
        if leader.log.high_watermark == 2:
            raise Killed
        stepped()

    leader.stepped = die_at_the_marker
    reader.begin(reader._fetch(stage.truth, 0, 10_000, []))
    stage.pause(0.02)  # the fetch now waits in the Gateway
    client.abort()
    stage.wait(lambda: reader.done and not leader.alive)
    stage.finish()
