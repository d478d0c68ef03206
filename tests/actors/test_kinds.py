"""A new kind of actor is one module and one row of the table: those that the architecture shows."""

from __future__ import annotations

import itertools
import os
import re
import urllib.request
from pathlib import Path

import pytest

from logeion.actors import messages as m
from logeion.actors.kinds import KINDS, ActorId, format_restart_table
from logeion.actors.lanes.blocking_lane import BlockingLane
from logeion.actors.settings.log_levels import LOGGERS
from tests.harness.broker import ANSWER_S, running_broker, until
from tests.interop.settings import LOGGER, SET, Admin

ARCHITECTURE = (Path(__file__).parents[2] / "ARCHITECTURE.md").read_text()
MODULE, KIND = re.findall(r"```python\n(.*?)```", ARCHITECTURE, re.DOTALL)
# Python imports ``sitecustomize`` first of all, so the node finds the row as if it stood in the table.
ROW = """
from logeion import builds; builds.load()
from logeion.actors.kinds import *

KINDS["clock"] = {kind}
"""


@pytest.mark.second_tier
@pytest.mark.parametrize(
    ("placement", "actor", "title"),
    [("EACH_NODE, VITAL", "clock/1", "] clock"), ("BESIDE_LEADER, BY_NODE, 'orders'", "clock/orders-0", "] worker")],
    ids=["a process of its own", "beside a leader"],
)
def test_a_new_kind_is_listed_logged_restarted_and_counted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, placement: str, actor: str, title: str
) -> None:
    (tmp_path / "clock").mkdir()
    (tmp_path / "clock/actor.py").write_text(MODULE)
    (tmp_path / "sitecustomize.py").write_text(ROW.format(kind=KIND.replace("EACH_NODE, VITAL", placement)))
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setenv("LOGEION_NODE__WORKERS", "1")
    with running_broker(tmp_path / "node") as broker:

        def metrics() -> list[str]:
            with urllib.request.urlopen(f"http://{broker.admin}/metrics", timeout=ANSWER_S) as answer:
                return answer.read().decode().splitlines()

        admin = Admin(broker.bootstrap)
        assert admin.create("orders") == 0
        pid = broker.process_of(actor)
        assert broker.actors()[actor]["kind"] == "clock" and title in broker.processes()[pid]

        with BlockingLane(broker.data / "run/clock.sock", "test") as lane:
            question = m.FindOffset(epoch=0, timestamp=-1)
            until(lambda: lane.request(question, itertools.repeat(ANSWER_S)).offset > 2, ANSWER_S, "the clock ticks")
            assert lane.request(m.Done(), itertools.repeat(ANSWER_S)).reason == f"{actor} does not answer Done"

        assert f"{actor} ticks" not in broker.log.read_text()
        assert admin.alter(LOGGER, "1", ("clock", SET, "DEBUG")) == 0
        until(lambda: f"{actor} ticks" in broker.log.read_text(), ANSWER_S, "the new logger logs more")

        assert 'logeion_actor_failures_total{kind="clock"} 0' in metrics()
        broker.kill(actor)
        assert broker.process_of(actor) != pid
        counted = {
            'logeion_actor_failures_total{kind="clock"} 1',
            'logeion_actor_gap_seconds_count{kind="clock"} 1',
            f'logeion_actor_restarts_total{{actor="{actor}"}} 1',
        }
        until(lambda: counted <= set(metrics()), ANSWER_S, "the failure and the restart are counted")
        assert broker.stop() == 0


def test_the_loggers_keep_their_names_which_the_metadata_log_stores() -> None:
    parts = [
        "controller",
        "coordinator",
        "gateway",
        "mirror",
        "node",
        "partition",
        "queues",
        "registry",
        "replica",
        "supervisor",
        "tiering",
        "transactions",
        "tree.worker",
    ]
    assert set(LOGGERS) == {"root", *(f"logeion.actors.{part}" for part in parts)}


def test_the_manual_shows_the_restart_rule_of_every_kind() -> None:
    table = format_restart_table()
    assert table in ARCHITECTURE, table
    assert all(f"`{kind}`" in table for kind in KINDS)


@pytest.mark.parametrize(
    ("text", "parts"),
    [
        ("worker/1.2", ActorId("worker", number="1.2")),
        ("partition/my-orders-10", ActorId("partition", "my-orders-10")),
        ("coordinator/queue/a-0/b", ActorId("coordinator", group="queue/a-0/b")),
        ("coordinator/", ActorId("coordinator", group="")),
        ("queue/jobs-0/mail/eu-1", ActorId("queue", "jobs-0", "mail/eu-1")),
        ("nonsense", ActorId("nonsense")),
    ],
)
def test_an_id_keeps_its_text(text: str, parts: ActorId) -> None:
    assert ActorId.parse(text) == parts and str(parts) == text
