"""Refused clients, as Gateways tell them to Nodes, and the rule for a refusal that lasts. Pure.

See docs/design/security.md#refused-clients. New releases only add fields.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import pairwise
from statistics import median

import msgspec
from msgspec.structs import replace

# The kinds of refusals. Each is also a kind of finding.
RECORDS, DENIED, LOGIN, VERSION = "refused_records", "denied", "refused_login", "refused_version"
COMMITS, MEMBER, CONNECTION = "refused_commits", "refused_member", "refused_connection"
MISSING_TOPIC, THROTTLED = "missing_topic", "throttled"

# All refusals within ``OCCASION_S`` are one occasion. A refusal lasts from this number of occasions on.
OCCASION_S, OCCASIONS = 9.0, 5
# A refusal ends after this time at the earliest. Clients pause for up to 36 s between two attempts.
QUIET_S = 40.0
# The most rows of one answer, and the most clients of one row.
LISTED_MAX, CLIENTS_MAX = 100, 16


class Subject(msgspec.Struct, frozen=True, gc=False):
    """What was refused, and to which user. ``cause`` is the name of an error, a permission or a quota."""

    kind: str
    cause: str
    user: str
    topic: str = ""
    group: str = ""
    transactional_id: str = ""


class RefusedClient(msgspec.Struct, frozen=True, gc=False):
    """The connections with one client id from one host."""

    client_id: str
    host: str


class Refusal(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The refusals of one subject. Times are seconds ago, because the clocks of nodes may differ.

    ``message`` is that of the last refusal. ``clients`` begin with the most refused one.
    """

    subject: Subject
    message: str
    clients: list[RefusedClient]
    count: int
    first_s: float
    last_s: float
    # The starts of the last occasions, the newest first.
    occasions_s: list[float]

    @property
    def is_lasting(self) -> bool:
        """Whether the refusal has come often enough, and has not ended."""
        return len(self.occasions_s) >= OCCASIONS and self.last_s < seconds_until_end(self.occasions_s)


def seconds_until_end(occasions: Sequence[float]) -> float:
    """How long a lasting refusal may be absent. A client that tries once a minute must not end it each time."""
    return max(QUIET_S, 2 * median(abs(first - second) for first, second in pairwise(occasions)))


def merge_refusals(rows: Iterable[Refusal]) -> list[Refusal]:
    """One row for each subject. A client that connects again and again meets several Gateways and nodes."""
    merged: dict[Subject, Refusal] = {}
    for row in rows:
        known = merged.get(row.subject)
        merged[row.subject] = row if known is None else _add_refusals(known, row)
    return select_refusals(merged.values())


def _add_refusals(first: Refusal, second: Refusal) -> Refusal:
    occasions: list[float] = []
    for age_s in sorted(first.occasions_s + second.occasions_s, reverse=True):
        if not occasions or occasions[-1] - age_s >= OCCASION_S:
            occasions.append(age_s)
    return replace(
        min(first, second, key=lambda row: row.last_s),
        clients=list(dict.fromkeys(first.clients + second.clients))[:CLIENTS_MAX],
        count=first.count + second.count,
        first_s=max(first.first_s, second.first_s),
        occasions_s=occasions[::-1][:OCCASIONS],
    )


def select_refusals(rows: Iterable[Refusal]) -> list[Refusal]:
    """At most ``LISTED_MAX`` rows, the lasting ones first. Sources take turns, so that none displaces the others."""
    turns = Counter[tuple[str, str, str]]()
    ranked: list[tuple[bool, int, int, Refusal]] = []
    for row in sorted(rows, key=lambda row: (not row.is_lasting, -row.first_s)):
        source = row.subject.kind, row.subject.cause, row.clients[0].host
        turns[source] += 1
        ranked.append((not row.is_lasting, turns[source], len(ranked), row))
    return [row for *_, row in sorted(ranked)[:LISTED_MAX]]
