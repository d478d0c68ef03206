"""Creates, grows and deletes topics."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from logeion.client.admin.admin import Admin
from logeion.client.net.cluster import Cluster
from logeion.console.routes import Call, refuse_bad_values
from logeion.units import convert_settings

from .kafka import Body, Destroying, Kafka, Name, Value

Count = Annotated[int, Meta(ge=1, lt=2**31)]


class NewTopic(Body, frozen=True, kw_only=True):
    """A number that is left out is the cluster's default."""

    name: Name
    partitions: Count | None = None
    replicas: Annotated[int, Meta(ge=1, lt=2**15)] | None = None
    settings: dict[Name, Value] = {}


class Growth(Body, frozen=True, kw_only=True):
    """``partitions`` is the new total."""

    name: Name
    partitions: Count


async def create(kafka: Kafka, call: Call) -> object:
    """``/api/topic/create``."""
    asked = call.parse_body(NewTopic)
    with refuse_bad_values():
        settings = convert_settings(asked.settings)

    async def create_topic(cluster: Cluster) -> None:
        partitions, replicas = asked.partitions or -1, asked.replicas or -1
        await Admin(cluster).create_topic(
            asked.name, partitions=partitions, replication_factor=replicas, configs=settings
        )

    await kafka.run_audited_change(
        call, create_topic, "topic_created", f"created topic {asked.name!r}", topic=asked.name
    )
    return {}


async def add_partitions(kafka: Kafka, call: Call) -> object:
    """``/api/topic/grow``."""
    asked = call.parse_body(Growth)
    name, count = asked.name, asked.partitions
    text = f"grown topic {name!r} to {count} partitions"
    await kafka.run_audited_change(
        call, lambda cluster: Admin(cluster).grow_topic(name, count), "topic_grown", text, topic=name
    )
    return {}


async def delete_topic(kafka: Kafka, call: Call) -> object:
    """``/api/topic/delete``."""
    asked = call.parse_body(Destroying)
    asked.check_confirmed("this deletes the topic with all its records")
    name, text = asked.name, f"deleted topic {asked.name!r}"
    await kafka.run_audited_change(
        call, lambda cluster: Admin(cluster).delete_topic(name), "topic_deleted", text, topic=name
    )
    return {}
