"""The data directory of a stopped node, for ``logeion recover``. Blocking."""

from __future__ import annotations

import contextlib
import os
import shlex
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

from logeion.log.checks.at_rest import LogAtRest
from logeion.log.disk.files import Files
from logeion.log.disk.redo import Journals
from logeion.log.formats import names
from logeion.log.formats.checkpoints import encode_topic_id

from ..controller.entries import pack_snapshot, read_records, unpack_records
from ..controller.raft.effects import SaveSnapshot, SaveVote
from ..controller.raft.log import RaftLog
from ..controller.raft.state import Stored
from ..controller.recovery import Copy, SurvivorReport
from ..controller.storage import DIRECTORY, VoterStorage
from ..messages.quorum import Snapshot
from ..metadata.image import MetadataImage
from ..metadata.leaps import EPOCH_LEAP, ID_LEAP
from ..node.disk.directories import Found, list_dirs_without_topic_id, list_partition_dirs
from ..settings.config import Config
from ..storage import identity
from . import generation
from .claim import StartError, lock_data_directory


class Survivor:
    """Holds the directory's lock until ``close``. All methods raise ``LogeionError`` and ``OSError``."""

    def __init__(self, config: Config, directory: Path) -> None:
        self.config: Config = config
        self._directory = directory
        self._node = config.node.id
        found = identity.read_identity(directory, self._node)
        if found is None:
            raise StartError(f"{directory} holds no data of a node", "a node with an empty disk needs no recovery")
        owner = (directory / identity.NAME).stat().st_uid
        if owner != os.geteuid():
            raise StartError(f"{directory} belongs to another user", f"run the command with sudo -u '#{owner}'")
        self._cluster_id = found.cluster_id
        self.generation: int = generation.read_generation(directory)
        self.old_metadata: Path = directory / f"metadata.before.{config.cluster.generation}"
        self._claim = lock_data_directory(directory, fresh=False)

    def close(self) -> None:
        """Release the lock."""
        self._claim.release()

    def build_report(self) -> SurvivorReport:
        """How far the metadata and each partition reach on this disk."""
        metadata = None
        if (self._directory / DIRECTORY).exists():
            with self._open_voter_storage() as (_, stored):
                log = RaftLog(stored.snapshot, stored.entries)
                metadata = (log.last_term, log.end_offset) if log.end_offset else None
        journals = Journals()
        copies = [_describe_replica(partition, journals) for partition in self._list_partitions()]
        return SurvivorReport(self._node, self._cluster_id, self.generation, metadata, copies)

    def load_metadata_image(self) -> MetadataImage:
        """The metadata after all entries. The last entries may have been committed without this voter's knowledge."""
        image = MetadataImage(self.config.topic_defaults(), self._node)
        with self._open_voter_storage() as (_, stored):
            image.apply_all(read_records(stored.snapshot.data))
            for entry in stored.entries:
                if entry.end > stored.snapshot.end:
                    image.apply_all(unpack_records(entry.data))
        return image

    def become_only_voter(self, image: MetadataImage) -> None:
        """Replace the metadata log with a snapshot of this image, and enter the new generation."""
        if not self.old_metadata.exists():
            unfinished = self._directory / "metadata.copying"
            shutil.copytree(self._directory / DIRECTORY, unfinished, dirs_exist_ok=True)
            unfinished.rename(self.old_metadata)
        with self._open_voter_storage() as (storage, stored):
            # Broker epochs are offsets of this log.
            end, term = storage.log.end_offset + ID_LEAP, stored.term + EPOCH_LEAP
            snapshot = Snapshot(end, term, (self._node,), pack_snapshot(image.snapshot_records(), _now_ms()))
            storage.apply_writes([SaveVote(term, None), SaveSnapshot(snapshot, end, reset=True)])
        generation.write_generation(self._directory, self.config.cluster.generation)

    def mark_logs_to_set_aside(self) -> None:
        """Have the node set aside, not delete, the logs whose partitions have moved to other nodes."""
        for partition in self._list_partitions():
            (partition.path / names.UNCOMPARED).touch()
            Files().sync_dir(str(partition.path))

    def set_aside_metadata_log(self) -> None:
        """Set the metadata log aside, and enter the new generation. The partitions stay."""
        with contextlib.suppress(FileNotFoundError):
            (self._directory / DIRECTORY).rename(self.old_metadata)
        generation.write_generation(self._directory, self.config.cluster.generation)

    def _list_partitions(self) -> list[Found]:
        """A log of an unknown topic can be neither compared nor left out, because it may be the only copy."""
        if not (unknown := list_dirs_without_topic_id(self._directory)):
            return sorted(list_partition_dirs(self._directory))
        path = min(unknown)
        repair = "copy that file from another replica or partition of the topic"
        topics = self.load_metadata_image().topics if (self._directory / DIRECTORY).exists() else {}
        for topic_id, topic in topics.items():
            if topic.name == path.name.rpartition("-")[0]:
                content, file = encode_topic_id(topic_id).decode(), shlex.quote(str(path / names.METADATA))
                repair = f"if the log belongs to the topic {topic.name}, run `printf {content!r} > {file}`"
        raise StartError(
            f"{path} has records, but its {names.METADATA} is missing or damaged",
            f"{repair}; or move the directory out of {self._directory}",
        )

    @contextlib.contextmanager
    def _open_voter_storage(self) -> Iterator[tuple[VoterStorage, Stored]]:
        storage = VoterStorage(self._directory, now_ms=_now_ms)
        try:
            yield storage, storage.open(self._node, ())
            storage.close()
        finally:
            storage.close(clean=False)


def _now_ms() -> int:
    return time.time_ns() // 1_000_000


def _describe_replica(found: Found, journals: Journals) -> Copy:
    log = LogAtRest(found.path, journals=journals)
    extent = log.read_offset_range_and_epochs()
    return Copy(
        found.topic,
        found.topic_id,
        found.partition,
        extent.start,
        extent.end,
        extent.epochs.latest_epoch if extent.end > extent.start else -1,
        failed=names.FAILED in log.entries,
        damaged=extent.damaged,
        readable_end=extent.readable_end,
        committed=extent.committed,
        epochs=extent.epochs.entries,
        tier_id=extent.tier_id,
    )
