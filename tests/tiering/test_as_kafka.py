"""Offsets and refusals are those of a tiering Apache Kafka. `make tiering-peer` records Kafka's answers again."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from tests.harness.cluster import running_cluster
from tests.harness.polling import until
from tests.harness.wire_client import WITHIN_S
from tests.tiering.peer import RECORD, TOPICS, Answers, change, fill, offsets, refusals

pytestmark = pytest.mark.second_tier

KAFKA = json.loads(RECORD.read_text())
# Kafka looks for the largest timestamp only in the local tier. These are Logeion's answers, by the log start.
LARGEST = dict.fromkeys((0, 15, 20), "offset 29, time 9009, epoch 0") | {35: "offset 49, time 5009, epoch 0"}


@pytest.fixture(scope="module")
def bootstrap(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    environment = {"LOGEION_TIERING__URL": tmp_path_factory.mktemp("store").as_uri()}
    with running_cluster(tmp_path_factory.mktemp("node"), 1, environment=environment) as node:
        yield node.bootstrap


def expected(kafkas: Answers) -> Answers:
    """Kafka's answers, with the differences that the manual names."""
    answers = dict(kafkas)
    for topic in TOPICS:
        start, local_start, uploaded = (
            int(kafkas[f"{topic}: list {which}"].split()[1].rstrip(",")) for which in (-2, -4, -5)
        )
        if start < local_start:
            answers[f"{topic}: list -3"] = LARGEST[start]
        if uploaded < start:
            # Kafka goes on naming the last uploaded offset after its deletion.
            answers[f"{topic}: list -5"] = "offset -1, time -1, epoch -1"
    return answers


def await_answers(bootstrap: str, wanted: Answers) -> None:
    def differences() -> list[str]:
        found = offsets(bootstrap)
        return [f"{asked}: {found[asked]}; expected {told}" for asked, told in wanted.items() if found[asked] != told]

    until(lambda: not differences(), WITHIN_S, lambda: "\n".join(differences()), pause_s=0.2)


def test_offsets_and_fetches_are_answered_as_by_kafka(bootstrap: str) -> None:
    fill(bootstrap)
    await_answers(bootstrap, expected(KAFKA["filled"]))
    change(bootstrap)
    await_answers(bootstrap, expected(KAFKA["changed"]))


def test_settings_are_refused_as_by_kafka(bootstrap: str) -> None:
    assert refusals(bootstrap) == KAFKA["refusals"]
