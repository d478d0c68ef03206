"""``meta.properties`` in the data directory: the identity of the node that owns the data (KIP-631 and KIP-858).

version=1
cluster.id=…        empty until the controller has named the cluster
node.id=1
directory.id=…      a replica in another directory is another replica
logeion.format=1
"""

from __future__ import annotations

from pathlib import Path

import msgspec

from logeion.log.disk.files import Files
from logeion.wire.errors import ConfigError, StorageError

NAME = "meta.properties"
FORMAT = 1
_LIMIT = 65_536


class Identity(msgspec.Struct, frozen=True, kw_only=True):
    """The content of the file."""

    node: int
    directory_id: str
    cluster_id: str = ""


def load_or_create(data_dir: Path, node: int, fresh_directory_id: str, files: Files | None = None) -> Identity:
    """The identity in this data directory; if there is none, a new one is written. Raises like ``read_identity`` and
    ``save_identity``."""
    files = files or Files()
    found = read_identity(data_dir, node, files)
    if found is None:
        found = Identity(node=node, directory_id=fresh_directory_id)
        save_identity(data_dir, found, files)
    return found


def read_identity(data_dir: Path, node: int, files: Files | None = None) -> Identity | None:
    """The identity in this data directory; None if there is no file.

    Raises ``ConfigError`` for the data of another node or a newer format, ``StorageError`` for an unreadable file.
    """
    path = data_dir / NAME
    try:
        # An editor may have put a byte-order mark first.
        content = (files or Files()).read_file(str(path), _LIMIT).decode("utf-8-sig")
    except FileNotFoundError:
        return None
    except OSError as error:
        raise StorageError(f"{path}: cannot be read: {error.strerror or error}", path) from error
    except UnicodeDecodeError as error:
        raise StorageError(f"{path}: is damaged: it is not text", path) from error
    lines = (line.partition("=") for line in content.splitlines() if not line.startswith("#"))
    fields = {key.strip(): value.strip() for key, equals, value in lines if equals}
    if fields.get("version") != "1" or not fields.get("directory.id"):
        raise StorageError(f"{path}: is damaged: it lacks version=1 or a directory.id", path)
    if fields.get("logeion.format") != str(FORMAT):
        raise ConfigError(
            f"{path}: the data has format {fields.get('logeion.format', 'of another broker')}, this release reads "
            f"{FORMAT}: use the release that wrote it, or another data directory"
        )
    if fields.get("node.id") != str(node):
        raise ConfigError(
            f"{path}: this is the data of node {fields.get('node.id')}, not of node {node}: set node.id to it, "
            "or use another data directory"
        )
    return Identity(node=node, directory_id=fields["directory.id"], cluster_id=fields.get("cluster.id", ""))


def adopt_cluster_id(data_dir: Path, identity: Identity, cluster_id: str, files: Files | None = None) -> Identity:
    """The identity with this cluster's id, which is written if the file has none yet. Raises ``ConfigError`` if the
    data belongs to another cluster."""
    if identity.cluster_id == cluster_id:
        return identity
    if identity.cluster_id:
        raise ConfigError(
            f"{data_dir / NAME}: the data belongs to cluster {identity.cluster_id}, the metadata log to {cluster_id}: "
            "this directory was put together from two"
        )
    identity = msgspec.structs.replace(identity, cluster_id=cluster_id)
    save_identity(data_dir, identity, files or Files())
    return identity


def format_properties(identity: Identity) -> str:
    """The file's content."""
    return (
        f"version=1\ncluster.id={identity.cluster_id}\nnode.id={identity.node}\n"
        f"directory.id={identity.directory_id}\nlogeion.format={FORMAT}\n"
    )


def save_identity(data_dir: Path, identity: Identity, files: Files) -> None:
    """Write the file, durably; raises ``StorageError``."""
    path = data_dir / NAME
    try:
        files.replace_file(str(path), format_properties(identity).encode(), durable=True)
        files.sync_dir(str(data_dir))
    except OSError as error:
        raise StorageError(f"{path}: cannot be written: {error.strerror}", path) from error
