"""DescribeAcls (29), CreateAcls (30) and DeleteAcls (31)."""

from __future__ import annotations

from itertools import chain, groupby

from logeion.wire import apis
from logeion.wire.acls import CLUSTER_NAME, Operation, PatternType, Permission, ResourceType
from logeion.wire.errors import InvalidRequestError, KafkaError, SecurityDisabledError

from ... import messages as m
from ...metadata.security import Acl, AclChanged, SecurityRecord
from ...rules.authorizer import AclFilter
from ...runtime.cluster.cluster_view import ClusterView
from ..core.pace import iter_yielding, sort_in_steps
from ..port.connection import Exchange
from . import cluster_refusals
from .changes import (
    SHOWN_MAX,
    check_name_length,
    check_request_item_limit,
    commit_item_changes,
    commit_security_change,
    log_change,
)
from .guards import error_result


def _check_acls_enabled(cluster: ClusterView) -> None:
    """ACLs that no authorizer obeys would only seem to protect."""
    if not cluster.config.acls.enabled:
        raise SecurityDisabledError("this broker has no authorizer: set acls.enabled on every node")


def _validate_enum_names(acl: Acl | AclFilter) -> set[str]:
    """The names of the four numbers. Raises InvalidRequestError for an unknown number."""
    try:
        pattern = ResourceType(acl.resource_type), PatternType(acl.pattern_type)
        return {word.name for word in (*pattern, Operation(acl.operation), Permission(acl.permission))}
    except ValueError as error:
        raise InvalidRequestError(str(error)) from None


def _parse_acl_filter(asked: apis.DescribeAclsRequest | apis.DeleteAclsFilter) -> AclFilter:
    pattern = asked.resource_type_filter, asked.pattern_type_filter, asked.resource_name_filter
    found = AclFilter(*pattern, asked.principal_filter, asked.host_filter, asked.operation, asked.permission_type)
    _validate_enum_names(found)
    return found


def _parse_acl(asked: apis.AclCreation) -> Acl:
    pattern = asked.resource_type, asked.resource_pattern_type, asked.resource_name
    return Acl(*pattern, asked.principal, asked.host, asked.operation, asked.permission_type)


def _acl_creation_records(asked: apis.AclCreation) -> list[SecurityRecord]:
    acl = _parse_acl(asked)
    if _validate_enum_names(acl) & {"ANY", "MATCH"}:
        raise InvalidRequestError("ANY and MATCH are for filters; an ACL cannot have them")
    check_name_length("the resource's name", acl.name)
    check_name_length("the principal", acl.principal)
    check_name_length("the host", acl.host)
    if acl.resource_type == ResourceType.CLUSTER and acl.name != CLUSTER_NAME:
        raise InvalidRequestError(f"the cluster's name in an ACL is {CLUSTER_NAME}, not {acl.name!r}")
    if ":" not in acl.principal:
        raise InvalidRequestError(f"the principal {acl.principal!r} has no type: write User:{acl.principal}")
    return [AclChanged(acl=acl)]


async def describe_acls(
    cluster: ClusterView, exchange: Exchange, request: apis.DescribeAclsRequest
) -> apis.DescribeAclsResponse:
    """Handler of DescribeAcls."""
    try:
        _check_acls_enabled(cluster)
        found = await sort_in_steps(
            [
                acl
                async for some in iter_yielding(_parse_acl_filter(request).scan_matching_acls(cluster.image.security))
                for acl in some
            ]
        )
    except KafkaError as error:
        return error_result(apis.DescribeAclsResponse, error)
    response = apis.DescribeAclsResponse(error_message=None)
    async for (kind, pattern_type, name), acls in iter_yielding(groupby(found, key=lambda acl: acl.resource_pattern)):
        rows = [
            apis.AclDescription(acl.principal, acl.host, acl.operation, acl.permission)
            async for acl in iter_yielding(acls)
        ]
        response.resources.append(apis.DescribeAclsResource(kind, name, pattern_type, rows))
    return response


async def create_acls(
    cluster: ClusterView, exchange: Exchange, request: apis.CreateAclsRequest
) -> apis.CreateAclsResponse:
    """Handler of CreateAcls. An ACL that exists already is no error."""
    try:
        _check_acls_enabled(cluster)
    except KafkaError as error:
        return cluster_refusals.refuse_create_acls(request, error)
    results = await commit_item_changes(cluster, request.creations, _acl_creation_records)
    response = apis.CreateAclsResponse()
    async for asked, (code, message) in iter_yielding(zip(request.creations, results, strict=True)):
        result = apis.AclCreationResult(code, message)
        if not code:
            acl = _parse_acl(asked)
            log_change(exchange, f"created the ACL: {_format_acl(acl)}")
            if request.include_warnings:
                result.warning = _explain_no_effect(cluster, acl)
        response.results.append(result)
    return response


def _explain_no_effect(cluster: ClusterView, acl: Acl) -> str:
    """Why the authorizer will never apply this ACL; empty if it will."""
    if not acl.principal.startswith("User:"):
        return f"an ACL for {acl.principal[:SHOWN_MAX]!r} has no effect: each client's principal begins with 'User:'"
    if acl.permission == Permission.DENY and acl.principal in cluster.config.acls.super_users:
        return (
            f"a denial has no effect on the super user {acl.principal[:SHOWN_MAX]!r}: remove it from acls.super_users "
            "on every node, and restart the nodes"
        )
    return ""


def _format_acl(acl: Acl) -> str:
    prefix = "prefix " if acl.pattern_type == PatternType.PREFIXED else ""
    return (
        f"{Permission(acl.permission).name} {acl.principal!r} at {acl.host!r} to {Operation(acl.operation).name} "
        f"{ResourceType(acl.resource_type).name.lower()} {prefix}{acl.name!r}"
    )


def _deleted_acl_result(acl: Acl) -> apis.DeleteAclsMatchingAcl:
    pattern = acl.resource_type, acl.name, acl.pattern_type
    return apis.DeleteAclsMatchingAcl(0, None, *pattern, acl.principal, acl.host, acl.operation, acl.permission)


async def delete_acls(
    cluster: ClusterView, exchange: Exchange, request: apis.DeleteAclsRequest
) -> apis.DeleteAclsResponse:
    """Handler of DeleteAcls: all filters or none. The Controller selects the ACLs, because its image is the newest."""
    try:
        _check_acls_enabled(cluster)
        check_request_item_limit(request.filters)
        reply = await commit_security_change(
            cluster,
            m.DeleteAcls(
                filters=[_parse_acl_filter(acl_filter) async for acl_filter in iter_yielding(request.filters)]
            ),
            m.AclsDeleted,
        )
    except KafkaError as error:
        return cluster_refusals.refuse_delete_acls(request, error)
    async for acl in iter_yielding(chain.from_iterable(reply.deleted)):
        log_change(exchange, f"deleted the ACL: {_format_acl(acl)}")
    results = [
        apis.DeleteAclsFilterResult(0, None, [_deleted_acl_result(acl) async for acl in iter_yielding(acls)])
        async for acls in iter_yielding(reply.deleted)
    ]
    return apis.DeleteAclsResponse(filter_results=results)
