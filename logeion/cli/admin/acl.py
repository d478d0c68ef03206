"""``logeion acl``: what each user may do."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Literal

import click

from logeion.cli.kit.common import (
    NOT_FOUND,
    CliError,
    as_cli_error,
    confirm_or_abort,
    connection_options,
    output_option,
    print_json,
    print_table,
    run_with_admin_client,
    yes_option,
)
from logeion.cli.kit.hints import format_cli_command
from logeion.cli.kit.terminal import print_err
from logeion.spelling import show_name
from logeion.wording import format_count

if TYPE_CHECKING:
    from logeion.client.acls import Acl
    from logeion.client.admin.admin import Admin

# The operations that mean something for each type of resource, besides "all".
OPERATIONS: dict[str, tuple[str, ...]] = {
    "topic": ("read", "write", "create", "delete", "alter", "describe", "describe-configs", "alter-configs"),
    "group": ("read", "delete", "describe", "describe-configs", "alter-configs"),
    "transactional-id": ("write", "describe"),
    "cluster": (
        "create",
        "delete",
        "alter",
        "describe",
        "describe-configs",
        "alter-configs",
        "cluster-action",
        "idempotent-write",
    ),
}
_CHOICES = ["all", *dict.fromkeys(word for words in OPERATIONS.values() for word in words)]


@click.group()
def acl() -> None:
    """Allow and deny operations on topics, groups and the cluster."""


def _acl_options[F: Callable[..., Any]](command: F) -> F:
    """The options that describe ACLs; ``_resources_from_options`` reads those that name resources."""
    for option in (
        connection_options,
        output_option,
        click.option("--host", metavar="ADDRESS", help="Only from this IP address, or from a network like 10.0.0.0/8."),
        click.option("--prefixed", is_flag=True, help="The names are prefixes."),
        click.option("--cluster", is_flag=True, help="The cluster itself."),
        *(
            click.option(
                f"--{kind}", multiple=True, metavar="NAME", help=f"A {kind.replace('-', ' ')}, or *; may be repeated."
            )
            for kind in ("transactional-id", "group", "topic")
        ),
    ):
        command = option(command)
    return command


def _parse_operations(context: click.Context, parameter: click.Parameter, text: str | None) -> list[str]:
    choice = click.Choice(_CHOICES, case_sensitive=False)
    words = [] if text is None else text.replace("_", "-").split(",")
    return [choice.convert(word, parameter, context) for word in words]


def _resources_from_options(options: dict[str, Any]) -> list[tuple[str, str]]:
    named = [(kind, name) for kind in OPERATIONS if kind != "cluster" for name in options[kind.replace("-", "_")]]
    return [*named, ("cluster", "kafka-cluster")] if options["cluster"] else named


def _print_acls(acls: Sequence[Acl], output: str) -> None:
    import msgspec

    if output == "json":
        print_json(msgspec.to_builtins(acls))
        return
    rows = [
        (show_name(acl.principal), "deny" if acl.deny else "allow", acl.operation, acl.resource, show_name(acl.name),
         "prefixed" if acl.prefixed else "literal", show_name(acl.host))
        for acl in acls
    ]  # fmt: skip
    print_table(["principal", "permission", "operation", "resource", "name", "pattern", "host"], rows)


def _operation_resource_pairs(operations: list[str], options: dict[str, Any]) -> list[tuple[str, str, str]]:
    """Each operation with each resource that has it. Raises a usage error for an ACL that could never apply."""
    resources = _resources_from_options(options)
    if not resources:
        raise click.UsageError("name a resource: --topic, --group, --transactional-id or --cluster")
    found = [
        (word, kind, name) for kind, name in resources for word in operations if word in ("all", *OPERATIONS[kind])
    ]
    unused = set(operations) - {word for word, _, _ in found}
    for kind, _ in resources:
        if unused or not any(acl[1] == kind for acl in found):
            raise click.UsageError(f"the operations of --{kind} are all, {', '.join(OPERATIONS[kind])}")
    return found


def _create_and_print_acls(user: str, operations: list[str], options: dict[str, Any], *, deny: bool) -> None:
    from logeion.client.acls import Acl, check_typed_acl, guess_principal
    from logeion.client.admin.access import create_acls
    from logeion.errors import ConfigError

    wanted, host = _operation_resource_pairs(operations, options), "*" if options["host"] is None else options["host"]

    principal = guess_principal(user)
    try:
        acls = [Acl(principal, *acl, options["prefixed"] and acl[1] != "cluster", deny, host) for acl in wanted]
        for new in acls:
            check_typed_acl(new)
    except ConfigError as error:
        raise as_cli_error(error) from None
    except ValueError as error:
        raise click.UsageError(str(error)) from None

    async def send_create_acls(admin: Admin) -> list[Acl]:
        for warning in await create_acls(admin, acls):
            print_err(f"warning: {warning}")
        return acls

    _print_acls(run_with_admin_client(options["bootstrap"], options["timeout_s"], send_create_acls), options["output"])


@acl.command(epilog=f"Operations: {', '.join(_CHOICES)}.")
@click.argument("user")
@click.argument("operations", callback=_parse_operations)
@_acl_options
def allow(user: str, operations: list[str], **options: Any) -> None:
    """Allow USER (or *) the OPERATIONS, separated by commas.

    \b
    A producer:  logeion acl allow shop write --topic orders
    A consumer:  logeion acl allow billing read --topic orders --group billing
    """
    _create_and_print_acls(user, operations, options, deny=False)


@acl.command(epilog=allow.epilog)
@click.argument("user")
@click.argument("operations", callback=_parse_operations)
@_acl_options
def deny(user: str, operations: list[str], **options: Any) -> None:
    """Deny USER (or *) the OPERATIONS, whatever other ACLs allow. No ACL restricts a super user."""
    _create_and_print_acls(user, operations, options, deny=True)


def _find_matching_acls(
    user: str | None, operations: list[str], pattern: Literal["literal", "match"], options: dict[str, Any]
) -> list[Acl]:
    async def fetch_acls(admin: Admin) -> list[Acl]:
        found: set[Acl] = set()
        resources: Sequence[tuple[str | None, str | None]] = _resources_from_options(options)
        for kind, name in resources or [(None, None)]:
            found.update(
                await admin.acls(
                    principal=user,
                    resource=kind,
                    name=name,
                    pattern="prefixed" if options["prefixed"] and kind != "cluster" else pattern if kind else None,
                    deny=options["only"] and options["only"] == "deny",
                    host=options["host"],
                )
            )
        return sorted(acl for acl in found if not operations or acl.operation.replace("_", "-") in operations)

    return run_with_admin_client(options["bootstrap"], options["timeout_s"], fetch_acls)


def _acl_filter_options[F: Callable[..., Any]](command: F) -> F:
    for option in (
        _acl_options,
        click.option("--only", type=click.Choice(["allow", "deny"]), help="Only the ACLs that allow, or that deny."),
        click.argument("operations", required=False, callback=_parse_operations),
        click.argument("user", required=False),
    ):
        command = option(command)
    return command


@acl.command()
@_acl_filter_options
def ls(user: str | None, operations: list[str], **options: Any) -> None:
    """List the ACLs. For a named resource, the ACLs of its prefixes and of * are listed too."""
    _print_acls(_find_matching_acls(user, operations, "match", options), options["output"])


@acl.command()
@_acl_filter_options
@yes_option
def delete(user: str | None, operations: list[str], yes: bool, **options: Any) -> None:
    """Delete the ACLs of a USER, of the named resources, or of both."""
    if user is None and not _resources_from_options(options):
        raise click.UsageError("name a user or a resource")
    found = _find_matching_acls(user, operations, "literal", options)
    if not found:
        raise CliError("there is no such ACL", f"`{format_cli_command('acl ls')}` lists the ACLs", NOT_FOUND)
    _print_acls(found, options["output"])
    confirm_or_abort(f"Delete {format_count(len(found), 'ACL')}?", yes, unattended=True)
    deleted = run_with_admin_client(options["bootstrap"], options["timeout_s"], lambda admin: admin.delete_acls(found))
    print_err(f"deleted {format_count(len(deleted), 'ACL')}")
