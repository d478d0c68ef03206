"""What clients of a secured cluster ask: SASL and access control lists."""

from __future__ import annotations

from typing import Annotated

from ..fields import OWN_TAG, Bool, Bytes, Int8, Int16, Int32, Int64, Since, String, Struct, Tagged


class SaslHandshakeRequest(Struct):
    """Key 17, versions 0-1."""

    mechanism: String = ""


class SaslHandshakeResponse(Struct):
    """Key 17, versions 0-1."""

    error_code: Int16 = 0
    mechanisms: list[String] = []


class SaslAuthenticateRequest(Struct):
    """Key 36, versions 0-2, flexible from 2."""

    auth_bytes: Bytes = b""


class SaslAuthenticateResponse(Struct):
    """Key 36, versions 0-2, flexible from 2."""

    error_code: Int16 = 0
    error_message: String | None = ""
    auth_bytes: Bytes = b""
    session_lifetime_ms: Annotated[Int64, Since(1)] = 0


class DescribeAclsRequest(Struct):
    """Key 29, versions 1-3, flexible from 2."""

    resource_type_filter: Int8 = 0
    resource_name_filter: String | None = ""
    pattern_type_filter: Int8 = 3
    principal_filter: String | None = ""
    host_filter: String | None = ""
    operation: Int8 = 0
    permission_type: Int8 = 0


class AclDescription(Struct):
    """An element of ``DescribeAclsResponse.resources.acls``."""

    principal: String = ""
    host: String = ""
    operation: Int8 = 0
    permission_type: Int8 = 0


class DescribeAclsResource(Struct):
    """An element of ``DescribeAclsResponse.resources``."""

    resource_type: Int8 = 0
    resource_name: String = ""
    pattern_type: Int8 = 3
    acls: list[AclDescription] = []


class DescribeAclsResponse(Struct):
    """Key 29, versions 1-3, flexible from 2."""

    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: String | None = ""
    resources: list[DescribeAclsResource] = []


class AclCreation(Struct):
    """An element of ``CreateAclsRequest.creations``."""

    resource_type: Int8 = 0
    resource_name: String = ""
    resource_pattern_type: Int8 = 3
    principal: String = ""
    host: String = ""
    operation: Int8 = 0
    permission_type: Int8 = 0


class CreateAclsRequest(Struct):
    """Key 30, versions 1-3, flexible from 2."""

    creations: list[AclCreation] = []
    # Only Logeion: say in each result why the change lacks its usual effect.
    include_warnings: Annotated[Bool, Since(2), Tagged(OWN_TAG)] = False


class AclCreationResult(Struct):
    """An element of ``CreateAclsResponse.results``."""

    error_code: Int16 = 0
    error_message: String | None = ""
    warning: Annotated[String, Since(2), Tagged(OWN_TAG)] = ""


class CreateAclsResponse(Struct):
    """Key 30, versions 1-3, flexible from 2."""

    throttle_time_ms: Int32 = 0
    results: list[AclCreationResult] = []


class DeleteAclsFilter(Struct):
    """An element of ``DeleteAclsRequest.filters``."""

    resource_type_filter: Int8 = 0
    resource_name_filter: String | None = ""
    pattern_type_filter: Int8 = 3
    principal_filter: String | None = ""
    host_filter: String | None = ""
    operation: Int8 = 0
    permission_type: Int8 = 0


class DeleteAclsRequest(Struct):
    """Key 31, versions 1-3, flexible from 2."""

    filters: list[DeleteAclsFilter] = []


class DeleteAclsMatchingAcl(Struct):
    """An element of ``DeleteAclsResponse.filter_results.matching_acls``."""

    error_code: Int16 = 0
    error_message: String | None = ""
    resource_type: Int8 = 0
    resource_name: String = ""
    pattern_type: Int8 = 3
    principal: String = ""
    host: String = ""
    operation: Int8 = 0
    permission_type: Int8 = 0


class DeleteAclsFilterResult(Struct):
    """An element of ``DeleteAclsResponse.filter_results``."""

    error_code: Int16 = 0
    error_message: String | None = ""
    matching_acls: list[DeleteAclsMatchingAcl] = []


class DeleteAclsResponse(Struct):
    """Key 31, versions 1-3, flexible from 2."""

    throttle_time_ms: Int32 = 0
    filter_results: list[DeleteAclsFilterResult] = []
