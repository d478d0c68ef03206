"""``logeion group`` against a real broker, as a shell runs it."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import logeion as logeion_client
from logeion.cli.admin import lag
from logeion.client.admin.places import offsets_for_timestamp
from logeion.client.net.cluster import Cluster
from tests.cli.commands import as_json, logeion
from tests.cli.terminals import at_terminal
from tests.harness.broker import running_broker
from tests.harness.members.driver import PATIENCE_S, MemberProcess
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier


@pytest.fixture(scope="module")
def bootstrap(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with running_broker(tmp_path_factory.mktemp("cli")) as broker:
        yield broker.bootstrap


def topic_with(bootstrap: str, name: str, records: int) -> None:
    logeion(bootstrap, "topic", "create", name, "-p", "1")
    logeion(bootstrap, "produce", name, given="".join(f"{number}\n" for number in range(records)))


def test_a_group_is_listed_described_watched_reset_and_deleted(bootstrap: str, tmp_path: Path) -> None:
    topic_with(bootstrap, "orders", 10)
    options = {"bootstrap": bootstrap, "group": "billing", "topics": ["orders"]}
    member = MemberProcess.python("confluent", tmp_path / "member.err", **options)
    try:
        until(lambda: len(member.records) == 10, PATIENCE_S, member.story())
        member.commit()
        (listed,) = as_json(bootstrap, "group", "ls")
        expected = {"group": "billing", "kind": "classic", "state": "Stable", "protocol_type": "consumer"}
        assert listed.items() >= (expected | {"activity": "caught_up", "at_risk": False}).items()
        described = as_json(bootstrap, "group", "describe", "billing")
        assert (described["state"], described["members"], described["lag"]) == ("Stable", 1, 0)
        assert described["partitions"][0]["committed"] == 10 and described["partitions"][0]["host"] == "/127.0.0.1"
        (who,) = as_json(bootstrap, "group", "members", "billing")
        assert who["partitions"] == [["orders", 0]] and who["member"] == described["partitions"][0]["member"]
        refused = logeion(bootstrap, "group", "reset", "billing", "--to-earliest", "--yes")
        assert refused.returncode == 1 and "has 1 members" in refused.stderr and "try: " in refused.stderr
        assert logeion(bootstrap, "group", "delete", "billing", "--yes").returncode == 1
        member.close()
    finally:
        member.end()
    logeion(bootstrap, "produce", "orders", given="more\n")
    assert as_json(bootstrap, "group", "lag", "billing")[0]["lag"] == 1
    until(lambda: as_json(bootstrap, "group", "describe", "billing")["state"] == "Empty", 10, "an empty group")

    def target(*how: str) -> int:
        return int(as_json(bootstrap, "group", "reset", "billing", *how)["partitions"][0]["new"])

    assert [target("--to-earliest"), target("--to-latest"), target("--to-offset", "7")] == [0, 11, 7]
    assert [target("--shift-by", "-3"), target("--shift-by", "99"), target("--to-time", "2000-01-01")] == [7, 11, 0]
    assert as_json(bootstrap, "group", "describe", "billing")["partitions"][0]["committed"] == 10, "only shown"
    assert logeion(bootstrap, "group", "reset", "billing", "--shift-by", "-3", "--yes").returncode == 0
    assert as_json(bootstrap, "group", "describe", "billing")["partitions"][0]["committed"] == 7
    gone = logeion(bootstrap, "group", "delete", "billing", "--yes")
    assert (gone.returncode, gone.stdout) == (0, "deleted billing\n")
    assert as_json(bootstrap, "group", "ls") == []
    assert logeion(bootstrap, "group", "delete", "billing", "--yes").returncode == 3
    assert logeion(bootstrap, "group", "describe", "billing").returncode == 3
    assert logeion(bootstrap, "group", "lag", "billing").returncode == 3


def test_a_reset_can_give_a_group_its_first_positions(bootstrap: str) -> None:
    topic_with(bootstrap, "fresh", 5)
    assert logeion(bootstrap, "group", "reset", "new", "-t", "fresh", "--to-offset", "3", "--yes").returncode == 0
    (row,) = as_json(bootstrap, "group", "describe", "new")["partitions"]
    assert (row["committed"], row["end"], row["lag"]) == (3, 5, 2)


def test_one_way_to_reset_at_a_time(bootstrap: str) -> None:
    assert logeion(bootstrap, "group", "reset", "g", "--to-latest", "--to-earliest").returncode == 2
    assert logeion(bootstrap, "group", "reset", "g").returncode == 2
    assert logeion(bootstrap, "group", "reset", "g", "--to-time", "soon").returncode == 2


def test_the_lag_is_what_a_group_has_before_it(bootstrap: str) -> None:
    """Ten of a hundred records are left."""
    topic_with(bootstrap, "shortened", 100)
    with logeion_client.connect(bootstrap) as client:
        client.admin.delete_records("shortened", 0, 90)
        with client.consume("shortened", group="no-position", enable_auto_commit=False) as records:
            until(lambda: records.poll(0.1) is None and records.assignment, 30, "the assignment")
            (row,) = as_json(bootstrap, "group", "describe", "no-position")["partitions"]
            assert (row["committed"], row["start"], row["end"], row["lag"]) == (None, 90, 100, 10)
            assert as_json(bootstrap, "group", "lag", "no-position")[0]["lag"] == 10
    logeion(bootstrap, "group", "reset", "positioned", "-t", "shortened", "--to-latest", "--yes")
    assert {row["group"]: row["lag"] for row in as_json(bootstrap, "group", "lag")}["positioned"] == 0


@pytest.mark.parametrize("command", [["describe"], ["members"], ["lag"], ["reset", "--to-latest"], ["delete", "--yes"]])
def test_a_mistyped_group_is_refused_and_the_nearest_named(bootstrap: str, command: list[str]) -> None:
    topic_with(bootstrap, "paid", 1)
    logeion(bootstrap, "group", "reset", "invoices", "-t", "paid", "--to-earliest", "--yes")
    done = logeion(bootstrap, "group", command[0], "invocies", *command[1:])
    assert done.returncode == 3
    assert done.stderr.startswith("error: there is no group 'invocies'; did you mean 'invoices'?\ntry: ")


def test_a_reset_of_a_partition_that_is_not_there_is_refused(bootstrap: str) -> None:
    topic_with(bootstrap, "single", 1)
    refused = logeion(bootstrap, "group", "reset", "stale", "-t", "single:7", "--to-earliest", "--timeout", "3600")
    assert refused.returncode == 3 and "has 1 partition, but no partition 7" in refused.stderr


def test_a_reset_at_a_terminal_asks(bootstrap: str) -> None:
    topic_with(bootstrap, "asked", 3)
    for answer, committed in (("n", None), ("y", 0)):
        with at_terminal("group", "reset", "asking", "-t", "asked", "--to-earliest", "-b", bootstrap) as session:
            session.sees("Move these positions?")
            session.type(answer + "\n")
            assert session.ends() == 0
        done = logeion(bootstrap, "group", "describe", "asking", "-o", "json")
        found = json.loads(done.stdout)["partitions"][0]["committed"] if done.returncode == 0 else None
        assert found == committed


def test_the_lag_of_many_groups_takes_few_requests_and_equals_that_of_each(
    bootstrap: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    names, place = [f"many-{number:02}" for number in range(20)], logeion_client.TopicPartition
    asked: list[int] = []
    call = Cluster.call

    def count_call(cluster: Cluster, api_key: int, *arguments: Any, **named: Any) -> Any:
        asked.append(api_key)
        return call(cluster, api_key, *arguments, **named)

    async def compare() -> None:
        async with logeion_client.aio.connect(bootstrap) as client:
            cluster = client.cluster
            async with client.producer() as producer:
                for number, name in enumerate(names):
                    await client.admin.create_topic(name, partitions=2)
                    await producer.send(name, b"", partition=0)
                    await client.admin.commit_group_offsets(name, {place(name, 0): number % 2, place(names[0], 1): 0})
            async with client.consume(names[1], group="many-members", enable_auto_commit=False) as member:
                await anext(aiter(member))
                monkeypatch.setattr(Cluster, "call", count_call)
                every = {info.group: (info, rows) for info, rows in await lag.fetch_all_groups_lag(cluster)}
                assert len(asked) < len(names)
                for name in (*names, "many-members"):
                    assert every[name] == await lag.fetch_group_lag(cluster, name)
            assert [sum(row.lag or 0 for row in every[name][1]) for name in names] == [1, 0] * 10
            some = [place(names[0], 0), place(names[0], 7), place(names[1], 0), place("no-such-topic", 0)]
            assert await offsets_for_timestamp(cluster, some, -1) == {some[0]: 1, some[2]: 1}

    asyncio.run(compare())
