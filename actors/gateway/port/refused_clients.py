"""The clients that this Gateway has refused: who, for which topic or group, why, how often and since when. Pure.

Only a refusal writes here. See docs/design/security.md#refused-clients.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable
from typing import Protocol

from logeion.admin_api import refusals
from logeion.admin_api.refusals import CLIENTS_MAX, OCCASION_S, OCCASIONS, Refusal, RefusedClient, Subject
from logeion.wire.acls import Operation, ResourceType

from ...runtime.output.log_limit import LogLimit

log: logging.Logger = logging.getLogger(__name__)

# The most subjects, and the most characters of a name and of a message.
KEPT_MAX, NAME_MAX, MESSAGE_MAX = 1_000, 255, 400
# The most log lines of one kind in a minute.
LINES_MAX = 5
# The longest pause between two refusals that add up. Healthy clients meet the other kinds now and then.
PAUSE_S, LONG_PAUSE_S = 90.0, 1_000.0
_NEVER_HEALTHY = (refusals.RECORDS, refusals.DENIED, refusals.LOGIN)
# The permissions without which a client cannot write or read. Healthy tools try others, and do without them.
_NEEDED = (Operation.READ, Operation.WRITE, Operation.DESCRIBE)
_RESOURCES = (ResourceType.TOPIC, ResourceType.GROUP, ResourceType.TRANSACTIONAL_ID)


class Client(Protocol):
    """A connection, before or after its login."""

    client_id: str | None
    peer: tuple[str, int]
    principal: str


class _Entry:
    """The refusals of one subject."""

    def __init__(self, subject: Subject, host: str, now: float) -> None:
        self.source = subject.kind, subject.cause, host
        self.first_at = self.last_at = now
        self.ends_after_s = LONG_PAUSE_S if subject.kind in _NEVER_HEALTHY else PAUSE_S
        self.occasions = [now]
        self.count = 0
        self.message = ""
        self.is_logged = False
        # The count and the last time of each client.
        self.clients: dict[RefusedClient, tuple[int, float]] = {}

    def has_ended(self, now: float) -> bool:
        return now - self.last_at >= self.ends_after_s

    def add_refusal(self, client: RefusedClient, now: float) -> None:
        if now - self.occasions[0] >= OCCASION_S:
            self.occasions = [now, *self.occasions[: OCCASIONS - 1]]
            if len(self.occasions) == OCCASIONS:
                self.ends_after_s = refusals.seconds_until_end(self.occasions)
            # Only here do clients make room, so that ever new ids displace none that is still refused.
            keep_s = refusals.seconds_until_end(self.occasions)
            self.clients = {known: seen for known, seen in self.clients.items() if now - seen[1] < keep_s}
        self.count, self.last_at = self.count + 1, now
        if client in self.clients or len(self.clients) < CLIENTS_MAX:
            self.clients[client] = self.clients.get(client, (0,))[0] + 1, now

    def list_clients(self) -> list[RefusedClient]:
        return sorted(self.clients, key=self.clients.__getitem__, reverse=True)


class RefusedClients:
    """The table. A client's id is no part of its keys, so a program that makes up ids has one entry."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._entries: dict[Subject, _Entry] = {}
        self._log_limit = LogLimit(clock)

    def __len__(self) -> int:
        return len(self._entries)

    def record_refusal(
        self, client: Client, kind: str, cause: str, message: str = "", user: str = "", **names: str
    ) -> None:
        """Count a refusal. ``names`` are fields of ``Subject``. ``user`` is the one that a login has claimed."""
        host, port = client.peer
        # A person in the console sees the error. Tools try topics with an underscore in front, and do without them.
        if not port or (kind in (refusals.DENIED, refusals.MISSING_TOPIC) and names.get("topic", "").startswith("_")):
            return
        user = user or client.principal.removeprefix("User:")
        subject = Subject(kind, cause, user[:NAME_MAX], **{key: name[:NAME_MAX] for key, name in names.items()})
        now, entry = self._clock(), self._entries.get(subject)
        if entry is None and len(self._entries) >= KEPT_MAX:
            self._evict_entries(now)
        if entry is None or entry.has_ended(now):
            entry = self._entries[subject] = _Entry(subject, host, now)
        entry.add_refusal(RefusedClient((client.client_id or "")[:NAME_MAX], host.removeprefix("::ffff:")), now)
        entry.message = message[:MESSAGE_MAX]
        if len(entry.occasions) == OCCASIONS and not entry.is_logged and self._may_log(kind):
            entry.is_logged = True
            _log_lasting_refusal(subject, entry)

    def _may_log(self, kind: str) -> bool:
        return any(self._log_limit.should_log(kind, str(line)) for line in range(LINES_MAX))

    def record_denial(self, client: Client, operation: Operation, kind: ResourceType, name: str) -> None:
        """Count a denial by the ACLs."""
        if operation in _NEEDED and kind in _RESOURCES:
            self.record_refusal(client, refusals.DENIED, operation.name, **{kind.name.lower(): name})

    def _evict_entries(self, now: float) -> None:
        """Drop a quarter: the ended entries, then those of crowded sources. The rarest and newest go first."""
        sizes = Counter(entry.source for entry in self._entries.values())

        def rank(subject: Subject) -> tuple[bool, bool, int, int, float]:
            entry = self._entries[subject]
            is_crowded = sizes[entry.source] > KEPT_MAX // 4
            return not entry.has_ended(now), not is_crowded, len(entry.occasions), entry.count, -entry.first_at

        for subject in sorted(self._entries, key=rank)[: KEPT_MAX // 4]:
            del self._entries[subject]

    def list_refusals(self) -> list[Refusal]:
        """The refusals that have come again. They may last, together with those of other Gateways."""
        now = self._clock()
        return refusals.select_refusals(
            Refusal(
                subject=subject,
                message=entry.message,
                clients=entry.list_clients(),
                count=entry.count,
                first_s=now - entry.first_at,
                last_s=now - entry.last_at,
                occasions_s=[now - at for at in entry.occasions],
            )
            for subject, entry in self._entries.items()
            if len(entry.occasions) > 1 and not entry.has_ended(now)
        )


def _log_lasting_refusal(subject: Subject, entry: _Entry) -> None:
    client = entry.list_clients()[0]
    names = ("topic", subject.topic), ("group", subject.group), ("transactional id", subject.transactional_id)
    log.warning(
        "a lasting refusal (%s, %d times in %.0f s): client %r of user %r at %s%s%s",
        subject.kind,
        entry.count,
        entry.last_at - entry.first_at,
        client.client_id,
        subject.user,
        client.host,
        "".join(f", {what} {name!r}" for what, name in names if name),
        f": {reason!r}" if (reason := entry.message or subject.cause) else "",
    )
