"""Lists the dead letters of a queue, a group or a processor, and sends them back."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from logeion.admin_api.access import Need
from logeion.client.admin.admin import Admin
from logeion.client.letters.listing import DeadLetter, newest_dead_letters
from logeion.client.letters.redrive import Redrive, Redriven, progress_group_id
from logeion.client.letters.redrive_harms import find_redrive_side_effects, warn_of_expired_position
from logeion.client.letters.sources import describe_letter_source
from logeion.client.net.cluster import Cluster
from logeion.console.routes import Call, HttpError
from logeion.console.search import decode_batch
from logeion.wire.letter_topics import default_dead_letter_topic

from ...rules.queue_letters import TOPIC_KEY, topic_to_read_letters
from ...runtime.cluster.permissions import DESCRIBE, DESCRIBE_CONFIGS, GROUP, READ, TOPIC, WRITE
from ..monitor.routes.queries import Limit, Query
from .kafka import Body, Kafka, Name

# The most letters of one request, which has a deadline, and the most jobs that Node holds at a time.
LETTERS_MAX, TOGETHER = 1_000, 25


class Newest(Query, frozen=True):
    """The newest letters of the queue or group with this name. ``source`` is their topic."""

    name: Name
    source: Name | None = None
    limit: Limit = 100


class SendBack(Body, frozen=True, kw_only=True):
    """The options of ``logeion queue redrive``."""

    name: Name
    source: Name | None = None
    to: Name | None = None
    limit: Annotated[int, Meta(ge=1, le=LETTERS_MAX)] = LETTERS_MAX
    force: bool = False
    dry_run: bool = False


def _dead_letter_topic(kafka: Kafka, call: Call, name: str, topic: str | None) -> str:
    """The topic of the letters, which the caller may read. Raises ``HttpError``."""
    if topic is None:
        kafka.users.require_named_permission(call, DESCRIBE_CONFIGS, GROUP, name)
        image = kafka.monitor.node_state.image
        topic = topic_to_read_letters(image, name)
        if not topic or TOPIC_KEY not in image.config_overrides("group", name):
            topic = topic or default_dead_letter_topic(name)
            if image.topic(topic) is None or not kafka.users.permissions_for(call).allows(DESCRIBE, TOPIC, topic):
                raise HttpError(
                    404,
                    f"{name} keeps no dead letters in {topic}",
                    "that topic is made at the first letter. If the program has another one, name that topic",
                )
    kafka.users.require_named_permission(call, READ, TOPIC, topic)
    return topic


async def list_dead_letters(kafka: Kafka, call: Call) -> object:
    """``/api/queue/letters``."""
    asked = call.parse_query(Newest)
    topic, allows = _dead_letter_topic(kafka, call, asked.name, asked.source), kafka.users.permissions_for(call).allows

    async def fetch_letters(cluster: Cluster) -> list[DeadLetter]:
        source = await describe_letter_source(Admin(cluster), asked.name, topic, to_list=True)
        return await newest_dead_letters(cluster, source, asked.limit, decode_batch, wait=False)

    rows = await kafka.run_query(call, fetch_letters)
    writes = Need.WRITE in call.caller.needs and allows(WRITE, TOPIC, None)
    redrives = writes and allows(READ, GROUP, progress_group_id(asked.name))
    return {"topic": topic, "rows": rows, "may": ["redrive"] if redrives else []}


async def redrive_dead_letters(kafka: Kafka, call: Call) -> object:
    """``/api/queue/redrive``."""
    asked = call.parse_body(SendBack)
    name, letters = asked.name, _dead_letter_topic(kafka, call, asked.name, asked.source)
    # Without this right the first job would be sent, but not marked as sent.
    kafka.users.require_named_permission(call, READ, GROUP, progress_group_id(name))
    source = await kafka.run_query(call, lambda cluster: describe_letter_source(Admin(cluster), name, letters))

    async def run_redrive(cluster: Cluster, limit: int, *, dry_run: bool = False) -> Redriven:
        redrive = Redrive(cluster, source, asked.to, decode_batch, TOGETHER, wait=False)
        return await redrive.run(limit, dry_run=dry_run)

    result = await kafka.run_query(call, lambda cluster: run_redrive(cluster, asked.limit, dry_run=True))
    for topic in result.sent:
        kafka.users.require_named_permission(call, WRITE, TOPIC, topic)
    warnings: list[str] = []
    if result.sent:
        await kafka.run_query(call, lambda cluster: warn_of_expired_position(cluster, source, warnings.append))

    async def find_side_effects(cluster: Cluster) -> list[str]:
        return await find_redrive_side_effects(cluster, source, result.sent, warnings.append)

    if not asked.force and (harms := await kafka.run_query(call, find_side_effects)):
        raise HttpError(409, "; ".join(harms), f"force it, or name a topic that only {source.owner} reads")
    planned = sum(result.sent.values()) + result.empty
    if done := bool(planned) and not asked.dry_run:
        text = f"redriven {planned} of the dead letters of {source.owner}"
        result = await kafka.run_audited_change(
            call, lambda cluster: run_redrive(cluster, planned), "queue_redriven", text, in_parts=True, group=name
        )
    rows = [{"topic": topic, "jobs": jobs} for topic, jobs in sorted(result.sent.items())]
    return {"done": done, "rows": rows, "empty": result.empty, **({"warnings": warnings} if warnings else {})}
