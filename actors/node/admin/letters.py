"""Lists the dead letters of a queue, and sends them back."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from logeion.admin_api.access import Need
from logeion.client.admin.admin import Admin
from logeion.client.admin.letters import newest_dead_letters
from logeion.client.admin.redrive import Redrive, Redriven, progress_group_id
from logeion.client.admin.redrive_harms import find_redrive_side_effects, warn_of_expired_position
from logeion.client.net.cluster import Cluster
from logeion.console.routes import Call, HttpError
from logeion.console.search import decode_batch

from ...rules.queue_settings import QueueSettings
from ...runtime.cluster.permissions import DESCRIBE_CONFIGS, GROUP, READ, TOPIC, WRITE
from ..monitor.queries import Limit, Query
from .kafka import Body, Kafka, Name

# The most letters of one request, which has a deadline, and the most jobs that Node holds at a time.
LETTERS_MAX, TOGETHER = 1_000, 25


class Newest(Query, frozen=True):
    """The newest letters of the queue with this name."""

    name: Name
    limit: Limit = 100


class SendBack(Body, frozen=True, kw_only=True):
    """The options of ``logeion queue redrive``."""

    name: Name
    to: Name | None = None
    limit: Annotated[int, Meta(ge=1, le=LETTERS_MAX)] = LETTERS_MAX
    force: bool = False
    dry_run: bool = False


def _dead_letter_topic(kafka: Kafka, call: Call, queue: str) -> str:
    """The topic of the queue's letters, which the caller may read. Raises ``HttpError``."""
    kafka.users.require_named_permission(call, DESCRIBE_CONFIGS, GROUP, queue)
    topic = QueueSettings.from_configs(
        kafka.monitor.node_state.image.config_overrides("group", queue)
    ).dead_letter_topic
    if not topic:
        raise HttpError(404, f"queue {queue} keeps no dead letters", "`logeion queue setup` changes that")
    kafka.users.require_named_permission(call, READ, TOPIC, topic)
    return topic


async def list_dead_letters(kafka: Kafka, call: Call) -> object:
    """``/api/queue/letters``."""
    asked = call.parse_query(Newest)
    topic, allows = _dead_letter_topic(kafka, call, asked.name), kafka.users.permissions_for(call).allows
    rows = await kafka.run_query(
        call, lambda cluster: newest_dead_letters(cluster, asked.name, topic, asked.limit, decode_batch)
    )
    writes = Need.WRITE in call.caller.needs and allows(WRITE, TOPIC, None)
    redrives = writes and allows(READ, GROUP, progress_group_id(asked.name))
    return {"topic": topic, "rows": rows, "may": ["redrive"] if redrives else []}


async def redrive_dead_letters(kafka: Kafka, call: Call) -> object:
    """``/api/queue/redrive``."""
    asked = call.parse_body(SendBack)
    name, source = asked.name, _dead_letter_topic(kafka, call, asked.name)
    # Without this right the first job would be sent, but not marked as sent.
    kafka.users.require_named_permission(call, READ, GROUP, progress_group_id(name))

    async def run_redrive(cluster: Cluster, limit: int, *, dry_run: bool = False) -> Redriven:
        topics = {where.topic for where in await Admin(cluster).queue_backlog(name)}
        return await Redrive(cluster, name, source, topics, asked.to, decode_batch, TOGETHER).run(
            limit, dry_run=dry_run
        )

    result = await kafka.run_query(call, lambda cluster: run_redrive(cluster, asked.limit, dry_run=True))
    for topic in result.sent:
        kafka.users.require_named_permission(call, WRITE, TOPIC, topic)
    warnings: list[str] = []
    if result.sent:
        await kafka.run_query(call, lambda cluster: warn_of_expired_position(cluster, name, warnings.append))

    async def find_side_effects(cluster: Cluster) -> list[str]:
        return await find_redrive_side_effects(cluster, name, result.sent, warnings.append)

    if not asked.force and (harms := await kafka.run_query(call, find_side_effects)):
        raise HttpError(409, "; ".join(harms), "force it, or name a topic that only this queue reads")
    planned = sum(result.sent.values()) + result.empty
    if done := bool(planned) and not asked.dry_run:
        text = f"redriven {planned} of the dead letters of queue {name!r}"
        result = await kafka.run_audited_change(
            call, lambda cluster: run_redrive(cluster, planned), "queue_redriven", text, in_parts=True, group=name
        )
    rows = [{"topic": topic, "jobs": jobs} for topic, jobs in sorted(result.sent.items())]
    return {"done": done, "rows": rows, "empty": result.empty, **({"warnings": warnings} if warnings else {})}
