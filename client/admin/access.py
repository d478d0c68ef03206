"""The admin calls for users, ACLs and quotas."""

from __future__ import annotations

import logging
import secrets
from collections.abc import Iterable, Mapping
from typing import Any, Unpack

import msgspec

from logeion.spelling import check_typed_name
from logeion.wire import apis, scram
from logeion.wire.errors import ConfigError, ResourceNotFoundError, for_code

from ..acls import Acl, AclFilter, acl_from_response, build_describe_request, guess_principal, to_wire_fields
from ..permissions import name_permission_on_denial
from .base import AdminBase
from .controller import REQUEST

log: logging.Logger = logging.getLogger("logeion.client")

DESCRIBE_ACLS, CREATE_ACLS, DELETE_ACLS = 29, 30, 31
DESCRIBE_QUOTAS, ALTER_QUOTAS, DESCRIBE_USERS, ALTER_USERS = 48, 49, 50, 51

# The name that stands for every user, client id or address without a quota of its own, as Kafka's tools print it.
DEFAULT = "<default>"
MECHANISMS: tuple[str, ...] = tuple(scram.NUMBERS)
SALT_BYTES = 24
ACLS_AT_ONCE = 1_000


class User(msgspec.Struct, frozen=True):
    """A user with a password."""

    name: str
    """The name for the login."""
    mechanisms: dict[str, int]
    """The number of iterations for each SCRAM mechanism."""


class Quota(msgspec.Struct, frozen=True):
    """The quotas of a user, a client id, both together, or an address. A name may be ``"<default>"``."""

    values: dict[str, float]
    """The limits by Kafka's names, such as ``producer_byte_rate``."""
    user: str | None = None
    """The user that they apply to, if any."""
    client_id: str | None = None
    """The client id that they apply to, if any."""
    ip: str | None = None
    """The address that they apply to, if any."""


def result_or_raise(result: Any) -> Any:
    """A response or one of its results; raises the error that it has."""
    if result.error_code:
        raise for_code(result.error_code)(result.error_message or "")
    return result


class Access(AdminBase):
    """The operations of ``Admin`` on users, ACLs and quotas."""

    async def users(self) -> list[User]:
        """The users that have SCRAM credentials, sorted by name."""
        with name_permission_on_denial("DESCRIBE"):
            answer = result_or_raise(
                await self._controller.call(DESCRIBE_USERS, apis.DescribeUserScramCredentialsRequest())
            )
        return [
            User(result.user, {scram.MECHANISMS[info.mechanism]: info.iterations for info in result.credential_infos})
            for result in sorted(answer.results, key=lambda user: user.user)
        ]

    async def set_user(
        self,
        name: str,
        password: str,
        *,
        mechanisms: Iterable[str] = MECHANISMS,
        iterations: int = scram.ITERATIONS_MIN,
    ) -> None:
        """Creates a user, or replaces the user's password. The old password ends for other mechanisms too."""
        wanted = {mechanisms} if isinstance(mechanisms, str) else set(mechanisms)
        if not wanted or not wanted.issubset(MECHANISMS):
            raise ConfigError(f"the mechanisms must be {' or '.join(MECHANISMS)} or both, not {sorted(wanted)}")
        if not scram.ITERATIONS_MIN <= iterations <= scram.ITERATIONS_MAX:
            raise ConfigError(f"{iterations} iterations; {scram.ITERATIONS_MIN} to {scram.ITERATIONS_MAX} are allowed")
        if not password:
            raise ConfigError(f"the password of {name!r} is empty")
        # Kafka takes only one change of a user in a request.
        for mechanism in sorted(wanted):
            salt = secrets.token_bytes(SALT_BYTES)
            salted = scram.salted_password(mechanism, password, salt, iterations)
            new = apis.ScramCredentialUpsertion(name, scram.NUMBERS[mechanism], iterations, salt, salted)
            await self._request_and_check_results(
                ALTER_USERS, apis.AlterUserScramCredentialsRequest(upsertions=[new]), "results"
            )
        for mechanism in set(MECHANISMS) - wanted:
            await self._delete_credential(name, mechanism)

    async def delete_user(self, name: str) -> None:
        """Deletes the user's credentials, which closes its connections. ACLs and quotas stay.

        Raises ResourceNotFoundError. Logs a warning if the user has a password in ``sasl.users_file``, which then
        applies again.
        """
        for warning in await delete_user(self, name):
            log.warning("%s", warning)

    async def _delete_credential(self, name: str, mechanism: str) -> list[apis.AlterUserScramCredentialsResult]:
        old = apis.ScramCredentialDeletion(name, scram.NUMBERS[mechanism])
        request = apis.AlterUserScramCredentialsRequest(deletions=[old], include_warnings=True)
        try:
            return await self._request_and_check_results(ALTER_USERS, request, "results")
        except ResourceNotFoundError:
            return []

    async def acls(self, **selection: Unpack[AclFilter]) -> list[Acl]:
        """The selected ACLs, sorted. Raises SecurityDisabledError if the broker has no authorizer."""
        request = build_describe_request(selection)
        named = request.principal_filter
        found: list[Acl] = []
        # A name with a colon may be a user's name, or a whole principal.
        for principal in {named, named and guess_principal(named)}:
            request.principal_filter = principal
            with name_permission_on_denial("DESCRIBE"):
                answer = result_or_raise(await self._controller.call(DESCRIBE_ACLS, request))
            found += [acl_from_response(resource, entry) for resource in answer.resources for entry in resource.acls]
        return sorted(found)

    async def create_acls(self, acls: Iterable[Acl]) -> None:
        """Creates the ACLs that do not exist yet. After an error, some of the other ACLs may have been created.

        Logs a warning for an ACL that Logeion will never apply, such as a denial for a super user.
        """
        for warning in await create_acls(self, acls):
            log.warning("%s", warning)

    async def delete_acls(self, acls: Iterable[Acl]) -> list[Acl]:
        """Deletes exactly these ACLs, and returns those that existed. ``acls(…)`` finds ACLs to delete."""
        deleted = []
        for some in _split_into_batches(acls):
            request = apis.DeleteAclsRequest([apis.DeleteAclsFilter(*to_wire_fields(acl)) for acl in some])
            results = await self._request_and_check_results(DELETE_ACLS, request, "filter_results")
            deleted += [acl for acl, result in zip(some, results, strict=True) if result.matching_acls]
        return deleted

    async def quotas(self) -> list[Quota]:
        """All quotas, sorted by user, client id and address."""
        with name_permission_on_denial("DESCRIBE_CONFIGS"):
            answer = result_or_raise(await self._controller.call(DESCRIBE_QUOTAS, apis.DescribeClientQuotasRequest()))
        found = []
        for entry in answer.entries or ():
            names = {
                part.entity_type: DEFAULT if part.entity_name is None else part.entity_name for part in entry.entity
            }
            values = {value.key: value.value for value in entry.values}
            found.append(Quota(values, names.get("user"), names.get("client-id"), names.get("ip")))
        return sorted(found, key=lambda quota: (quota.user or "", quota.client_id or "", quota.ip or ""))

    async def set_quota(
        self,
        values: Mapping[str, float | None],
        *,
        user: str | None = None,
        client_id: str | None = None,
        ip: str | None = None,
    ) -> None:
        """Sets quotas by Kafka's names, such as ``producer_byte_rate``; the value None removes a quota.

        The name ``"<default>"`` stands for each user, client id or address without a quota of its own.
        """
        names = {"user": user, "client-id": client_id, "ip": ip}
        entity = [
            apis.QuotaEntity(kind, None if name == DEFAULT else name)
            for kind, name in names.items()
            if name is not None
        ]
        changes = [apis.QuotaOperation(key, value or 0.0, remove=value is None) for key, value in values.items()]
        request = apis.AlterClientQuotasRequest([apis.QuotaAlteration(entity, changes)])
        await self._request_and_check_results(ALTER_QUOTAS, request, "entries")

    async def _request_and_check_results(self, api_key: int, request: apis.Struct, field: str) -> list[Any]:
        """The results in this field of the response; raises the first error. All these changes may be repeated."""

        async def request_once() -> list[Any]:
            answer = await self._controller.call_once(api_key, request)
            with name_permission_on_denial("ALTER_CONFIGS" if api_key == ALTER_QUOTAS else "ALTER"):
                return [result_or_raise(result) for result in getattr(answer, field)]

        return await self._cluster.retrying(request_once, what=REQUEST)


async def create_acls(admin: Access, acls: Iterable[Acl]) -> list[str]:
    """``Admin.create_acls`` for the command and the console: returns the broker's warnings."""
    warnings: set[str] = set()
    for some in _split_into_batches(acls):
        request = apis.CreateAclsRequest(
            [apis.AclCreation(*to_wire_fields(acl)) for acl in some], include_warnings=True
        )
        warnings.update(
            result.warning for result in await admin._request_and_check_results(CREATE_ACLS, request, "results")
        )
    return sorted(warnings - {""})


async def delete_user(admin: Access, name: str) -> list[str]:
    """``Admin.delete_user`` for the command and the console: returns the broker's warnings."""
    results = [result for mechanism in MECHANISMS for result in await admin._delete_credential(name, mechanism)]
    if not results:
        raise ResourceNotFoundError(f"there is no user {name!r}; a user of sasl.users_file is deleted in that file")
    return [result.warning for result in results if result.warning]


def check_typed_quota(names: Mapping[str, str | None]) -> None:
    """Raises ValueError if a quota for this ``user``, ``client_id`` or ``ip`` would not apply to whom it means."""
    for kind, name in names.items():
        noun = kind.replace("_", " ")
        check_typed_name(noun, name or "")
        if name and name.endswith("*"):
            raise ValueError(f"no {noun} matches {name!r}: write a whole name, or {DEFAULT} for each one")


def _split_into_batches(acls: Iterable[Acl]) -> list[list[Acl]]:
    once = list(dict.fromkeys(acls))
    return [once[at : at + ACLS_AT_ONCE] for at in range(0, len(once), ACLS_AT_ONCE)]
