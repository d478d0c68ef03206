"""An idle replicated partition has no open file, no timer and no traffic, and still does what falls due."""

from __future__ import annotations

from typing import Any

import pytest

from logeion.actors import messages as m
from logeion.actors.storage import upkeep
from tests.sim.stage import Stage
from tests.sim.world.world import TOPIC

pytestmark = pytest.mark.second_tier


def pass_time(stage: Stage, seconds: float) -> None:
    until = stage.engine.time + seconds
    stage.wait(lambda: stage.engine.time >= until, limit=seconds + 1)


def at_rest(monkeypatch: pytest.MonkeyPatch, configs: dict[str, str]) -> tuple[Stage, list[Any]]:
    """Three replicas with three records, whose logs rest."""
    monkeypatch.setattr(upkeep, "RETENTION_CHECK_S", 1.0)
    stage = Stage(rest_s=0.1, wait_ms=500)
    stage.send(stage.producer(), 3)
    changes = [m.ConfigChange(key=key, operation="set", value=value) for key, value in configs.items()]
    stage.faults.ask_controller(m.AlterConfigs(resource="topic", name=TOPIC, changes=changes))
    replicas: list[Any] = [stage.leader(), *map(stage.follower, stage.followers())]
    pass_time(stage, 1.0)
    assert all(replica.log.is_suspended for replica in replicas)
    return stage, replicas


@pytest.mark.parametrize("policy", ["delete", "compact"])
def test_idle_replicas_say_nothing_set_no_timer_and_stay_at_rest(monkeypatch: pytest.MonkeyPatch, policy: str) -> None:
    stage, replicas = at_rest(monkeypatch, {"cleanup.policy": policy})
    signs: list[object] = []
    for replica in replicas:
        replica.says = replica.log.lock.on_wake = lambda *what: signs.append(what)
    pass_time(stage, 8.0)
    assert signs == [] and len(stage.isr) == 3
    for service in (replica.shell.serving for replica in replicas):
        assert [service._alarm._timer, service.upkeep._alarm._timer, service.upkeep.compaction._timer] == [None] * 3


def test_a_record_wakes_all_replicas(monkeypatch: pytest.MonkeyPatch) -> None:
    stage, replicas = at_rest(monkeypatch, {})
    stage.send(stage.producer())
    assert [(replica.alive, replica.log.synced_end_offset) for replica in replicas] == [(True, 4)] * 3
    assert all(replica.shell.serving.upkeep._alarm._timer is not None for replica in replicas)


def test_retention_reaches_logs_at_rest(monkeypatch: pytest.MonkeyPatch) -> None:
    stage, replicas = at_rest(monkeypatch, {"retention.ms": "4000"})
    assert replicas[0].log.start_offset == 0
    stage.judge.trimming(replicas[0].host, stage.truth, 3, 3)
    stage.wait(lambda: all(replica.log.start_offset == 3 and replica.log.is_suspended for replica in replicas))
