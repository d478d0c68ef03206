"""The source of the findings about refused clients. It also gives the findings of readers their causes."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from logeion.admin_api import refusals
from logeion.admin_api.access import Need
from logeion.admin_api.refusals import Refusal, RefusedClient
from logeion.console.time_slices import Recent, map_in_time_slices
from logeion.findings.finding import Finding
from logeion.findings.kinds import KINDS

from ... import messages as m
from ...metadata.image import MetadataImage
from ...runtime.cluster.permissions import CLUSTER, DESCRIBE, GROUP, TOPIC, TRANSACTIONAL_ID, Permissions
from ..monitor.lag.offsets import LOGS_S
from ..monitor.lag.verdicts import Offsets
from ..monitor.service import Monitor
from .refusal_rules import explain_reader_finding, put_muted_clients_last, report_refusal
from .source import Found, Viewer, read_mutes

# The causes that hold back only producers. A producer may have the client id and the host of a consumer.
_OF_PRODUCERS = ("WRITE", "producer_byte_rate", "Produce ")


class RefusalFindings:
    """``offsets`` has the watched groups, whose members are looked for among the refused clients."""

    def __init__(self, monitor: Monitor, offsets: Recent[Offsets]) -> None:
        self._monitor, self._offsets = monitor, offsets
        self._refusals = Recent(self._gather_refusals)

    async def _gather_refusals(self) -> tuple[list[Refusal], bool]:
        answers = await self._monitor.offsets.query_nodes(m.DescribeLogs(clients=True, refusals=True), LOGS_S)
        rows = refusals.merge_refusals(row for answer in answers.values() if answer for row in answer.refusals)
        lasting, mutes = list_lasting_refusals(rows, self._monitor.node_state.image), read_mutes(self._monitor)
        lasting = await map_in_time_slices(lambda row: put_muted_clients_last(row, mutes), lasting)
        return lasting, None not in answers.values()

    async def find_refusals(self, viewer: Viewer) -> Found:
        """The ``Source``."""
        rows, complete = await self._refusals.get_or_refresh()
        if not rows:
            return Found([], complete)
        offsets, image, findings = await self._offsets.get_or_refresh(), self._monitor.node_state.image, []
        queues = {queue.group for queue in offsets.queues}
        # A request of an unknown version names no group. Its member may seem healthy, and so have no other finding.
        versions = [row for row in rows if row.subject.kind == refusals.VERSION]

        def find_versions(reader: m.GroupPositions) -> list[Refusal]:
            matched = match_refusals(versions, reader, image, viewer)
            return [replace(row, subject=replace(row.subject, group=reader.group)) for row in matched]

        readers = [*offsets.groups, *offsets.queues] if versions else []
        of_readers = [row for matched in await map_in_time_slices(find_versions, readers) for row in matched]
        named = {(row.subject.cause, client) for row in of_readers for client in row.clients}
        others = (row for row in rows if any((row.subject.cause, client) not in named for client in row.clients))
        for row in filter(None, [*of_readers, *(redact_refusal(row, viewer) for row in others)]):
            findings.append(report_refusal(row, "queue" if row.subject.group in queues else "group"))
        return Found(findings, complete)

    async def add_causes(self, viewer: Viewer, findings: list[Finding]) -> list[Finding]:
        """The same findings. Those of a reader with a refused client name that cause."""
        has_readers = any(finding.subject in ("group", "queue") for finding in findings)
        if not has_readers or not (rows := (await self._refusals.get_or_refresh())[0]):
            return findings
        offsets, image = await self._offsets.get_or_refresh(), self._monitor.node_state.image
        readers = {reader.group: reader for reader in (*offsets.groups, *offsets.queues)}

        def add_cause(finding: Finding) -> Finding:
            reader = readers.get(finding.name) if finding.subject in ("group", "queue") else None
            row = reader and next(match_refusals(rows, reader, image, viewer), None)
            return explain_reader_finding(finding, row) if row else finding

        return await map_in_time_slices(add_cause, findings)


def list_lasting_refusals(rows: list[Refusal], image: MetadataImage) -> list[Refusal]:
    """Quotas come last, as the weakest cause. A topic that a group waits for is not listed a second time."""
    lasting = [row for row in rows if row.is_lasting and row.subject.kind in KINDS]
    missing = [row.subject for row in lasting if row.subject.kind == refusals.MISSING_TOPIC]
    awaited = {subject.topic for subject in missing if subject.group}
    dropped = {
        subject for subject in missing if image.topic(subject.topic) or (subject.topic in awaited and not subject.group)
    }
    kept = (row for row in lasting if row.subject not in dropped)
    return sorted(kept, key=lambda row: row.subject.kind == refusals.THROTTLED)


def match_refusals(
    rows: list[Refusal], reader: m.GroupPositions, image: MetadataImage, viewer: Viewer
) -> Iterator[Refusal]:
    """The refusals that hold this reader back, as the viewer may see them."""
    members, topics = _list_members_and_topics(reader, image, viewer.rights)
    for row in rows:
        refused, own = row.subject, [client for client in row.clients if client in members]
        if refused.kind in (refusals.RECORDS, refusals.MISSING_TOPIC) or refused.cause.startswith(_OF_PRODUCERS):
            continue
        if refused.kind in (refusals.LOGIN, refusals.CONNECTION) and reader.members:
            continue
        is_own = refused.group == reader.group if refused.group else own and refused.topic in ("", *topics)
        if is_own and (shown := redact_refusal(row, viewer, own)):
            yield shown


def _list_members_and_topics(
    reader: m.GroupPositions, image: MetadataImage, rights: Permissions
) -> tuple[set[RefusedClient], set[str]]:
    """The members, or else the last ones. As at the Kafka port, a user sees them only with all their topics."""
    named = {name for assignee in reader.assignees if assignee.by_name for name in assignee.topics}
    ids = {name for assignee in reader.assignees if not assignee.by_name for name in assignee.topics}
    ids.update(topic_id for topic_id, _, _ in reader.histories)
    topics = named | {image.topics[topic_id].name for topic_id in ids if topic_id in image.topics}
    if not all(rights.allows(DESCRIBE, TOPIC, name) for name in topics):
        return set(), topics
    members = [assignee.member for assignee in reader.assignees] or [
        history.last_member for _, _, history in reader.histories if history.last_member
    ]
    return {RefusedClient(member.client_id, member.host) for member in members}, topics


def redact_refusal(row: Refusal, viewer: Viewer, members: list[RefusedClient] | None = None) -> Refusal | None:
    """What the viewer may learn. ``members`` are clients that it sees in a group; the row then names only those.

    Other users and their clients need the permissions for the list of a topic's producers.
    """
    refused, rights = row.subject, viewer.rights
    names = (TOPIC, refused.topic), (GROUP, refused.group), (TRANSACTIONAL_ID, refused.transactional_id)
    if not all(rights.allows(DESCRIBE, kind, name) for kind, name in names if name):
        return None
    sees_clients = rights.allows(DESCRIBE, CLUSTER) or rights.principal == f"User:{refused.user}"
    if not (sees_clients or members or refused.topic or refused.group):
        return None
    row = replace(row, clients=members or (row.clients if sees_clients else []))
    if sees_clients and Need.RECORDS in viewer.needs:
        return row
    # The messages of logins name users, and others may name schemas or further topics.
    is_plain = sees_clients and refused.kind not in (refusals.LOGIN, refusals.CONNECTION)
    return replace(row, subject=replace(refused, user=""), message=row.message if is_plain else "")
