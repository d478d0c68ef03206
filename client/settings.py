"""The settings of clients, producers and consumers: kafka-python's names, declared so that editors complete them. Pure.

Sizes are in bytes, times in milliseconds. ``config`` takes the same settings with Kafka's dotted names and text values,
as in a properties file: ``config={"bootstrap.servers": "localhost:9092", "linger.ms": "5"}``.
"""

from __future__ import annotations

import difflib
import functools
from collections.abc import Callable, Iterable, Mapping, Sequence
from numbers import Real
from pathlib import Path
from types import NoneType, UnionType
from typing import Any, ForwardRef, Literal, TypedDict, Union, get_args, get_origin, get_type_hints

from logeion.wire.errors import ConfigError

from . import instance
from .arguments import coerce_argument
from .errors import ArgumentError
from .kafka_names import translate_settings
from .partitioner import Partitioner
from .security import SecuritySettings, TokenProvider, security_from_settings


class RegistrySettings(TypedDict, total=False):
    """Settings of the schema registry, for topics with the codec "avro", "json-schema" or "protobuf"."""

    schema_registry_url: str | Sequence[str]
    """The registry's URL, or several URLs of one registry. No proxy is used. Default: the brokers' own."""
    schema_registry_ssl_cafile: str | Path | None
    """The CA certificates for the registry. Without it, ``ssl_cafile`` and the system's CAs count."""
    schema_registry_ssl_certfile: str | Path | None
    """Replaces ``ssl_certfile`` for the registry."""
    schema_registry_ssl_keyfile: str | Path | None
    """Replaces ``ssl_keyfile`` for the registry."""
    schema_registry_ssl_password: str | None
    """Replaces ``ssl_password`` for the registry."""
    schema_registry_ssl_truststore_password: str | None
    """Replaces ``ssl_truststore_password`` for the registry."""
    schema_registry_ssl_keystore_password: str | None
    """Replaces ``ssl_keystore_password`` for the registry."""
    basic_auth_user_info: str | None
    """The registry's login, as ``user:password``. It may also be part of the URL."""
    basic_auth_credentials_source: str
    """With ``"SASL_INHERIT"`` the registry gets the brokers' login. SCRAM without TLS needs this even for the brokers'
    own registry, because HTTP then carries the password in the clear."""
    bearer_auth_token: str | TokenProvider | None
    """A token for the registry, or an object whose ``token()`` returns one."""
    auto_register_schemas: bool
    """With ``False`` a producer uses only schemas that are registered already. Default: ``True``."""
    use_latest_version: bool
    """Whether a producer writes in the subject's newest schema, not its class's own. Default: ``False``."""


class ClientSettings(SecuritySettings, RegistrySettings, total=False):
    """Settings of a connection."""

    profile: str | Path
    """The name or the file of a profile of the command line. Other settings replace its values."""
    bootstrap_servers: str | Sequence[str]
    """The brokers to ask first: ``host:port,…``, or a list. The port defaults to 9092, and the host is required. An
    IPv6 address with a port needs brackets: ``[::1]:9092``. Default: the profile's, else those
    in ``LOGEION_BOOTSTRAP``, else localhost:9092."""
    client_id: str
    """The client's name in the brokers' logs, groups and quotas. Default: ``"logeion"``."""
    request_timeout_ms: int
    """The timeout of one request. Default: ``30_000``."""
    socket_connection_setup_timeout_ms: int
    """The timeout for connecting to one broker. Default: ``5_000``."""
    default_api_timeout_ms: int
    """The timeout of a whole call, including its retries. Default: ``60_000``."""
    max_request_size: int
    """The default of this setting for the connection's producers, also those of processors, dead letters and redrives.
    Default: ``4_194_304``."""


class ProducerSettings(TypedDict, total=False):
    """Settings of a producer."""

    acks: Literal["all", 0, 1, -1]
    """Who must have a record before it counts as sent: all in-sync replicas (``"all"`` or -1), or nobody (0).
    Logeion treats 1 like ``"all"``; Apache Kafka then waits only for the leader. Default: ``"all"``."""
    enable_idempotence: bool
    """Keeps retries from duplicating or reordering records. Default: on with ``acks="all"``, which it needs."""
    linger_ms: float
    """How long a batch waits for more records before it is sent. A value that you set also holds while a caller
    waits for a result. Default: 5, or less if a caller waits."""
    batch_size: int
    """The size at which a partition's batch is full. Default: ``1_000_000``."""
    max_request_size: int
    """The size limit of a produce request. Batches are cut to fit. A record that is larger by itself is sent alone.
    Default: the connection's, else ``4_194_304``."""
    buffer_memory: int
    """The most bytes of unacknowledged records. ``send`` waits while the buffer is full. Default: ``33_554_432``."""
    compression_type: Literal["none", "gzip", "snappy", "lz4", "zstd"] | None
    """The codec that compresses each batch. Default: ``None``."""
    delivery_timeout_ms: int
    """A record fails if it is not acknowledged within this time, retries included. Default: ``120_000``."""
    request_timeout_ms: int
    """The timeout of one produce request. Default: ``30_000``."""
    max_block_ms: int
    """How long ``send`` waits for schemas, metadata or buffer space, and a transaction's call for its result. Default:
    ``60_000``."""
    partitioner: Literal["murmur2", "crc32"] | Partitioner
    """Maps a key to a partition: ``"murmur2"`` as Java's client does, ``"crc32"`` as librdkafka does, or your own
    function. Default: ``"murmur2"``."""
    raise_on_failure: bool
    """``flush``, ``close`` and the end of ``with`` raise the error of a failed record that the program has not looked
    at. With ``False`` they only log it. It is still the failure of the handler or loop that has sent the record.
    Default: on, but off with a ``transactional_id``."""
    key_serializer: Callable[[Any], bytes | None]
    """Turns a key into bytes. It applies to topics that are given as a str, not to a ``Topic``."""
    value_serializer: Callable[[Any], bytes | None]
    """Turns a value into bytes. It applies to topics that are given as a str, not to a ``Topic``."""
    transactional_id: str | None
    """Makes the producer send only inside transactions. A new producer with this id fences the earlier one."""
    transaction_timeout_ms: int
    """The broker aborts a transaction that stays open for longer. Default: ``60_000``."""
    max_transaction_version: int
    """With 1 the producer keeps to the protocol before KIP-890, whatever the cluster has. Default: ``2``."""


class FetchSettings(TypedDict, total=False):
    """Settings of fetching."""

    fetch_min_bytes: int
    """The broker waits for this much data before it answers a fetch. Default: ``1``."""
    fetch_max_wait_ms: int
    """How long the broker waits for ``fetch_min_bytes``. Default: ``500``."""
    fetch_max_bytes: int
    """The size limit of a fetch response. A larger first batch is still returned. Default: ``8_388_608``."""
    max_partition_fetch_bytes: int
    """The size limit for one partition in a fetch response. Default: ``1_048_576``."""
    buffer_bytes: int
    """How much the consumer fetches ahead of the program. ``run`` shares as much again among the unfinished records
    of its partitions. Default: ``33_554_432``."""
    auto_offset_reset: Literal["earliest", "latest", "none"]
    """Where to read without a committed offset, or if the position is no longer in the log. ``"none"`` raises an error.
    Default: the oldest record in a group and with ``until="end"``. Other consumers go to the end, but to the oldest
    record if retention has deleted the position."""
    isolation_level: Literal["read_uncommitted", "read_committed"]
    """With ``"read_uncommitted"`` the consumer also gets the records of open and aborted transactions. Default:
    committed records only, except for the low-level ``consumer()``."""
    client_rack: str
    """The consumer's rack. If the cluster allows it, the consumer reads from a replica in this rack."""


class ConsumerSettings(FetchSettings, total=False):
    """Settings of a consumer."""

    group_id: str | None
    """The consumer group. Without one, the consumer reads every partition and commits nothing."""
    group_instance_id: str | None
    """Makes the member static: a restart within the session timeout moves no partition."""
    group_protocol: Literal["classic", "consumer"]
    """With ``"consumer"`` (KIP-848) the broker assigns the partitions, and sets the session timeout and the heartbeat
    interval. Default: ``"classic"``."""
    group_remote_assignor: str | None
    """For the consumer protocol: the broker's assignor, ``"uniform"`` or ``"range"``."""
    enable_auto_commit: bool
    """Whether finished records are committed without a call of ``commit``. Default: ``True``."""
    auto_commit_interval_ms: int
    """The interval of automatic commits. Default: ``5_000``."""
    session_timeout_ms: int
    """For the classic protocol: a member without a heartbeat for this long is removed. Default: ``45_000``."""
    heartbeat_interval_ms: int
    """For the classic protocol: the interval of heartbeats. Default: 3 s; less under ``logeion run``."""
    max_poll_interval_ms: int
    """A member that asks for no record for this long loses its partitions. In ``run`` it limits each handler, also
    without a group. Default: ``300_000``."""
    max_poll_records: int
    """The default size limit of a batch of ``batches()``. Default: ``500``."""
    partition_assignment_strategy: Sequence[str]
    """For the classic protocol: the assignors, by preference. With ``"cooperative-sticky"`` alone, members go on
    reading during a rebalance. They also do unless you set this, or ``safe=False``. Default:
    ``("range", "cooperative-sticky")``."""
    until: Literal["end"] | None
    """With ``"end"`` a loop ends where the partitions ended when the consumer started. ``auto_offset_reset`` is then
    ``"earliest"`` unless you set it. Without this option a loop waits for new records."""
    safe: bool
    """In a group, ``run`` retries a record whose handler raises. It waits for the end of an outage, and makes a dead
    letter of a bad record. Rebalances move only the partitions that change their member, also in a loop. With
    ``False``, ``run`` ends at the first error, and a rebalance revokes all partitions. Default: on in a group."""
    max_attempts: int
    """In a group's ``run``, a record becomes a dead letter after this many failed calls, at least 2. Calls in an outage
    do not count. With ``until="end"`` each call counts, and ``run`` raises the last error. Default: ``3``."""
    retry_delays_ms: Sequence[float]
    """In a group's ``run``, the waits after a record's failed calls. The last one repeats. Default:
    ``(100, 500, 2500, 5000)``."""
    dead_letter_topic: str
    """The topic of a group's dead letters, instead of ``dlq.<group>``. ``run`` creates it at the first letter."""


class QueueSettings(TypedDict, total=False):
    """Settings of a queue's worker."""

    safe: bool
    """On Apache Kafka, the worker gives the queue dead letters in the topic ``dlq.<group>``, and read_committed. With
    ``False`` it takes the queue as it is. Logeion's queues have both by default. Default: ``True``."""
    max_jobs: int
    """The most jobs that the worker holds: those that run, and those fetched with them. Default: ``1``."""
    job_timeout_ms: int
    """A job that runs longer is released at the next renewal of its lock. Its handler is not cancelled, but no longer
    counts towards ``max_jobs``. Default: ``43_200_000``."""
    auto_offset_reset: Literal["earliest", "latest"]
    """Where a new queue begins. The group's own ``share.auto.offset.reset`` goes first. Default: ``"earliest"``."""
    fetch_max_bytes: int
    """The size limit of a fetch response. Default: ``8_388_608``."""
    until: Literal["end"] | None
    """With ``"end"`` the queue stops once no job waits that was there at its start. It leaves jobs that wait for a
    retry, or that other workers hold. ``run`` then raises the error of a job whose latest attempt has failed. Without
    this option a loop waits for new jobs."""


class StandaloneProducerSettings(ProducerSettings, SecuritySettings, RegistrySettings, total=False):
    """Settings of a producer with its own connection."""

    profile: str | Path
    bootstrap_servers: str | Sequence[str]
    client_id: str
    socket_connection_setup_timeout_ms: int
    default_api_timeout_ms: int


class StandaloneConsumerSettings(ConsumerSettings, SecuritySettings, RegistrySettings, total=False):
    """Settings of a consumer with its own connection."""

    profile: str | Path
    bootstrap_servers: str | Sequence[str]
    client_id: str
    request_timeout_ms: int
    socket_connection_setup_timeout_ms: int
    default_api_timeout_ms: int


# Settings of other Kafka clients that this client does not have, and what its error says about each.
ABSENT = {
    "consumer_timeout_ms": 'use until="end" to stop at the end of the topic, or poll(timeout) to stop after a silence',
    **dict.fromkeys(("start", "since"), "a consumer begins by auto_offset_reset; seek and seek_to_time move it"),
    "retries": "use delivery_timeout_ms, which limits the retries by time",
    "max_in_flight_requests_per_connection": "leave it out: it is always 5, and an idempotent producer keeps the order",
    "key_deserializer": "give the topic a type instead: Topic(name, key=…, value=…)",
    "value_deserializer": "give the topic a type instead: Topic(name, key=…, value=…)",
}


_NEVER_NONE = (str, Sequence[str], Callable[[Any], bytes | None])


def reject_settings_dict(call: str, *arguments: object) -> None:
    """Raises ConfigError for confluent-kafka's first argument. Its keys would be taken for hosts or topics."""
    if any(isinstance(given, Mapping) and "bootstrap.servers" in given for given in arguments):
        raise ConfigError(f"a dict of settings goes into config: write {call}")


def validate_settings(kind: type, given: Mapping[str, Any], config: Mapping[str, Any] | None = None) -> dict[str, Any]:
    """The settings in ``given`` and ``config`` by their Python names; ``kind`` is one of the classes above.

    Raises ConfigError for an unknown name or value, and for a setting that is in both ``given`` and ``config``.
    """
    known: dict[str, Any] = {}
    for base in reversed(kind.__mro__):
        known |= getattr(base, "__annotations__", {})
    found: dict[str, Any] = {}
    hints = _cached_type_hints(kind)
    for name, value in given.items():
        _check_setting_name(name, name, known)
        found[name] = _coerce_value(name, value, hints[name])
    for dotted, value in translate_settings(coerce_argument("config", config, Mapping[str, Any] | None) or {}).items():
        name = dotted.replace(".", "_")
        _check_setting_name(name, dotted, known)
        if name in found:
            raise ConfigError(f"{name} is given twice, as an argument and as {dotted!r} in config: leave one out")
        read = _parse_property_value(dotted, value, _annotation_text(known[name])) if isinstance(value, str) else value
        found[name] = _coerce_value(dotted, read, hints[name])
    # None for a setting that has no meaning for it stands for the default.
    return {name: value for name, value in found.items() if value is not None or hints[name] not in _NEVER_NONE}


def _coerce_value(written: str, value: Any, hint: Any) -> Any:
    """The value as the setting's type. Raises ConfigError."""
    _check_number_or_choice(written, value, hint)
    if value is None or hint in (int, float):
        return value
    if written.startswith("ssl") and hint is not bool and (isinstance(value, bytes) or callable(value)):
        return value  # Python's ssl takes these too
    return coerce_argument(written, value, hint)


def _check_setting_name(name: str, written: str, known: Mapping[str, Any]) -> None:
    if name in known:
        return
    if name in ABSENT:
        raise ConfigError(f"setting {written!r}: {ABSENT[name]}")
    if name in SecuritySettings.__annotations__ or name in RegistrySettings.__annotations__:
        raise ConfigError(f"setting {written!r}: it belongs to the connection; give it to connect()")
    close = difflib.get_close_matches(name, known, n=1)
    raise ConfigError(
        f"unknown setting {written!r}"
        + (f"; did you mean {close[0]}?" if close else f"; the settings are {_format_names(known)}")
    )


def _check_number_or_choice(written: str, value: Any, hint: Any) -> None:
    """Raises ConfigError if ``value`` is not a number though it must be, or not one of the listed values."""
    if hint in (int, float) and (isinstance(value, bool) or not isinstance(value, Real) or value != value):
        raise ArgumentError(f"{written}={value!r}: must be a number")
    parts = get_args(hint) if get_origin(hint) in (Union, UnionType) else (hint,)
    allowed = [arg for part in parts if get_origin(part) is Literal for arg in get_args(part)]
    if not allowed or value in allowed or (value is None and NoneType in parts):
        return
    if callable(value) and any(get_origin(part) is not Literal and part is not NoneType for part in parts):
        return
    texts = [str(choice) for choice in allowed]
    close = difflib.get_close_matches(str(value), texts, n=1)
    raise ConfigError(
        f"{written}={value!r}: must be one of {', '.join(texts)}" + (f"; did you mean {close[0]}?" if close else "")
    )


@functools.cache
def _cached_type_hints(kind: type) -> dict[str, Any]:
    return get_type_hints(kind)


def _format_names(known: Mapping[str, Any]) -> str:
    return ", ".join(sorted(known))


def _annotation_text(annotation: object) -> str:
    return annotation.__forward_arg__ if isinstance(annotation, ForwardRef) else str(annotation)


def _parse_property_value(name: str, text: str, declared: str) -> Any:
    """The value of ``text`` from a properties file; ``declared`` is the setting's annotation as written above."""
    try:
        if declared == "int":
            return int(text)
        if declared == "float":
            return float(text)
    except ValueError:
        raise ConfigError(f"setting {name!r}: {text!r} is not a number") from None
    if declared == "bool":
        if text.lower() not in ("true", "false"):
            raise ConfigError(f"setting {name!r}: {text!r} is neither true nor false")
        return text.lower() == "true"
    if name == "acks" and text != "all":
        return int(text) if text in ("0", "1", "-1") else text
    if declared == "Sequence[float]":
        return [_parse_property_value(name, part, "float") for part in text.split(",")]
    if declared == "Sequence[str]":
        return [part.strip() for part in text.split(",") if part.strip()]
    if declared.startswith("Callable"):
        raise ConfigError(f"setting {name!r} must be a function, not text")
    return text


def to_cluster_arguments(settings: Mapping[str, Any]) -> tuple[str, dict[str, Any]]:
    """(bootstrap addresses, other arguments of ``Cluster``) from settings that are already validated."""
    bootstrap = settings["bootstrap_servers"] if "bootstrap_servers" in settings else instance.bootstrap()
    if not isinstance(bootstrap, str):
        parts = list(bootstrap) if isinstance(bootstrap, Iterable) else [bootstrap]
        if isinstance(bootstrap, bytes) or not all(isinstance(part, str) for part in parts):
            raise ConfigError(f"bootstrap_servers={bootstrap!r}: write 'host:port', or a list of such addresses")
        bootstrap = ",".join(parts)
    renamed = {
        "request_timeout_ms": "request_timeout_s",
        "socket_connection_setup_timeout_ms": "connect_timeout_s",
        "default_api_timeout_ms": "deadline_s",
    }
    taken: dict[str, Any] = {new: settings[old] / 1000 for old, new in renamed.items() if old in settings}
    if "client_id" in settings:
        taken["client_id"] = settings["client_id"]
    if "bootstrap_servers" not in settings and instance.has_bootstrap_variable():
        taken["variable"] = instance.BOOTSTRAP
    return bootstrap, taken | {"security": security_from_settings(settings), "settings": dict(settings)}
