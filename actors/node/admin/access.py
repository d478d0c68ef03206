"""Lists and changes users, ACLs and quotas."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, cast

from msgspec import Meta
from msgspec.structs import replace

from logeion.client.acls import Acl, check_typed_acl, guess_principal
from logeion.client.admin import access
from logeion.client.admin.admin import Admin
from logeion.client.net.cluster import Cluster
from logeion.console.routes import Call, HttpError, refuse_bad_values
from logeion.spelling import check_typed_name, has_unseen_characters, show_name
from logeion.units import parse_quota
from logeion.wire.errors import ConfigError, SecurityDisabledError

from ..monitor.routes.queries import Listing
from .kafka import Body, Destroying, Kafka, Name, Value


class NewPassword(Body, frozen=True, kw_only=True):
    """A user, who need not exist yet."""

    name: Name
    password: Annotated[str, Meta(min_length=1, max_length=4_096)]


class ExactAcl(Acl, frozen=True, forbid_unknown_fields=True):
    """An ACL in which a misspelled ``deny`` is an error."""


class Acls(Body, frozen=True, kw_only=True):
    """The ACLs to create or to delete."""

    acls: Annotated[list[ExactAcl], Meta(min_length=1, max_length=100)]


class QuotaChange(Body, frozen=True, kw_only=True):
    """New quotas, as numbers or as texts such as 10MB; null removes one."""

    values: Annotated[dict[Name, float | Value | None], Meta(min_length=1, max_length=10)]
    user: Name | None = None
    client_id: Name | None = None
    ip: Name | None = None


def _any_name_matches(query: Listing, *names: str | None) -> bool:
    return not query.match or any(query.match.lower() in name.lower() for name in names if name)


def _paginate(query: Listing, rows: Sequence[object], *fields: str) -> object:
    """The page. ``quoted`` says how to show each name in these fields that looks like another name."""
    page = query.paginate(rows)
    names = (getattr(row, field) or "" for row in cast(Sequence[object], page["rows"]) for field in fields)
    quoted = {name: shown for name in names if (shown := show_name(name)) != name}
    return {**page, "quoted": quoted} if quoted else page


async def list_users(kafka: Kafka, call: Call) -> object:
    """``/api/users``."""
    query = call.parse_query(Listing)

    async def fetch_users(cluster: Cluster) -> object:
        found = [user for user in await Admin(cluster).users() if _any_name_matches(query, user.name)]
        return _paginate(query, found, "name")

    return await kafka.run_query(call, fetch_users)


async def list_acls(kafka: Kafka, call: Call) -> object:
    """``/api/acls``."""
    query = call.parse_query(Listing)

    async def fetch_acls(cluster: Cluster) -> object:
        try:
            found = [acl for acl in await Admin(cluster).acls() if _any_name_matches(query, acl.principal, acl.name)]
        except SecurityDisabledError:
            return {"off": True}
        return _paginate(query, found, "principal", "name", "host")

    return await kafka.run_query(call, fetch_acls)


async def list_quotas(kafka: Kafka, call: Call) -> object:
    """``/api/quotas``."""
    query = call.parse_query(Listing)

    async def fetch_quotas(cluster: Cluster) -> object:
        found = await Admin(cluster).quotas()
        found = [quota for quota in found if _any_name_matches(query, quota.user, quota.client_id, quota.ip)]
        return _paginate(query, found, "user", "client_id", "ip")

    return await kafka.run_query(call, fetch_quotas)


async def set_user_password(kafka: Kafka, call: Call) -> object:
    """``/api/user/set``."""
    if call.caller.exposure:
        raise HttpError(403, call.caller.exposure)
    asked = call.parse_body(NewPassword)
    if has_unseen_characters(asked.name):
        users = await kafka.run_query(call, lambda cluster: Admin(cluster).users())
        if all(user.name != asked.name for user in users):
            with refuse_bad_values():
                check_typed_name("user", asked.name)
    text = f"set the password of user {asked.name!r}"
    await kafka.run_audited_change(
        call, lambda cluster: Admin(cluster).set_user(asked.name, asked.password), "user_set", text
    )
    return {}


async def delete_user(kafka: Kafka, call: Call) -> object:
    """``/api/user/delete``."""
    asked = call.parse_body(Destroying)
    asked.check_confirmed("this deletes the user's password")
    text = f"deleted user {asked.name!r}"
    warnings = await kafka.run_audited_change(
        call, lambda cluster: access.delete_user(Admin(cluster), asked.name), "user_deleted", text
    )
    return {"warnings": warnings} if warnings else {}


def _parse_acls(call: Call) -> tuple[list[ExactAcl], str]:
    """The ACLs of the body, and their text for an event."""
    try:
        named = call.parse_body(Acls).acls
    except ConfigError as error:
        raise HttpError(400, str(error)) from error
    texts = [
        f"{'deny' if acl.deny else 'allow'} {acl.principal!r} at {acl.host!r} to {acl.operation} "
        f"{acl.resource} {'prefix ' * acl.prefixed}{acl.name!r}"
        for acl in named
    ]
    return named, "; ".join(texts)


def _with_guessed_principal(acl: Acl) -> Acl:
    return replace(acl, principal=guess_principal(acl.principal))


async def create_acls(kafka: Kafka, call: Call) -> object:
    """``/api/acl/create``."""
    named, text = _parse_acls(call)
    with refuse_bad_values():
        for acl in named:
            check_typed_acl(acl)

    async def send_create_acls(cluster: Cluster) -> list[str]:
        return await access.create_acls(Admin(cluster), map(_with_guessed_principal, named))

    warnings = await kafka.run_audited_change(
        call, send_create_acls, "acls_created", f"created ACLs ({text})", in_parts=len(named) > 1
    )
    return {"warnings": warnings} if warnings else {}


async def delete_acls(kafka: Kafka, call: Call) -> object:
    """``/api/acl/delete``."""
    named, text = _parse_acls(call)

    async def send_delete_acls(cluster: Cluster) -> None:
        deleted = await Admin(cluster).delete_acls(named)
        # The body that has created an ACL also deletes it.
        meant = [_with_guessed_principal(acl) for acl in set(named).difference(deleted)]
        if not await Admin(cluster).delete_acls(meant) and not deleted:
            raise HttpError(404, "there is no such ACL")

    await kafka.run_audited_change(call, send_delete_acls, "acls_deleted", f"deleted ACLs ({text})")
    return {}


async def set_quota(kafka: Kafka, call: Call) -> object:
    """``/api/quota/set``."""
    asked = call.parse_body(QuotaChange)
    names = {"user": asked.user, "client_id": asked.client_id, "ip": asked.ip}
    with refuse_bad_values():
        values = {key: parse_quota(key, new) if isinstance(new, str) else new for key, new in asked.values.items()}
        if any(new is not None for new in values.values()):
            access.check_typed_quota(names)
    whose = " with ".join(f"{kind} {name!r}" for kind, name in names.items() if name is not None)
    text = f"changed the quotas {', '.join(map(repr, asked.values))} of {whose}"
    await kafka.run_audited_change(call, lambda cluster: Admin(cluster).set_quota(values, **names), "quota_set", text)
    return {}
