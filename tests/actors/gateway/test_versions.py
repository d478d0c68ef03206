from __future__ import annotations

from unittest.mock import Mock

import pytest

from logeion.actors.gateway.dispatch import build_api_table
from logeion.actors.gateway.port.versions import Features, advertised_api_versions, build_versions_response
from logeion.wire.apis import APIS, OWN_KEYS_FROM, ApiVersionsRequest
from tests.actors.wire_oracle import answered, received
from tests.harness.error_codes import Code

NAMED = ApiVersionsRequest(client_software_name="a-client", client_software_version="1.2.3")


@pytest.mark.parametrize("version", range(5))
def test_every_version_lists_exactly_what_has_a_handler(version: int) -> None:
    header, request = received(18, version, NAMED)
    ours, theirs = answered(header, build_versions_response(request, version, {0, 1, 3, 18, 99}))
    rows = [(row.api_key, row.min_version, row.max_version) for row in ours.api_keys]
    assert rows == [(0, 0, 13), (1, 4, 18), (3, 0, 13), (18, 0, 4)]
    assert [(row.api_key, row.min_version, row.max_version) for row in theirs.api_keys] == rows
    assert ours.error_code == 0 and ours.supported_features == [] and ours.finalized_features == []


def test_features_are_told_from_version_3_and_those_that_may_be_off_from_version_4() -> None:
    features = Features({"metadata.version": [1, 2], "late": [0, 1]}, {"metadata.version": 1}, 42)
    for version, supported in [
        (0, []),
        (3, [("metadata.version", 29, 30)]),
        (4, [("late", 0, 1), ("metadata.version", 29, 30)]),
    ]:
        header, request = received(18, version, NAMED)
        ours, _ = answered(header, build_versions_response(request, version, {18}, features))
        assert [
            (feature.name, feature.min_version, feature.max_version) for feature in ours.supported_features
        ] == supported
        finalised = [
            (feature.name, feature.min_version_level, feature.max_version_level) for feature in ours.finalized_features
        ]
        assert (finalised, ours.finalized_features_epoch) == (
            ([("metadata.version", 29, 29)], 42) if version else ([], -1)
        )


def test_our_own_client_is_told_the_levels_that_are_stored() -> None:
    features = Features({"metadata.version": [1, 3]}, {"metadata.version": 2}, 42)
    told = build_versions_response(
        ApiVersionsRequest(client_software_name="logeion", client_software_version="1"), 4, {18}, features
    )
    assert [(feature.min_version, feature.max_version) for feature in told.supported_features] == [(1, 3)]
    assert [feature.max_version_level for feature in told.finalized_features] == [2]
    # one that only a later release of Logeion has comes after those that have a name
    assert build_versions_response(NAMED, 4, {18}, features).supported_features[0].max_version == 31


def test_what_is_advertised_is_dispatched() -> None:
    names = build_api_table(*[Mock()] * 6).keys()
    assert names >= {api.name for api in APIS.values() if api.advertised}
    # Clients' metrics: Kafka without a telemetry reporter answers who asks, and lists neither.
    assert names - {api.name for api in APIS.values() if api.advertised or api.key >= OWN_KEYS_FROM} == {
        "GetTelemetrySubscriptions",
        "PushTelemetry",
    }


def test_produce_is_advertised_from_0_because_librdkafka_decides_about_compression_by_it() -> None:
    [row] = advertised_api_versions(frozenset({0}))
    assert row.min_version == 0 and APIS[0].min_version == 3


def test_keys_that_are_not_advertised_are_not_listed_even_when_they_have_a_handler() -> None:
    hidden = {api.key for api in APIS.values() if not api.advertised}
    assert not hidden & {row.api_key for row in advertised_api_versions(frozenset(APIS))}


@pytest.mark.parametrize("name", ["", "-x", "a b", "x-", "ü"])
def test_a_client_that_names_itself_improperly_is_told_so_from_version_3(name: str) -> None:
    strange = ApiVersionsRequest(client_software_name=name, client_software_version="1")
    assert build_versions_response(strange, 3, {18}).error_code == Code.INVALID_REQUEST
    assert build_versions_response(strange, 2, {18}).error_code == 0
