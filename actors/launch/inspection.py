"""The checks that a data directory fits this node, before the command starts anything. Blocking.

``meta.properties`` holds a node's identity. Without it the cluster would take the node for a new one, and its data
would not count. So a directory that has data but no such file is refused. If the metadata log beside it still has the
identity, the error tells the lines that the file needs.
"""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import Iterator
from pathlib import Path

from logeion.log.formats.names import LOG
from logeion.wire.errors import LogeionError, StorageError

from ..controller.entries import decode_snapshot_file, iter_entries, read_records, unpack_records
from ..controller.storage import DIRECTORY
from ..metadata.image import BrokerRegistered, ClusterCreated, MetadataRecord
from ..metadata.security import AclChanged, SecurityImage, acls_missing_message
from ..node.disk.directories import list_partition_dirs
from ..settings.config import Config
from ..storage import identity
from .claim import StartError


def check_directory_identity(data_dir: Path, node: int) -> None:
    """Raises ``ConfigError`` for another node's data, ``StartError`` for an identity that is damaged or missing."""
    path = data_dir / identity.NAME
    try:
        if identity.read_identity(data_dir, node) is not None:
            return
        cause = f"{path} is missing, though {data_dir} holds the data of a node"
    except StorageError as error:
        cause = str(error)
    known = last_registered_identity(data_dir, node)
    if known is None and not path.exists() and not list_partition_dirs(data_dir):
        return
    hint = f"restore {path} from a backup, or name another --data (in a cluster, its other nodes then send the data)"
    if known is not None:
        lines = " ".join(identity.format_properties(known).split())
        hint = f"restore {path}; from what the metadata log says: printf '%s\\n' {lines} > {shlex.quote(str(path))}"
    raise StartError(cause, hint)


def check_acls_not_forgotten(data_dir: Path, config: Config) -> None:
    """Raises ``StartError`` if the directory's metadata has ACLs, and the settings turn them neither on nor off."""
    if config.acls.enabled is not None:
        return
    security = SecurityImage()
    # A power cut may have torn the log's end. Other damage stops the Controller.
    with contextlib.suppress(OSError, LogeionError):
        for record in _read_metadata_records(data_dir / DIRECTORY, AclChanged.__name__.encode()):
            if isinstance(record, AclChanged):
                security.apply(record)
    if security.acl_count:
        cause, _, hint = acls_missing_message(str(data_dir)).rpartition(": ")
        raise StartError(cause, hint)


def last_registered_identity(data_dir: Path, node: int) -> identity.Identity | None:
    """The identity with which this node registered last, by this directory's copy of the metadata log; None if that
    does not tell or cannot be read."""
    cluster_id = directory_id = ""
    try:
        for record in _read_metadata_records(data_dir / DIRECTORY):
            if isinstance(record, ClusterCreated):
                cluster_id = record.cluster_id
            elif isinstance(record, BrokerRegistered) and record.node == node:
                directory_id = record.directory_id
    except OSError, LogeionError:
        return None
    return identity.Identity(node=node, directory_id=directory_id, cluster_id=cluster_id) if directory_id else None


def _read_metadata_records(directory: Path, word: bytes = b"") -> Iterator[MetadataRecord]:
    """The records of the metadata log in this directory: those of the last snapshot, then those of the log.

    Files without this ``word`` are left out, which saves a start the time to decode them.
    """
    for path in sorted(directory.glob("*.checkpoint"))[-1:]:
        if word in (content := path.read_bytes()):
            yield from read_records(decode_snapshot_file(content)[1])
    for path in sorted(directory.glob("*" + LOG)):
        if word in (content := path.read_bytes()):
            for entry in iter_entries(content):
                yield from unpack_records(entry.data)
