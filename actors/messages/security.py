"""Requests of Gateways to the Controller that change SCRAM credentials, ACLs and quotas."""

from __future__ import annotations

from ..metadata.security import Acl, SecurityRecord
from ..rules.authorizer import AclFilter
from .base import Message


class AlterSecurity(Message, frozen=True, kw_only=True):
    """Gateway to Controller: make these changes. Each change is a list of records, which are written all or none."""

    changes: list[list[SecurityRecord]]


class SecurityAltered(Message, frozen=True, kw_only=True):
    """Controller to Gateway: an error code and a reason for each change; visible once ``committed`` is applied."""

    results: list[tuple[int, str]]
    committed: int


class DeleteAcls(Message, frozen=True, kw_only=True):
    """Gateway to Controller: delete the ACLs that these filters select."""

    filters: list[AclFilter]


class AclsDeleted(Message, frozen=True, kw_only=True):
    """Controller to Gateway: the deleted ACLs of each filter; visible once ``committed`` is applied."""

    deleted: list[list[Acl]]
    committed: int


AnySecurityMessage = AlterSecurity | SecurityAltered | DeleteAcls | AclsDeleted
