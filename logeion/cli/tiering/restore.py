"""Makes a new topic of a stored one, at the same offsets. The new log is the only state, so a second run resumes."""

from __future__ import annotations

import zlib
from collections.abc import AsyncIterator, Mapping
from functools import partial
from typing import NamedTuple

from logeion.cli.backups.backlog import UPLOADING, Backlog
from logeion.cli.backups.due import Arriving, predict_restore_deletions
from logeion.cli.backups.refill import send_copy_request
from logeion.cli.backups.shared import THROTTLE
from logeion.cli.backups.source import END, SourceCluster
from logeion.cli.backups.trial import try_topic_creation
from logeion.cli.kit.common import CliError
from logeion.cli.kit.deletions import confirm_deletions
from logeion.cli.kit.hints import format_cli_command
from logeion.cli.kit.progress import ProgressBar
from logeion.cli.kit.terminal import print_err
from logeion.client.admin.admin import Admin
from logeion.client.admin.copies import supports_record_copy, wait_for_mark_removal, wait_for_mirror_mark
from logeion.client.admin.deletions import fetch_inherited_setting
from logeion.client.admin.retention import AGE, SEVEN_DAYS, is_unchosen, keeps_old_records, parse_retention
from logeion.client.consumer.scan import for_each_concurrently
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition
from logeion.log.config import TIERED, is_true
from logeion.tiering.chunks import Chunk, Index
from logeion.tiering.manifest import Manifest
from logeion.tiering.remote_log import RemoteLog
from logeion.tiering.stores import ObjectStore
from logeion.wire.batch import iter_headers
from logeion.wire.copies import MARK, MIRROR_VERSION, RESTORE, SOURCE_ID
from logeion.wire.errors import InvalidConfigError, TopicAlreadyExistsError

from .catalog import UNREADABLE, StoredTopic

# A manifest lacks the defaults of its cluster, and those of this cluster must not delete what was just restored.
KEEPING = {"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"}
SETTINGS_HINT = f"-c KEY=VALUE changes a setting; with -c {TIERED}=false all records stay on the nodes' disks"
PARTIAL_HINT = "bring the object back, or add --partial to end each partition before its first unreadable object"


class Restored(NamedTuple):
    """One partition. The transactions that are open at ``end`` begin at ``stable_end`` or later."""

    partition: int
    start: int
    end: int
    stable_end: int


def warn_of_lost_abort_markers(tp: TopicPartition, index: Index, chunk: Chunk, data: bytes) -> None:
    """The new log knows only the markers, and ``log accept-loss`` may have given one up."""
    markers = {header.base_offset for _, header in iter_headers(data) if header.is_control}
    for abort in index.aborted:
        if chunk.start <= abort.last_offset < chunk.end and abort.last_offset not in markers:
            print_err(
                f"warning: {tp.topic}-{tp.partition} lacks the abort marker at offset {abort.last_offset}: the aborted "
                f"records of producer {abort.producer_id} from offset {abort.first_offset} on may count as committed"
            )


class Restore:
    """With ``partly``, an unreadable object ends its partition, and not the restore."""

    def __init__(self, cluster: Cluster, store: ObjectStore, stored: StoredTopic, name: str, *, partly: bool) -> None:
        self._cluster, self._store, self._stored, self._name, self._partly = cluster, store, stored, name, partly
        self._admin = Admin(cluster)
        self._ends: dict[tuple[str, int], int] = {}

    async def run(self, replicas: int, changes: Mapping[str, str], *, yes: bool) -> list[Restored]:
        """``replicas`` is -1 for the cluster's default. ``changes`` replace stored settings."""
        name, stored = self._name, self._stored
        if stored.missing_partitions and not self._partly:
            raise CliError(
                f"{stored.latest_topic_metadata.topic}-{stored.missing_partitions[0]} has no readable manifest",
                PARTIAL_HINT,
            )
        if not await supports_record_copy(self._cluster):
            hint = format_cli_command(f"cluster features --set {MIRROR_VERSION}=1")
            raise CliError(f"a restore needs a Logeion cluster with the feature {MIRROR_VERSION}", hint)
        final = await self._build_topic_settings(replicas, changes, yes=yes)
        tiered = is_true(final[TIERED])
        # A second run must not switch tiering off, which would delete what the first run has uploaded.
        marks = {MARK: RESTORE, SOURCE_ID: f"{self._source_fingerprint()}-{'tiered' if tiered else 'local'}"}
        filling = KEEPING | UPLOADING if tiered else KEEPING
        # Created with its final settings, so that a refusal comes before the work.
        await self._create_or_resume_topic(replicas, final | marks)
        try:
            await self._admin.alter_topic(name, set_values=filling)
            restored = await self._restore_partitions()
            await self._admin.alter_topic(name, set_values=final, unset=(filling | marks).keys() - final.keys())
        except BaseException:
            print_err(f"{name} is unfinished and read-only: the same command resumes the restore")
            raise
        await wait_for_mark_removal(self._cluster, RESTORE, [name])
        return restored

    async def _build_topic_settings(self, replicas: int, changes: Mapping[str, str], *, yes: bool) -> dict[str, str]:
        """The topic's final settings. Asks if they would delete restored records at once."""
        own = {TIERED: "true", **self._stored.latest_topic_metadata.settings, **changes}
        final = KEEPING | {key: own[key] for key in own if key not in (MARK, SOURCE_ID) and THROTTLE not in key}
        try:
            replicas, defaults = await try_topic_creation(self._cluster, self._name, 1, replicas, {})
            default = defaults[AGE]
            await self._admin.create_topic(self._name, replication_factor=replicas, configs=final, validate_only=True)
        except InvalidConfigError as error:
            raise CliError(str(error), SETTINGS_HINT) from error
        except TopicAlreadyExistsError:
            if (await self._fetch_current_configs()).get(MARK) != RESTORE:
                return final  # the creation is refused
            replicas = len((await self._admin.topic(self._name)).partitions[0].replicas)
            default = await fetch_inherited_setting(self._cluster, self._name, AGE)
        is_minimum = AGE not in own and is_unchosen(default) and await keeps_old_records(self._cluster)
        if is_minimum:
            del final[AGE]
        elif AGE not in own:
            print_err(f"note: {self._name} gets retention.ms=-1, so that this cluster's default deletes nothing")
        manifests = self._stored.manifests.values()
        arriving = Arriving(
            self._name,
            parse_retention({AGE: SEVEN_DAYS} | final, is_minimum=is_minimum),
            min((span.youngest_ms for manifest in manifests for span in manifest.spans[:1]), default=-1),
            [manifest.size for manifest in manifests],
            replicas,
            was_compacted=False,
        )
        confirm_deletions(await predict_restore_deletions(self._cluster, [arriving]), "Restore nevertheless?", yes)
        return final

    def _source_fingerprint(self) -> str:
        """Differs for another stored topic, and after the original has replaced records or has got more partitions."""
        stored = self._stored
        cuts = sorted(aside.ref.name for manifest in stored.manifests.values() for aside in manifest.set_aside)
        return f"{stored.id}-{stored.latest_topic_metadata.partitions}-{zlib.crc32(''.join(cuts).encode()):08x}"

    async def _create_or_resume_topic(self, replicas: int, settings: Mapping[str, str]) -> None:
        name, source = self._name, self._stored.latest_topic_metadata
        try:
            await self._admin.create_topic(
                name, partitions=source.partitions, replication_factor=replicas, configs=settings
            )
        except InvalidConfigError as error:
            raise CliError(str(error), SETTINGS_HINT) from error
        except TopicAlreadyExistsError as error:
            present = await self._fetch_current_configs()
            if any(present.get(key) != settings[key] for key in (MARK, SOURCE_ID)):
                if present.get(MARK) == RESTORE:
                    cause = f"{name} is an unfinished restore of other records, or with another {TIERED}"
                    raise CliError(cause, format_cli_command("topic delete", name)) from error
                hint = f"restore it as {source.topic}=NEW_NAME; deleting a tiered topic also deletes its objects"
                raise CliError(f"the topic {name} exists, and a restore overwrites nothing", hint) from error
            print_err(f"resuming the restore of {name}")

    async def _fetch_current_configs(self) -> dict[str, str]:
        return {config.name: config.value or "" for config in await self._admin.topic_configs(self._name)}

    async def _restore_partitions(self) -> list[Restored]:
        cluster, name, manifests = self._cluster, self._name, self._stored.manifests
        self._ends = await wait_for_mirror_mark(cluster, RESTORE, [name])
        target, settings = SourceCluster(cluster, [await cluster.topic(name)]), await self._fetch_current_configs()
        partitions = [TopicPartition(name, index) for index in sorted(manifests)]
        with ProgressBar(self._stored.size) as progress:

            async def restore_partition(tp: TopicPartition) -> None:
                backlog = Backlog(target, tp, int(settings["segment.bytes"]))
                manifest = manifests[tp.partition]
                async for chunk, data in self._read_missing_chunks(tp, manifest):
                    await self._copy_batches_up_to(tp, data, manifest.log_start, chunk.end)
                    progress.advance(len(data), name)
                    if is_true(settings[TIERED]):
                        await backlog.record_write_and_wait(chunk.end, len(data))
                # A partition without records also gets its start, and so does one whose run ended before the trim.
                await self._copy_batches_up_to(tp, b"", manifest.log_start, max(manifest.log_start, self._ends[tp]))

            await for_each_concurrently(partitions, restore_partition)
        stable = await target.fetch_offsets(partitions, END, committed=True)
        return [
            Restored(tp.partition, manifests[tp.partition].log_start, self._ends[tp], stable[tp]) for tp in partitions
        ]

    async def _read_missing_chunks(self, tp: TopicPartition, manifest: Manifest) -> AsyncIterator[tuple[Chunk, bytes]]:
        """The checked chunks that the new log lacks."""
        remote = RemoteLog(self._store, manifest.source.key_prefix)
        offset = max(self._ends[tp], manifest.log_start)
        try:
            while segment := await remote.find_segment(manifest.spans, offset):
                index = await remote.read_index(segment)
                for chunk in index.chunks_from(offset):
                    data = bytes(await remote.read_verified_object(chunk.ref))
                    warn_of_lost_abort_markers(tp, index, chunk, data)
                    yield chunk, data
                offset = segment.end
        except UNREADABLE as error:
            if await self._has_dropped_objects(remote, manifest):
                raise CliError(f"the original's retention has gone on meanwhile: {error}", "run it again") from error
            if not self._partly:
                raise CliError(str(error), PARTIAL_HINT) from error
            print_err(
                f"warning: {tp.topic}-{tp.partition} ends before the stored end {manifest.remote_end_offset}: {error}"
            )

    async def _has_dropped_objects(self, remote: RemoteLog, manifest: Manifest) -> bool:
        """Whether a running cluster has dropped objects of this manifest."""
        newest, _ = await remote.read_manifest()
        return not self._stored.set_aside and newest.spans[:1] != manifest.spans[:1]

    async def _copy_batches_up_to(self, tp: TopicPartition, data: bytes, start: int, end: int) -> None:
        """Brings the log to ``end``. After a lost answer it may have some of the batches already."""
        where = f"{tp.topic}-{tp.partition}"
        while True:
            reached = self._ends[tp]
            lacking = (at for at, header in iter_headers(data) if header.next_offset > max(reached, start))
            send = partial(send_copy_request, self._cluster, tp, data[next(lacking, len(data)) :], reached, start, end)
            result = await self._cluster.retrying(send, what=f"writing to {where}")
            if not reached <= result.end <= end:
                hint = f"check `{format_cli_command('cluster health')}`, and run only one restore at a time"
                raise CliError(f"{where} ends at offset {result.end}, not {reached}", hint)
            self._ends[tp] = result.end
            if result.matched:
                return
