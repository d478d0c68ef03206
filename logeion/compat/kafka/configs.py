"""kafka-python's settings: which ones this client supports, ignores or refuses."""

from __future__ import annotations

import difflib
from collections.abc import Callable, Mapping
from typing import Any

from logeion.client.security import SecuritySettings

from .errors import KafkaConfigurationError

CLIENT = {"bootstrap_servers", "client_id", "request_timeout_ms", *SecuritySettings.__annotations__}
# Without security_protocol, kafka-python ignores these and sends all records in the clear.
CREDENTIALS = [
    name for name in SecuritySettings.__annotations__ if name not in ("ssl_check_hostname", "sasl_mechanism")
]

# Ignored: this client handles sockets, metadata and metrics in its own way, and a program sees no difference.
IGNORED = frozenset(
    (
        "connections_max_idle_ms",
        "metadata_max_age_ms",
        "client_dns_lookup",
        "retry_backoff_ms",
        "receive_message_max_bytes",
        "receive_buffer_bytes",
        "send_buffer_bytes",
        "socket_options",
        "reconnect_backoff_ms",
        "reconnect_backoff_max_ms",
        "max_in_flight_requests_per_connection",
        "api_version",
        "bootstrap_timeout_ms",
        "metric_reporters",
        "metrics_enabled",
        "metrics_num_samples",
        "metrics_sample_window_ms",
        "metric_group_prefix",
        "selector",
        "kafka_client",
        "retries",
        "allow_auto_create_topics",
        "enable_incremental_fetch_sessions",
        "check_crcs",
        "exclude_internal_topics",
        "default_offset_commit_callback",
        # These count only with the mechanism GSSAPI, which is refused.
        "sasl_kerberos_name",
        "sasl_kerberos_service_name",
        "sasl_kerberos_domain_name",
    )
)

# Setting -> the only values that are supported.
ONLY: dict[str, tuple[Any, ...]] = {
    "proxy_url": (None,),
    "socks5_proxy": (None,),
}


def select_supported_configs(kind: str, known: set[str], configs: Mapping[str, Any]) -> dict[str, Any]:
    """The settings in ``configs`` that this ``kind`` of client uses.

    Raises ValueError for an unknown setting, as kafka-python does; KafkaConfigurationError for an unsupported value.
    """
    found: dict[str, Any] = {"security_protocol": "PLAINTEXT"}
    unknown = {}
    for name, value in configs.items():
        if name in known or name in CLIENT:
            if value is not None:
                found[name] = value
        elif name in ONLY:
            if value not in ONLY[name]:
                raise KafkaConfigurationError(
                    f"{kind}({name}={value!r}): Logeion's client supports only {ONLY[name][0]!r}"
                )
        elif name not in IGNORED:
            unknown[name] = value
    if unknown:
        close = difflib.get_close_matches(next(iter(unknown)), known | CLIENT, 1)
        raise ValueError(f"Unrecognized configs: {unknown}" + (f"; did you mean {close[0]}?" if close else ""))
    if configs.get("security_protocol") is None and (lone := next(filter(configs.get, CREDENTIALS), None)):
        raise KafkaConfigurationError(
            f"{kind}: {lone} needs security_protocol: set it to SSL, SASL_SSL or SASL_PLAINTEXT"
        )
    return found


Coder = Callable[[str, list[tuple[str, bytes | None]], Any], Any]


def adapt_serializer(given: Any) -> Coder | None:
    """A Coder from a function of the value, or from an object with ``serialize(topic, headers, value)``."""
    if given is None:
        return None
    if hasattr(given, "serialize"):
        return lambda topic, headers, value: given.serialize(topic, headers, value)
    return lambda topic, headers, value: given(value)


def adapt_deserializer(given: Any) -> Coder | None:
    """A Coder from a function of the bytes, or from an object with ``deserialize(topic, headers, bytes)``."""
    if given is None:
        return None
    if hasattr(given, "deserialize"):
        return lambda topic, headers, value: given.deserialize(topic, headers, value)
    return lambda topic, headers, value: None if value is None else given(value)
