"""Restores a verified backup into a running cluster. All checks come before the first change."""

from __future__ import annotations

import contextlib
from collections import defaultdict
from collections.abc import Collection, Mapping
from pathlib import Path

from msgspec.structs import replace

from logeion.actors.rules.schemas_topic import SCHEMAS_TOPIC
from logeion.cli.kit.common import CliError
from logeion.cli.kit.hints import format_cli_command
from logeion.cli.kit.progress import ProgressBar
from logeion.cli.kit.terminal import print_err, print_out
from logeion.client.admin.admin import BROKER_RESOURCE, Admin, ConfigValue
from logeion.client.admin.copies import supports_record_copy, wait_for_mark_removal
from logeion.client.admin.retention import AGE, looks_unchosen, resolve_retention
from logeion.client.consumer.group_offsets import GroupOffsets
from logeion.client.consumer.scan import for_each_concurrently
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition
from logeion.console.jobs import ERRORS_PREFIX, STATUS_PREFIX
from logeion.log.config import BROKER_NAMES, TIERED, is_true
from logeion.wire.copies import MARK, MIRROR_VERSION, RESTORE, SOURCE_ID
from logeion.wire.errors import (
    ClusterAuthorizationFailedError,
    GroupIdNotFoundError,
    InvalidConfigError,
    InvalidReplicationFactorError,
    TopicAlreadyExistsError,
)
from logeion.wording import format_count

from . import archive, contents, queues, shared
from .archive import SavedTopic, Shared
from .backlog import UPLOADING, Backlog
from .due import Arriving, predict_restore_deletions
from .filling import FILLING, is_being_filled
from .processors import Processors
from .refill import Refill, init_producer_id
from .source import END, SourceCluster
from .trial import try_topic_creation

BATCH_BYTES = 512 * 1024
MORE_NODES = "start more nodes, or add --replicas N"


async def existing_topic_names(cluster: Cluster, topics: list[SavedTopic]) -> set[str]:
    """The names of the topics that the cluster has. Raises CliError for a topic that a restore has left unfinished."""
    admin = Admin(cluster)
    names = {topic.name for topic in await admin.topics()}.intersection(topic.name for topic in topics)
    for name in sorted(names):
        settings = {config.name: config.value for config in await admin.topic_configs(name)}
        if settings.get(MARK) == RESTORE or is_being_filled(settings):
            raise CliError(f"an earlier restore has left {name} unfinished", format_cli_command("topic delete", name))
    return names


async def with_enough_replicas(cluster: Cluster, topics: list[SavedTopic]) -> list[SavedTopic]:
    """The topics, of which those with fewer copies than a new topic leave their number to the cluster (-1)."""
    if not topics:
        return []
    try:
        default, _ = await try_topic_creation(cluster, topics[0].name, 1, -1, {})
    except InvalidReplicationFactorError as error:
        raise CliError(f"this cluster cannot give a topic its default number of copies: {error}", MORE_NODES) from error
    except TopicAlreadyExistsError:
        return topics  # ``check_preconditions`` refuses that
    return [replace(topic, replicas=-1) if topic.replicas < default else topic for topic in topics]


class Restore:
    """``topics`` and ``of_cluster`` are what the cluster shall get, with the names and settings that it shall have."""

    def __init__(
        self, cluster: Cluster, folder: Path, topics: list[SavedTopic], of_cluster: Shared, processors: Processors
    ) -> None:
        self._cluster, self._folder, self._topics, self._shared = cluster, folder, topics, of_cluster
        self._admin, self._groups = Admin(cluster), GroupOffsets(cluster)
        self._processors = processors
        self._keeps_offsets = False

    async def check_preconditions(self) -> None:
        """Raises an error for what would stop the restore half-way. Call it before ``run``."""
        for topic in self._topics:
            try:
                await self._resolve_topic_settings(topic)
            except TopicAlreadyExistsError as error:
                hint = "delete the topic, restore it as TOPIC=NEW_NAME, or add --skip existing"
                if topic.name == SCHEMAS_TOPIC:
                    hint = "if the backup is of this registry, add --skip existing; else restore into an empty cluster"
                raise CliError(f"the topic {topic.name} exists, and a restore overwrites nothing", hint) from error
            except InvalidReplicationFactorError as error:
                raise CliError(f"{topic.name} needs {topic.replicas} nodes", MORE_NODES) from error
            except InvalidConfigError as error:
                if not is_true(topic.settings.get(TIERED)):
                    raise
                hint = f"to keep all its records on the nodes' disks, add -c {TIERED}=false"
                raise CliError(f"the tiered topic {topic.name} is refused: {error}", hint) from error
        self._keeps_offsets = bool(self._topics) and await self._can_keep_offsets()
        changelogs = self._processors.changelog_topics(self._topics)
        present = SourceCluster(self._cluster, [each for each in await self._admin.topics() if each.name in changelogs])
        self._processors.check_state_not_newer(
            await present.fetch_offsets(present.partitions, END), keeps_offsets=self._keeps_offsets
        )
        groups = {offset.group for topic in self._topics for offset in topic.offsets}
        await for_each_concurrently(groups, self._check_group_is_empty)
        await queues.check_groups_restorable(
            self._cluster, {saved.group for topic in self._topics for saved in topic.queues}, groups
        )
        await shared.check_restorable(self._admin, self._shared)

    async def predict_deletions(self, compacted: Collection[int]) -> list[str]:
        """A sentence for each topic that would lose records as soon as it is restored.

        ``compacted`` has the numbers of the topics that were compacted in the saved cluster.
        """
        saved = next((each.values for each in self._shared.settings if each.kind == BROKER_RESOURCE), {})
        # The cluster's saved settings are restored before the topics.
        coming = {BROKER_NAMES[key]: value for key, value in saved.items() if key in BROKER_NAMES}
        restored = []
        for topic in self._topics:
            if topic.name.startswith((STATUS_PREFIX, ERRORS_PREFIX)):
                continue  # nobody reads a program's old heartbeats
            own, _ = await self._resolve_topic_settings(topic)
            replicas, settings = await try_topic_creation(self._cluster, topic.name, 1, topic.replicas, own)
            if AGE in coming and AGE not in own and looks_unchosen(AGE, topic.inherited.get(AGE)):
                settings[AGE] = ConfigValue(AGE, coming[AGE], "brokers (dynamic)")
            restored.append(
                Arriving(
                    topic.name,
                    await resolve_retention(self._cluster, settings.values()),
                    min((at for at in contents.first_timestamps(self._folder, topic) if at >= 0), default=-1),
                    [partition.size for partition in topic.partitions],
                    replicas,
                    was_compacted=topic.number in compacted,
                )
            )
        return await predict_restore_deletions(self._cluster, restored)

    async def _can_keep_offsets(self) -> bool:
        needed = f"a Logeion cluster with the feature {MIRROR_VERSION}"
        if await supports_record_copy(self._cluster):
            needed = "the Alter permission on the cluster"
            with contextlib.suppress(ClusterAuthorizationFailedError):
                await self._dry_run_create_topic(self._topics[0], {MARK: RESTORE})
                return True
        print_err(f"note: records are numbered from 0, because keeping their offsets needs {needed}")
        return False

    async def _check_group_is_empty(self, group: str) -> None:
        with contextlib.suppress(GroupIdNotFoundError):
            if (await self._admin.group(group)).members:
                raise CliError(f"the group {group} has members", "stop its consumers, or add --skip groups")

    async def run(self, passwords: Mapping[str, str], largest: Mapping[str, int]) -> None:
        """Restores one topic after the other, so an interruption leaves at most one topic unfinished.

        ``largest`` has the size of each topic's largest record.
        """
        await shared.restore_broker_settings(self._admin, self._shared)
        # The schemas come first, so that each restored record can be read at once. Checkpoints name other topics.
        comes_last = self._processors.has_checkpoints
        for topic in sorted(self._topics, key=lambda topic: (topic.name != SCHEMAS_TOPIC, comes_last(topic))):
            await self._restore_topic(topic, largest[topic.name])
        # Quotas come last, because they could slow the restore down.
        for user in await shared.restore_users_quotas_acls(self._admin, self._shared, passwords):
            print_err(
                f"warning: the user {user} is not restored for lack of a password: "
                f"`{format_cli_command('user create', user)}`"
            )

    async def _resolve_topic_settings(self, topic: SavedTopic) -> tuple[dict[str, str], dict[str, str]]:
        """The restored topic's own settings, and all its settings. Saved defaults that differ become its own."""
        defaults = await self._dry_run_create_topic(topic, {})
        own = {
            key: value
            for key, value in topic.inherited.items()
            if defaults.get(key, value) != value and not looks_unchosen(key, value)
        }
        # An older release saves a mirror's settings like all others.
        own |= {key: value for key, value in topic.settings.items() if key not in (MARK, SOURCE_ID)}
        return own, await self._dry_run_create_topic(topic, own) if own else defaults

    async def _dry_run_create_topic(self, topic: SavedTopic, own: Mapping[str, str]) -> dict[str, str]:
        """All settings that the topic would have in this cluster. Creates nothing, but raises what a creation would."""
        _, settings = await try_topic_creation(self._cluster, topic.name, len(topic.partitions), topic.replicas, own)
        return {name: setting.value or "" for name, setting in settings.items()}

    async def _restore_topic(self, topic: SavedTopic, largest: int) -> None:
        name = topic.name
        final, here = await self._resolve_topic_settings(topic)
        filling = {key: value for key, value in FILLING.items() if key in here}
        if self._keeps_offsets:
            filling[MARK] = RESTORE
        if is_true(here.get(TIERED)):
            filling |= {key: value for key, value in UPLOADING.items() if key in here}
        # Each batch must fit into a segment and a request, also if its codec makes it larger.
        room = int(here["segment.bytes"]) // 2
        request_room = self._cluster.settings.get("max_request_size", 2 * BATCH_BYTES) // 2
        limit = min(BATCH_BYTES, int(here["max.message.bytes"]), room, request_room)
        if largest > room:
            filling["segment.bytes"] = str(2 * largest)
        await self._admin.create_topic(
            name, partitions=len(topic.partitions), replication_factor=topic.replicas, configs=final | filling
        )
        try:
            info = await self._cluster.retrying(lambda: self._cluster.topic(name), what=f"metadata of {name}")
            refills = await self._restore_records(topic, limit, SourceCluster(self._cluster, [info]), here | filling)
            self._processors.on_topic_restored(name, info.topic_id, refills)
            await self._commit_group_offsets(topic, refills)
            await queues.restore_share_group_progress(
                self._cluster, name, topic.queues, [refill.translate_offset for refill in refills]
            )
            await self._admin.alter_topic(name, set_values=final, unset=filling.keys() - final.keys())
        except BaseException:
            print_err(
                f"{name} is unfinished: run `{format_cli_command('topic delete', name)}`, "
                "and restore again with --skip existing"
            )
            raise
        _print_restored_topic(topic, refills)
        if self._keeps_offsets:
            await wait_for_mark_removal(self._cluster, RESTORE, [name])

    async def _restore_records(
        self, topic: SavedTopic, limit: int, target: SourceCluster, settings: Mapping[str, str]
    ) -> list[Refill]:
        marks: dict[int, set[int]] = defaultdict(set)
        for offset in topic.offsets:
            marks[offset.partition].add(offset.offset)
        for queue in topic.queues:
            marks[queue.partition].update(queues.offsets_to_translate(queue))
        refills = [
            Refill(
                archive.records_file_path(self._folder, topic.number, index),
                saved,
                marks[index] | self._processors.resume_offsets(topic, index),
                self._processors.translate_checkpoint(topic, index),
            )
            for index, saved in enumerate(topic.partitions)
        ]
        producer = None if self._keeps_offsets else await init_producer_id(self._cluster)
        with ProgressBar(topic.size) as progress:

            def advance_progress(size: int) -> None:
                progress.advance(size, topic.name)

            async def restore_partition(index: int) -> None:
                tp = TopicPartition(topic.name, index)
                if producer is None:
                    tiered = is_true(settings.get(TIERED))
                    backlog = Backlog(target, tp, int(settings["segment.bytes"])) if tiered else None
                    await refills[index].copy_keeping_offsets(self._cluster, tp, limit, advance_progress, backlog)
                else:
                    await refills[index].produce_saved_records(self._cluster, tp, producer, limit, advance_progress)

            await for_each_concurrently(range(len(refills)), restore_partition)
        return refills

    async def _commit_group_offsets(self, topic: SavedTopic, refills: list[Refill]) -> None:
        offsets: dict[str, dict[TopicPartition, int]] = defaultdict(dict)
        metadata: dict[str, dict[TopicPartition, str]] = defaultdict(dict)
        for saved in topic.offsets:
            tp, refill = TopicPartition(topic.name, saved.partition), refills[saved.partition]
            offsets[saved.group][tp], metadata[saved.group][tp] = self._processors.translate_group_offset(
                topic, saved, refill
            )
        await for_each_concurrently(offsets, lambda group: self._groups.commit(group, offsets[group], metadata[group]))


def _print_restored_topic(topic: SavedTopic, refills: list[Refill]) -> None:
    records = format_count(sum(refill.count for refill in refills), "record")
    offsets = "new offsets" if any(refill.is_renumbered for refill in refills) else "the same offsets"
    groups = format_count(len({offset.group for offset in topic.offsets}), "group")
    if topic.queues:
        groups += f", {format_count(len({saved.group for saved in topic.queues}), 'queue')}"
    print_out(f"restored {topic.name}: {records} at {offsets}, {groups}")
