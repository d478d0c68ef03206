"""After ``promote`` the applications go on, and until then the cluster's health tells whether they could."""

from __future__ import annotations

import contextlib
import re
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx
import pytest

import logeion
from logeion import Acl, TopicPartition
from logeion.testing import Broker, broker
from logeion.wire.apis import FindCoordinatorRequest
from tests.harness.broker import reader_headers
from tests.harness.command import run_logeion
from tests.harness.in_process import run, values
from tests.harness.polling import until
from tests.harness.wire_client import ask
from tests.mirror.harness import WITHIN_S, await_copy
from tests.mirror.test_sync import GUARDED

pytestmark = pytest.mark.second_tier


@pytest.fixture(scope="module")
def nodes() -> Iterator[tuple[Broker, Broker]]:
    with broker(GUARDED) as old, broker(GUARDED | {"limits.partitions": "30"}) as new:
        yield old, new


class Move:
    """A topic of ten records at the source. Its mirror, group and queue have its name."""

    def __init__(self, old: Broker, new: Broker, there: logeion.Client, here: logeion.Client) -> None:
        self.old, self.new, self.there, self.here = old, new, there, here
        self.name = old.topic()
        self.first = TopicPartition(self.name, 0)
        for number in range(10):
            old.produce(self.name, str(number))

    def mirror(self, command: str, *arguments: object, code: int = 0) -> str:
        return run("mirror", command, self.name, *arguments, "-b", self.new.bootstrap, code=code)

    def begin(self, *more: str) -> str:
        said = self.mirror("create", "--from", self.old.bootstrap, self.name, *more)
        await_copy(self.old.bootstrap, self.new.bootstrap, [self.name])
        return said

    def offset(self) -> int | None:
        return self.here.admin.group_offsets(self.name).get(self.first)


@pytest.fixture
def move(nodes: tuple[Broker, Broker]) -> Iterator[Move]:
    with logeion.connect(nodes[0].bootstrap) as there, logeion.connect(nodes[1].bootstrap) as here:
        yield Move(*nodes, there, here)
        for mirror in here.admin.mirrors():
            here.admin.delete_mirror(mirror.definition.name)


def test_the_steps_of_the_manual_move_a_topic_and_its_group() -> None:
    steps = (Path(__file__).parents[2] / "docs/operate/mirrors.md").read_text().split("\n## ")[1]
    with broker() as old, broker() as new, logeion.connect(old.bootstrap) as there:
        first = TopicPartition(old.topic(), 0)
        old.produce(first.topic, "old")
        there.admin.commit_group_offsets("billing", {first: 1})
        for line in re.findall(r"^logeion (mirror .*)", steps, re.MULTILINE):
            run(*line.replace("--from kafka", f"--from {old.bootstrap}").split(), "-b", new.bootstrap)
        new.produce(first.topic, "new")
        assert values(new.bootstrap, first.topic) == [b"old", b"new"]
        with logeion.connect(new.bootstrap) as here:
            assert (here.admin.group_offsets("billing"), here.admin.mirrors()) == ({first: 1}, [])


def test_a_group_without_its_offsets_prevents_the_promotion_and_force_lists_it(move: Move) -> None:
    move.there.admin.commit_group_offsets(move.name, {move.first: 3})
    member = move.here.consume(move.new.topic(), group_id=move.name)
    until(lambda: member.poll(timeout=0.05) or member.assignment, WITHIN_S)
    move.begin()
    problem = f"the group {move.name} has no offset in {move.name}-0 here, but 3 at the source"
    assert problem in move.mirror("promote", code=1)
    until(lambda: f"repeat work after a promotion ({move.name})" in move.mirror("describe"), WITHIN_S)
    assert problem in move.mirror("promote", "--force")


def test_a_plain_commit_here_outlasts_the_mirror_that_saw_it(move: Move) -> None:
    move.there.admin.commit_group_offsets(move.name, {move.first: 5})
    move.begin()
    until(lambda: move.offset() == 5, WITHIN_S)
    move.there.admin.commit_group_offsets(move.name, {move.first: 3})
    until(lambda: move.offset() == 3, WITHIN_S)
    move.here.admin.commit_group_offsets(move.name, {move.first: 8})
    move.mirror("delete")
    move.begin()
    assert "not moved back" in move.mirror("promote")
    assert move.offset() == 8


@pytest.mark.release
def test_a_group_that_still_commits_at_the_source_prevents_the_promotion(move: Move) -> None:
    move.begin()
    done, settings = threading.Event(), {"enable_auto_commit": False, "auto_offset_reset": "earliest"}

    def consume() -> None:
        with contextlib.closing(move.there.consume(move.name, group_id=move.name, **settings)) as member:
            for _ in range(9):
                until(lambda: member.poll(timeout=0.05), WITHIN_S)
                member.commit()
                if done.wait(3):
                    return

    with ThreadPoolExecutor() as threads:
        consumer = threads.submit(consume)
        try:
            until(lambda: consumer.done() or move.offset() is not None, WITHIN_S)
            assert f"groups still commit at the source ({move.name})" in move.mirror("promote", code=1)
        finally:
            done.set()
            consumer.result()
    move.mirror("promote")


def test_a_queue_goes_on_with_its_unfinished_jobs_and_its_settings(move: Move) -> None:
    with contextlib.closing(move.there.queue(move.name, group=move.name)) as queue:
        move.there.admin.alter_queue(move.name, set_values={"share.delivery.count.limit": "7"})
        for _ in range(3):
            until(lambda: queue.poll(1), WITHIN_S).accept().result()
        move.begin()
        assert "has workers at the source" in move.mirror("promote", code=1)
    move.mirror("promote")
    assert {(each.name, each.value) for each in move.here.admin.queue_configs(move.name)} >= {
        ("share.delivery.count.limit", "7")
    }
    assert move.here.admin.queue_backlog(move.name)[move.first].lag == 7
    with contextlib.closing(move.here.queue(move.name, group=move.name)) as queue:
        assert until(lambda: queue.poll(1), WITHIN_S).offset == 3


def test_a_narrower_mirror_leaves_the_other_copies_to_a_later_one(move: Move) -> None:
    other = move.old.topic()
    move.old.produce(other, "a")
    move.begin(other)
    await_copy(move.old.bootstrap, move.new.bootstrap, [other])
    move.mirror("delete")
    assert f"selects them ({other})" in move.begin()
    said = move.mirror("promote")
    assert (f"selects them ({other})" in said, "write to 1 topic" in said) == (True, True)
    with pytest.raises(logeion.errors.PolicyViolationError):
        move.new.produce(other, "b")
    move.mirror("delete")
    move.mirror("create", "--from", move.old.bootstrap, other)
    move.mirror("promote")
    move.new.produce(other, "b")


def test_a_right_that_is_revoked_during_a_pause_is_deleted_and_named(move: Move) -> None:
    write, mirror = Acl("shop", "write", "topic", move.name), Acl("ANONYMOUS", "all", "topic", move.name)
    move.there.admin.create_acls([write, mirror])
    move.begin("--acls")
    until(lambda: write in move.here.admin.acls(), WITHIN_S)
    move.mirror("pause")
    move.there.admin.delete_acls([write])
    move.mirror("resume")
    assert f"(User:shop write topic {move.name})" in move.mirror("promote")
    assert write not in move.here.admin.acls()


def test_health_shows_a_stopped_mirror(move: Move) -> None:
    at = "-b", move.new.bootstrap
    move.begin()
    assert run("cluster", "health", "--wait", 60, *at).startswith("healthy")
    move.there.admin.delete_topic(move.name)
    move.old.produce(move.old.topic(name=move.name), "new")
    until(lambda: f"{move.name} stopped" in " ".join(run("mirror", "ls", *at).split()), WITHIN_S)
    for command, words in ((("mirror", "describe", move.name), "is stopped"), (("cluster", "health"), "(recreated)")):
        done = run_logeion(*command, *at)
        assert (done.returncode, words in done.stdout) == (10, True)
    node = move.new.details["nodes"][0]
    with httpx.Client(base_url=node["console"], headers=reader_headers(node), timeout=WITHIN_S) as http:
        overview = until(lambda: (found := http.get("/api/overview").json())["mirror_problems"] and found, WITHIN_S)
    assert overview["healthy"] is False and "(recreated)" in overview["mirror_problems"][0]


def test_health_shows_a_directory_that_was_set_aside(move: Move) -> None:
    (kept := Path(move.here.admin.broker_configs(1, ["logeion.node.data_dir"])[0].value) / "orders-0.cut").mkdir()
    said = run("cluster", "health", "--wait", 60, "-b", move.new.bootstrap)
    kept.rmdir()
    assert "warning: node 1 has set aside records in orders-0.cut" in said


def test_the_plan_adds_up_the_partitions_and_names_a_shorter_retention(move: Move) -> None:
    topics = [move.old.topic(15, configs={"retention.bytes": "100"}) for _ in range(2)]
    said = move.mirror("create", "--from", move.old.bootstrap, *topics, "--dry-run", code=1)
    assert "the copies need 30 more partitions" in said
    assert "the source's retention.bytes replaces this cluster's default, -1" in said


def test_a_group_that_fails_at_the_limit_of_partitions_is_told_so() -> None:
    with broker({"limits.partitions": "1"}) as node:
        node.topic()
        find = FindCoordinatorRequest(key="billing")
        until(lambda: "limits.partitions = 1" in (ask(node.bootstrap, 10, 3, find).error_message or ""), WITHIN_S)


def test_single_commits_for_many_groups_do_not_wait_for_idle_coordinators() -> None:
    with broker({"groups.coordinators_max": "12", "groups.idle_exit_ms": "3600000"}) as node:
        first = TopicPartition(node.topic(), 0)
        with logeion.connect(node.bootstrap) as client:
            for number in range(24):
                client.admin.commit_group_offsets(f"group-{number}", {first: 0})
            assert len(client.admin.groups()) == 24
