"""The text and the fields of a rebalance's event, and the limit on its log lines. Pure."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from logeion.admin_api.shapes import Event
from logeion.findings.finding import Finding, build_command_args
from logeion.progress.facts import COMMAND_CLIENT
from logeion.progress.states import ATTEMPTS
from logeion.wording import format_age

from .... import messages as m

REBALANCE = "group.rebalance"
# The field ``topics`` of a member whose topics are not listed.
ANY_TOPIC = "*"
# The log lines of each group and cause in a period.
LINES, PERIOD_MS = 5, 60_000
COUNTED_MAX = 10_000
# A client's departures count for this time. The finding ends sooner, once the client has stayed for ``SETTLED_MS``.
REBALANCES_MS, SETTLED_MS = 1_200_000, 420_000

# The reasons of a member that was closed: by Logeion's client, by Java's, and by ``logeion run``. They name nothing.
CLOSED = ("the consumer was closed", "the consumer is being closed", "its process has ended")
# An operator may restart a program several times. So many such departures are a loop all the same.
CLOSINGS = 10

_TEXTS: dict[m.Cause, str] = {
    "joined": "{client} has joined",
    "left": "{client} has left",
    "expired": "{client} has sent no heartbeat for {timeout_ms} ms (its session timeout)",
    "late": "{client} has not followed a rebalance within {timeout_ms} ms (max.poll.interval.ms), and is removed",
    "resubscribed": "{client} has changed its subscription",
    "rejoined": "{client} has asked for a new assignment",
    "abandoned": "a client has asked for a member id, and has not joined with it",
    "topics": "its topics or their partitions have changed",
}
# librdkafka gives no reason, and the consumer protocol has no field for one.
_LEFT_SILENTLY = "{client} has left: it was closed, or has not polled for {timeout_ms} ms (max.poll.interval.ms)"


def format_rebalance(caused: m.RebalanceCaused, *, is_new: bool = False) -> str:
    """The event's text. What the client has chosen is quoted, so it cannot forge a line or steer a terminal.

    ``is_new``: the member has joined within its ``max.poll.interval.ms``, so that time cannot be why it has left.
    """
    group = caused.group if caused.group.isprintable() else repr(caused.group)
    client = f"client {caused.client_id!r} at {caused.host}" if caused.host or not caused.detail else "a member"
    if caused.instance_id:
        client = f"instance {caused.instance_id!r} of {client}"
    if caused.detail:
        return f"group {group} refuses {client}: {caused.detail}"
    text = _LEFT_SILENTLY if caused.cause == "left" and not (caused.reason or is_new) else _TEXTS[caused.cause]
    text = text.format(client=client, timeout_ms=caused.timeout_ms)
    return f"group {group} rebalances: {text}{_format_reason(caused.reason)}"


def _format_reason(reason: str) -> str:
    return f"; its reason: {reason!r}" if reason else ""


def rebalance_fields(caused: m.RebalanceCaused) -> dict[str, int | str | list[int]]:
    """The event's fields."""
    return {
        "group": caused.group,
        "generation": caused.generation,
        "cause": caused.cause,
        "member": caused.member_id,
        "client": caused.client_id,
        "host": caused.host,
        "reason": caused.reason,
        "topics": ANY_TOPIC if caused.topics is None else ",".join(caused.topics),
    }


def without_client_reason(event: Event) -> Event:
    """The event without the client's own words."""
    if event.fields["reason"] in CLOSED:
        return event
    text = event.text.removesuffix(_format_reason(str(event.fields["reason"])))
    return replace(event, text=text, fields={**event.fields, "reason": ""})


class LineLimit:
    """Counts each cause by itself, so that the joins of a deploy do not hide a timeout."""

    def __init__(self) -> None:
        self._period = 0
        self._lines: Counter[int] = Counter()
        self._skipped: Counter[int] = Counter()

    def rate_limit_event(self, event: Event) -> Event | None:
        """The event as it is logged, or None if it gets no line."""
        if (period := event.at_ms // PERIOD_MS) != self._period or len(self._lines) >= COUNTED_MAX:
            self._period = period
            self._lines.clear()
        if len(self._skipped) >= COUNTED_MAX:
            self._skipped.clear()
        key = hash((event.fields["group"], event.fields["cause"]))  # a group's name may be long
        self._lines[key] += 1
        if self._lines[key] > LINES:
            self._skipped[key] += 1
            return None
        if skipped := self._skipped.pop(key, 0):
            return replace(event, text=f"{event.text} (not logged before this line: {skipped} of the same cause)")
        return event


def find_rebalance_loops(events: Iterable[Event], now_ms: int) -> Iterator[Finding]:
    """A finding for each group in which one client keeps leaving and returning. The events come oldest first.

    Only the departure of a member that has joined after the last counted departure counts. So a deploy of many members
    with one client id counts once.
    """
    departures: dict[tuple[str, ...], list[Event]] = defaultdict(list)
    returned: dict[tuple[str, ...], set[str]] = defaultdict(set)
    for event in events:
        cause, member = event.fields["cause"], str(event.fields["member"])
        client = tuple(str(event.fields[key]) for key in ("group", "client", "host"))
        if cause == "joined" and event.fields["client"] != COMMAND_CLIENT:
            returned[client].add(member)
        elif cause in ("left", "expired", "late") and (member in returned[client] or not departures[client]):
            departures[client].append(event)
            returned[client].clear()
    repeated = (
        found
        for found in departures.values()
        if len(found) >= CLOSINGS or sum(event.fields.get("reason") not in CLOSED for event in found) >= ATTEMPTS
    )
    recent = sorted((found for found in repeated if now_ms - found[-1].at_ms < SETTLED_MS), key=len)
    for group, found in {str(found[0].fields["group"]): found for found in recent}.items():
        how_often = f"{len(found)} times in {format_age(now_ms - found[0].at_ms)}"
        detail = f"One client has dropped out {how_often}. Last: {found[-1].text.partition(' rebalances: ')[2]}."
        command = build_command_args("group describe", group)
        yield Finding("rebalancing", "warning", group, f"Group {group} keeps rebalancing", detail, command)
