"""The settings of tiered storage. They are shown and logged, so none of them holds a secret."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterator
from typing import Annotated

from msgspec import Meta

from .section import Section

_URL = r"file:///[^\x00-\x1f]+|s3://[A-Za-z0-9][\w.-]{1,254}(/(?!\.\.?(/|\Z))[\w.=-]+)*/?"
_ENDPOINT = r"https?://(?P<host>[\w-]+(\.[\w-]+)*\.?|\[[0-9A-Fa-f:.]+\])(:(?P<port>\d{1,5}))?(/[\w./-]*)?"


class TieringSection(Section, frozen=True, kw_only=True):
    """Tiered storage: the object store for topics with ``remote.storage.enable``."""

    url: str = ""
    """The store, the same on all nodes: ``s3://BUCKET[/PREFIX]``, or ``file:///PATH`` of a directory that all nodes
    share. The bucket or the directory must exist. Choose a directory below the mount point, so that a missing mount is
    noticed. Empty: no tiered storage."""
    endpoint: str = ""
    """The address of an S3-compatible server, such as ``https://minio.example.com:9000``. Empty: Amazon S3."""
    region: Annotated[str, Meta(max_length=63, pattern=r"^[A-Za-z0-9_-]*\Z")] = ""
    """The bucket's region. Empty: the variable ``AWS_REGION``, else ``us-east-1``."""
    keys_file: str = ""
    """A file with the lines ``AWS_ACCESS_KEY_ID=…`` and ``AWS_SECRET_ACCESS_KEY=…``, and optionally
    ``AWS_SESSION_TOKEN=…``. Only its owner and group may read it. A change needs no restart. Empty: the environment
    variables of these names."""
    cloud_keys: bool = False
    """Whether a node without keys asks the cloud's metadata service for those of its instance, task or pod."""
    ca_file: str = ""
    """CA certificates for ``endpoint``, in addition to those of the system."""
    timeout_ms: Annotated[int, Meta(ge=100, le=600_000)] = 30_000
    """The timeout of one request to the store."""
    upload_bytes_per_s: Annotated[int, Meta(ge=0)] = 0
    """The most bytes a second that this node uploads. Each is also read back once. 0: no limit."""
    cache_bytes: Annotated[int, Meta(ge=64 * 2**20)] = 2**30
    """The disk space in the data directory for remote records that are being read. Allow 8 MiB for each partition that
    is read from the store at the same time."""

    @property
    def is_enabled(self) -> bool:
        return bool(self.url)

    def find_invalid_settings(self) -> Iterator[tuple[str, str]]:
        """The keys with unusable values, each with the remedy. A value is not quoted: it may have a password."""
        if self.url and not re.fullmatch(_URL, self.url, re.ASCII):
            yield "url", "write file:///PATH, or s3://BUCKET[/PREFIX] of letters, digits and ._=- without keys"
        if self.endpoint and not _is_endpoint(self.endpoint):
            yield "endpoint", "write https://HOST[:PORT] or http://HOST[:PORT], without keys and without a query"


def _is_endpoint(text: str) -> bool:
    found = re.fullmatch(_ENDPOINT, text, re.ASCII)
    if found is None or int(found["port"] or 0) > 65_535:
        return False
    host = found["host"]
    try:
        if host.startswith("["):
            ipaddress.IPv6Address(host[1:-1])
        elif host.rstrip(".").rpartition(".")[2].isdigit():
            ipaddress.IPv4Address(host)
    except ValueError:
        return False
    return True
