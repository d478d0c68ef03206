"""The routes of the actor tree and of faults."""

from __future__ import annotations

from functools import partial
from typing import Annotated

import msgspec

from .access import Need
from .routes import Call, HttpError, Route
from .steering import ACTOR_VERBS, ACTORS_MAX, CHAOS_VERBS, NodeOrder, Order, Steering


class _TreeQuery(msgspec.Struct):
    match: str = ""
    limit: Annotated[int, msgspec.Meta(ge=0, le=ACTORS_MAX)] = ACTORS_MAX


class _OneActor(msgspec.Struct):
    target: str
    after_us: Annotated[int, msgspec.Meta(ge=0, le=2**62)] = 0


def steering_routes(steering: Steering) -> list[Route]:
    """The routes; docs/reference/http-api.md describes them."""

    async def tree(call: Call) -> object:
        query = call.query(_TreeQuery)
        return await steering.tree(query.match, query.limit)

    async def show(call: Call) -> object:
        return await steering.show(call.query(_OneActor).target)

    async def lines(call: Call, *, trace: bool) -> object:
        asked = call.query(_OneActor)
        return await steering.lines(asked.target, asked.after_us, trace=trace)

    async def faults(call: Call) -> object:
        return steering.chaos()

    async def act(call: Call, *, chaos: bool) -> object:
        order, verbs = call.body(Order), CHAOS_VERBS if chaos else ACTOR_VERBS
        if order.verb not in verbs:
            raise HttpError(400, f"this route cannot {order.verb}", f"its verbs are {', '.join(verbs)}")
        return await steering.act(order, chaos=chaos)

    async def stop_node(call: Call) -> object:
        order = call.body(NodeOrder)
        await steering.stop_node(order)
        return order

    return [
        Route("/api/node", Need.WRITE, stop_node),
        Route("/api/tree", Need.READ, tree),
        Route("/api/actor", Need.READ, show),
        Route("/api/actor", Need.WRITE, partial(act, chaos=False)),
        Route("/api/actor/log", Need.RECORDS, partial(lines, trace=False)),
        Route("/api/actor/trace", Need.RECORDS, partial(lines, trace=True)),
        Route("/api/chaos", Need.READ, faults),
        Route("/api/chaos", Need.WRITE, partial(act, chaos=True)),
    ]
