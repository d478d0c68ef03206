"""The table of kinds: each kind is in the console's list, in ``top`` and in the metric, and raises its alert."""

import asyncio
import re
from collections import Counter
from unittest import mock

import pytest

from logeion.actors import messages as m
from logeion.actors.metadata.image import ConfigChanged
from logeion.actors.node.findings.api import FindingsApi
from logeion.actors.node.findings.listing import FindingList
from logeion.actors.node.findings.metrics import count_findings
from logeion.actors.node.findings.refusal_rules import report_refusal
from logeion.actors.node.findings.source import Viewer
from logeion.actors.node.monitor.lag.verdicts import Offsets
from logeion.actors.node.monitor.routes.user_rights import UserRights
from logeion.actors.settings.config import Config
from logeion.admin_api import refusals
from logeion.admin_api.steering import Tree
from logeion.cli.actors.top_lines import Top
from logeion.cli.generate.prometheus import ALERTS
from logeion.client.admin import health
from logeion.console.metrics import render_in_chunks
from logeion.console.routes import Call
from logeion.findings.kinds import KINDS, SLOW_SYNC_MS
from logeion.findings.mutes import MUTE, Mute
from tests.console.test_outages import FIRING, check, expect
from tests.findings.samples import build_image, judge_cluster, judge_host, judge_log, make_findings, with_isr
from tests.harness.tools import ROOT
from tests.steering.test_top import OVERVIEW


def look(findings, *mutes):
    """The console's rows, the text of ``top`` and the metric's counts, on a node whose host has these findings."""
    monitor = mock.Mock()
    stored = (ConfigChanged(resource=MUTE, name="", key=mute.key, value="0") for mute in mutes)
    monitor.node_state.image, monitor.node_state.quorum_leader = build_image(*stored), 1
    monitor.peers.system.now_ms, monitor.peers.other_unfenced_nodes = int, list
    monitor.chronicle.list_events.return_value = []
    monitor.offsets.query_nodes = mock.AsyncMock(return_value={1: m.LogsDescribed(logs=[], findings=findings)})
    monitor.offsets.gather_watched_group_offsets = mock.AsyncMock(return_value=Offsets())
    monitor.offsets.gather_queue_entries = mock.AsyncMock(return_value=([], True))
    listing = FindingList(monitor, Config())
    route = FindingsApi(monitor, listing, UserRights(Config(), monitor.node_state, float)).routes[0]

    async def ask():
        return await route.answer(Call()), await listing.list_findings(Viewer())

    answer, listed = asyncio.run(ask())
    empty, tree = {"rows": [], "total": 0, "at_ms": 0}, Tree(chaos=False, nodes=[], faults=[])
    picture = Top().build_screen(OVERVIEW, empty, empty, tree, attention=answer)
    page = "".join(render_in_chunks([count_findings(listed.findings)]))
    counts = {(kind, level): int(n) for kind, level, n in re.findall(r'kind="(\w+)",level="(\w+)"} ([1-9]\d*)', page)}
    return answer, "\n".join(line.plain for line in picture(1000, 100)), counts


@pytest.mark.second_tier
@pytest.mark.parametrize("kind", KINDS)
def test_the_console_top_and_the_metric_agree_on_each_kind_and_on_its_mute(kind):
    findings = make_findings(kind)
    assert kind in {finding.kind for finding in findings} <= set(KINDS)
    answer, top, counts = look(findings)
    assert sorted(row["title"] for row in answer["rows"]) == sorted(finding.title for finding in findings)
    assert re.findall(r"^! (.*)\n  (.*)", top, re.MULTILINE) == [
        (row["title"] + " (warning)" * (row["level"] == "warning"), row["detail"]) for row in answer["rows"]
    ]
    assert not any("`" in row["detail"] for row in answer["rows"]), "the console would show the backticks"
    assert counts == Counter((row["kind"], row["level"]) for row in answer["rows"])
    assert not top.startswith("healthy") and "\nhealthy" not in top
    answer, top, counts = look(findings, *(Mute(finding.subject, finding.name) for finding in findings))
    assert (answer["rows"], counts, answer["muted"]) == ([], {}, len(findings)) and "muted finding" in top


# By the field of ``Health``: the kinds that tell the same. The faults of ``test_faults.py`` check some on real nodes.
FAILS = {
    "controller": "no_controller",
    "fenced": "node_fenced",
    "silent": "node_silent",
    "offline": "offline",
    "under_min_isr": "under_min_isr",
    "under_replicated": "under_replicated",
    "hanging": "transaction_hangs",
    "unregistered": "voter_missing",
    "stalled": "stalled",
    "losses": "data_lost",
    "tiering": "tiering_fails",
    "mirrors": "mirror_fails",
    "full_disks": "disk_full",
    "unreachable": "port_closed",
}


def test_each_reason_for_which_health_fails_is_an_error():
    """The ``warnings`` of health are the details of findings, and what is ``set_aside`` is no problem."""
    others = {"cluster_id", "nodes", "topics", "partitions", "set_aside", "warnings", "sync_ms"}
    assert set(health.Health.__struct_fields__) == others | set(FAILS)
    for kind in FAILS.values():
        assert {finding.level for finding in make_findings(kind) if finding.kind == kind} == {"error"}
    assert {name for name, kind in KINDS.items() if kind.state} ^ set(FAILS.values()) == {
        "mirror_stopped",
        "transaction_hangs",
    }
    assert health.SLOW_SYNC_MS == SLOW_SYNC_MS


def test_a_replica_that_a_compacted_topic_lacks_keeps_its_tombstones():
    compact = ConfigChanged(resource="topic", name="orders", key="cleanup.policy", value="compact")
    assert "tombstones" in judge_cluster(compact, with_isr(1, 2))[0].detail
    assert "tombstones" not in judge_cluster(with_isr(1, 2))[0].detail


def test_partitions_that_refuse_writes_name_the_nodes_that_they_lack():
    assert "Start or repair nodes 1, 2, 3." in judge_cluster(with_isr())[0].detail
    assert "Start or repair nodes 1, 3," in judge_cluster(with_isr(2))[0].detail


@pytest.mark.parametrize(
    ("operation", "about", "needs"),
    [
        ("DESCRIBE", {"topic": "t"}, ["WRITE on the topic", "READ on the topic and on its group"]),
        ("DESCRIBE", {"group": "g"}, ["READ on the group and on its topics"]),
        ("DESCRIBE", {"transactional_id": "x"}, ["WRITE on its transactional id and on its topics"]),
        ("WRITE", {"topic": "t"}, ["Allow it"]),
    ],
)
def test_a_denial_names_all_that_the_client_will_need(operation, about, needs):
    subject, clients = refusals.Subject(refusals.DENIED, operation, "ana", **about), [refusals.RefusedClient("a", "h")]
    row = refusals.Refusal(subject=subject, message="", clients=clients, count=9, first_s=90, last_s=0, occasions_s=[])
    assert all(need in report_refusal(row).detail for need in needs)


def test_a_healthy_cluster_host_and_log_have_no_finding():
    assert judge_cluster() == judge_host(free=[300] * 9, sync_s=0.09) == judge_log(idle_ms=19 * 60_000) == []


def test_an_outage_of_many_topics_has_few_findings_and_a_muted_topic_is_not_among_the_others():
    topics = ["__internal", *"abcdef"]
    records = [with_isr(topic=topic) for topic in topics]
    found = {finding.name: finding for finding in judge_cluster(*records, topics=topics, muted=["topic:e"])}
    assert list(found) == ["a", "b", "c", "e", ""] and "d-0, f-0, __internal-0" in found[""].detail


@pytest.mark.parametrize(
    ("free", "expected"),
    [
        ([340, 330, 320, 310, 300], ("error", "70 % used, and will be full in 5 min")),
        ([400 - step // 36 for step in range(361)], None),
        ([400 - step // 12 for step in range(361)], ("warning", "63 % used, and will be full in 12 h")),
        ([70] * 9, ("error", "93 % used")),
        ([900, 850, 800, 750, 700], None),
        ([450, 450, 450, 200, 200], None),
        ([400 - step % 90 // 30 for step in range(400)], None),
    ],
    ids=["flood", "weeks", "hours", "almost full", "import into an empty disk", "one large file", "retention"],
)
def test_a_disk_has_its_time_left_only_if_it_keeps_filling(free, expected):
    found = judge_host(free=free)
    assert [(each.level, each.title.removeprefix("The disk of node 1 is ")) for each in found] == [expected] * len(
        found
    )
    assert len(found) == bool(expected) and all("orders, takes 60 %" in each.detail for each in found)


def test_the_alerts_of_the_table_exist():
    rules = {name for alerts in ALERTS.values() for name, *_ in alerts}
    assert {alert for kind in KINDS.values() for alert in kind.alerts} <= rules


def series(name, value=1, job="logeion-cluster", **labels):
    labels = ",".join(f'{key}="{text}"' for key, text in {"job": job, "instance": "n1", **labels}.items())
    return {"series": f"{name}{{{labels}}}", "values": f"{value}+0x40"}


@pytest.mark.second_tier
def test_a_kind_without_a_rule_of_its_own_raises_the_general_alert_also_if_the_rules_are_older(tmp_path):
    kinds, levels = [*KINDS, "of_a_later_release"], {"error": ("Errors", 6), "warning": ("Warnings", 31)}
    general = [kind for kind in kinds if kind not in KINDS or not (KINDS[kind].alerts or KINDS[kind].quiet)]
    tests = []
    for level, (alert, minute) in levels.items():
        given = [series("logeion_findings", kind=kind, level=level) for kind in kinds]
        fired = {f'{{alertname="Logeion{alert}",kind="{kind}"}}': 1 for kind in general}
        query = f"count by (alertname, kind) ({FIRING})"
        tests.append((given, [expect(query, minute - 2, {}), expect(query, minute, fired)]))
    check(tmp_path, tests)


@pytest.mark.second_tier
def test_a_mute_ends_only_the_alerts_of_its_subject(tmp_path):
    figures = [
        series("logeion_consumergroup_missed_offsets", consumergroup="same", topic="same", partition=0),
        series("logeion_queue_at_risk", group="same", topic="same", partition=0),
        series("logeion_mirror_partitions", mirror="same", state="stopped"),
        series("logeion_tiering_problems", node="1"),
        series("logeion_tiering_lag_bytes", topic="same", partition=0),
        series("kafka_controller_kafkacontroller_fencedbrokercount", job="logeion"),
        series("logeion_disk_free_bytes", job="logeion"),
        series("logeion_disk_size_bytes", 100, job="logeion"),
    ]
    mutes = {
        "GroupMissedRecords": series("logeion_muted", consumergroup="same"),
        "QueueAtRisk": series("logeion_muted", group="same"),
        "MirrorStopped": series("logeion_muted", mirror="same"),
        "TieringFails": series("logeion_muted", node="1"),
        "TieringLags": series("logeion_muted", topic="same"),
        "NodeFenced": series("logeion_muted_alerts", job="logeion", alert="LogeionNodeFenced"),
        "DiskAlmostFull": series("logeion_node_muted", job="logeion"),
        "none: another cluster": series("logeion_muted", job="logeion-cluster/other", consumergroup="same"),
        "none: not this node": series("logeion_node_muted", 0, job="logeion"),
    }
    tests = []
    for ended, mute in mutes.items():
        fired = {f'{{alertname="Logeion{name}"}}': 1 for name in mutes if name != ended and "none" not in name}
        tests.append(([*figures, mute], [expect(f"count by (alertname) ({FIRING})", 39, fired)]))
    check(tmp_path, tests)


@pytest.mark.second_tier
def test_the_manuals_own_rules_find_a_stopped_producer_and_a_dead_letter(tmp_path):
    stopped, letters = re.findall(r"^  expr: (.*)", (ROOT / "docs/operate/monitoring.md").read_text(), re.MULTILINE)
    values = {"orders": "0+5x15 75+0x15", "dlq.billing": "0+0x15 0+1x15"}
    given = [
        series("kafka_topic_partition_current_offset", topic=topic) | {"values": values[topic]} for topic in values
    ]
    checks = [
        expect(f"count({rule})", minute, fired)
        for rule in (stopped, letters)
        for minute, fired in ((14, {}), (30, {"{}": 1}))
    ]
    check(tmp_path, [(given, checks)], "^$")
