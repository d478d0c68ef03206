"""The verdicts of ``group lag`` and ``group describe``: the protocol's offsets, with a node's history if it answers."""

from __future__ import annotations

import itertools
import socket
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any, NamedTuple
from urllib.parse import urlencode, urlsplit

import click
import msgspec

from logeion.admin_api.shapes import Event
from logeion.cli.admin.lag import Row
from logeion.cli.kit.admin_http import AdminNode, discover_admin_nodes
from logeion.cli.kit.common import CliError
from logeion.cli.kit.steering import OTHERS_S
from logeion.client.admin.groups import GroupInfo
from logeion.findings.finding import Finding, finding_to_json, findings_from_json
from logeion.progress.facts import Member
from logeion.progress.verdict import (
    NO_HISTORY,
    GroupVerdicts,
    Totals,
    adopt_dated_figures,
    assess_progress,
    sum_progress,
)
from logeion.wire.receipts import is_receipt_group

# A firewall may drop the connection to the admin port, and the command works without it.
CONNECT_S, ANSWER_S = 2.0, 6.0
# The wait for that connection if the command only adds findings to its output.
BRIEF_S = 0.3
REBALANCES_SHOWN = 6
PAGE = 1000


class _Verdicts(msgspec.Struct):
    rows: list[GroupVerdicts]


class _Events(msgspec.Struct):
    events: list[Event]


class _Findings(msgspec.Struct):
    rows: list[dict[str, object]]
    muted: int = 0


class Attention(NamedTuple):
    """A part of the node's list of findings, and the number of the muted findings there."""

    findings: Sequence[Finding] = ()
    muted: int = 0

    def to_json(self) -> dict[str, object]:
        """The fields of a command's JSON."""
        return {"attention": list(map(finding_to_json, self.findings)), "muted": self.muted}


def read_reader_attention(answer: dict[str, Any]) -> Attention:
    """The findings in the answer of ``/api/group`` or ``/api/queue``."""
    return Attention(findings_from_json(answer.get("attention", [])), len(answer.get("muted", ())))


class NodeHistory:
    """Asks the admin HTTP. Kafka, a closed port or a missing right give no answer, and no error."""

    def __init__(self, bootstrap: str, timeout_s: float, connect_s: float = CONNECT_S) -> None:
        self._node: AdminNode | None = None
        self.has_failed: bool = False
        """Whether a node that was reachable has not answered."""
        # The profile's TLS settings may be unusable, and needed for nothing but the admin port.
        with suppress(click.ClickException):
            nodes = discover_admin_nodes(bootstrap, min(timeout_s, ANSWER_S), patience_s=OTHERS_S)
            self._node = _find_reachable_node(nodes, connect_s)

    def _get_json[T](self, path: str, shape: type[T], **query: object) -> T | None:
        if self._node is not None:
            with suppress(CliError, msgspec.DecodeError):
                answer = self._node.request(f"{path}?{urlencode(query, errors='replace')}")
                return msgspec.json.decode(answer, type=shape)
            self.has_failed = True
        return None

    def fetch_group_progress(self, names: tuple[str, ...]) -> dict[str, GroupVerdicts]:
        """The node's verdicts on these groups, or on all."""
        queries = [{"name": name} for name in names] or [{}]
        answers = (self._get_json("/api/progress", _Verdicts, **query) for query in queries)
        return {group.name: group for answer in answers if answer for group in answer.rows}

    def fetch_group_totals(self) -> dict[str, Totals]:
        """The node's judgement of each group that it watches."""
        groups = self.fetch_group_progress(()).items()
        return {name: sum_progress(group.partitions) for name, group in groups if not is_receipt_group(name)}

    def fetch_attention(self, **subject: str) -> Attention | None:
        """The findings of the ``subject`` with this ``name``, or all."""
        answer = self._get_json("/api/attention", _Findings, **subject, limit=PAGE)
        return Attention(findings_from_json(answer.rows), answer.muted) if answer else None

    def fetch_group_attention(self, name: str) -> Attention | None:
        """The group's findings, with the commands that go beyond its description."""
        answer = self._get_json("/api/group", dict[str, Any], name=name, limit=1)
        return read_reader_attention(answer) if answer and "attention" in answer else None

    def fetch_queues(self) -> dict[str, dict[str, Any]]:
        """The rows of ``/api/queues``, by name."""
        return {row["name"]: row for page in self._list_pages("/api/queues") for row in page["rows"]}

    def fetch_queue(self, name: str) -> dict[str, Any]:
        """The answer of ``/api/queue`` with all its partitions, or an empty one."""
        pages = list(self._list_pages("/api/queue", name=name))
        return {**pages[0], "rows": [row for page in pages for row in page["rows"]]} if pages else {}

    def _list_pages(self, path: str, **query: object) -> Iterator[dict[str, Any]]:
        for skip in itertools.count(0, PAGE):
            if (page := self._get_json(path, dict[str, Any], **query, skip=skip, limit=PAGE)) is None:
                return
            yield page
            if skip + PAGE >= page["total"]:
                return

    def fetch_rebalances(self, name: str) -> list[Event]:
        """The group's last rebalances, oldest first."""
        answer = self._get_json("/api/events", _Events, group=name, match="group.rebalance", limit=REBALANCES_SHOWN)
        return answer.events if answer else []


def fetch_attention_briefly(bootstrap: str, timeout_s: float, **subject: str) -> Attention:
    """``NodeHistory.fetch_attention`` for a command that needs nothing else of the admin port."""
    return NodeHistory(bootstrap, timeout_s, BRIEF_S).fetch_attention(**subject) or Attention()


def _find_reachable_node(nodes: list[AdminNode], connect_s: float) -> AdminNode | None:
    deadline = time.monotonic() + 2 * connect_s
    for node in nodes:
        with suppress(CliError, OSError):
            # The kernel accepts at once, also for a node that is too busy to answer within ``connect_s``.
            where = urlsplit(node.url)
            socket.create_connection((where.hostname, where.port or 0), connect_s).close()
            node.request("/livez", timeout_s=CONNECT_S)
            return node
        if time.monotonic() >= deadline:
            break
    return None


def with_failed_partition_rows(rows: list[Row], known: GroupVerdicts | None) -> list[Row]:
    """Also the partitions that wait for the group without a commit and a member. Only the node knows those."""
    listed = {(row.topic, row.partition) for row in rows}
    failed = []
    for row in known.partitions if known else ():
        if row.committed is None and (row.topic, row.partition) not in listed:
            trailing = (row.end or 0) - (row.position or 0) - (row.lag or 0)
            failed.append(Row(row.topic, row.partition, None, row.end, None, None, None, row.position, trailing))
    return sorted(rows + failed, key=lambda row: (row.topic, row.partition))


def assess_partition_progress(info: GroupInfo, rows: list[Row], known: GroupVerdicts | None) -> GroupVerdicts:
    """A verdict for each row, in their order."""
    earlier = {(row.topic, row.partition): row for row in known.partitions} if known else {}
    unassigned = bool(info.members) and not any(member.partitions for member in info.members)
    verdicts = []
    for row in rows:
        nodes = earlier.get((row.topic, row.partition))
        history = nodes.history if nodes else NO_HISTORY
        if nodes and nodes.committed != row.committed:
            history = history.with_stall_counters_reset()
        host = (row.host or "").lstrip("/")
        member = None if row.member is None else Member(row.member, row.client or "", host, row.instance)
        verdict = assess_progress(
            row.topic, row.partition, row.committed, row.log_bounds, member, history, unassigned=unassigned
        )
        if nodes and verdict.lag:
            verdict = adopt_dated_figures(verdict, nodes)
        elif known is None and verdict.progress == "working":
            verdict.progress = verdict.activity = "unknown"  # one look cannot tell work from a standstill
        if is_receipt_group(info.group):
            verdict.progress, verdict.lag_ms, verdict.deleted_unread = "caught_up", 0, 0
            verdict.activity = "caught_up"
        verdicts.append(verdict)
    return GroupVerdicts(info.group, verdicts, known.absent_ms if known else 0)
