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
from .kafka_names import translated
from .partitioner import Partitioner
from .security import SecuritySettings, TokenProvider, security_of


class RegistrySettings(TypedDict, total=False):
    """Settings of the schema registry, for topics with the codec "avro", "json-schema" or "protobuf".

    Without ``schema_registry_url`` the brokers are asked for their own registry. ``basic_auth_user_info`` is
    ``user:password``, and ``basic_auth_credentials_source="SASL_INHERIT"`` takes the brokers' login instead. With
    ``auto_register_schemas=False`` a producer uses only schemas that are registered already. With
    ``use_latest_version=True`` it writes in the newest schema of each subject, in place of its class's own.
    """

    schema_registry_url: str | Sequence[str]
    schema_registry_ssl_cafile: str | Path | None
    schema_registry_ssl_certfile: str | Path | None
    schema_registry_ssl_keyfile: str | Path | None
    schema_registry_ssl_password: str | None
    schema_registry_ssl_truststore_password: str | None
    schema_registry_ssl_keystore_password: str | None
    basic_auth_user_info: str | None
    basic_auth_credentials_source: str
    bearer_auth_token: str | TokenProvider | None
    auto_register_schemas: bool
    use_latest_version: bool


class ClientSettings(SecuritySettings, RegistrySettings, total=False):
    """Settings of a connection. ``default_api_timeout_ms`` limits a whole call, including its retries.

    ``profile`` is the name or the file of a profile of the command line. Other settings replace its values.
    """

    profile: str | Path
    bootstrap_servers: str | Sequence[str]
    client_id: str
    request_timeout_ms: int
    socket_connection_setup_timeout_ms: int
    default_api_timeout_ms: int


class ProducerSettings(TypedDict, total=False):
    """Settings of a producer; ``logeion.client.Producer`` has their defaults.

    The serializers apply only to topics that are given as a str, not to a ``Topic``. A producer with a
    ``transactional_id`` sends only inside transactions. ``max_transaction_version=1`` keeps the producer to the
    protocol before KIP-890, even if the cluster has the newer one.
    """

    acks: Literal["all", 0, 1, -1]
    enable_idempotence: bool
    linger_ms: float
    batch_size: int
    max_request_size: int
    buffer_memory: int
    compression_type: Literal["none", "gzip", "snappy", "lz4", "zstd"] | None
    delivery_timeout_ms: int
    request_timeout_ms: int
    max_block_ms: int
    partitioner: Literal["murmur2", "crc32"] | Partitioner
    key_serializer: Callable[[Any], bytes | None]
    value_serializer: Callable[[Any], bytes | None]
    transactional_id: str | None
    transaction_timeout_ms: int
    max_transaction_version: int


class FetchSettings(TypedDict, total=False):
    """Settings of fetching. ``auto_offset_reset``: where to continue if the position is no longer in the log."""

    fetch_min_bytes: int
    fetch_max_wait_ms: int
    fetch_max_bytes: int
    max_partition_fetch_bytes: int
    buffer_bytes: int
    auto_offset_reset: Literal["earliest", "latest", "none"]
    isolation_level: Literal["read_uncommitted", "read_committed"]


class ConsumerSettings(FetchSettings, total=False):
    """Settings of a consumer. Without ``group_id`` it reads every partition and commits nothing.

    ``group_protocol="consumer"`` selects the protocol of KIP-848. The coordinator then assigns the partitions, with
    ``group_remote_assignor`` if given, and sets the session timeout and the heartbeat interval.
    ``partition_assignment_strategy``, ``session_timeout_ms`` and ``heartbeat_interval_ms`` are for the classic protocol
    only. ``max_poll_records`` is the default size limit of a batch.
    """

    group_id: str | None
    group_instance_id: str | None
    group_protocol: Literal["classic", "consumer"]
    group_remote_assignor: str | None
    enable_auto_commit: bool
    auto_commit_interval_ms: int
    session_timeout_ms: int
    heartbeat_interval_ms: int
    max_poll_interval_ms: int
    max_poll_records: int
    partition_assignment_strategy: Sequence[str]


class QueueSettings(TypedDict, total=False):
    """Settings of a queue's worker.

    ``max_jobs`` (1) limits the jobs that the worker holds: those that run, and those that were fetched with them. A job
    that runs longer than ``job_timeout_ms`` (12 hours) is released. ``auto_offset_reset`` ("earliest") says where a new
    group begins; "latest" leaves that to the group's own setting.

    ``safe=True`` gives the queue what it lacks of these: growing delays before retries, whole dead letters in the topic
    ``dlq.<group>``, and read_committed. ``safe=False`` only turns off the warning about a queue that drops jobs.
    """

    safe: bool
    max_jobs: int
    job_timeout_ms: int
    auto_offset_reset: Literal["earliest", "latest"]
    fetch_max_bytes: int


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
    "retries": "use delivery_timeout_ms, which limits the retries by time",
    "max_in_flight_requests_per_connection": "leave it out: it is always 5, and an idempotent producer keeps the order",
    "key_deserializer": "give the topic a type instead: Topic(name, key=…, value=…)",
    "value_deserializer": "give the topic a type instead: Topic(name, key=…, value=…)",
}


def checked(kind: type, given: Mapping[str, Any], config: Mapping[str, Any] | None = None) -> dict[str, Any]:
    """The settings in ``given`` and ``config`` by their Python names; ``kind`` is one of the classes above.

    Raises ConfigError for an unknown name or value, and for a setting that is in both ``given`` and ``config``.
    """
    known: dict[str, Any] = {}
    for base in reversed(kind.__mro__):
        known |= getattr(base, "__annotations__", {})
    found: dict[str, Any] = {}
    hints = _hints(kind)
    for name, value in given.items():
        _known(name, name, known)
        _one_of(name, value, hints[name])
        found[name] = value
    for dotted, value in translated(config or {}).items():
        name = dotted.replace(".", "_")
        _known(name, dotted, known)
        if name in found:
            raise ConfigError(f"{name} is given twice, as an argument and as {dotted!r} in config: leave one out")
        found[name] = _read(dotted, value, _declared(known[name])) if isinstance(value, str) else value
        _one_of(dotted, found[name], hints[name])
    return found


def _known(name: str, written: str, known: Mapping[str, Any]) -> None:
    if name in known:
        return
    if name in ABSENT:
        raise ConfigError(f"setting {written!r}: {ABSENT[name]}")
    if name in SecuritySettings.__annotations__ or name in RegistrySettings.__annotations__:
        raise ConfigError(f"setting {written!r}: it belongs to the connection; give it to connect()")
    close = difflib.get_close_matches(name, known, n=1)
    raise ConfigError(
        f"unknown setting {written!r}"
        + (f"; did you mean {close[0]}?" if close else f"; the settings are {_list(known)}")
    )


def _one_of(written: str, value: Any, hint: Any) -> None:
    """Raises ConfigError if ``value`` is not a number though it must be, or not one of the listed values."""
    if hint in (int, float) and (isinstance(value, bool) or not isinstance(value, Real) or value != value):
        raise ConfigError(f"{written}={value!r}: must be a number")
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
def _hints(kind: type) -> dict[str, Any]:
    return get_type_hints(kind)


def _list(known: Mapping[str, Any]) -> str:
    return ", ".join(sorted(known))


def _declared(annotation: object) -> str:
    return annotation.__forward_arg__ if isinstance(annotation, ForwardRef) else str(annotation)


def _read(name: str, text: str, declared: str) -> Any:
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
    if declared == "Sequence[str]":
        return [part.strip() for part in text.split(",") if part.strip()]
    if declared.startswith("Callable"):
        raise ConfigError(f"setting {name!r} must be a function, not text")
    return text


def cluster_settings(settings: Mapping[str, Any]) -> tuple[str, dict[str, Any]]:
    """(bootstrap addresses, other arguments of ``Cluster``) from settings that are already ``checked``."""
    bootstrap = settings.get("bootstrap_servers", instance.bootstrap())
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
    return bootstrap, taken | {"security": security_of(settings), "settings": dict(settings)}
