"""``logeion user``: the users that log in with a password."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import click

from logeion.cli.kit.common import (
    NOT_FOUND,
    CliError,
    confirm_or_abort,
    connection_options,
    delete_each_and_report,
    output_option,
    print_json,
    print_table,
    run_with_admin_client,
    yes_option,
)
from logeion.cli.kit.hints import format_cli_command
from logeion.cli.kit.terminal import print_err, print_out, stdin_is_terminal
from logeion.spelling import check_typed_name, show_name

if TYPE_CHECKING:
    from logeion.client.admin.admin import Admin
    from logeion.client.net.cluster import Cluster

MECHANISMS = ("SCRAM-SHA-256", "SCRAM-SHA-512")
PASSWORD_MAX = 4_096


@click.group()
def user() -> None:
    """Create, list and delete users, and change their passwords."""


def _password_options[F: Callable[..., Any]](command: F) -> F:
    for option in (
        connection_options,
        click.option(
            "--iterations",
            type=click.IntRange(4096, 16384),
            default=4096,
            show_default=True,
            help="The rounds of hashing.",
        ),
        click.option("--mechanism", type=click.Choice(MECHANISMS), help="Only this mechanism.  [default: both]"),
        click.argument("name"),
    ):
        command = option(command)
    return command


def _read_password(name: str) -> str:
    """There is no option for the password, because all users of a machine can read command lines."""
    if stdin_is_terminal():
        return str(click.prompt(f"Password of {name}", hide_input=True, confirmation_prompt=True, err=True))
    line = sys.stdin.buffer.readline(PASSWORD_MAX + 1).rstrip(b"\r\n") if sys.stdin else b""
    if not 0 < len(line) <= PASSWORD_MAX:
        raise click.UsageError(f"the first line of stdin must be the password, of 1 to {PASSWORD_MAX} bytes")
    try:
        return line.decode("utf-8-sig")
    except UnicodeDecodeError:
        raise click.UsageError("the password on stdin is not UTF-8") from None


def _read_and_set_password(
    name: str, mechanism: str | None, iterations: int, bootstrap: str, timeout_s: float, *, new: bool
) -> None:
    secret = _read_password(name)

    async def store_credentials(admin: Admin) -> None:
        exists = any(user.name == name for user in await admin.users())
        if new and exists:
            raise CliError(
                f"user {name!r} exists already", f"`{format_cli_command('user password NAME')}` changes the password"
            )
        if not new and not exists:
            hint = (
                f"`{format_cli_command('user ls')}` lists the users; "
                "a password in sasl.users_file is changed in that file"
            )
            raise CliError(f"there is no user {name!r}", hint, NOT_FOUND)
        await admin.set_user(name, secret, mechanisms=[mechanism] if mechanism else MECHANISMS, iterations=iterations)

    run_with_admin_client(bootstrap, timeout_s, store_credentials)


@user.command()
@_password_options
def create(name: str, mechanism: str | None, iterations: int, bootstrap: str, timeout_s: float) -> None:
    """Create user NAME. The password is asked for, or read from stdin."""
    try:
        check_typed_name("user", name)
    except ValueError as error:
        raise click.UsageError(str(error)) from None
    _read_and_set_password(name, mechanism, iterations, bootstrap, timeout_s, new=True)
    print_out(f"created {name}")


@user.command()
@_password_options
def password(name: str, mechanism: str | None, iterations: int, bootstrap: str, timeout_s: float) -> None:
    """Change the password of user NAME. The password is asked for, or read from stdin."""
    _read_and_set_password(name, mechanism, iterations, bootstrap, timeout_s, new=False)
    print_out(f"changed the password of {name}")


@user.command()
@output_option
@connection_options
def ls(output: str, bootstrap: str, timeout_s: float) -> None:
    """List the users. Users of sasl.users_file, of certificates and of tokens are not listed."""
    users = run_with_admin_client(bootstrap, timeout_s, lambda admin: admin.users())
    if output == "json":
        print_json([{"name": user.name, "mechanisms": user.mechanisms} for user in users])
    else:
        print_table(
            ["user", "mechanisms"], [(show_name(user.name), ",".join(sorted(user.mechanisms))) for user in users]
        )


@user.command()
@click.argument("names", nargs=-1, required=True)
@yes_option
@output_option
@connection_options
def delete(names: tuple[str, ...], yes: bool, output: str, bootstrap: str, timeout_s: float) -> None:
    """Delete users, which closes their connections. ACLs, quotas and a password in sasl.users_file stay."""
    from logeion.client.admin.access import delete_user
    from logeion.client.admin.admin import Admin

    async def delete_user_and_warn(cluster: Cluster, name: str) -> None:
        for warning in await delete_user(Admin(cluster), name):
            print_err(f"warning: {warning}")

    confirm_or_abort(f"Delete {', '.join(names)}?", yes, unattended=True)
    delete_each_and_report(names, delete_user_and_warn, output, bootstrap, timeout_s)
