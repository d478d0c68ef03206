"""Changes of SCRAM credentials, ACLs and quotas. Pure.

The Gateway has checked the form of each record. This module checks what depends on the cluster's state.
"""

from __future__ import annotations

from collections.abc import Sequence

from logeion.wire.acls import Permission
from logeion.wire.errors import PolicyViolationError, ResourceNotFoundError

from ..metadata.features import SECURITY
from ..metadata.image import FeatureLevelSet, MetadataImage, MetadataRecord
from ..metadata.security import Acl, AclChanged, CredentialChanged, SecurityRecord, encoded_size
from ..rules.authorizer import AclFilter

# The most bytes of all these records, about 100,000 ACLs. A snapshot must fit into one message of 16 MiB.
BYTES_MAX = 8 * 1024 * 1024
# The most bytes of ACLs that one request deletes, and the most ACLs that its filters scan. Heartbeats wait meanwhile.
DELETED_BYTES_MAX = 1024 * 1024
SCANNED_MAX = 500_000


def alter_security(image: MetadataImage, change: Sequence[SecurityRecord]) -> list[MetadataRecord]:
    """The records that really change something, after the feature level that they need. Raises ``KafkaError``."""
    security = image.security
    news = [record for record in change if record != security.current_record(record)]
    for record in change:
        if isinstance(record, CredentialChanged) and record.credential is None and record not in news:
            raise ResourceNotFoundError(f"user {record.user!r} has no credential for {record.mechanism}")
    if security.size + sum(map(security.size_change, news)) > BYTES_MAX:
        raise PolicyViolationError(f"users, ACLs and quotas may take {BYTES_MAX} bytes together: delete some first")
    if news and not image.features.get(SECURITY):
        return [FeatureLevelSet(name=SECURITY, level=1), *news]
    return [*news]


def commit_sort_key(*change: SecurityRecord) -> int:
    """The place of a change in its request's commit: first come new DENYs and removed ALLOWs.

    Gateways apply a large commit in steps, and no step may allow what is denied both before and after the commit.
    """
    acls = (record for record in change if isinstance(record, AclChanged))
    return 0 if any((acl.acl.permission == Permission.ALLOW) == acl.removed for acl in acls) else 1


def matching_acls(image: MetadataImage, filters: Sequence[AclFilter]) -> list[list[Acl]]:
    """The ACLs that each filter deletes. Raises ``PolicyViolationError`` if the request is too large."""
    if sum(not acl_filter.is_exact_pattern for acl_filter in filters) * image.security.acl_count > SCANNED_MAX:
        raise PolicyViolationError("too many filters without a resource in one request: split it into several")
    found, size = [], 0
    for acl_filter in filters:
        found.append(acl_filter.matching_acls(image.security))
        size += encoded_size(found[-1])
        if size > DELETED_BYTES_MAX:
            raise PolicyViolationError("the filters select too many ACLs for one request: use narrower filters")
    return found
