"""What a worker reports of its load."""

from pathlib import Path
from types import SimpleNamespace

from msgspec.structs import replace

from logeion.actors.messages import WorkerBusy
from logeion.actors.rules.offsets_topic import OFFSETS_TOPIC
from logeion.actors.tree import load_meter
from logeion.log.steps import finish
from tests.actors.specs import follower_spec, leader_spec


class Resident:
    def __init__(self, kind, topic):
        spec = leader_spec(Path()) if kind == "partition" else follower_spec(Path())
        self.spec = replace(spec, actor=f"{kind}/{topic}-0", topic=topic)
        self.loop = SimpleNamespace(scope=SimpleNamespace(worked_s=0.0, worked_before_s=0.0))


def test_a_worker_that_stays_busy_names_the_shares_of_the_leaders_that_may_move(monkeypatch):
    clock, timers, told = SimpleNamespace(now=0.0, cpu=0.0), [], []
    monkeypatch.setattr(load_meter, "time", SimpleNamespace(process_time=lambda: clock.cpu))
    loop = SimpleNamespace(time=lambda: clock.now, call_later=lambda *timer: timers.append(timer))
    residents = [Resident("partition", "a"), Resident("replica", "b"), Resident("partition", OFFSETS_TOPIC)]
    load_meter.LoadMeter(loop, {resident.spec.actor: resident for resident in residents}, told.append, finish)

    def period(load, *worked):
        delay, measure, *arguments = timers.pop()
        clock.now += delay
        clock.cpu += delay * load
        for resident, seconds in zip(residents, worked, strict=True):
            resident.loop.scope.worked_s += seconds
        measure(*arguments)

    period(1.0, 1, 0, 0)
    period(0.0, 0, 0, 0)
    period(1.0, 1, 0, 0)
    assert told == []
    period(0.5, 0.25, 0.125, 0.125)
    assert told == [WorkerBusy(load=0.5, leaders={"partition/a-0": 0.25})]
