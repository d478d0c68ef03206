"""``logeion quota``: how much each user, client id and address may use."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import click

from logeion.cli.kit.common import (
    NOT_FOUND,
    CliError,
    connection_options,
    output_option,
    parse_setting_lists,
    print_json,
    print_table,
    run_with_admin_client,
)
from logeion.cli.kit.hints import format_cli_command
from logeion.cli.kit.terminal import print_out
from logeion.spelling import show_name

if TYPE_CHECKING:
    from logeion.client.admin.admin import Admin

_TYPES = {"user": "user", "client-id": "client id", "ip": "IP address"}


@click.group()
def quota() -> None:
    """Limit the bytes, request time and connections of clients."""


def _entity_options[F: Callable[..., Any]](command: F) -> F:
    command = connection_options(command)
    text = "The default: for each user, client id or address without a quota of its own."
    command = click.option("--default", multiple=True, type=click.Choice(list(_TYPES)), help=text)(command)
    for kind, noun in reversed(_TYPES.items()):
        command = click.option(f"--{kind}", help=f"For this {noun}.")(command)
    return command


def _entity_from_options(default: tuple[str, ...], **names: str | None) -> dict[str, str | None]:
    from logeion.client.admin.access import DEFAULT

    for kind in set(default):
        if names[key := kind.replace("-", "_")] is not None:
            raise click.UsageError(f"give --{kind} or --default {kind}, not both")
        names[key] = DEFAULT
    if all(name is None for name in names.values()):
        raise click.UsageError("say whom the quota is for: --user, --client-id, --ip or --default")
    return names


@quota.command("set")
@click.argument("quotas", nargs=-1, required=True, metavar="KEY=VALUE…")
@_entity_options
def set_quotas(quotas: tuple[str, ...], bootstrap: str, timeout_s: float, **options: Any) -> None:
    """Set quotas. Each node counts for itself.

    \b
    producer_byte_rate=10MB       bytes a second that a user or client id may produce
    consumer_byte_rate=10MB       bytes a second that it may fetch
    request_percentage=20         its share of the Gateway's core
    connection_creation_rate=50   new connections a second of an address

    request_percentage counts the time to decode, handle and encode requests. It leaves out TLS, the work of other
    actors, and the later attempts of a waiting Fetch. connection_creation_rate allows a burst of ten seconds, and
    closes further connections. Kafka's controller_mutation_rate is refused.
    """
    from logeion.client.admin.access import check_typed_quota
    from logeion.units import parse_quota

    entity = _entity_from_options(**options)
    try:
        check_typed_quota(entity)
        values = {key: parse_quota(key, text) for key, text in parse_setting_lists(quotas, "quota").items()}
    except ValueError as error:
        raise click.UsageError(str(error)) from None
    run_with_admin_client(bootstrap, timeout_s, lambda admin: admin.set_quota(values, **entity))
    print_out(f"set {', '.join(f'{key}={value:.15g}' for key, value in values.items())}")


@quota.command()
@output_option
@connection_options
def ls(output: str, bootstrap: str, timeout_s: float) -> None:
    """List the quotas."""
    import msgspec

    found = run_with_admin_client(bootstrap, timeout_s, lambda admin: admin.quotas())
    if output == "json":
        print_json(msgspec.to_builtins(found))
        return
    rows = [
        (*(name and show_name(name) for name in (quota.user, quota.client_id, quota.ip)), key, f"{value:.15g}")
        for quota in found
        for key, value in quota.values.items()
    ]
    print_table(["user", "client-id", "ip", "quota", "value"], rows)


@quota.command()
@click.argument("keys", nargs=-1)
@_entity_options
def delete(keys: tuple[str, ...], bootstrap: str, timeout_s: float, **options: Any) -> None:
    """Delete the quotas KEYS of a user, client id or address; without KEYS, all of its quotas."""
    entity = _entity_from_options(**options)

    async def delete_quotas(admin: Admin) -> list[str]:
        own = [
            quota
            for quota in await admin.quotas()
            if all(getattr(quota, kind) == name for kind, name in entity.items())
        ]
        present = [key for quota in own for key in quota.values]
        if not present or not set(keys).issubset(present):
            raise CliError("there is no such quota", f"`{format_cli_command('quota ls')}` lists the quotas", NOT_FOUND)
        await admin.set_quota(dict.fromkeys(keys or present), **entity)
        return [*(keys or present)]

    print_out(f"deleted {', '.join(run_with_admin_client(bootstrap, timeout_s, delete_quotas))}")
