"""A backup on disk, format 1.

records/T-P.log   the committed batches of partition P of topic number T, as the broker sent them
manifest.json     everything else, and the size and SHA-256 of each file of records
manifest.sha256   the manifest's checksum. It is written last, so a backup without it is unfinished
"""

from __future__ import annotations

import contextlib
import hashlib
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated

import msgspec

from logeion.cli.kit.common import NOT_FOUND, CliError
from logeion.client.acls import Acl
from logeion.client.admin.access import Quota, User
from logeion.log.disk.files import Files
from logeion.volumes import list_non_system_entries
from logeion.wire.batch import HEADER_SIZE, BatchHeader, read_header, verify_crc
from logeion.wire.errors import ConfigError, CorruptMessageError

FORMAT = 1
MANIFEST, SEAL, RECORDS = "manifest.json", "manifest.sha256", "records"
MANIFEST_MAX = 2**30


class SavedPartition(msgspec.Struct, frozen=True):
    """The file has the records from offset ``start`` to before ``end``. Its first batch may begin earlier."""

    start: int
    end: int
    size: int
    sha256: str


class SavedOffset(msgspec.Struct, frozen=True, gc=False):
    """A group's committed offset in the saved cluster."""

    group: str
    partition: int
    offset: int
    metadata: str


class SavedRange(msgspec.Struct, frozen=True, array_like=True):
    """Unfinished records of a queue, with the fields of ``ShareStoredRange``."""

    first: int
    last: int
    state: int = 0
    deliveries: int = 0
    due_ms: int = 0
    rejected: bool = False


class SavedProgress(msgspec.Struct, frozen=True):
    """A queue in one saved partition: each record below ``end`` is finished, unless ``ranges`` has it."""

    group: str
    partition: int
    end: int
    dead: int
    ranges: list[SavedRange]


class SavedTopic(msgspec.Struct, frozen=True):
    """``settings`` are the topic's own. ``inherited`` are its cluster's defaults that decide which records stay.

    An inherited ``retention.ms`` of seven days is unchosen. If the cluster had chosen them, they are in ``settings``.
    """

    number: int
    name: str
    replicas: int
    settings: dict[str, str]
    inherited: dict[str, str]
    partitions: Annotated[list[SavedPartition], msgspec.Meta(min_length=1)]
    offsets: list[SavedOffset]
    queues: list[SavedProgress] = []
    topic_id: str = ""  # older backups lack it
    source_id: str = ""  # of the topic from which a mirror has copied this one

    @property
    def size(self) -> int:
        """The bytes of the topic's files."""
        return sum(partition.size for partition in self.partitions)


class SavedSettings(msgspec.Struct, frozen=True):
    """The settings of a resource that is no topic. ``kind`` is Kafka's number of the resource type."""

    kind: int
    name: str
    values: dict[str, str]


class Shared(msgspec.Struct, frozen=True):
    """What belongs to the cluster, and to no single topic."""

    settings: list[SavedSettings] = []
    acls: list[Acl] = []
    quotas: list[Quota] = []
    users: list[User] = []


class _Numbered(msgspec.Struct, frozen=True):
    format: int


class Manifest(_Numbered, frozen=True):
    """The content of ``manifest.json``."""

    created: str
    cluster_id: str | None
    topics: list[SavedTopic]
    shared: Shared
    warnings: list[str]


def records_file_path(folder: Path, topic: int, partition: int) -> Path:
    """Topics have numbers here, because their names may be too long for a file, or differ only in case."""
    return folder / RECORDS / f"{topic}-{partition}.log"


def file_sha256(path: Path) -> str:
    """The file's SHA-256."""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def create_backup_folder(folder: Path) -> None:
    """Makes the folder of a new backup, which only this user can read."""
    folder.mkdir(parents=True, exist_ok=True)
    if list_non_system_entries(folder):
        raise CliError(f"{folder} is not empty", "name a new folder for each backup")
    # A mounted volume belongs to root. So the folder's entries are private, too.
    with contextlib.suppress(PermissionError):
        folder.chmod(0o700)
    (folder / RECORDS).mkdir(0o700)


def write_manifest(folder: Path, manifest: Manifest) -> None:
    """Writes the manifest and then its checksum, durably. The files of records are synced already."""
    files = Files()
    files.sync_dir(str(folder / RECORDS))
    data = msgspec.json.format(msgspec.json.encode(manifest)) + b"\n"
    for name, content in ((MANIFEST, data), (SEAL, _manifest_checksum_line(data))):
        # ``replace_file`` writes into this file, and keeps its mode.
        (folder / f"{name}.tmp").touch(0o600)
        files.replace_file(str(folder / name), content, durable=True)
        files.sync_dir(str(folder))
    files.sync_dir(str(folder.absolute().parent))


def _manifest_checksum_line(manifest: bytes) -> bytes:
    return f"{hashlib.sha256(manifest).hexdigest()}  {MANIFEST}\n".encode()


def _damaged_backup_error(path: Path, why: object) -> CliError:
    return CliError(f"the backup is damaged: {path}: {why}", "copy the file again, or use another backup")


def read_manifest(folder: Path) -> Manifest:
    """The manifest of a finished backup. Raises CliError and OSError."""
    path = folder / MANIFEST
    if not (folder / SEAL).exists():
        if (folder / RECORDS).exists():
            raise CliError(f"the backup {folder} is unfinished: it has no {SEAL}", "use another backup")
        raise CliError(f"{folder} is no backup", "name a folder of `logeion backup create`", NOT_FOUND)
    data = Files().read_file(str(path), MANIFEST_MAX)
    if Files().read_file(str(folder / SEAL), 1024) != _manifest_checksum_line(data):
        raise _damaged_backup_error(path, f"its checksum is not the one in {SEAL}")
    try:
        number = msgspec.json.decode(data, type=_Numbered).format
        if number != FORMAT:
            raise CliError(f"{folder} has format {number}; this release reads {FORMAT}", "use a newer release")
        return msgspec.json.decode(data, type=Manifest)
    except (msgspec.DecodeError, ConfigError) as error:
        raise _damaged_backup_error(path, error) from error


def verify_files(folder: Path, topics: list[SavedTopic]) -> None:
    """Reads all files of these topics. Raises CliError for the first file that differs from the manifest."""
    for topic in topics:
        for index, partition in enumerate(topic.partitions):
            path = records_file_path(folder, topic.number, index)
            what = f"the file of {topic.name}-{index}"
            if not path.is_file():
                raise _damaged_backup_error(path, f"{what} is missing")
            if (size := path.stat().st_size) != partition.size:
                raise _damaged_backup_error(path, f"{what} has {size} bytes, not {partition.size}")
            if file_sha256(path) != partition.sha256:
                raise _damaged_backup_error(path, f"{what} has a wrong checksum")


def read_batches(path: Path, size: int) -> Iterator[tuple[BatchHeader, memoryview]]:
    """The batches of a file of this size, one at a time. Raises CliError and OSError."""
    with path.open("rb") as file:
        while size > file.tell():
            try:
                head = file.read(HEADER_SIZE)
                header = read_header(head)
                batch = head + file.read(max(0, min(header.size - HEADER_SIZE, size - file.tell())))
                verify_crc(batch, header)
            except CorruptMessageError as error:
                raise _damaged_backup_error(path, error) from error
            yield header, memoryview(batch)
