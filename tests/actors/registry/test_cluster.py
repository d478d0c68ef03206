"""The registries of three nodes. ``tests/soak/registry_kills.py`` has the long run."""

from __future__ import annotations

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from logeion.testing import Cluster, cluster
from tests.harness.registry import Rest, record, settled

pytestmark = pytest.mark.second_tier


@pytest.fixture(scope="module")
def nodes() -> Iterator[Cluster]:
    with cluster(3, {"registry.port": "0"}) as running:
        yield running


def rests(nodes: Cluster) -> dict[int, Rest]:
    return {node: Rest(nodes.registry_url(node)) for node in nodes.nodes}


def register(rest: Rest, subject: str, schema: str) -> tuple[int, dict[str, int]]:
    answer = settled(lambda: rest.ask("POST", f"/subjects/{subject}/versions", {"schema": schema}))
    return answer.code, answer.body


def test_of_three_incompatible_schemas_that_come_at_once_one_is_taken(nodes: Cluster) -> None:
    schemas = [json.dumps(name) for name in ("int", "string", "boolean")]
    with ThreadPoolExecutor(3) as threads:
        for number in range(10):
            answers = list(threads.map(register, rests(nodes).values(), [f"race-{number}"] * 3, schemas))
            assert sorted(code for code, _ in answers) == [200, 40901, 40901]
    nodes.wait_healthy()
    assert nodes.isr("_schemas") == {1, 2, 3}


def test_a_node_that_is_cut_off_serves_what_it_has_and_never_says_not_found(nodes: Cluster) -> None:
    each = rests(nodes)
    _, old = register(each[1], "cut", record("Cut"))
    writer = nodes.leader("_schemas")
    other = writer % 3 + 1
    assert settled(lambda: each[writer].ask("GET", "/subjects/cut/versions/1")).body == old
    nodes.partition(writer)
    code, new = register(each[other], "cut", record("Cut", "a"))
    assert code == 200

    questions = [
        ("GET", f"/schemas/ids/{old['id']}"),
        ("POST", "/subjects/cut/versions", {"schema": record("Cut")}),
        ("GET", f"/schemas/ids/{new['id']}"),
        ("GET", "/subjects/cut/versions/2"),
        ("POST", "/subjects/other/versions", {"schema": record("Other")}),
        ("DELETE", "/subjects/cut/versions/2"),
    ]
    with ThreadPoolExecutor(len(questions)) as threads:
        codes = list(threads.map(lambda question: each[writer].ask(*question).code, questions))
    assert codes == [200, 200, 50004, 50004, 50004, 50004]
    nodes.heal()
    assert settled(lambda: each[writer].ask("GET", "/subjects/cut/versions/2")).body == new
