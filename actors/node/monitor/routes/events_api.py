"""``/api/events``: the events of all nodes, as far as the caller may see them."""

from __future__ import annotations

import asyncio

from msgspec.structs import asdict, replace

from logeion.admin_api.access import Need
from logeion.admin_api.shapes import Event, Level
from logeion.console.routes import Call
from logeion.console.time_slices import map_in_time_slices, wait_for_time_slice

from .... import messages as m
from ....runtime.cluster.permissions import EVERYTHING, Permissions
from ..events.chronicle import matches_query
from ..service import Monitor
from .queries import Limit, Number, Query, Text
from .user_rights import UserRights, redact_event_for_user

EVENTS_S = 0.4
# The newest events of each node, among which those that a user may see are looked for.
SIFTED = 2_000


class EventsQuery(Query, frozen=True):
    """The newest events from this time and level on, with ``match`` in their kind or text, and of this ``group``."""

    since_ms: Number = 0
    level: Level = "info"
    match: Text = ""
    group: Text = ""
    limit: Limit = 200


async def get_events(monitor: Monitor, users: UserRights, call: Call) -> object:
    """The route."""
    question = m.ListEvents(**asdict(call.parse_query(EventsQuery)), acts=Need.RECORDS in call.caller.needs)
    events, silent = await list_events(monitor, users.permissions_for(call), question)
    return {"events": events, "silent": silent}


async def list_events(monitor: Monitor, rights: Permissions, wanted: m.ListEvents) -> tuple[list[Event], list[int]]:
    """The events, oldest first, and the nodes that have not answered."""
    question = replace(wanted, rebalances=True, limit=wanted.limit if rights is EVERYTHING else SIFTED)
    others = monitor.peers.other_unfenced_nodes()
    asked = (monitor.peers.try_request(node, m.MONITOR, question, m.EventsListed, EVENTS_S) for node in others)
    answers = dict(zip(others, await asyncio.gather(*asked), strict=True))
    await wait_for_time_slice()
    events = [event for answer in answers.values() if answer for event in answer.events]
    events = sorted(events + monitor.chronicle.list_events(question), key=lambda event: event.at_ms)
    if rights is not EVERYTHING:
        events = list(
            filter(None, await map_in_time_slices(lambda event: redact_event_for_user(rights, event), events))
        )
    # A match in a hidden part of the text would give that part away.
    events = [event for event in events if matches_query(event, question)]
    return events[-wanted.limit :], [node for node in others if answers[node] is None]
