"""Shared parts of the commands: options, errors, exit codes and output."""

from __future__ import annotations

import contextlib
import json
import math
import os
import sys
from collections.abc import Callable, Coroutine, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from logeion.cli.kit import profiles
from logeion.cli.kit.hints import format_cli_command, hint_for_error, hint_for_no_connection
from logeion.cli.kit.terminal import (
    LINE_ENDS,
    escape_control_chars,
    escape_to_single_line,
    exit_discarding_stdout,
    print_err,
    print_json_text,
    print_out,
    stdin_is_terminal,
    stdout_is_terminal,
    translate_stdout_errors,
)
from logeion.cli.kit.units import Duration
from logeion.profile_files import MISTAKEN_VARIABLES
from logeion.spelling import parse_key_value_pairs

if TYPE_CHECKING:
    from logeion.client.admin.admin import Admin
    from logeion.client.net.cluster import Cluster

OK, FAILED, USAGE, NOT_FOUND, TIMEOUT, NO_CONNECTION, NOT_AUTHORISED = 0, 1, 2, 3, 4, 5, 6
UNHEALTHY = 10
INTERRUPTED = 130
# In the context's ``meta``: the command has said what it is about to change.
NAMED = "logeion.named"


class CliError(click.ClickException):
    """An error that ends a command: a line with the cause, a "try:" line if there is a hint, and an exit code."""

    def __init__(self, message: str, hint: str = "", exit_code: int = FAILED) -> None:
        super().__init__(message)
        self.hint = hint
        self.exit_code = exit_code  # type: ignore[misc]

    def show(self, file: Any = None) -> None:
        """Writes both lines to stderr."""
        print_err(f"error: {_join_lines(self.message)}")
        if self.hint:
            print_err(f"try: {_join_lines(self.hint)}")


def _join_lines(text: str) -> str:
    """Spaces within a line stay, because they may be part of a name."""
    return " ".join(filter(None, map(str.strip, text.splitlines())))


@contextlib.contextmanager
def translate_file_errors(path: os.PathLike[str]) -> Iterator[None]:
    """Turns an OSError into a CliError that names the error's file, or else ``path``."""
    try:
        yield
    except BrokenPipeError:
        raise
    except OSError as error:
        raise CliError(
            f"{error.filename or path}: {error.strerror or error}", "check the path, its permissions and the free space"
        ) from error


def check_platform_supported() -> None:
    """Raises CliError on a system that cannot run the broker."""
    if not hasattr(os, "fork"):
        raise CliError(
            f"the broker does not run on {sys.platform}",
            "run the broker on Linux, for example in a virtual machine, and connect from here with -b HOST:PORT",
        )


def load_compiled_or_plain_build() -> None:
    """Keeps the code, and chooses its build. Comes before a node's modules are imported. Raises CliError."""
    from logeion import builds
    from logeion.builds import kept

    kept.keep_code()
    try:
        builds.load()
    except builds.BuildError as error:
        from logeion.builds import support

        alternative = "" if support.why_cannot_compile() else ", or run: logeion compile"
        raise CliError(str(error), f"unset {builds.VARIABLE}{alternative}") from None


def _resolve_bootstrap_option(context: click.Context, option: click.Parameter, text: str) -> str:
    """The value of ``-b``, separated by commas.

    White space separates addresses too, for ``-b "$(cat FILE)"``: the ready file of ``up`` has one address a line.
    The address of a profile counts unless ``-b`` is typed. The profile in use yields to any other cluster.
    """
    source = context.get_parameter_source("bootstrap")
    if not context.resilient_parsing:
        profiles.fall_back_to_active(context, "" if source is ParameterSource.DEFAULT else text)
    if not context.resilient_parsing and source is not ParameterSource.COMMANDLINE:
        profile = profiles.current_profile()
        profile.check_bootstrap_address()
        if (profile.remembered or not profile.bootstrap) and source is ParameterSource.DEFAULT:
            for name in filter(os.environ.get, MISTAKEN_VARIABLES):
                raise click.UsageError(f"{name} in the environment is not read: call it LOGEION_BOOTSTRAP, or add -b")
        text = profile.bootstrap or text
    return ",".join(text.replace(",", " ").split())


def profile_option[F: Callable[..., Any]](command: F) -> F:
    """--profile; see ``profiles.current_profile``."""
    return click.option(
        "--profile", "--command-config", metavar="NAME|FILE", is_eager=True, expose_value=False,
        callback=profiles.on_profile_option,
        help="Address and credentials: a profile, or a client.properties file.  [env var: LOGEION_PROFILE]",
    )(command)  # fmt: skip


def connection_options[F: Callable[..., Any]](command: F) -> F:
    """-b/--bootstrap, --timeout and --profile, for commands that talk to brokers."""
    command = profile_option(command)
    command = click.option(
        "--timeout", "timeout_s", type=Duration(0.01, math.inf), default=30.0, show_default=True, metavar="SECONDS",
        help="How long the command may wait in all.",
    )(command)  # fmt: skip
    return click.option(
        "-b", "--bootstrap", default="localhost:9092", show_default=True, metavar="HOST:PORT,…",
        envvar="LOGEION_BOOTSTRAP", callback=_resolve_bootstrap_option, help="Brokers to ask first.", show_envvar=True,
    )(command)  # fmt: skip


def output_option[F: Callable[..., Any]](command: F) -> F:
    """-o/--output table|json."""
    return click.option(
        "-o",
        "--output",
        type=click.Choice(["table", "json"]),
        default="table",
        show_default=True,
        help="Print a table or JSON.",
    )(command)


def yes_option[F: Callable[..., Any]](command: F) -> F:
    """-y/--yes, for commands that ask before they delete data."""
    return click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")(command)


def print_target_cluster() -> None:
    """Says which cluster the command is about to change, if a profile has chosen it. A command says so once."""
    context = click.get_current_context(silent=True)
    if context is None or "bootstrap" not in context.params or context.meta.get(NAMED):
        return
    context.meta[NAMED] = True
    profile, addresses = profiles.current_profile(), context.params["bootstrap"]
    if profile.source:
        print_err(
            f"cluster: {profile.source} at {addresses}"
            if profile.covers_addresses(addresses)
            else f"cluster: {addresses}"
        )


def confirm_or_abort(question: str, yes: bool, *, unattended: bool) -> None:
    """Names the cluster, and asks unless ``yes`` is set. Raises click.Abort or a usage error without a confirmation.

    If stdin is not a terminal, ``unattended`` continues without asking; otherwise the answer is read from stdin.
    """
    print_target_cluster()
    if yes or (unattended and not stdin_is_terminal()):
        return
    try:
        with _interrupted_at_once():
            agreed = sys.stdin is not None and click.confirm(question, err=True)
    except click.Abort:
        if stdin_is_terminal():
            raise
        agreed = False
    if not agreed:
        if stdin_is_terminal():
            raise click.Abort
        raise click.UsageError(f"{question} This needs a confirmation: add --yes")


@contextlib.contextmanager
def _interrupted_at_once() -> Iterator[None]:
    """Within ``asyncio.run``, a first Ctrl-C only cancels the task, and a prompt would go on waiting."""
    import signal
    import threading

    with contextlib.ExitStack() as stack:
        if threading.current_thread() is threading.main_thread() and callable(signal.getsignal(signal.SIGINT)):
            stack.callback(signal.signal, signal.SIGINT, signal.signal(signal.SIGINT, signal.default_int_handler))
        yield


def create_cluster_client(bootstrap: str, timeout_s: float, profile: profiles.Profile | None = None) -> Cluster:
    """A Cluster with the credentials of this or the command's profile, not connected yet. Raises ConfigError."""
    from logeion.client.net.cluster import Cluster

    profile = profile or profiles.current_profile()
    return Cluster(
        bootstrap,
        client_id=profile.values.get("client.id", "logeion-cli"),
        request_timeout_s=timeout_s,
        connect_timeout_s=min(5.0, timeout_s),
        deadline_s=timeout_s,
        security=profile.build_security_config(),
        settings={name: value for name, value in profile.client_settings().items() if name == "max_request_size"},
    )


def run_with_cluster_client[T](
    bootstrap: str, timeout_s: float, work: Callable[[Cluster], Coroutine[Any, Any, T]], *, connect: bool = True
) -> T:
    """Runs ``work`` with a Cluster, connected unless told otherwise. Turns the client's errors into CliErrors."""
    check_arguments_utf8()
    import asyncio

    from logeion.errors import LogeionError

    # Not the task's result: at its end, asyncio.run may build the repr of that, which is slow for a large one.
    results: list[T] = []

    async def connect_run_and_close() -> None:
        cluster = create_cluster_client(bootstrap, timeout_s)
        try:
            if connect:
                await cluster.start()
            results.append(await work(cluster))
        finally:
            await cluster.close()

    try:
        asyncio.run(connect_run_and_close())
    except LogeionError as error:
        raise as_cli_error(error) from error
    return results[0]


def run_with_admin_client[T](bootstrap: str, timeout_s: float, work: Callable[[Admin], Coroutine[Any, Any, T]]) -> T:
    """``run_with_cluster_client`` with an admin client."""
    from logeion.client.admin.admin import Admin

    return run_with_cluster_client(bootstrap, timeout_s, lambda cluster: work(Admin(cluster)))


def check_arguments_utf8() -> None:
    """Raises a usage error for an argument that is not valid UTF-8, the encoding of all names in the protocol."""
    context = click.get_current_context(silent=True)
    for value in context.params.values() if context is not None else ():
        for text in value if isinstance(value, tuple) else (value,):
            if isinstance(text, str):
                try:
                    text.encode()
                except UnicodeEncodeError:
                    raise click.UsageError(f"{text!r} is not UTF-8; check the encoding of your terminal") from None


def delete_each_and_report(
    names: Sequence[str],
    delete: Callable[[Cluster, str], Coroutine[Any, Any, None]],
    output: str,
    bootstrap: str,
    timeout_s: float,
    part: str = "",
) -> None:
    """Deletes the names one after the other and prints the result of each. Raises the last error as a CliError.

    ``part`` stands before each printed name, if only a part is deleted.
    """

    async def delete_all(cluster: Cluster) -> dict[str, CliError | None]:
        from logeion.errors import KafkaError

        results: dict[str, CliError | None] = {}
        for name in names:
            results[name] = None
            try:
                await delete(cluster, name)
            except KafkaError as error:
                results[name] = as_cli_error(error)
            except CliError as error:
                results[name] = error
            if output != "json" and results[name] is None:
                print_out(f"deleted {part}{name}")
        return results

    results = run_with_cluster_client(bootstrap, timeout_s, delete_all)
    if output == "json":
        print_json([{"name": name, "error": error and error.message} for name, error in results.items()])
    show_errors_raise_last([error for error in results.values() if error is not None])


def show_errors_raise_last(failed: Sequence[CliError]) -> None:
    """Shows these errors, and raises the last one."""
    for error in failed[:-1]:
        error.show()
    if failed:
        raise failed[-1]


def as_cli_error(error: Exception) -> CliError:
    """The CliError, with message, hint and exit code, for an error of the client."""
    from logeion.cli.kit.refusals import add_command_permission
    from logeion.client.errors import (
        ClientError,
        ConnectError,
        ConnectionLostError,
        DeadlineError,
        OpenTransactionError,
        RegistryError,
        said,
    )
    from logeion.client.permissions import required_permission_of
    from logeion.errors import KafkaError

    code = FAILED
    hint = ""
    if isinstance(error, ClientError):
        hint = error.hint
        if isinstance(error, ConnectError | ConnectionLostError):
            code = NO_CONNECTION
            hint = hint_for_no_connection(hint)
        elif isinstance(error, OpenTransactionError):
            code = TIMEOUT
            hint = f"`{format_cli_command('transaction ls --open')}` shows it; --timeout SECONDS waits longer"
        elif isinstance(error, DeadlineError):
            code = TIMEOUT
            hint = f"`{format_cli_command('cluster health')}` says whether all is well; --timeout SECONDS waits longer"
        elif isinstance(error, RegistryError):
            code, hint = _OF_REGISTRY.get(error.status if error.code or error.status != 404 else -1, (code, hint))
            if isinstance(error.__cause__, OSError):
                code = TIMEOUT if isinstance(error.__cause__, TimeoutError) else NO_CONNECTION
    elif isinstance(error, KafkaError):
        if error.name not in _OF_MIRRORS or "mirror" not in str(error).split():
            hint = hint_for_error(error.name, error.hint)
        if error.name in _NOT_FOUND:
            code = NOT_FOUND
        elif error.name == "REQUEST_TIMED_OUT":
            code = TIMEOUT
        elif error.name.endswith("AUTHORIZATION_FAILED") or error.name == "SASL_AUTHENTICATION_FAILED":
            code, error = NOT_AUTHORISED, add_command_permission(error)
    if permission := required_permission_of(error):
        hint = f"ask an administrator for `{permission.format_grant_command()}`"
    return CliError(said(error), hint, code)


# The status of a schema registry's answer -> exit code and hint.
_OF_REGISTRY = {
    401: (NOT_AUTHORISED, "give the profile basic.auth.user.info=USER:PASSWORD, or bearer.auth.token"),
    403: (NOT_AUTHORISED, "ask an administrator for permissions on the subject"),
    404: (NOT_FOUND, ""),
    409: (UNHEALTHY, ""),
}
# Mirrors reuse these codes. The usual hints do not fit them, and their messages say what to do.
_OF_MIRRORS = {"DUPLICATE_RESOURCE", "INVALID_REQUEST", "POLICY_VIOLATION", "RESOURCE_NOT_FOUND"}
_NOT_FOUND = {
    "UNKNOWN_TOPIC_OR_PARTITION",
    "UNKNOWN_TOPIC_ID",
    "GROUP_ID_NOT_FOUND",
    "TRANSACTIONAL_ID_NOT_FOUND",
    "RESOURCE_NOT_FOUND",
}


def print_json(value: object) -> None:
    """Prints one indented JSON document and a newline."""
    # If stdout cannot hold UTF-8, all other characters than ASCII are written as JSON escapes.
    encoding = getattr(sys.stdout, "encoding", None) or "utf-8"
    print_json_text(json.dumps(value, indent=2, ensure_ascii=encoding.lower() not in ("utf-8", "utf8")))


def print_table(columns: Sequence[str], rows: Iterable[Sequence[object]]) -> None:
    """Prints a table: by rich on a terminal, otherwise as aligned plain text with one line for each row, for grep."""
    texts = [["-" if cell is None else str(cell) for cell in row] for row in rows]
    with translate_stdout_errors():
        if stdout_is_terminal():
            _print_rich_table(columns, [[escape_to_single_line(cell) for cell in row] for row in texts])
            return
        escaped = ([escape_control_chars(cell, LINE_ENDS) for cell in row] for row in texts)
        lines = [[column.upper() for column in columns], *escaped]
        widths = [max(len(line[number]) for line in lines) for number in range(len(columns))]
        for line in lines:
            click.echo("  ".join(cell.ljust(width) for cell, width in zip(line, widths, strict=True)).rstrip())


def _print_rich_table(columns: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
    from rich.console import Console
    from rich.table import Table

    table = Table(box=None, pad_edge=False, header_style="bold")
    for number, column in enumerate(columns):
        numeric = bool(rows) and all(row[number].lstrip("-").isdigit() or row[number] == "-" for row in rows)
        table.add_column(column.upper(), justify="right" if numeric else "left", overflow="fold")
    for row in rows:
        table.add_row(*row)
    Console(no_color="NO_COLOR" in os.environ or None, highlight=False, markup=False, emoji=False).print(table)


def format_size(size: int | None) -> str | None:
    """``312 B``, ``1.5 kB``, ``20.0 GB``; None for an unknown size."""
    if size is None:
        return None
    power = min((len(str(size)) - 1) // 3, 4)
    return f"{size / 1000**power:.1f} {' kMGT'[power]}B" if power else f"{size} B"


def parse_key_values(pairs: Iterable[str], option: str) -> dict[str, str]:
    """``key=value`` arguments as a dictionary. Raises a usage error that names the option."""
    found = {}
    for pair in pairs:
        key, equals, value = pair.partition("=")
        if not equals or not key:
            raise click.UsageError(f"{option} {pair!r}: write KEY=VALUE")
        found[key] = value
    return found


def parse_setting_lists(lists: Iterable[str], option: str) -> dict[str, str]:
    """Like ``parse_key_values``, but each argument may have several pairs, as for kafka-configs.

    Durations and sizes with units become Kafka's numbers.
    """
    found: dict[str, str] = {}
    for text in lists:
        try:
            found |= parse_key_value_pairs(text)
        except ValueError as error:
            raise click.UsageError(f"{option} {text!r}: {error}") from None
    return convert_units(found)


def convert_units(settings: dict[str, str]) -> dict[str, str]:
    """The settings with Kafka's numbers in place of values such as 7d. Raises CliError, as a broker's refusal does."""
    from logeion.units import convert_settings

    try:
        return convert_settings(settings)
    except ValueError as error:
        raise CliError(str(error)) from None


def exit_on_broken_pipe() -> None:
    """Exits with 0 after the reader of stdout has gone, without an error message about the output that is left."""
    exit_discarding_stdout(OK)
