"""The facts that the judgement gets, and what a restricted user sees of its result."""

import time

import msgspec

from logeion.actors import messages as m
from logeion.actors.gateway.records.cursors import CURSORS_MAX, KEPT_S, Cursors
from logeion.actors.gateway.records.fetch_gaps import FetchGaps, list_fetches
from logeion.actors.metadata.image import MetadataImage
from logeion.actors.metadata.security import Acl, AclChanged
from logeion.actors.node.monitor.lag.verdicts import redact_verdicts_for_user
from logeion.actors.runtime.cluster.group_positions import committed_offsets_by_partition
from logeion.actors.runtime.cluster.permissions import DESCRIBE, TOPIC, Access, Permissions
from logeion.actors.settings.sections import AclsSection
from logeion.findings.finding import Finding, sort_by_urgency
from logeion.progress.facts import Bounds, Member, Reading, Sample
from logeion.progress.findings import find_group_problems
from logeion.progress.reader import ReaderWatch
from logeion.progress.verdict import History, assess_progress, sum_progress
from logeion.wire.acls import PatternType, Permission
from tests.actors.gateway.gateway_world import ORDERS
from tests.progress.stories import IMAGE

LOG = Bounds(0, 100)


def test_a_partition_with_too_many_connections_tells_of_none_until_the_idle_ones_have_made_room():
    cursors = Cursors()
    for port in range(CURSORS_MAX + 1):
        cursors.record_fetch(f"::ffff:10.0.0.7 {port}", "app", 5, 10.0)
    assert len(cursors.by_peer) == CURSORS_MAX and not list_fetches([(("t", 0), cursors)], 11.0)
    for offset in (7, 9):
        cursors.record_fetch("::ffff:10.0.0.7 99", None, offset, 10 + KEPT_S + offset)
    ((_, (fetch,)),) = list_fetches([(("t", 0), cursors)], 20 + KEPT_S)
    assert msgspec.structs.astuple(fetch) == ("", "10.0.0.7", 7, 9, 3.0, 1.0)


def test_a_client_has_not_gone_on_at_an_offset_beyond_the_end():
    cursors, gaps = Cursors(), FetchGaps()
    for offset in (5, 2**63 - 1):
        cursors.record_fetch("h 1", "app", offset, 0.0)
        gaps.record_out_of_range_fetch(("t", 0), "app", offset, 40, 0.0, cursors.by_peer["h 1"])
    assert [gap.resumed for gap in gaps.list_recent({"t"}, 1.0)] == [-1]


def test_a_reset_goes_back_only_by_offsets_that_exist():
    watch, key = ReaderWatch(), ("t", 0)
    for now, committed in enumerate((2**63 - 1, 60)):
        changes = watch.observe(Sample({key: Reading(LOG, committed)}), now)
    assert watch.make_history(key, 2).rewound == 40
    assert changes[key].rewound == 40


def test_a_remote_record_is_dated_within_its_span():
    remote = m.RemoteTier(log_start=0, remote_end=300, times=[(100, 5_000), (300, 9_000)])
    assert [remote.estimate_timestamp(offset) for offset in (0, 99, 100, 200, 300)] == [5_000, 5_000, 5_000, 7_000, -1]


def test_a_partition_that_its_topic_has_gained_waits_from_its_first_record():
    group = m.GroupPositions("g", 0, {ORDERS: [(0, 7)]}, first_partitions={ORDERS: 1, "deleted": 1})
    assert committed_offsets_by_partition(group, IMAGE).items() >= {((ORDERS, 0), 7), ((ORDERS, 1), 0)}


def test_losses_that_can_be_prevented_come_first_and_then_the_larger_numbers():
    def make(name, level, records, left_ms=None):
        return Finding("", level, name, "", "", [], records=records, time_left_ms=left_ms)

    ordered = [make("e", "error", 1, 0), make("d", "error", 9, 5), make("c", "error", 2_999), make("b", "error", 2)]
    ordered.append(make("a", "warning", 10**6))
    assert sort_by_urgency(reversed(ordered)) == ordered


def test_a_group_is_at_risk_if_one_of_its_lagging_partitions_is():
    log, history = Bounds(0, 100, retention_ms=1000), History(activity="away", is_regular=True, pace=0.0)
    rows = [assess_progress("t", 0, 5, log, None, history, age_at=lambda _, age=age: age) for age in (900, 100)]
    assert [row.at_risk for row in rows] == [True, False] and sum_progress(rows).at_risk


def test_the_trouble_in_one_topic_hides_none_in_another():
    app = Member("1", "app", "h")

    def assess(topic, number=0, member=app, **history):
        return assess_progress(topic, number, 5, LOG, member, History(**history), age_at=lambda _: 90_000)

    rows = [
        assess("hot", activity="reading", arrivals=900, behind=True, falling_ms=60_000),
        assess("hot", 1, activity="reading"),
        assess("slow", activity="reading", falling_ms=60_000),
        assess("stuck", activity="standing", standstill_ms=60_000),
        assess("left", member=None, activity="away", absent_ms=60_000),
    ]
    found = {finding.kind: finding.detail for finding in find_group_problems("g", rows, described=False)}
    assert found.keys() == {"hot_partition", "falling_behind", "stuck", "no_consumer"}
    assert "in slow-0 than" in found["falling_behind"] and "group delete-offsets" in found["no_consumer"]


def test_the_lag_of_a_compacted_topic_is_called_an_upper_limit():
    history = History(activity="standing", standstill_ms=40_000)
    verdict = assess_progress("t", 0, 0, Bounds(0, 3_000, compacted=True), Member("1", "app", "h"), history)
    assert find_group_problems("g", [verdict], described=False)[0].detail.endswith("At most 3,000 records wait.")


def test_a_user_who_may_not_describe_one_topic_of_a_group_learns_no_former_or_awaited_member():
    image = MetadataImage()
    image.apply(AclChanged(acl=Acl(TOPIC, PatternType.LITERAL, "open", "User:ada", "*", DESCRIBE, Permission.ALLOW)))
    image.apply(AclChanged(acl=Acl(TOPIC, PatternType.LITERAL, "shut", "User:bob", "*", DESCRIBE, Permission.ALLOW)))
    access = Access(AclsSection(enabled=True), image.security, time.monotonic)
    access.update_acls(image.security)
    secret = Member("1", "secret-client", "secret-host")
    history = History(activity="failing", standstill_ms=40_000, attempts=3, last_member=secret, awaited=[secret])
    for member in (None, secret):
        verdicts = [assess_progress(topic, 0, 5, LOG, member, history) for topic in ("open", "shut")]
        visible = redact_verdicts_for_user(verdicts, Permissions(access, "User:ada", "127.0.0.1"))
        shown = msgspec.json.encode([visible.verdicts, find_group_problems("g", visible.verdicts, described=True)])
        assert b"open" in shown and b"secret" not in shown and b"shut" not in shown
