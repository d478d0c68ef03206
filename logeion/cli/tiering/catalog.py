"""Finds what a store holds, from its objects alone. It only reads."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

from logeion.client.consumer.scan import for_each_concurrently
from logeion.tiering import names
from logeion.tiering.manifest import Manifest, TieredPartition
from logeion.tiering.objects import DamagedObjectError
from logeion.tiering.remote_log import RemoteLog
from logeion.tiering.stores import PAGE_MAX, Listed, MissingObjectError, ObjectStore, iter_objects
from logeion.wire.copies import MARK, RESTORE

# The errors of one object, as opposed to those of the store.
UNREADABLE = (MissingObjectError, DamagedObjectError)
_PARTITION = re.compile(r"[\w-]+/(?P<topic>[\w.-]+)=[\w-]+/[\w-]+/\d+/", re.ASCII)


@dataclass
class StoredTopic:
    """What a restore can make a topic of: the manifests of one tier id, or one manifest that was set aside."""

    id: str
    set_aside: bool = False
    manifests: dict[int, Manifest] = field(default_factory=dict)

    @property
    def latest_topic_metadata(self) -> TieredPartition:
        """The newest description of the topic."""
        return max(self.manifests.values(), key=lambda found: (found.source.partitions, found.written_ms)).source

    @property
    def size(self) -> int:
        return sum(manifest.size for manifest in self.manifests.values())

    @property
    def missing_partitions(self) -> list[int]:
        """The partitions that should have a manifest, but have no readable one."""
        return (
            [] if self.set_aside else sorted(set(range(self.latest_topic_metadata.partitions)) - self.manifests.keys())
        )

    @property
    def is_being_restored(self) -> bool:
        """Whether a restore is still filling the topic."""
        return self.latest_topic_metadata.settings.get(MARK) == RESTORE

    @property
    def is_removed(self) -> bool:
        return any(manifest.removed for manifest in self.manifests.values())


async def list_stored_topics(store: ObjectStore, name: str = "") -> tuple[list[StoredTopic], list[str]]:
    """The topics of all clusters, or those of this name; and the errors of the manifests that cannot be read."""
    topics: dict[tuple[str, str, str, str], StoredTopic] = {}
    errors: list[str] = []

    def add_manifest(manifest: Manifest, aside_id: str = "") -> None:
        source = manifest.source
        if name in ("", source.topic):
            new = StoredTopic(aside_id or source.tier_id, bool(aside_id))
            topic = topics.setdefault((source.topic, source.cluster_id, source.tier_id, aside_id), new)
            topic.manifests[source.partition] = manifest

    async def read_manifests(prefix: str) -> None:
        remote = RemoteLog(store, prefix)
        try:
            manifest, _ = await remote.read_manifest()
            add_manifest(manifest)
            for aside in manifest.set_aside:
                add_manifest(
                    await remote.read_set_aside_manifest(aside),
                    f"aside-{manifest.source.partition}-{aside.ref.checksum:08x}",
                )
        except UNREADABLE as error:
            errors.append(str(error))

    await for_each_concurrently(await list_partition_prefixes(store, name), read_manifests)
    return [topics[key] for key in sorted(topics)], sorted(errors)


async def list_partition_prefixes(store: ObjectStore, name: str) -> set[str]:
    """The prefixes of the partitions. A large partition costs one page, because the listing leaps to its end."""
    prefixes: set[str] = set()
    after = ""
    while True:
        page = await store.list("", after=after)
        for listed in page:
            after = listed.key
            if found := _PARTITION.match(listed.key):
                after = max(after, found[0] + names.MANIFEST)
                if name[: names.NAME_MAX] in ("", found["topic"]):
                    prefixes.add(found[0])
        if len(page) < PAGE_MAX:
            return prefixes


async def unreferenced_objects(store: ObjectStore) -> AsyncIterator[tuple[Listed, str]]:
    """The objects that no manifest names, each with what is known of it."""
    remote, manifest = RemoteLog(store, ""), None
    async for listed in iter_objects(store, ""):
        found = _PARTITION.match(listed.key)
        name = listed.key[found.end() :] if found else ""
        stem = names.parse_stem(name)
        if found is None or stem is None:
            if name != names.MANIFEST:
                yield listed, "not part of a topic"
            continue
        try:
            if remote.prefix != found[0]:
                remote, manifest = RemoteLog(store, found[0]), None
                manifest, _ = await remote.read_manifest()
            if manifest is not None and (
                any(aside.may_contain_objects_of(stem) for aside in manifest.set_aside)
                or await remote.spans_contain_stem(manifest.spans, stem)
            ):
                continue
        except UNREADABLE:
            manifest = None
        if manifest is None:
            yield listed, "its manifest cannot be read"
        elif stem.generation < manifest.generation:
            yield listed, "left from before a recovery"
        else:
            yield listed, "an unfinished upload or deletion"
