"""Single rounds of ``Sync`` between two real nodes.

The rounds run under the name of a restore, which needs no stored mirror. So no mirror process makes rounds of its own.
"""

from __future__ import annotations

import asyncio
import contextlib
import uuid
from collections.abc import Iterator
from typing import Any

import pytest
from msgspec.structs import replace

import logeion
from logeion.actors.mirror.memory import Memory
from logeion.actors.mirror.sync import Sync
from logeion.client.acls import Acl
from logeion.client.admin import mirror_reads, mirror_rules
from logeion.client.admin.admin import Admin
from logeion.client.admin.copies import copy_records, wait_for_mirror_mark
from logeion.client.consumer.group_offsets import CommittedOffset, GroupOffsets
from logeion.client.errors import ClientError
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition
from logeion.log.config import VALIDATION_CONFIGS
from logeion.testing import Broker, broker
from logeion.wire.apis import PartitionCopy
from logeion.wire.copies import MARK, RESTORE, SOURCE_ID
from logeion.wire.mirrors import MirrorDefinition, Source
from tests.harness.command import ANSWER_S
from tests.harness.in_process import run
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier

GUARDED = {"acls.enabled": "true", "acls.allow_if_no_acl": "true", "acls.super_users": "User:ANONYMOUS"}


@pytest.fixture(scope="module")
def nodes() -> Iterator[tuple[Broker, Broker]]:
    with broker(GUARDED) as source, broker(GUARDED) as target:
        run("cluster", "config", "--set", "log.retention.ms=-1", "-b", source.bootstrap)
        yield source, target


class Pair(contextlib.ExitStack):
    """Both nodes. ``name`` is the test's own topic and group."""

    def __init__(self, source: Broker, target: Broker) -> None:
        super().__init__()
        self.source, self.target, self.name = source, target, uuid.uuid4().hex
        self.memory = Memory()
        self.first = TopicPartition(self.name, 0)
        self.run = self.enter_context(asyncio.Runner()).run
        self.there, self.here = Cluster(source.bootstrap), Cluster(target.bootstrap)
        self.callback(lambda: (self.run(self.there.close()), self.run(self.here.close())))
        self.definition = MirrorDefinition(name=RESTORE, source=Source(source.bootstrap), topics=(f"{self.name}*",))

    def round(self, *, final: bool = False, **options: Any) -> Sync:
        sync = Sync(self.definition, self.there, self.here, **{"memory": self.memory} | options)
        self.run(sync.run_sync_round(final))
        return sync

    def own_settings(self, suffix: str = "") -> dict[str, str | None]:
        configs = self.run(Admin(self.here).topic_configs(self.name + suffix))
        return {config.name: config.value for config in configs if config.source == "topic"}

    def copy_to(self, end: int) -> None:
        now = self.run(wait_for_mirror_mark(self.here, RESTORE, [self.name]))[self.first]
        copy = PartitionCopy(topic_id=self.here.metadata.topic(self.name).topic_id, expected_end=now, pad_to=end)
        assert self.run(copy_records(self.here, 1, RESTORE, [copy]))[0].end == end

    def begin(self, end: int) -> None:
        self.source.topic(name=self.name)
        self.round()
        self.copy_to(end)

    def commit(self, cluster: Cluster, offset: int, epoch: int = -1) -> None:
        self.run(GroupOffsets(cluster).commit(self.name, *({self.first: value} for value in (offset, "text", epoch))))

    def committed(self) -> CommittedOffset | None:
        return self.run(GroupOffsets(self.here).fetch_offsets_with_metadata(self.name)).get(self.first)


@pytest.fixture
def pair(nodes: tuple[Broker, Broker]) -> Iterator[Pair]:
    with Pair(*nodes) as both:
        yield both


def test_topics_partitions_and_settings_follow_but_not_those_for_safety(pair: Pair) -> None:
    name, source = pair.name, Admin(pair.there)
    unsafe = {"unclean.leader.election.enable": "true", "logeion.flush": "os"}
    pair.source.topic(2, name=name, configs={"cleanup.policy": "compact"} | unsafe)
    other = pair.source.topic()
    assert pair.round().problems == []
    always = {MARK: RESTORE, SOURCE_ID: pair.run(source.topic(name)).topic_id, "retention.ms": "-1"}
    assert pair.own_settings() == always | {"cleanup.policy": "compact"}

    pair.run(source.grow_topic(name, 3))
    pair.run(source.alter_topic(name, set_values={"segment.ms": "5000"}, unset=["cleanup.policy"]))
    pair.run(Admin(pair.here).alter_topic(name, set_values={"min.insync.replicas": "2"}))
    assert pair.round().problems == []
    assert pair.own_settings() == always | {"segment.ms": "5000", "min.insync.replicas": "2"}
    topics = {topic.name: len(topic.partitions) for topic in pair.run(Admin(pair.here).topics())}
    assert (topics[name], topics.keys() & {other, mirror_reads.TRIAL_TOPIC}) == (3, set())


def test_schema_validation_is_turned_on_and_off_with_the_source(pair: Pair) -> None:
    key = "confluent.value.schema.validation"
    pair.source.topic(name=pair.name, configs={key: "true"})
    assert (pair.round().problems, pair.own_settings().get(key)) == ([], "true")
    pair.run(Admin(pair.there).alter_topic(pair.name, unset=[key]))
    assert (pair.round().problems, pair.own_settings().get(key)) == ([], None)
    assert {name: row.default for name, row in VALIDATION_CONFIGS.items()} == mirror_reads.UNLISTED


def test_a_stopped_topic_does_not_get_the_retention_of_the_source(pair: Pair) -> None:
    pair.begin(10)
    pair.run(Admin(pair.there).alter_topic(pair.name, set_values={"retention.ms": "1"}))
    sync = pair.round(stopped=lambda: [(pair.name, 0)])
    assert pair.own_settings()["retention.ms"] == "-1"
    assert "retention.ms" in sync.problems[0]


def test_only_a_retention_that_the_mirror_has_set_becomes_shorter(pair: Pair) -> None:
    def shorten(retention_ms: int) -> tuple[str | None, list[str]]:
        pair.run(Admin(pair.there).alter_topic(pair.name, set_values={"retention.ms": str(retention_ms)}))
        notes = pair.round().notes
        return pair.own_settings()["retention.ms"], notes

    pair.begin(0)
    assert shorten(9000) == ("9000", [])
    pair.run(Admin(pair.here).alter_topic(pair.name, set_values={"retention.ms": "20000"}))
    note = f"the copy has retention.ms=20000, because the source's retention.ms=8000 would delete more ({pair.name})"
    assert shorten(8000) == ("20000", [note])
    assert shorten(30000) == ("30000", [])
    pair.memory = Memory()
    assert shorten(7000)[0] == "30000"


@pytest.mark.parametrize(
    ("theirs", "kept"),
    [
        ({"retention.ms": "5"}, {}),
        ({"retention.bytes": "5"}, {"retention.bytes": "-1"}),
        ({"cleanup.policy": "compact,delete"}, {"cleanup.policy": "delete"}),
        ({"cleanup.policy": "compact"}, {"cleanup.policy": ""}),
    ],
)
def test_a_topic_that_was_created_to_keep_all_records_gets_no_limit(
    pair: Pair, theirs: dict[str, str], kept: dict[str, str]
) -> None:
    pair.target.topic(name=pair.name, configs={"retention.ms": "-1"})
    pair.source.topic(name=pair.name, configs=theirs)
    for _ in range(2):
        assert pair.round().problems == []
        own = pair.own_settings()
        assert {name: own[name] for name in mirror_rules.RETENTION if name in own} == {"retention.ms": "-1"} | kept


def test_a_deleted_topic_stays_and_gets_nothing_from_its_successor(pair: Pair) -> None:
    pair.begin(10)
    before = pair.own_settings()
    pair.run(Admin(pair.there).delete_topic(pair.name))
    assert pair.round().notes == [f"topics that the source no longer shows are kept ({pair.name})"]
    pair.source.topic(name=pair.name, configs={"retention.ms": "1"})
    pair.commit(pair.there, 5)
    (problem,) = pair.round().problems
    assert "copy of another topic" in problem
    assert (pair.own_settings(), pair.committed()) == (before, None)


def test_only_an_empty_topic_that_fits_is_taken_over(pair: Pair) -> None:
    for suffix, partitions in (("-filled", 2), ("-larger", 3), ("-smaller", 1)):
        pair.source.topic(2, name=pair.name + suffix)
        pair.target.topic(partitions, name=pair.name + suffix)
    pair.target.produce(f"{pair.name}-filled", "ours", partition=1)
    filled, larger = pair.round().problems
    assert "has records here" in filled
    assert "3 partitions here, but 2" in larger
    assert pair.own_settings("-filled") == pair.own_settings("-larger") == {}
    assert pair.own_settings("-smaller").keys() == {MARK, SOURCE_ID, "retention.ms"}


def test_a_record_that_arrives_just_before_the_mark_prevents_the_copy(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    pair.source.topic(name=pair.name)
    pair.target.topic(name=pair.name)
    all_offsets = mirror_reads.fetch_all_offsets

    async def then_produce(*arguments: Any) -> Any:
        ends = await all_offsets(*arguments)
        await asyncio.to_thread(pair.target.produce, pair.name, "ours")
        return ends

    with monkeypatch.context() as patch:
        patch.setattr(mirror_reads, "fetch_all_offsets", then_produce)
        assert "has records here" in pair.round().problems[0]
    assert f"unset its {MARK}" in pair.round().problems[0]
    assert SOURCE_ID not in pair.own_settings()


def test_an_offset_follows_without_its_epoch_and_never_beyond_the_copy(pair: Pair) -> None:
    pair.begin(4)
    pair.commit(pair.there, 7, epoch=12)
    pair.round(stopped=lambda: [(pair.name, 0)])
    assert pair.committed() is None
    pair.round()
    assert pair.committed() == CommittedOffset(4, "", -1)
    pair.copy_to(10)
    pair.round()
    assert pair.committed() == CommittedOffset(7, "text", -1)
    pair.commit(pair.there, 2)
    assert pair.round(final=True).problems == []
    assert pair.committed() == CommittedOffset(2, "text", -1)


def test_a_group_with_members_here_is_left_alone_and_later_only_moved_forward(pair: Pair) -> None:
    pair.begin(10)
    pair.commit(pair.here, 5)
    pair.commit(pair.there, 7)
    with logeion.connect(pair.target.bootstrap) as client:
        consumer = client.consume(pair.name, group_id=pair.name, enable_auto_commit=False)
        until(lambda: consumer.poll(timeout=0.05) or client.admin.group(pair.name).members, ANSWER_S)
        unready, kept = pair.round().notes
        assert ("would skip or repeat" in unready, "with members here" in kept) == (True, True)
        (problem,) = pair.round(final=True).problems
        assert f"the offset 5 in {pair.name}-0 here, but 7 at the source: stop its members here" in problem
    until(lambda: not pair.run(Admin(pair.here).group(pair.name)).members, ANSWER_S, "the member leaves")
    pair.commit(pair.there, 3)
    # Without a leader epoch, this may be the mirror's own commit from before a reset at the source.
    assert "the offset 5" in pair.round(final=True).problems[0]
    assert pair.committed() == CommittedOffset(5, "text")
    pair.commit(pair.there, 8)
    assert pair.round().notes == []
    assert pair.committed() == CommittedOffset(8, "text")


def test_a_consumer_without_membership_is_not_moved_back(pair: Pair) -> None:
    pair.begin(10)
    pair.commit(pair.here, 5, epoch=0)
    pair.commit(pair.there, 3)
    sync = pair.round(final=True)
    assert (sync.problems, "not moved back" in sync.notes[0]) == ([], True)
    assert pair.committed() == CommittedOffset(5, "text", 0)


def test_nothing_follows_after_a_promotion_or_from_another_cluster(pair: Pair) -> None:
    pair.begin(10)
    pair.commit(pair.there, 3)
    promoted: list[bool] = []
    # The round asks for the stopped partitions after it has read the source's offsets.
    sync = pair.round(active=lambda: not promoted, stopped=lambda: promoted.append(True) or ())
    assert "the mirror has ended" in sync.problems[0]
    pair.definition = replace(pair.definition, source_cluster_id="former")
    with pytest.raises(ClientError, match="another cluster"):
        pair.round()
    assert pair.committed() is None


def test_acls_follow_on_request_and_ours_are_kept(pair: Pair) -> None:
    name, source, target = pair.name, Admin(pair.there), Admin(pair.here)
    pair.run(target.delete_acls(pair.run(target.acls())))  # those of other tests
    pair.source.topic(name=name)
    revoked, ours = Acl("ada", "write", "topic", name), Acl("bob", "read", "topic", name)
    lasting = {Acl("ada", "read", "group", name), Acl("eve", "all", "topic", name[:9], prefixed=True, deny=True)}
    pair.run(source.create_acls([revoked, *lasting, Acl("ada", "alter", "cluster"), Acl("ada", "read", "topic", "x")]))
    pair.run(target.create_acls([ours]))
    pair.round()
    assert pair.run(target.acls()) == [ours]
    pair.definition = replace(pair.definition, acls=True)
    sync = pair.round()
    assert set(pair.run(target.acls())) == {revoked, ours, *lasting}
    pair.run(source.delete_acls([revoked]))
    pair.run(sync.run_sync_round())
    assert set(pair.run(target.acls())) == {ours, *lasting}
    only_here, denied, no_write = sync.notes
    assert only_here == f"ACLs that the source lacks are kept (User:bob read topic {name})"
    assert denied.endswith(f"(User:eve all topic {name[:9]}*)")
    assert no_write.endswith(f"grant them again if they are needed (User:ada write topic {name})")


def test_the_acls_of_a_promoted_topic_and_of_its_users_are_left_alone(pair: Pair) -> None:
    name, source, target, moved = pair.name, Admin(pair.there), Admin(pair.here), f"{pair.name[:9]}-moved"
    pair.source.topic(name=name)
    pair.definition = replace(pair.definition, acls=True)
    user, prefix = f"app-{name}", name[:9]
    of_app = [Acl(user, "read", "topic", prefix, prefixed=True), Acl(user, "write", "transactional_id", name)]
    unrelated = Acl(f"other-{name}", "read", "group", name)
    pair.run(source.create_acls([*of_app, unrelated]))
    pair.round()

    def after_round() -> set[Acl]:
        assert pair.round(promoted=lambda: [moved]).problems == []
        return {acl for acl in pair.run(target.acls()) if name in acl.principal}

    # The old cluster locks the application out. The denial must cover the copy, but not the promoted topic.
    fence = Acl(user, "all", "topic", prefix, prefixed=True, deny=True)
    pair.run(source.delete_acls([*of_app, unrelated]))
    pair.run(source.create_acls([fence, Acl(user, "all", "group", name, deny=True)]))
    assert after_round() == after_round() == {*of_app, replace(fence, name=name, prefixed=False)}
    pair.run(source.delete_acls([fence]))
    assert after_round() == {*of_app}
    pair.run(source.create_acls(of_app))
    pair.run(target.delete_acls(of_app))
    assert after_round() == after_round() == {Acl(user, "read", "topic", name)}


def test_a_mirror_that_selects_a_promoted_topic_does_not_copy_its_denials(pair: Pair) -> None:
    name, moved = pair.name, f"{pair.name}-moved"
    for topic in (name, moved):
        pair.source.topic(name=topic)
    pair.target.produce(pair.target.topic(name=moved), "ours")
    fences = [Acl(name, "write", "topic", moved, deny=True), Acl(name, "all", "topic", name, prefixed=True, deny=True)]
    pair.run(Admin(pair.there).create_acls(fences))
    pair.definition = replace(pair.definition, acls=True)
    assert "has records here" in pair.round(promoted=lambda: [moved]).problems[0]
    found = [acl for acl in pair.run(Admin(pair.here).acls()) if name in acl.principal]
    assert found == [Acl(name, "all", "topic", name, deny=True)]


def test_a_revoked_user_does_not_get_its_group_back_after_the_source_has_dropped_its_topic(pair: Pair) -> None:
    name, moved = pair.name, f"moved-{pair.name}"
    pair.source.topic(name=name)
    staying = {Acl(f"stays-{name}", "read", resource, name) for resource in ("topic", "group")}
    left_over = [Acl(name, "read", "group", moved), Acl(name, "write", "transactional_id", moved)]
    pair.run(Admin(pair.there).create_acls([*staying, *left_over]))
    pair.definition = replace(pair.definition, acls=True)
    notes = pair.round(promoted=lambda: [moved]).notes
    assert {acl for acl in pair.run(Admin(pair.here).acls()) if name in acl.principal} == staying
    assert any("are missing here" in note and f"User:{name} read group {moved}" in note for note in notes)


def test_a_round_that_learns_of_a_promotion_late_does_not_undo_a_revocation(pair: Pair) -> None:
    name, promoted = pair.name, []
    pair.source.topic(name=name)
    wide = Acl(name, "read", "topic", name, prefixed=True)
    pair.run(Admin(pair.there).create_acls([wide]))
    pair.definition = replace(pair.definition, acls=True)

    async def confirm() -> bool:
        promoted.append(f"{name}-moved")
        return True

    assert pair.round(promoted=lambda: promoted, confirm=confirm).problems == []
    assert wide not in pair.run(Admin(pair.here).acls())


@pytest.mark.parametrize("is_refused", [False, True])
def test_a_topic_gets_its_new_acl_before_its_last_one_goes(
    pair: Pair, monkeypatch: pytest.MonkeyPatch, is_refused: bool
) -> None:
    source, create, seen = Admin(pair.there), Admin.create_acls, []
    pair.source.topic(name=pair.name)
    old, new = (Acl(user, "read", "topic", pair.name) for user in ("ada", "bob"))
    pair.run(source.create_acls([old]))
    pair.definition = replace(pair.definition, acls=True)
    pair.round()
    pair.run(source.create_acls([new]))
    pair.run(source.delete_acls([old]))

    async def watch(admin: Admin, acls: list[Acl]) -> None:
        if new in acls:
            seen.append(old in await admin.acls())
            if is_refused:
                raise ClientError("too many ACLs")
        await create(admin, acls)

    monkeypatch.setattr(Admin, "create_acls", watch)
    assert bool(pair.round().problems) == is_refused
    assert (seen, {old, new}.intersection(pair.run(Admin(pair.here).acls()))) == (
        [True],
        set() if is_refused else {new},
    )


def test_a_copy_that_outlives_its_source_keeps_its_denials(pair: Pair) -> None:
    source, gone = Admin(pair.there), pair.source.topic(name=f"{pair.name}-gone")
    kept, lifted = (Acl("eve", "read", "topic", name, deny=True) for name in (gone, pair.source.topic(name=pair.name)))
    pair.run(source.create_acls([kept, lifted]))
    pair.definition = replace(pair.definition, acls=True)
    sync = pair.round()
    pair.run(source.delete_topic(gone))
    pair.run(source.delete_acls([kept, lifted]))
    pair.run(sync.run_sync_round())
    assert {kept, lifted}.intersection(pair.run(Admin(pair.here).acls())) == {kept}


def test_a_new_topic_waits_for_its_denials(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    pair.source.topic(name=pair.name)
    pair.run(Admin(pair.there).create_acls([Acl("eve", "read", "topic", pair.name, deny=True)]))
    pair.definition = replace(pair.definition, acls=True)

    async def fail(*arguments: object) -> None:
        raise ClientError("no answer")

    monkeypatch.setattr(Admin, "create_acls", fail)
    assert pair.round().problems == ["the ACLs do not follow, so new topics wait: no answer"]
    assert pair.name not in {topic.name for topic in pair.run(Admin(pair.here).topics())}


def test_the_final_round_reports_offsets_in_an_open_transaction(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    pair.begin(10)
    pair.commit(pair.there, 3)
    with logeion.connect(pair.source.bootstrap) as client:
        producer = client.producer(transactional_id=pair.name)
        with producer.transaction(), monkeypatch.context() as patch:
            producer.send_offsets_to_transaction({pair.first: 6}, pair.name)
            assert pair.round().problems == []
            patch.setattr("logeion.actors.mirror.sync.GROUP_S", 0.5)
            assert f"group {pair.name} cannot be read" in str(pair.round(final=True).problems)
    assert pair.round(final=True).problems == []
    assert pair.committed() == CommittedOffset(6)


def test_the_final_round_reports_a_first_offset_in_a_further_topic(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    further = TopicPartition(pair.source.topic(name=f"{pair.name}-further"), 0)
    pair.begin(10)
    pair.commit(pair.there, 3)
    monkeypatch.setattr("logeion.actors.mirror.sync.GROUP_S", 0.5)
    with logeion.connect(pair.source.bootstrap) as client:
        producer = client.producer(transactional_id=pair.name)
        with producer.transaction():
            producer.send_offsets_to_transaction({further: 0}, pair.name)
            assert f"group {pair.name} cannot be read" in str(pair.round(final=True).problems)


@pytest.mark.parametrize(
    ("is_chosen", "default_days", "own_days", "wanted_days"),
    [
        (False, 7, None, None),
        (False, 30, None, None),
        (False, 1, None, None),
        (True, 7, None, 7),
        (False, 1, 7, 7),  # an earlier release has set them, and the default would delete more
        (False, 30, 7, None),
        (False, 7, 7, 7),
    ],
)
def test_a_retention_stays_chosen_or_unchosen(
    is_chosen: bool, default_days: int, own_days: int | None, wanted_days: int | None
) -> None:
    def days(count: int | None) -> dict[str, str]:
        return {"retention.ms": str(count * 86_400_000)} if count else {}

    source = mirror_rules.TopicState("t", "", 1, days(7), frozenset(), frozenset(() if is_chosen else days(7)))
    here = mirror_rules.TopicState("t", "", 1, days(own_days or default_days), frozenset(days(own_days)))
    kept = mirror_rules.retention_to_keep(source, here, days(default_days)) if own_days else {}
    assert mirror_rules.settings_to_mirror(mirror_rules.with_settings(source, kept), days(default_days)) == days(
        wanted_days
    )
    assert bool(mirror_rules.format_short_default_note(source, here, days(default_days))) == (
        (default_days, own_days) == (1, None)
    )
    compacted = mirror_rules.with_settings(source, {"cleanup.policy": "compact"})
    assert not mirror_rules.format_short_default_note(compacted, here, days(default_days))


def test_the_source_tells_whether_its_seven_days_are_chosen(pair: Pair) -> None:
    with broker() as plain:
        pair.there = Cluster(plain.bootstrap)
        plain.topic(name=pair.name)
        pair.round()
        assert "retention.ms" not in pair.own_settings()
        run("cluster", "config", "--set", "log.retention.ms=7d", "-b", plain.bootstrap)
        pair.round()
        assert pair.own_settings()["retention.ms"] == "604800000"


def test_settings_of_other_brokers_cause_no_change() -> None:
    ratio, ours = "min.cleanable.dirty.ratio", "logeion.value.payload.validation"
    theirs = {ratio: "1.0E-4", "message.format.version": "3.0", "remote.storage.enable": "true"}
    source = mirror_rules.TopicState("t", "", 1, theirs, frozenset(theirs))
    here = source._replace(settings={ratio: "0.0001", ours: "true"}, own=frozenset({ratio, ours}))
    defaults = {ratio: "0.5", ours: "false", "remote.storage.enable": "false"}
    assert mirror_rules.setting_changes(source, here, defaults) == ({}, [])
    assert mirror_rules.unknown_settings(source, defaults) == ["message.format.version"]
