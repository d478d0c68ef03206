"""Finds the partitions of a topic that have lost their manifests, and writes new ones."""

from __future__ import annotations

import time

from msgspec.structs import replace

from logeion.cli.kit.common import NOT_FOUND, CliError
from logeion.cli.kit.terminal import print_err
from logeion.tiering import names, objects
from logeion.tiering.manifest import Manifest, TieredPartition
from logeion.tiering.objects import DamagedObjectError
from logeion.tiering.rebuild import GapError, rebuild_manifest
from logeion.tiering.remote_log import RemoteLog
from logeion.tiering.stores import MissingObjectError, ObjectStore

from .catalog import list_partition_prefixes, list_stored_topics


async def rebuild_topic_manifests(
    store: ObjectStore, name: str, partition: int | None, chosen: str | None, start: int
) -> list[Manifest]:
    """The new manifests. A readable one is never replaced, and nothing is written unless all can be built."""
    sources = [_source_from_prefix(name, prefix) for prefix in sorted(await list_partition_prefixes(store, name))]
    lost: list[tuple[TieredPartition, str | None]] = []
    for source in sources:
        if chosen in (None, source.tier_id) and partition in (None, source.partition):
            try:
                await RemoteLog(store, source.key_prefix).read_manifest()
            except MissingObjectError:
                lost.append((source, None))
            except DamagedObjectError:
                lost.append((source, (await store.get(source.key_prefix + names.MANIFEST)).version))
    if not lost:
        hint = "check the name and tiering.url; to replace an outdated manifest, delete it first"
        raise CliError(f"{store.url} has no such partition of {name} whose manifest is lost", hint, NOT_FOUND)
    if len(ids := sorted({source.tier_id for source, _ in lost})) > 1:
        raise CliError(f"{len(ids)} topics named {name} lack manifests", f"choose with --id: {', '.join(ids)}")
    known = next(
        (topic.latest_topic_metadata for topic in (await list_stored_topics(store, name))[0] if topic.id == ids[0]),
        None,
    )
    count = max(1 + source.partition for source in sources if source.tier_id == ids[0])
    manifests = []
    for source, _ in lost:
        whole = replace(source, partitions=max(count, known.partitions if known else 0))
        manifests.append(
            await _rebuild_manifest(store, replace(whole, settings=known.settings) if known else whole, start)
        )
    for manifest, (source, version) in zip(manifests, lost, strict=True):
        await store.put_if_version(source.key_prefix + names.MANIFEST, objects.encode_object(manifest), version)
    if known is None:
        print_err("note: the topic's settings are not known, nor whether it had further, empty partitions")
    return manifests


def _source_from_prefix(name: str, prefix: str) -> TieredPartition:
    cluster_id, topic, tier_id, partition, _ = prefix.split("/")
    topic_id = topic.rpartition("=")[2]
    return TieredPartition(
        cluster_id=cluster_id, topic=name, topic_id=topic_id, tier_id=tier_id, partition=int(partition), partitions=0
    )


async def _rebuild_manifest(store: ObjectStore, source: TieredPartition, start: int) -> Manifest:
    try:
        manifest, warnings = await rebuild_manifest(
            RemoteLog(store, source.key_prefix), source, int(time.time() * 1000), start
        )
    except GapError as error:
        again = f"{source.topic}:{source.partition} --start {error.start}"
        hint = f"bring the missing objects back, or delete all older records for good by rebuilding {again}"
        raise CliError(str(error), hint) from error
    for warning in warnings:
        print_err(f"warning: {source.topic}-{source.partition}: {warning}")
    return manifest
