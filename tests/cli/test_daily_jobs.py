"""Several topics, trims, headers and settings, against a real cluster."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Iterator
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

import logeion
from logeion.client.admin.groups import GroupListing, Groups
from tests.cli import test_usage
from tests.harness.broker import running_broker
from tests.harness.in_process import records, values
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier

Run = Callable[..., str]


@pytest.fixture(scope="module")
def bootstrap(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with running_broker(tmp_path_factory.mktemp("daily"), "-n", "2") as broker:
        yield broker.bootstrap


@pytest.fixture
def run(bootstrap: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Run:
    """Stdout of a command that succeeds, or stderr of one that ends with ``code``."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("sys.stdin", None)

    def command(line: str, code: int = 0) -> str:
        ended, out, err = test_usage.run(*line.split(), "-b", bootstrap, capsys=capsys)
        assert ended == code, out + err
        return err if code else out

    return command


def test_several_topics_are_created_although_one_is_refused(run: Run) -> None:
    assert run("topic create a b -p 2") == "created a with 2 partitions\ncreated b with 2 partitions\n"
    assert "exists" in run("topic create a c", code=1)
    assert [topic["topic"] for topic in json.loads(run("topic create d e -o json"))] == ["d", "e"]
    assert json.loads(run("topic create f -o json"))["topic"] == "f"
    assert {topic["topic"] for topic in json.loads(run("topic ls -o json"))} >= set("abcdef")


def test_a_trim_deletes_what_it_has_shown_and_nothing_unasked(run: Run, bootstrap: str) -> None:
    def left() -> list[bytes]:
        return [b"".join(values(bootstrap, "old", partition)) for partition in (0, 1)]

    lines = [{"value": n, "partition": partition, "timestamp": 1000 * n} for partition in (0, 1) for n in range(5)]
    Path("lines").write_text("\n".join(map(json.dumps, lines)))
    run("topic create old -p 2 -c retention.ms=-1")
    run("produce old --input json lines")
    assert "add --yes" in run("topic trim old --all", code=2)
    assert "ends at offset 5, before 50" in run("topic trim old --before-offset 50 --yes", code=1)
    assert "no partition 2" in run("topic trim old:2 --all --yes", code=3)
    assert json.loads(run("topic trim old:1 --before-offset 2 --dry-run -o json")) == {
        "done": False,
        "partitions": [{"topic": "old", "partition": 1, "start": 0, "new_start": 2, "end": 5}],
        "freed_bytes": 0,
        "groups": [],
        "all_groups": True,
    }
    assert left() == [b"01234", b"01234"]
    assert "trimmed 1 partition" in run("topic trim old:1 --before-offset 4 --yes") and left() == [b"01234", b"4"]
    assert "trimmed 1 partition" in run("topic trim old --before-time 1500 --yes") and left() == [b"234", b"4"]
    assert "trimmed 2 partitions" in run("topic trim old --all --yes") and left() == [b"", b""]


def test_a_trim_names_its_bytes_and_the_groups_that_lose_records(run: Run, bootstrap: str) -> None:
    def measure_size() -> int:
        return next(int(row["size_bytes"]) for row in json.loads(run("topic ls -o json")) if row["topic"] == "bulky")

    def read_groups() -> object:
        return json.loads(run("topic trim bulky --before-offset 3 --dry-run -o json"))["groups"]

    run("topic create bulky -p 1 -c segment.bytes=1500000")
    where = logeion.TopicPartition("bulky", 0)
    with logeion.connect(bootstrap) as client, client.producer(compression_type="none") as producer:
        for _ in range(4):
            producer.send("bulky", bytes(600_000)).result(30)
        client.admin.commit_group_offsets("behind", {where: 1})
        client.admin.commit_group_offsets("ahead", {where: 3})
        client.admin.reset_queue("jobs", {where: 2})
        with client.consume("bulky", group="fresh", auto_offset_reset="earliest", enable_auto_commit=False) as fresh:
            assert fresh.poll(60)
            losses = [("fresh", 3), ("behind", 2), ("jobs", 1)]
            assert read_groups() == [{"group": group, "unread": unread} for group, unread in losses]
    asked = run("topic trim bulky --before-offset 3", code=2)
    assert "frees 1.2 MB" in asked and "'behind' loses 2 unread offsets" in asked
    for place in ("--before-offset 3", "--all"):
        before = measure_size()
        freed = json.loads(run(f"topic trim bulky {place} --yes -o json"))["freed_bytes"]
        assert before - measure_size() == freed > 1_200_000


def test_idle_groups_do_not_hide_a_group_in_use(run: Run, bootstrap: str, monkeypatch: pytest.MonkeyPatch) -> None:
    Path("lines").write_text("a\nb\n")
    run("topic create aged -p 1")
    run("produce aged lines")
    groups = [GroupListing(name, "classic", "Empty", "", name == "idle") for name in ("idle", "used")]
    with logeion.connect(bootstrap) as client:
        for offset, listed in enumerate(groups):
            client.admin.commit_group_offsets(listed.group, {logeion.TopicPartition("aged", 0): offset})
    monkeypatch.setattr(Groups, "groups", AsyncMock(return_value=groups))
    monkeypatch.setattr("logeion.cli.admin.trim.NAMED_MAX", 1)
    asked = run("topic trim aged --all", code=2)
    assert "'used' loses 1 unread offset" in asked and "1 more group " in asked


def test_an_unattended_trim_does_not_wait_for_silent_groups(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    Path("lines").write_text("a\n")
    run("topic create urgent -p 1")
    run("produce urgent lines -k key")
    monkeypatch.setattr("logeion.client.admin.trims.PREDICT_S", 0.2)
    monkeypatch.setattr(Groups, "groups", lambda self: asyncio.Event().wait())
    answer = json.loads(run("topic trim urgent --all --yes --timeout 86400 -o json"))
    assert answer["done"] and not answer["all_groups"]


def test_a_running_group_forgets_only_a_topic_that_it_does_not_read(run: Run, bootstrap: str) -> None:
    run("topic create former current -p 2")
    offsets = {logeion.TopicPartition(topic, index): 0 for topic in ("former", "current") for index in (0, 1)}
    with logeion.connect(bootstrap) as client:
        client.admin.commit_group_offsets("moved", offsets)
        with client.consume("current", group="moved") as member:
            until(lambda: member.assignment, 60)
            assert "add --yes" in run("group delete-offsets moved -t former", code=2)
            assert "stop the consumers" in run("group delete-offsets moved -t current -y", code=1)
            assert client.admin.group_offsets("moved") == offsets
            assert len(json.loads(run("group delete-offsets moved -t former:1 -y -o json"))["partitions"]) == 1
            assert "deleted 1 committed offset " in run("group delete-offsets moved -t former -y")
        assert list(client.admin.group_offsets("moved")) == [("current", 0), ("current", 1)]
    assert "no committed offset" in run("group delete-offsets moved -t former -y", code=3)
    assert "moved" in run("group delete-offsets movd -t former -y", code=3)


def test_a_compacted_topic_is_not_trimmed(run: Run) -> None:
    Path("lines").write_text("a\n")
    run("topic create kept -c cleanup.policy=compact")
    run("produce kept lines -k key")
    assert "shows cleanup.policy" in run("topic trim kept --all --yes", code=1)


def test_each_record_gets_the_headers(run: Run, bootstrap: str) -> None:
    Path("lines").write_text("a\nb\n")
    run("produce marked lines -H sum=1+1=2 -H empty= -H none")
    headers = [("sum", b"1+1=2"), ("empty", b""), ("none", None)]
    assert [record.headers for record in records(bootstrap, "marked")] == [headers, headers]


def test_settings_change_for_all_nodes_for_one_node_and_for_a_group(run: Run) -> None:
    def shown(line: str, name: str = "max.connections") -> tuple[str | None, str]:
        [row] = [row for row in json.loads(run(f"{line} -o json")) if row["name"] == name]
        return row["value"], row["source"]

    assert shown("cluster config --node 1 --set max.connections=700") == ("700", "broker (dynamic)")
    assert shown("cluster config") == (None, "see --node 1")
    assert shown("cluster config --set max.connections=900") == ("900", "brokers (dynamic)")
    until(lambda: shown("cluster config --node 2") == ("900", "brokers (dynamic)"), 30)
    assert shown("cluster config --node 1 --unset max.connections")[0] == "900"
    assert shown("cluster config --unset max.connections")[0] == "10000"
    assert shown("cluster config --node 2", "node.id")[0] == "2"
    assert shown("cluster config --node 2 --loggers --set root=WARN", "root") == ("WARN", "logger")
    assert shown("cluster config --node 1 --loggers", "root")[0] == "INFO"
    assert "`logeion cluster config -b" in run("cluster config --set max.connections=none", code=1)
    assert "no such setting" in run("cluster config --unset max.conections", code=2)
    assert "node 7 does not run" in run("cluster config --node 7", code=3)
    name = "consumer.session.timeout.ms"
    assert shown(f"group config billing --set {name}=50000", name) == ("50000", "group")
    assert "share." not in run("group config billing")
