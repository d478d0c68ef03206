"""The node's memory for the console's charts."""

from __future__ import annotations

import asyncio
import time
from types import SimpleNamespace
from typing import Any

import pytest

from logeion.actors import messages as m
from logeion.actors.metadata.image import MetadataImage
from logeion.actors.metadata.security import Acl, AclChanged
from logeion.actors.node.monitor import history as module
from logeion.actors.node.monitor.figures.history_sampler import read_traffic
from logeion.actors.node.monitor.history import KEPT_MS, History, Reading, Subject, pause_after
from logeion.actors.node.monitor.routes.history_api import HistoryApi
from logeion.actors.node.monitor.routes.user_rights import UserRights
from logeion.actors.runtime.cluster.permissions import DESCRIBE, GROUP, TOPIC
from logeion.actors.settings.sections import AclsSection
from logeion.admin_api.access import Caller
from logeion.console.routes import Call, HttpError
from logeion.wire.acls import PatternType, Permission

BILLING: Subject = ("group", "billing")


def sample(history: History, at_s: float, readings: dict[Subject, Reading]) -> None:
    history.begin_sample(round(at_s * 1000))
    for subject, reading in readings.items():
        history.add(subject, reading)
    for subject in list(history.series):
        history.age(subject)


def test_counters_become_rates_with_gaps_for_a_reset_a_new_partition_and_a_silent_node() -> None:
    history = History()
    readings = [(5, 100, 95, "a"), (25, 130, 105, "a"), (120, 150, 30, "a"), (9, 9000, 8991, "b"), None]
    for number, figures in enumerate([*readings, (0, 9030, 9030, "b")], 1):
        sample(history, 10 * number, {BILLING: Reading(figures[:1], figures[1:3], figures[3])} if figures else {})
    assert history.read(BILLING) == {
        "at_ms": [10_000, 20_000, 30_000, 40_000, 50_000, 60_000],
        "lag": [5, 25, 120, 9, None, 0],
        "arrived": [None, 3, 2, None, None, 1.5],
        "committed": [None, 1, None, None, None, 1.95],
    }
    assert history.latest(BILLING, "arrived") == 1.5


def test_an_hour_is_kept_and_an_idle_subject_needs_two_points() -> None:
    history, idle, gone = History(), ("topic", "idle"), ("topic", "gone")
    for number in range(1, 500):
        readings = {BILLING: Reading([number], [0, 0]), idle: Reading(counters=[7])}
        sample(history, 15 * number, readings | ({gone: Reading(counters=[7])} if number < 200 else {}))
    assert history.read(BILLING)["lag"] == list(range(259, 500))
    assert history.read(idle) == {"at_ms": [499 * 15_000 - KEPT_MS, 499 * 15_000], "written": [0, 0]}
    assert gone not in history.series
    sample(history, 60, {idle: Reading(counters=[7])})
    assert history.read(idle) == {"at_ms": [60_000], "written": [None]}, "the clock has gone back"


@pytest.mark.parametrize("subjects", [1, 1_000, 7_000, 20_000, 1_000_000])
def test_an_hour_of_any_number_of_busy_subjects_has_a_bounded_number_of_points(subjects: int) -> None:
    assert min(subjects, module.SERIES_MAX) * KEPT_MS / 1000 / pause_after(subjects) <= 240_000


def test_groups_that_are_gone_make_room_for_new_ones(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "SERIES_MAX", 10)
    history = History()
    for number in range(1, 30):
        throwaway = {("group", f"{number}-{each}"): Reading([1], [0, 0]) for each in range(4)}
        sample(history, 15 * number, {BILLING: Reading([number], [0, 0]), **throwaway})
        assert len(history.series) <= 10
    assert len(history.read(BILLING)["lag"]) == 29 and ("group", "29-0") in history.series


def test_a_node_that_returns_adds_no_spike_to_the_traffic() -> None:
    history = History()
    for number, counts in enumerate([(100, None), (200, None), (300, 9000), (400, 9050)], 1):
        nodes = {
            node: count and m.LogsDescribed(logs=[], traffic={"": m.Traffic(records_in=count)})
            for node, count in enumerate(counts)
        }
        sample(history, 10 * number, {("cluster", ""): read_traffic(nodes)})
    assert history.read(("cluster", ""))["records_in"] == [None, 10, None, 15]


def test_a_user_gets_no_figures_that_count_a_hidden_topic_also_after_the_group_has_left_it() -> None:
    image, history = MetadataImage(), History()
    for kind, name in ((GROUP, "billing"), (TOPIC, "orders")):
        image.apply(AclChanged(acl=Acl(kind, PatternType.LITERAL, name, "User:ada", "*", DESCRIBE, Permission.ALLOW)))
    config: Any = SimpleNamespace(acls=AclsSection(enabled=True))
    monitor: Any = SimpleNamespace(history=history, image=image)
    (route,) = HistoryApi(monitor, UserRights(config, monitor, time.monotonic)).routes

    def ask(kind: str, name: str = "") -> Any:
        return asyncio.run(route.answer(Call({"kind": kind, "name": name}, caller=Caller(user="ada", host="::1"))))

    sample(history, 15, {BILLING: Reading([900], [0, 0], topics=["orders", "salaries"])})
    sample(history, 30, {BILLING: Reading([4], [0, 0], topics=["orders"])})
    assert ask(*BILLING) == {"at_ms": [], "lag": [], "arrived": [], "committed": [], "hidden": True}
    sample(history, 3630, {BILLING: Reading([5], [0, 0], topics=["orders"])})
    assert ask(*BILLING)["lag"] == [4, 5]
    for subject in (("cluster",), ("mirror", "standby"), ("topic", "salaries"), ("group", "hr"), ("queue", "hr")):
        with pytest.raises(HttpError, match="lacks the DESCRIBE permission"):
            ask(*subject)
