"""A node's events, their log lines, and the metrics that are made of its processes' answers."""

from __future__ import annotations

import asyncio
import logging
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from logeion.actors import messages as m
from logeion.actors.lanes.lane import LaneError
from logeion.actors.messages.exit_codes import EXIT_LOST
from logeion.actors.metadata.image import ConfigChanged, MetadataImage, TopicCreated
from logeion.actors.node.monitor.events import event_log
from logeion.actors.node.monitor.events.chronicle import KEPT, Chronicle
from logeion.actors.node.monitor.figures.measured import Totals, event_metrics, partition_log_metrics
from logeion.actors.node.monitor.peers import Peers
from logeion.admin_api.shapes import Event
from logeion.console.metrics import render_in_chunks
from tests.harness.metadata_records import partition_record

STATE = partition_record("t", 0, [1, 2])


def image() -> MetadataImage:
    return MetadataImage().build_from_snapshot([TopicCreated(topic_id="t", name="orders"), STATE])


def quiet() -> Chronicle:
    return Chronicle(1, lambda: 0, lambda event: None)


def test_every_node_knows_a_failover_and_only_the_new_leader_logs_it() -> None:
    logged: list[Event] = []
    for node in (2, 3):
        chronicle = Chronicle(node, lambda: 0, logged.append)
        chronicle.on_metadata_record(image(), replace(STATE, leader=2, leader_epoch=1, isr=[2]))
        texts = [event.text for event in chronicle.list_events(m.ListEvents())]
        assert texts == ["node 2 leads orders-0 in epoch 1", "node 1 has left the ISR of orders-0"]
        assert chronicle.list_events(m.ListEvents(), own=True) == []
    assert [event.node for event in logged] == [2, 2]


@pytest.mark.parametrize(("stopping", "levels"), [({1, 2}, {"info"}), (set(), {"error", "warning"})])
def test_a_lost_leader_is_an_error_unless_its_stop_was_planned(stopping: set[int], levels: set[str]) -> None:
    chronicle, known = quiet(), image()
    known.shutting_down = stopping
    chronicle.on_metadata_record(known, replace(STATE, leader=-1, isr=[]))
    assert {event.level for event in chronicle.list_events(m.ListEvents())} == levels


def test_a_replica_that_was_moved_away_is_no_warning() -> None:
    chronicle = quiet()
    chronicle.on_metadata_record(image(), replace(STATE, replicas=[1, 3], isr=[1, 3]))
    assert {event.level for event in chronicle.list_events(m.ListEvents())} == {"info"}


def test_a_storm_keeps_its_cause_and_no_event_has_a_settings_value() -> None:
    chronicle = quiet()
    chronicle.on_metadata_record(image(), ConfigChanged(resource="broker", name="1", key="a.key", value="a secret"))
    for number in range(2 * KEPT):
        chronicle.on_actor_exited(m.ActorExited(actor=f"replica/orders-{number}", incarnation=1, status=70), 0)
    first, *rest = chronicle.list_events(m.ListEvents(limit=10 * KEPT))
    assert first.kind == "config.changed" and "a secret" not in repr(first) and len(rest) == KEPT


@pytest.mark.anyio
async def test_a_node_whose_answer_is_late_is_named() -> None:
    system = Mock(loop=asyncio.get_running_loop(), dial=lambda path: asyncio.Future())
    with closing(Peers(system, 1, Path(), alone=True, image=Mock())) as peers, pytest.raises(LaneError, match="node 1"):
        await peers.request(1, "node", m.Ping(), m.Pong, 0.001)


def test_a_gap_lasts_from_the_first_failure_until_the_actor_runs() -> None:
    chronicle = quiet()
    for incarnation, now in ((1, 10.0), (1, 10.0), (2, 10.5)):
        chronicle.on_actor_exited(m.ActorExited(actor="partition/orders-0", incarnation=incarnation, status=-9), now)
    chronicle.on_actor_running("partition/orders-0", 10.75)
    # A leader that comes back after another node has led has no gap here.
    chronicle.on_actor_exited(m.ActorExited(actor="partition/orders-0", incarnation=3, status=-9), 20.0)
    chronicle.on_metadata_record(image(), replace(STATE, leader=2, leader_epoch=1))
    chronicle.on_actor_running("partition/orders-0", 50.0)
    assert {
        'logeion_actor_failures_total{kind="partition"} 3',
        'logeion_actor_gap_seconds_bucket{kind="partition",le="0.5"} 0',
        'logeion_actor_gap_seconds_bucket{kind="partition",le="1.0"} 1',
        'logeion_actor_gap_seconds_sum{kind="partition"} 0.75',
    } <= set("".join(render_in_chunks(event_metrics(chronicle))).splitlines())


def test_a_total_grows_over_a_missed_answer_and_a_restart() -> None:
    totals = Totals()
    answers = ({"worker/1": 5}, {}, {"worker/1": 6}, {"worker/1": 2})
    assert [totals.accumulate_counters(answer, whole=bool(answer))["worker"] for answer in answers] == [5, 5, 6, 8]


def test_only_a_transaction_that_is_idle_for_too_long_hangs() -> None:
    logs = [
        m.LogEnds("t", number, 0, 9, 1, held, idle) for number, (held, idle) in enumerate([(0, 0), (2, 9), (2, 11)])
    ]
    assert "partitionswithlatetransactionscount 1\n" in "".join(
        render_in_chunks(partition_log_metrics({"t": "orders"}, logs, late_ms=10))
    )


def test_a_burst_of_events_is_logged_later_and_in_order(caplog: pytest.LogCaptureFixture) -> None:
    async def run() -> None:
        log = event_log.EventLog(asyncio.get_running_loop())
        for number in range(150):
            log.write(Event(1000, 1, "info", "partition.leader", f"{number} %s", {}))
        assert len(caplog.records) < 150
        while len(caplog.records) < 150:
            await asyncio.sleep(0.01)

    with caplog.at_level(logging.INFO, event_log.log.name):
        asyncio.run(run())
    assert caplog.messages == [f"{number} %s" for number in range(150)] and caplog.records[-1].created == 1


def test_lines_keep_their_order_and_are_written_before_the_end(caplog: pytest.LogCaptureFixture) -> None:
    kinds = ["actor.ended", "node.fenced", "partition.leader"]
    with caplog.at_level(logging.INFO, event_log.log.name), closing(asyncio.new_event_loop()) as loop:
        log = event_log.EventLog(loop)
        for kind in kinds:
            log.write(Event(1000, 1, "info", kind, kind, {}))
        assert caplog.messages == kinds[:2]
        log.close()
        assert caplog.messages == kinds


def test_an_actor_that_ends_by_order_or_with_its_leader_has_not_failed() -> None:
    chronicle = quiet()
    chronicle.on_actor_exited(m.ActorExited(actor="replica/orders-0", incarnation=1, status=-9), 0, wanted=True)
    chronicle.on_actor_exited(m.ActorExited(actor="coordinator/billing", incarnation=2, status=EXIT_LOST), 0)
    assert chronicle.counts == {"actor.ended": 2} and not chronicle.failures
