"""The routes of the actor tree and of faults."""

from __future__ import annotations

from functools import partial
from typing import Annotated

import msgspec

from logeion.admin_api.access import Need
from logeion.admin_api.steering import ACTOR_VERBS, ACTORS_MAX, CHAOS_VERBS, NodeOrder, Order, Steering

from .routes import Call, HttpError, Route


class _TreeQuery(msgspec.Struct):
    match: str = ""
    limit: Annotated[int, msgspec.Meta(ge=0, le=ACTORS_MAX)] = ACTORS_MAX


class _OneActor(msgspec.Struct):
    target: str
    after_us: Annotated[int, msgspec.Meta(ge=0, le=2**62)] = 0


def build_actor_and_fault_routes(steering: Steering) -> list[Route]:
    """The routes; docs/reference/http-api.md describes them."""

    async def get_actor_tree(call: Call) -> object:
        query = call.parse_query(_TreeQuery)
        return await steering.actor_tree(query.match, query.limit)

    async def get_actor(call: Call) -> object:
        return await steering.describe_actor(call.parse_query(_OneActor).target)

    async def get_log_or_trace(call: Call, *, trace: bool) -> object:
        asked = call.parse_query(_OneActor)
        return await steering.read_log_or_trace(asked.target, asked.after_us, trace=trace)

    async def get_faults(call: Call) -> object:
        return steering.list_faults()

    async def post_fault_order(call: Call, *, chaos: bool) -> object:
        order, verbs = call.parse_body(Order), CHAOS_VERBS if chaos else ACTOR_VERBS
        if order.verb not in verbs:
            raise HttpError(400, f"this route cannot {order.verb}", f"its verbs are {', '.join(verbs)}")
        return await steering.execute_fault_order(order, chaos=chaos)

    async def stop_node(call: Call) -> object:
        order = call.parse_body(NodeOrder)
        await steering.stop_node(order)
        return order

    return [
        Route("/api/node", Need.WRITE, stop_node),
        Route("/api/tree", Need.READ, get_actor_tree),
        Route("/api/actor", Need.READ, get_actor),
        Route("/api/actor", Need.WRITE, partial(post_fault_order, chaos=False)),
        Route("/api/actor/log", Need.RECORDS, partial(get_log_or_trace, trace=False)),
        Route("/api/actor/trace", Need.RECORDS, partial(get_log_or_trace, trace=True)),
        Route("/api/chaos", Need.READ, get_faults),
        Route("/api/chaos", Need.WRITE, partial(post_fault_order, chaos=True)),
    ]
