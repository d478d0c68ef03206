"""``logeion mirror`` between two nodes with registries."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

import logeion
from logeion.client.admin import mirrors
from logeion.testing import Broker, broker
from tests.harness.command import run_logeion
from tests.harness.in_process import records, run
from tests.harness.polling import until
from tests.harness.registry import Rest, settled
from tests.mirror.harness import WITHIN_S, await_copy

pytestmark = pytest.mark.second_tier


@pytest.fixture(scope="module")
def old() -> Iterator[Broker]:
    with broker({"registry.port": "0", "acls.enabled": "true", "acls.allow_if_no_acl": "true"}) as node:
        Rest(node.registry_url()).register("first", '"int"')
        yield node


@pytest.fixture(scope="module")
def new() -> Iterator[Broker]:
    with broker({"registry.port": "0"}) as node:
        yield node


def mirror(node: Broker, *arguments: object, code: int = 0) -> str:
    return run("mirror", *arguments, "-b", node.bootstrap, code=code)


def test_a_dry_run_says_what_is_copied_and_what_is_not(old: Broker, new: Broker) -> None:
    topic = old.topic(2, configs={"retention.ms": "-1", "unclean.leader.election.enable": "true"})
    old.produce(topic, "a")
    with logeion.connect(old.bootstrap) as client:
        client.admin.commit_group_offsets("billing", {logeion.TopicPartition(topic, 0): 0})
        client.admin.set_user("ada", "a password")
        client.admin.set_quota({"producer_byte_rate": 1e6}, user="ada")
        client.admin.create_acls([logeion.Acl("ada", "read", "group", "hers")])
    said = " ".join(mirror(new, "create", "dry", "--from", old.bootstrap, f"{topic},later-*", "--dry-run").split())
    for part in (
        f"{topic} 2 1 retention.ms=-1 groups: billing",
        "no topic matches 'later-*'",
        "unclean.leader.election.enable=true is not copied",
        "add the topic _schemas",
        "only with --acls",
        "create them here (ada)",
        "quotas are not copied",
        "would create the mirror dry: 1 topic, 1 group",
    ):
        assert part in said
    assert "dry" not in mirror(new, "ls")
    assert topic not in run("topic", "ls", "-b", new.bootstrap)


def test_a_dry_run_names_the_acls_that_reach_beyond_the_copies(old: Broker, new: Broker) -> None:
    topic = old.topic(name="wide-1")
    acls = [logeion.Acl("*", "all", "topic", "wide-", prefixed=True), logeion.Acl("*", "all", "topic", topic)]
    with logeion.connect(old.bootstrap) as client:
        client.admin.create_acls(acls)
    said = mirror(new, "create", "wide", "--from", old.bootstrap, topic, "--acls", "--dry-run", code=1)
    assert "topic wide-*)" in said


@pytest.mark.release
def test_a_promotion_is_reported_though_the_leaders_do_not_confirm_it_in_time(
    old: Broker, new: Broker, monkeypatch: pytest.MonkeyPatch
) -> None:
    topic = old.topic()
    old.produce(topic, "a")
    mirror(new, "create", "late", "--from", old.bootstrap, topic)
    await_copy(old.bootstrap, new.bootstrap, [topic])
    monkeypatch.setattr(mirrors, "LEADERS_S", 0)
    said = mirror(new, "promote", "late")
    assert "not every leader has confirmed" in said
    assert "clients can write to 1 topic" in said
    assert "0 topics" not in mirror(new, "promote", "late")


def test_a_mirror_that_cannot_work_is_refused_with_its_cause(old: Broker, new: Broker) -> None:
    filled, free, closed, hidden = (old.topic() for _ in range(4))
    new.produce(new.topic(name=filled), "ours")
    with logeion.connect(old.bootstrap) as client:
        client.admin.create_acls(
            [logeion.Acl("ANONYMOUS", "describe", "topic", closed), logeion.Acl("ada", "read", "topic", hidden)]
        )
    for arguments, code, cause in (
        ([old.bootstrap, filled, free], 1, f"{filled} cannot be copied: it has records here"),
        ([old.bootstrap, "nothing"], 3, f"the source {old.bootstrap}: there is no topic nothing"),
        ([old.bootstrap, closed], 6, f"Read permission on the topics {closed}, and the DescribeConfigs permission"),
        ([old.bootstrap, hidden], 6, f"Describe permission on the topics {hidden}"),
        ([old.bootstrap, free, "--acls"], 1, "no authorizer"),
        ([new.bootstrap], 1, "this cluster itself"),
        (["no-such-profile"], 2, "HOST:PORT or a profile"),
    ):
        assert cause in mirror(new, "create", "refused", "--from", *arguments, code=code)
    assert "refused" not in mirror(new, "ls")
    assert free not in run("topic", "ls", "-b", new.bootstrap)


def test_a_mirror_is_changed_deleted_taken_up_again_and_forced(old: Broker, new: Broker, tmp_path: Path) -> None:
    topic, profile = old.topic(), tmp_path / "old.properties"
    profile.write_text(f"bootstrap.servers={old.bootstrap}\n")
    old.produce(topic, "a")
    create = ("create", "life", "--from", profile, topic)
    assert "created the mirror life: 1 topic" in mirror(new, *create, "--throttle", "5MB/s")
    assert "exists already" in mirror(new, *create, code=1)
    until(lambda: f"{topic} 0 copying 1 1 0" in " ".join(mirror(new, "describe", "life").split()), WITHIN_S)
    assert "belongs to the mirror life" in mirror(new, "create", "second", "--from", profile, topic, code=1)
    mirror(new, "pause", "life")
    assert f"life is paused: {topic} from {old.bootstrap}, at most 5.0 MB/s" in mirror(new, "describe", "life")
    assert "this cluster itself" in mirror(new, "alter", "life", "--from", new.bootstrap, code=1)
    mirror(new, "alter", "life", "--from", old.bootstrap, "--throttle", "off")
    mirror(new, "resume", "life")
    described = json.loads(mirror(new, "describe", "life", "-o", "json"))
    assert (described["state"], described["definition"]["bytes_per_second"]) == ("running", 0)
    assert "still read-only: 1 topic" in mirror(new, "delete", "life")
    assert "try:" not in mirror(new, "describe", "life", code=3)
    refusal = run_logeion("produce", topic, "-b", new.bootstrap, given="x\n").stderr
    assert "promote" in refusal
    assert "cluster nodes" not in refusal, refusal

    with logeion.connect(old.bootstrap) as client:
        producer = client.producer(transactional_id="open")
        with producer.transaction():
            producer.send(topic, b"b").result()
            mirror(new, *create)
            await_copy(old.bootstrap, new.bootstrap, [topic])
            assert "aborted these open transactions" in mirror(new, "promote", "life", "--force")
    new.produce(topic, "c")
    assert {"name": "life", "state": "promoted", "source": old.bootstrap, "topics": []} in json.loads(
        mirror(new, "ls", "-o", "json")
    )


def test_schemas_keep_their_ids_and_the_registry_writes_only_after_the_promotion(old: Broker, new: Broker) -> None:
    there, here = Rest(old.registry_url()), Rest(new.registry_url())
    mirror(new, "create", "schemas", "--from", old.bootstrap, "_schemas")
    second = there.register("second", '"long"')
    # Another registry leaves only a tombstone of its highest id.
    key = json.dumps({"keytype": "SCHEMA", "subject": "gone", "version": 1, "magic": 1})
    old.produce("_schemas", json.dumps({"subject": "gone", "version": 1, "id": 42, "schema": '"float"'}), key)
    old.produce("_schemas", None, key)
    until(lambda: here.get("/subjects") == ["first", "second"], WITHIN_S)
    assert here.register("second", '"long"') == second
    refusal = settled(lambda: here.ask("POST", "/subjects/third/versions", {"schema": '"string"'}))
    assert (refusal.code, "mirror promote schemas" in refusal.body["message"]) == (42205, True)

    await_copy(old.bootstrap, new.bootstrap, ["_schemas"])
    assert "promoted schemas" in mirror(new, "promote", "schemas")
    until(lambda: b"highest.id" in records(new.bootstrap, "_schemas")[-1].key, WITHIN_S)
    assert here.register("third", '"string"')["id"] == 43
