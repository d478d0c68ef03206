"""ApiVersions (18): the APIs and versions that this gateway serves, read from the table of handlers.

By this answer clients decide which request versions they send. Some also infer from it what the broker can do:
kafka-python infers a broker version, and librdkafka up to 2.11.0 tests for exact versions. So no API is listed that is
not served. The features (KIP-584) are those of this node's release, and the levels that the cluster has finalised.
"""

from __future__ import annotations

import re
from collections.abc import Container, Mapping
from functools import lru_cache
from typing import NamedTuple

from logeion.wire import apis
from logeion.wire.codec import RequestHeader
from logeion.wire.errors import InvalidRequestError

from ...metadata.features import (
    LOG_REPORTS,
    MIRROR_OPTIONS,
    QUEUE_DEFAULTS,
    STORE,
    all_nodes_support_level,
    to_kafka_level,
)
from .connection import Clients, Exchange

# KIP-511: the first version in which a client names its software, and the pattern for the name and version.
NAMED_SINCE = 3
_SOFTWARE = re.compile(r"[a-zA-Z0-9](?:[a-zA-Z0-9\-.]*[a-zA-Z0-9])?")

# The name of Logeion's own client, which gets the feature levels as they are stored; all others get Kafka's levels.
OURS = "logeion"

# Bindings replace librdkafka's name with their own, as in confluent-kafka-go or rdkafka-ruby.
_LIBRDKAFKA = ("rdkafka", "confluent-kafka-")
# ClickHouse replaces the version too, so that of its librdkafka is unknown.
_CLICKHOUSE = "ClickHouse"

# KIP-1022: in older versions of the request, clients take a feature whose lowest level is 0 for an error.
ZERO_SINCE = 4


@lru_cache(maxsize=4)
def advertised_api_versions(served: frozenset[int]) -> tuple[apis.ApiVersion, ...]:
    """The rows of the answer, by key: the APIs that are advertised and have a handler (``served``)."""
    return tuple(
        apis.ApiVersion(api_key=api.key, min_version=api.advertised_min, max_version=api.max_version)
        for api in sorted(apis.APIS.values(), key=lambda api: api.key)
        if api.advertised and api.key in served
    )


class Features(NamedTuple):
    """The levels that this node's release supports ([min, max] by name), and those finalised at a metadata offset."""

    supported: Mapping[str, list[int]] = {}
    finalised: Mapping[str, int] = {}
    epoch: int = -1


NO_FEATURES = Features()


def build_versions_response(
    request: apis.ApiVersionsRequest, version: int, served: Container[int], features: Features = NO_FEATURES
) -> apis.ApiVersionsResponse:
    """The answer to a request of a known version; from version 3 on the client's name must be valid (KIP-511)."""
    if version >= NAMED_SINCE and not (
        _SOFTWARE.fullmatch(request.client_software_name) and _SOFTWARE.fullmatch(request.client_software_version)
    ):
        return apis.ApiVersionsResponse(error_code=InvalidRequestError.code)
    keys = frozenset(key for key in apis.APIS if key in served)
    response = apis.ApiVersionsResponse(api_keys=list(advertised_api_versions(keys)))
    own = request.client_software_name == OURS
    response.keeps_old_records = own
    if features.finalised:
        response.finalized_features_epoch = features.epoch
        response.finalized_features = [
            apis.FinalizedFeatureKey(name=name, min_version_level=number, max_version_level=number)
            for name, level in sorted(features.finalised.items())
            for number in [level if own else to_kafka_level(name, level)]
        ]
    response.supported_features = [
        apis.SupportedFeatureKey(
            name=name,
            min_version=lowest if own else to_kafka_level(name, lowest),
            max_version=highest if own else to_kafka_level(name, highest),
        )
        for name, (lowest, highest) in sorted(features.supported.items())
        if lowest or version >= ZERO_SINCE
    ]
    return response


def is_from_librdkafka(request: apis.ApiVersionsRequest) -> bool:
    """Whether the client's software is librdkafka, or a binding of it."""
    return request.client_software_name == _CLICKHOUSE or _names_librdkafka(request)


def _names_librdkafka(request: apis.ApiVersionsRequest) -> bool:
    return any(part in request.client_software_name or part in request.client_software_version for part in _LIBRDKAFKA)


def discards_brokers(request: apis.ApiVersionsRequest) -> bool:
    """Whether the client is librdkafka 2.10 or later. A binding names its own version first."""
    versions = re.findall(r"(\d{1,4})\.(\d{1,4})\.\d", request.client_software_version[-100:])
    return _names_librdkafka(request) and bool(versions) and tuple(map(int, versions[-1])) >= (2, 10)


async def handle_api_versions(
    clients: Clients, exchange: Exchange, request: apis.ApiVersionsRequest
) -> apis.ApiVersionsResponse:
    """Handler of ApiVersions."""
    exchange.connection.is_librdkafka = is_from_librdkafka(request)
    exchange.connection.discards_brokers = discards_brokers(request)
    return gateway_versions_response(clients, exchange.header, request)


def gateway_versions_response(
    clients: Clients, header: RequestHeader, request: apis.ApiVersionsRequest
) -> apis.ApiVersionsResponse:
    """This gateway's answer, which is the same before and after authentication."""
    cluster = clients.cluster
    own = cluster.image.brokers.get(cluster.node)
    # Tools would try to finalise every feature that they are told of.
    offered = own.features if own else {}
    hidden = (LOG_REPORTS, MIRROR_OPTIONS, QUEUE_DEFAULTS, STORE)
    supported = {name: levels for name, levels in offered.items() if name not in hidden}
    features = Features(supported, cluster.image.features, cluster.applied)
    response = build_versions_response(request, header.api_version, clients.handlers, features)
    if request.client_software_name == OURS:
        response.has_safe_queues = all_nodes_support_level(cluster.image, QUEUE_DEFAULTS, 1)
        response.postpones_jobs = True
    return response
