"""DescribeUserScramCredentials (50) and AlterUserScramCredentials (51), as in KIP-554.

A client sends a salted password, with which it could log in. Only the two keys derived from it leave the gateway.
"""

from __future__ import annotations

import hashlib
from dataclasses import asdict

from logeion.wire import apis, errors
from logeion.wire.scram import HASHES, ITERATIONS_MAX, ITERATIONS_MIN, MECHANISMS, derive_credential

from ...metadata.security import CredentialChanged, ScramCredential, SecurityRecord
from ...runtime.cluster.cluster_view import ClusterView
from ..core.pace import count_in_steps, iter_yielding, sort_in_steps
from ..port.connection import Exchange
from ..port.passwords import read_users
from .changes import SHOWN_MAX, check_name_length, commit_item_changes, log_change
from .guards import error_result

Alteration = apis.ScramCredentialDeletion | apis.ScramCredentialUpsertion

SALT_MAX = 1_024


def _parse_credential(asked: apis.ScramCredentialUpsertion, mechanism: str) -> ScramCredential:
    digest = HASHES[mechanism]
    if not ITERATIONS_MIN <= asked.iterations <= ITERATIONS_MAX:
        raise errors.UnacceptableCredentialError(
            f"{asked.iterations} iterations; {ITERATIONS_MIN} to {ITERATIONS_MAX} are allowed"
        )
    if not 0 < len(asked.salt) <= SALT_MAX:
        raise errors.UnacceptableCredentialError(f"a salt of {len(asked.salt)} bytes; 1 to {SALT_MAX} are allowed")
    if len(asked.salted_password) != hashlib.new(digest).digest_size:
        raise errors.UnacceptableCredentialError(f"the salted password does not have the length of a {digest} hash")
    return ScramCredential(**asdict(derive_credential(mechanism, asked.salted_password, asked.salt, asked.iterations)))


def _credential_change_records(alterations: list[Alteration]) -> list[SecurityRecord]:
    asked = alterations[0]
    check_name_length("the user's name", asked.name, errors.UnacceptableCredentialError)
    if len(alterations) > 1:
        raise errors.DuplicateResourceError("a request may change only one credential of a user")
    mechanism = MECHANISMS.get(asked.mechanism)
    if mechanism is None:
        raise errors.UnsupportedSaslMechanismError(f"{asked.mechanism} is not the number of a SCRAM mechanism")
    new = _parse_credential(asked, mechanism) if isinstance(asked, apis.ScramCredentialUpsertion) else None
    return [CredentialChanged(user=asked.name, mechanism=mechanism, credential=new)]


async def alter_user_scram_credentials(
    cluster: ClusterView, exchange: Exchange, request: apis.AlterUserScramCredentialsRequest
) -> apis.AlterUserScramCredentialsResponse:
    """Handler of AlterUserScramCredentials: one result for each user."""
    alterations: list[Alteration] = [*request.deletions, *request.upsertions]
    by_user: dict[str, list[Alteration]] = {}
    async for asked in iter_yielding(alterations):
        by_user.setdefault(asked.name, []).append(asked)
    if exchange.connection.principal.removeprefix("User:") in by_user:
        exchange.connection.changes_own_user = True
    results = zip(
        by_user, await commit_item_changes(cluster, [*by_user.values()], _credential_change_records), strict=True
    )
    rows = [apis.AlterUserScramCredentialsResult(user, *result) async for user, result in iter_yielding(results)]
    changed = [row async for row in iter_yielding(rows) if not row.error_code]
    async for row in iter_yielding(changed):
        asked = by_user[row.user][0]
        verb = "set" if isinstance(asked, apis.ScramCredentialUpsertion) else "deleted"
        log_change(exchange, f"{verb} the {MECHANISMS[asked.mechanism]} password of user {row.user!r}")
    if request.include_warnings and request.deletions:
        await _warn_if_still_in_users_file(cluster, changed)
    return apis.AlterUserScramCredentialsResponse(results=rows)


async def _warn_if_still_in_users_file(cluster: ClusterView, rows: list[apis.AlterUserScramCredentialsResult]) -> None:
    """A password in the file applies again once its user has none in the metadata log."""
    try:
        in_file, can = set(read_users(cluster.config.sasl.users_file)), "can"
    except errors.ConfigError:
        # Logins go on with the file's earlier content.
        in_file, can = {row.user for row in rows}, "may"
    async for row in iter_yielding(rows):
        if row.user in in_file and row.user not in cluster.image.security.credentials:
            row.warning = (
                f"user {row.user[:SHOWN_MAX]!r} {can} still log in, with the password in sasl.users_file: remove its "
                "line from that file on every node"
            )


async def describe_user_scram_credentials(
    cluster: ClusterView, exchange: Exchange, request: apis.DescribeUserScramCredentialsRequest
) -> apis.DescribeUserScramCredentialsResponse:
    """Handler of DescribeUserScramCredentials: the named users, or all users (null or an empty list)."""
    known, result = cluster.image.security.credentials, apis.DescribeUserScramCredentialsResult

    def describe_user(user: str, count: int) -> apis.DescribeUserScramCredentialsResult:
        if count > 1:
            return error_result(result, errors.DuplicateResourceError("the user is listed more than once"), user=user)
        if user not in known:
            return error_result(result, errors.ResourceNotFoundError(f"there is no user {user!r}"), user=user)
        infos = [
            apis.CredentialInfo(mechanism=number, iterations=known[user][mechanism].iterations)
            for number, mechanism in MECHANISMS.items()
            if mechanism in known[user]
        ]
        return result(user=user, credential_infos=infos)

    asked = await count_in_steps(
        [user.name async for user in iter_yielding(request.users)] if request.users else await sort_in_steps(known)
    )
    return apis.DescribeUserScramCredentialsResponse(
        results=[describe_user(*item) async for item in iter_yielding(asked.items())]
    )
