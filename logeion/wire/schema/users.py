"""SCRAM credentials of users (KIP-554), and quotas of clients (KIP-546)."""

from __future__ import annotations

from typing import Annotated

from ..fields import OWN_TAG, Bool, Bytes, Float64, Int8, Int16, Int32, String, Struct, Tagged


class QuotaComponent(Struct):
    """An element of ``DescribeClientQuotasRequest.components``."""

    entity_type: String = ""
    match_type: Int8 = 0
    match: String | None = None


class DescribeClientQuotasRequest(Struct):
    """Key 48, versions 0-1, flexible from 1."""

    components: list[QuotaComponent] = []
    strict: Bool = False


class QuotaEntity(Struct):
    """One part of what a quota is for; a null name is the default of the type."""

    entity_type: String = ""
    entity_name: String | None = None


class QuotaValue(Struct):
    """An element of ``DescribeClientQuotasResponse.entries.values``."""

    key: String = ""
    value: Float64 = 0.0


class DescribedQuota(Struct):
    """An element of ``DescribeClientQuotasResponse.entries``."""

    entity: list[QuotaEntity] = []
    values: list[QuotaValue] = []


class DescribeClientQuotasResponse(Struct):
    """Key 48, versions 0-1, flexible from 1."""

    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: String | None = None
    entries: list[DescribedQuota] | None = None


class QuotaOperation(Struct):
    """An element of ``AlterClientQuotasRequest.entries.ops``."""

    key: String = ""
    value: Float64 = 0.0
    remove: Bool = False


class QuotaAlteration(Struct):
    """An element of ``AlterClientQuotasRequest.entries``."""

    entity: list[QuotaEntity] = []
    ops: list[QuotaOperation] = []


class AlterClientQuotasRequest(Struct):
    """Key 49, versions 0-1, flexible from 1."""

    entries: list[QuotaAlteration] = []
    validate_only: Bool = False


class AlteredQuota(Struct):
    """An element of ``AlterClientQuotasResponse.entries``."""

    error_code: Int16 = 0
    error_message: String | None = None
    entity: list[QuotaEntity] = []


class AlterClientQuotasResponse(Struct):
    """Key 49, versions 0-1, flexible from 1."""

    throttle_time_ms: Int32 = 0
    entries: list[AlteredQuota] = []


class UserName(Struct):
    """An element of ``DescribeUserScramCredentialsRequest.users``."""

    name: String = ""


class DescribeUserScramCredentialsRequest(Struct):
    """Key 50, version 0, flexible."""

    # Null and empty both mean all users. Kafka 4.3 never answers null from a client without the right.
    users: list[UserName] | None = []


class CredentialInfo(Struct):
    """An element of ``DescribeUserScramCredentialsResponse.results.credential_infos``."""

    mechanism: Int8 = 0
    iterations: Int32 = 0


class DescribeUserScramCredentialsResult(Struct):
    """An element of ``DescribeUserScramCredentialsResponse.results``."""

    user: String = ""
    error_code: Int16 = 0
    error_message: String | None = None
    credential_infos: list[CredentialInfo] = []


class DescribeUserScramCredentialsResponse(Struct):
    """Key 50, version 0, flexible."""

    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: String | None = None
    results: list[DescribeUserScramCredentialsResult] = []


class ScramCredentialDeletion(Struct):
    """An element of ``AlterUserScramCredentialsRequest.deletions``."""

    name: String = ""
    mechanism: Int8 = 0


class ScramCredentialUpsertion(Struct):
    """An element of ``AlterUserScramCredentialsRequest.upsertions``."""

    name: String = ""
    mechanism: Int8 = 0
    iterations: Int32 = 0
    salt: Bytes = b""
    salted_password: Bytes = b""

    def __repr__(self) -> str:
        """Without the salted password, which is as good as the password."""
        return f"ScramCredentialUpsertion(name={self.name!r}, mechanism={self.mechanism})"


class AlterUserScramCredentialsRequest(Struct):
    """Key 51, version 0, flexible."""

    deletions: list[ScramCredentialDeletion] = []
    upsertions: list[ScramCredentialUpsertion] = []
    # Only Logeion: say in each result why the change lacks its usual effect.
    include_warnings: Annotated[Bool, Tagged(OWN_TAG)] = False


class AlterUserScramCredentialsResult(Struct):
    """An element of ``AlterUserScramCredentialsResponse.results``."""

    user: String = ""
    error_code: Int16 = 0
    error_message: String | None = None
    warning: Annotated[String, Tagged(OWN_TAG)] = ""


class AlterUserScramCredentialsResponse(Struct):
    """Key 51, version 0, flexible."""

    throttle_time_ms: Int32 = 0
    results: list[AlterUserScramCredentialsResult] = []
