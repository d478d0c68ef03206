"""The sentences for what makes a cluster unhealthy. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from logeion.admin_api.view import PartitionRow
from logeion.findings.finding import Finding, Subject, build_command_args
from logeion.findings.kinds import KINDS
from logeion.findings.mutes import Mutes
from logeion.wire.mirrors import STOPS
from logeion.wording import format_count, format_nodes

from ...metadata.image import MetadataImage
from ...runtime.cluster.permissions import CLUSTER, DESCRIBE, DESCRIBE_CONFIGS, GROUP, TOPIC
from ..monitor.figures.cluster_facts import ClusterFacts
from .source import Viewer

# The topics that get a finding of one kind each, and the partitions that a sentence names.
NAMED = 3
HIDDEN = "The details may name topics or groups that you may not describe."
HEALTH = ["cluster", "health"]
# By kind: the end of the title, and the cause.
_OF_PARTITIONS = {
    "offline": ("without a leader", "Nobody can write or read {}."),
    "stalled": ("stalled", "The leader of {} takes no records: it hangs, or its disk is full, fails or hangs."),
    "under_min_isr": ("under min ISR", "Too few replicas of {} are in sync, so writes are refused."),
}

Place = tuple[str, int]


def find_cluster_problems(facts: ClusterFacts, viewer: Viewer, mutes: Mutes) -> Iterator[Finding]:
    """The findings, as far as the viewer could learn them at the Kafka port."""
    summary, allows = facts.summary, viewer.rights.allows
    yield from _find_node_problems(facts, sees_cluster=allows(DESCRIBE, CLUSTER))
    places = {
        "offline": [(row.topic, row.partition) for row in summary.offline],
        "stalled": facts.list_stalled_partitions(),
        "under_min_isr": [
            (row.topic, row.partition)
            for row in summary.under_min_isr
            if row.leader is not None and allows(DESCRIBE_CONFIGS, TOPIC, row.topic)
        ],
    }
    for kind, found in places.items():
        seen = [place for place in found if viewer.may_see("topic", place[0])]
        yield from _report_partitions(facts.image, kind, seen, mutes)
    rows = (row for row in summary.under_replicated if viewer.may_see("topic", row.topic))
    yield from _find_missing_replicas(facts.image, rows)
    naming = list(_find_losses(summary.losses)) if allows(DESCRIBE_CONFIGS, CLUSTER) else []
    naming += _find_copy_problems(facts) if allows(DESCRIBE, CLUSTER) else ()
    yield from hide_other_names(naming, facts.image, viewer)


def hide_other_names(findings: list[Finding], image: MetadataImage, viewer: Viewer) -> list[Finding]:
    """These findings may name any topic or group in their details, so only a viewer of them all gets those."""
    if not findings or all(viewer.may_all(image, DESCRIBE, kind) for kind in (TOPIC, GROUP)):
        return findings
    plain = {name for name, kind in KINDS.items() if not kind.names_others}
    return [found if found.kind in plain else replace(found, detail=HIDDEN) for found in findings]


def _report(kind: str, subject: Subject, name: object, title: str, detail: str) -> Finding:
    return Finding(kind, "error", str(name), title, detail, HEALTH, subject)


def _find_node_problems(facts: ClusterFacts, *, sees_cluster: bool) -> Iterator[Finding]:
    if facts.summary.controller is None:
        detail = "Nothing can be created, changed or elected, and this list may be out of date. Start the voters."
        yield _report("no_controller", "cluster", "", "The metadata quorum has no leader", detail)
    else:
        for node in set(facts.voters).difference(facts.image.brokers):
            detail = "The quorum can lose one voter fewer. Start the node, or remove its vote."
            yield _report("voter_missing", "node", node, f"Voter {node} is not registered", detail)
    for row in facts.summary.nodes:
        node, answer = row.node, facts.answers.get(row.node)
        if row.state == "fenced":
            detail = "It is down, cut off or still starting, and leads nothing. Start it, or read its log. "
            detail += "If its host is lost for good, the command 'cluster replace' gives its replicas to a new node."
            yield _report("node_fenced", "node", node, f"Node {node} is fenced", detail)
        elif row.state == "running" and answer is None and node in facts.answers:
            detail = "It does not answer the node that has made this list."
            yield _report("node_silent", "node", node, f"Node {node} is unreachable", detail)
        if answer and answer.unreachable:
            detail = "; ".join(answer.unreachable) if sees_cluster else "A cluster port is closed."
            yield _report("port_closed", "node", node, f"Node {node} cannot connect to another node", detail)
        if answer and answer.disk_full and sees_cluster:
            yield report_full_disk(node)


def report_full_disk(node: int, cause: str = "") -> Finding:
    """Only the node itself knows the ``cause``, a sentence that names its largest topic."""
    cure = "Enlarge the disk, shorten a retention, or delete records or topics. Writes then resume by themselves."
    detail = " ".join(filter(None, ("It refuses new records.", cause, cure)))
    return Finding("disk_full", "error", str(node), f"The disk of node {node} is full", detail, ["topic", "ls"], "node")


def _report_partitions(image: MetadataImage, kind: str, places: Iterable[Place], mutes: Mutes) -> Iterator[Finding]:
    """A finding for each of the first topics, and one for all the others. A muted topic is never among those."""
    state, topics, rest, named = _OF_PARTITIONS[kind][0], defaultdict[str, list[Place]](list), [], 0
    for place in _sort_places(places):
        topics[place[0]].append(place)
    for topic, own in topics.items():
        is_muted = mutes.covers("topic", topic)
        named += not is_muted
        if is_muted or named <= NAMED:
            title = f"Topic {topic} has {format_count(len(own), 'partition', grouped=True)} {state}"
            yield _report(kind, "topic", topic, title, _explain_partitions(image, kind, own))
        else:
            rest += own
    if rest:
        title = f"Other topics have {format_count(len(rest), 'partition', grouped=True)} {state}"
        yield _report(kind, "cluster", "", title, _explain_partitions(image, kind, rest))


def _explain_partitions(image: MetadataImage, kind: str, places: Sequence[Place]) -> str:
    """The cause, and the nodes whose return would end it."""
    cause, missing = _OF_PARTITIONS[kind][1].format(_format_places(places)), set[int]()
    for name, number in places if kind != "stalled" else ():
        if (topic := image.topic(name)) is not None:
            partition = topic.partitions[number]
            missing |= set(partition.replicas).difference(() if kind == "offline" else partition.isr, partition.adding)
    if not missing:
        return cause
    nodes = format_nodes(sorted(missing), ", ")
    return f"{cause} Start or repair {nodes}{'' if kind == 'offline' else ', and wait until enough are in sync'}."


def _find_missing_replicas(image: MetadataImage, rows: Iterable[PartitionRow]) -> Iterator[Finding]:
    """One finding for each node, so that the mute of a node covers its replicas."""
    missing: dict[int, list[Place]] = defaultdict(list)
    for row in rows:
        topic = image.topic(row.topic)
        if topic is not None and row.leader is not None:
            for node in set(row.replicas).difference(row.in_sync, topic.partitions[row.partition].adding):
                missing[node].append((row.topic, row.partition))
    for node, places in missing.items():
        title = f"Node {node} is not in sync in {format_count(len(places), 'partition', grouped=True)}"
        detail = f"A copy of {_format_places(_sort_places(places))} is missing."
        if any("compact" in image.topic_config_value(topic, "cleanup.policy") for topic in dict(places)):
            detail += " Compaction keeps tombstones until the node is in sync or replaced."
        yield _report("under_replicated", "node", node, title, detail)


def _find_losses(losses: Sequence[str]) -> Iterator[Finding]:
    if losses:
        title, detail = "Acknowledged data is lost, or may be", _join_first(losses)
        yield Finding("data_lost", "error", "", title, detail, ["cluster", "losses"], "cluster")


def _find_copy_problems(facts: ClusterFacts) -> Iterator[Finding]:
    for node, report in facts.tiers.items():
        if report.problems:
            title = f"Tiered storage fails on node {node}"
            yield _report("tiering_fails", "node", node, title, _join_first(report.problems))
    for mirror in facts.mirrors:
        if problem := mirror.problem:
            name, has_stopped = mirror.definition.name, any(row.state in STOPS for row in mirror.partitions)
            kind, verb = ("mirror_stopped", "has stopped") if has_stopped else ("mirror_fails", "fails")
            command = build_command_args("mirror describe", name)
            yield Finding(kind, "error", name, f"Mirror {name} {verb}", problem.replace("`", "'"), command, "mirror")


def _sort_places(places: Iterable[Place]) -> list[Place]:
    return sorted(places, key=lambda place: (place[0].startswith("__"), place))


def _format_places(places: Sequence[Place]) -> str:
    more = f" and {len(places) - NAMED:,} more" if len(places) > NAMED else ""
    return ", ".join(f"{topic}-{number}" for topic, number in places[:NAMED]) + more


def _join_first(sentences: Sequence[str]) -> str:
    return "; ".join(sentences[:NAMED]) + ("; and more" if len(sentences) > NAMED else "")
