"""DescribeClientQuotas (48) and AlterClientQuotas (49), as in KIP-546."""

from __future__ import annotations

from collections.abc import Sequence

from logeion.wire import apis
from logeion.wire.errors import InvalidRequestError, KafkaError, UnsupportedVersionError

from ...metadata.security import Entity, QuotaChanged, SecurityRecord
from ...runtime.cluster.cluster_view import ClusterView
from ...settings.resources import normalize_ip
from ..core.pace import count_in_steps, iter_yielding
from ..port.connection import Exchange
from ..port.quotas import CLIENT_ID, CONNECTION_RATE, FETCH_RATE, IP, PRODUCE_RATE, REQUEST_TIME, USER
from .changes import check_name_length, commit_item_changes
from .guards import error_result

# How a component of a filter matches: one name, the default, or every entity of the type.
EXACT, DEFAULT, ANY = 0, 1, 2
# The most parts of an entity, and the most changes of one. There are only three types of entity, and four quotas.
PARTS_MAX = 100


def _check_entity_types(types: Sequence[str], unknown: type[KafkaError] = InvalidRequestError) -> None:
    for kind in types:
        if kind not in (USER, CLIENT_ID, IP):
            raise unknown(f"{kind!r} is no type of entity; the types are {USER}, {CLIENT_ID} and {IP}")
    if len(set(types)) < len(types):
        raise InvalidRequestError("a type of entity is listed more than once")
    if IP in types and len(types) > 1:
        raise InvalidRequestError(f"{IP} cannot be combined with {USER} or {CLIENT_ID}")


def _normalize_entity_name(kind: str, name: str | None) -> str | None:
    """An entity's name as it is stored: an address has one spelling."""
    return normalize_ip(name) or name if kind == IP and name else name


def _parse_entity(asked: apis.QuotaAlteration) -> Entity:
    parts = sorted(asked.entity[: PARTS_MAX + 1], key=lambda part: part.entity_type)
    return tuple((part.entity_type, _normalize_entity_name(part.entity_type, part.entity_name)) for part in parts)


def _check_entity(entity: Entity) -> None:
    if not entity:
        raise InvalidRequestError("a quota needs a user, a client id or an address")
    _check_entity_types([kind for kind, _ in entity])
    for kind, name in entity:
        if name is not None:
            check_name_length(f"the name of the {kind}", name)
            if kind == IP and not normalize_ip(name):
                raise InvalidRequestError(f"{name!r} is not an IP address")


def _quota_change_record(entity: Entity, change: apis.QuotaOperation) -> QuotaChanged:
    key, value = change.key, change.value
    if change.remove:
        return QuotaChanged(entity=entity, key=key)
    keys = (CONNECTION_RATE,) if entity[0][0] == IP else (PRODUCE_RATE, FETCH_RATE, REQUEST_TIME)
    if key not in keys:
        raise InvalidRequestError(f"{key!r} is no quota of this entity; its quotas are {', '.join(keys)}")
    if not 0 < value <= 2**63:
        raise InvalidRequestError(f"{key}={value:g}: a quota must be above 0 and at most 2^63")
    if key != REQUEST_TIME and not value.is_integer():
        raise InvalidRequestError(f"{key}={value}: this quota must be a whole number")
    return QuotaChanged(entity=entity, key=key, value=value)


async def alter_client_quotas(
    cluster: ClusterView, exchange: Exchange, request: apis.AlterClientQuotasRequest
) -> apis.AlterClientQuotasResponse:
    """Handler of AlterClientQuotas: all changes of an entity or none."""
    listed = await count_in_steps(map(_parse_entity, request.entries))

    def entity_quota_records(asked: apis.QuotaAlteration) -> list[SecurityRecord]:
        entity = _parse_entity(asked)
        _check_entity(entity)
        if len(asked.ops) > PARTS_MAX:
            raise InvalidRequestError(f"{len(asked.ops)} changes of one entity; {PARTS_MAX} are allowed")
        if listed[entity] > 1 or len({op.key for op in asked.ops}) < len(asked.ops):
            raise InvalidRequestError("the entity or one of its quotas is listed more than once")
        return [_quota_change_record(entity, change) for change in asked.ops]

    results = await commit_item_changes(
        cluster, request.entries, entity_quota_records, validate_only=request.validate_only
    )
    entries = [
        apis.AlteredQuota(*result, entry.entity)
        async for entry, result in iter_yielding(zip(request.entries, results, strict=True))
    ]
    return apis.AlterClientQuotasResponse(entries=entries)


def _matches_filter(request: apis.DescribeClientQuotasRequest, entity: Entity) -> bool:
    names = dict(entity)
    return (not request.strict or len(names) == len(request.components)) and all(
        component.entity_type in names
        and (
            component.match_type == ANY
            or names[component.entity_type] == _normalize_entity_name(component.entity_type, component.match)
        )
        for component in request.components
    )


async def describe_client_quotas(
    cluster: ClusterView, exchange: Exchange, request: apis.DescribeClientQuotasRequest
) -> apis.DescribeClientQuotasResponse:
    """Handler of DescribeClientQuotas. A strict filter leaves out entities with further types."""
    try:
        _check_entity_types(
            [component.entity_type for component in request.components[:PARTS_MAX]], UnsupportedVersionError
        )
        async for component in iter_yielding(request.components):
            if component.match_type not in ((DEFAULT, ANY) if component.match is None else (EXACT,)):
                raise InvalidRequestError("a filter must have the match type 0 and a name, or 1 or 2 and no name")
    except KafkaError as error:
        return error_result(apis.DescribeClientQuotasResponse, error)
    entries = [
        apis.DescribedQuota(
            entity=[apis.QuotaEntity(*part) for part in entity],
            values=[apis.QuotaValue(*value) for value in sorted(values.items())],
        )
        async for entity, values in iter_yielding(cluster.image.security.quotas.copy().items())
        if values and _matches_filter(request, entity)
    ]
    return apis.DescribeClientQuotasResponse(entries=entries)
