"""Mirrors as clients, Gateways and the metadata log know them, and the commands of the request ``Mirrors``. Pure.

These values travel as msgpack, and some are stored. So fields are only ever added, with defaults.
"""

from __future__ import annotations

from fnmatch import fnmatchcase
from typing import Final, Literal

import msgspec

RUNNING: Final = "running"
PAUSED: Final = "paused"
PROMOTED: Final = "promoted"
# The state of a partition whose source has lost records that were copied.
TRUNCATED: Final = "truncated"
# The other states in which a partition has stopped. Its ``error`` tells more.
RECREATED: Final = "recreated"
DELETED: Final = "records deleted"
COMPACTED: Final = "compacted"
UNREADABLE: Final = "unreadable"
STOPS: Final = (TRUNCATED, RECREATED, DELETED, COMPACTED, UNREADABLE)
# The states of a partition that goes on. It is "starting" until its last batch was compared with the source's.
STARTING: Final = "starting"
COPYING: Final = "copying"
RETRYING: Final = "retrying"
# The state of a partition whose node does not answer. In a paused or promoted mirror, a partition has that state.
UNKNOWN: Final = "unknown"

TlsFile = Literal["ssl_cafile", "ssl_crlfile", "ssl_certfile", "ssl_keyfile"]
SecretText = Literal[
    "sasl_plain_password", "ssl_password", "ssl_truststore_password", "ssl_keystore_password", "ssl_cadata"
]


class Source(msgspec.Struct, frozen=True, omit_defaults=True):
    """How the source is reached, without secrets. The fields are the client's settings of the same names."""

    bootstrap_servers: str
    """The source's addresses, separated by commas."""
    security_protocol: Literal["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"] = "PLAINTEXT"
    """Whether the mirror uses TLS, and whether it logs in by SASL."""
    sasl_mechanism: Literal["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"] | None = None
    """How the mirror logs in."""
    sasl_plain_username: str | None = None
    """The mirror's user at the source."""
    ssl_check_hostname: bool = True
    """Whether a broker's certificate must name its host."""
    ssl_verify: bool = True
    """Whether the brokers' certificates are checked."""
    ssl_min_version: Literal["TLSv1.2", "TLSv1.3"] = "TLSv1.2"
    """The oldest TLS version that the mirror accepts."""
    ssl_ciphers: str | None = None
    """The ciphers for TLS 1.2, as an OpenSSL list."""


class Secrets(msgspec.Struct, frozen=True, omit_defaults=True):
    """The passwords for the source, and the contents of its TLS files. No response has them."""

    texts: dict[SecretText, str] = {}
    """Passwords and PEM text, by the name of the client's setting."""
    files: dict[TlsFile, bytes] = {}
    """The content of each TLS file, by the name of the client's setting."""

    def __repr__(self) -> str:
        return "Secrets(…)"

    def __rich_repr__(self) -> list[tuple[str, object]]:
        return []


class MirrorDefinition(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What a mirror copies, and from where."""

    name: str
    """The mirror's name, by the rules for topics. It must not begin with a dot."""
    source: Source
    """How the source is reached."""
    source_cluster_id: str = ""
    """The source's cluster id when the mirror was created."""
    topics: tuple[str, ...] = ()
    """The names of the topics, or patterns such as ``orders.*``. Empty for all topics."""
    acls: bool = False
    """Whether the source's ACLs are copied too."""
    bytes_per_second: int = 0
    """The limit for all nodes together; 0 for no limit."""
    exclude: tuple[str, ...] = ()
    """Names or patterns of topics that are not copied, although ``topics`` includes them."""
    follow_start: bool = False
    """Whether the records that the source deletes, by retention or by request, are deleted here too."""

    def selects(self, topic: str) -> bool:
        """Whether ``topics`` includes this topic, and ``exclude`` does not."""
        if any(fnmatchcase(topic, pattern) for pattern in self.exclude):
            return False
        return not self.topics or any(fnmatchcase(topic, pattern) for pattern in self.topics)


class PartitionStatus(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """How far one partition is copied."""

    topic: str
    """The topic's name."""
    partition: int
    """The partition's number."""
    state: str
    """What the copier does, in a word."""
    end: int = -1
    """The end offset of the copy; -1 if unknown."""
    source_end: int = -1
    """The end offset at the source; -1 if unknown."""
    error: str = ""
    """Why the copy does not advance, and what to do."""
    source_start: int = -1
    """The first offset at the source; -1 if unknown."""

    @property
    def lag(self) -> int | None:
        """How many offsets the copy is behind; None if unknown."""
        return max(self.source_end - self.end, 0) if min(self.end, self.source_end) >= 0 else None


class MirrorDescription(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A mirror and its progress."""

    definition: MirrorDefinition
    """What the mirror copies."""
    state: str
    """One of "running", "paused" and "promoted"."""
    topics: list[str] = []
    """The topics of this cluster that are its read-only copies."""
    partitions: list[PartitionStatus] = []
    """The progress of each partition. A list of mirrors leaves it out."""
    problems: list[str] = []
    """What fails apart from single partitions. A list of mirrors leaves it out."""
    notes: list[str] = []
    """Harmless differences from the source. A list of mirrors leaves them out."""

    @property
    def condition(self) -> str:
        """The ``state``; or "stopped" if a partition needs an operator, or "failing" if anything else has an error."""
        if any(row.state in STOPS for row in self.partitions):
            return "stopped"
        return "failing" if self.problem else self.state

    @property
    def problem(self) -> str:
        """The worst problem of a mirror that has stopped or fails; otherwise empty."""
        name = self.definition.name
        if stops := [f"{row.topic}-{row.partition} ({row.state})" for row in self.partitions if row.state in STOPS]:
            more = f" and {len(stops) - 1} more" if stops[1:] else ""
            return f"mirror {name} has stopped copying {stops[0]}{more}: see `logeion mirror describe {name}`"
        errors = (f"{row.topic}-{row.partition}: {row.error}" for row in self.partitions if row.error)
        cause = next(errors, "") or next(iter(self.problems), "")
        return cause and f"mirror {name} fails: {cause}"


class OpenTransaction(msgspec.Struct, frozen=True, kw_only=True):
    """A transaction of the source whose end was not copied to a partition."""

    topic: str
    """The topic's name."""
    partition: int
    """The partition's number."""
    producer_id: int
    """The producer's id at the source."""
    first_offset: int
    """The offset of the transaction's first record in this partition."""


class PromotionReport(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What a promotion did."""

    topics: list[str] = []
    """The topics that became writable."""
    partitions: list[PartitionStatus] = []
    """Where each partition ended, here and at the source."""
    aborted: list[OpenTransaction] = []
    """The transactions that a forced promotion aborted. They may be committed in other partitions."""
    problems: list[str] = []
    """What may be missing after a forced promotion."""
    notes: list[str] = []
    """Harmless differences from the source."""


class _Command(msgspec.Struct, frozen=True, tag=True, omit_defaults=True, forbid_unknown_fields=True):
    """The base class of the commands; the tag is the class's name."""


class Create(_Command, frozen=True):
    """Create a mirror. The client draws ``mirror_id`` at random, so a retry is told from a second mirror.

    ``new_options`` makes a node refuse the command if it would ignore ``exclude`` or ``follow_start``.
    """

    mirror_id: str
    definition: MirrorDefinition
    secrets: Secrets
    new_options: bool = False


class Alter(_Command, frozen=True):
    """Change what is not None. Source and secrets change together: a stored password never goes to a new address."""

    name: str
    access: tuple[Source, Secrets] | None = None
    bytes_per_second: int | None = None
    follow_start: bool | None = None


class Pause(_Command, frozen=True):
    """Stop copying."""

    name: str


class Resume(_Command, frozen=True):
    """Copy again."""

    name: str


class Delete(_Command, frozen=True):
    """Forget a mirror. Its topics stay as they are, also read-only."""

    name: str


class Promote(_Command, frozen=True):
    """End a mirror, and make its topics writable."""

    name: str
    force: bool = False


class Describe(_Command, frozen=True):
    """Ask for one mirror with its progress."""

    name: str


class ListAll(_Command, frozen=True):
    """Ask for all mirrors, without their progress."""


Change = Create | Alter | Pause | Resume | Delete
Command = Change | Promote | Describe | ListAll


class Result(msgspec.Struct, frozen=True, omit_defaults=True):
    """The answer to a command."""

    mirrors: list[MirrorDescription] = []
    report: PromotionReport = msgspec.field(default_factory=PromotionReport)
