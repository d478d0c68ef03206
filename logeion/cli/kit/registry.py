"""What the commands that ask a schema registry share: its option, the connection, and errors."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from logeion.cli.kit import profiles
from logeion.cli.kit.common import NAMED, NOT_FOUND, USAGE, CliError, run_with_cluster_client
from logeion.cli.kit.hints import format_cli_command
from logeion.cli.kit.terminal import print_err

if TYPE_CHECKING:
    from logeion.client.net.cluster import Cluster
    from logeion.client.registry.api import Registry, Stored

_URL = "logeion.registry"


def _on_registry_option(context: click.Context, option: click.Parameter, url: str | None) -> None:
    typed = context.get_parameter_source("registry") is ParameterSource.COMMANDLINE
    if typed and not url and not context.resilient_parsing:
        raise click.BadParameter("it is empty; write a URL, or leave the option out for the brokers' own registry")
    context.meta[_URL] = url, typed


def registry_url_option[F: Callable[..., Any]](command: F) -> F:
    """--registry. As with -b, the order is: the option, a named profile, the environment, the profile in use."""
    return click.option(
        "--registry", metavar="URL", envvar="LOGEION_REGISTRY", show_envvar=True, expose_value=False,
        callback=_on_registry_option,
        help="The schema registry.  [default: the profile's, else the brokers' own]",
    )(command)  # fmt: skip


def configured_registry_url() -> str:
    """The URL that the user has given in any way; empty if the brokers are to be asked."""
    import os

    context = click.get_current_context(silent=True)
    meta = context.meta if context is not None else {}
    url, typed = meta.get(_URL, (os.environ.get("LOGEION_REGISTRY"), False))
    profile = profiles.current_profile()
    first = typed or (url and profile.remembered)
    return str((url if first else profile.values.get("schema.registry.url") or url) or "")


def print_target_registry() -> None:
    """In the place of ``print_target_cluster``: a registry that is given by its URL need not be the cluster's."""
    import re

    if (url := configured_registry_url()) and profiles.current_profile().source:
        click.get_current_context().meta[NAMED] = True
        print_err(f"registry: {re.sub(r'[^/,]*@', '', url)}")


def make_registry_client(cluster: Cluster) -> Registry:
    """The registry of the running command. Raises a usage error for a URL that is none."""
    from logeion.client.registry.api import Registry
    from logeion.errors import ConfigError

    profile, url = profiles.current_profile(), configured_registry_url()
    settings = profile.client_settings()
    if profile.remembered and url and url != profile.values.get("schema.registry.url"):
        # The user has named no profile, so this registry gets none of its credentials.
        of_registry = ("basic_auth_", "bearer_auth_", "schema_registry_")
        settings = {name: value for name, value in settings.items() if not name.startswith(of_registry)}
    cluster.settings = settings | {"schema_registry_url": url}
    try:
        return Registry(cluster, cluster.deadline_s, patient=False)
    except ConfigError as error:
        raise click.UsageError(str(error)) from None


def run_with_registry[T](bootstrap: str, timeout_s: float, work: Callable[[Registry], Coroutine[Any, Any, T]]) -> T:
    """``run_with_cluster_client`` with a registry. If its URL is given, no broker is needed."""
    from logeion.client.registry.access import NoRegistryError
    from logeion.schemas.errors import SchemaError

    async def call_with_registry(cluster: Cluster) -> T:
        try:
            return await work(make_registry_client(cluster))
        except NoRegistryError:
            hint = "name a registry by --registry URL, or start the brokers with --registry-port 8081"
            raise CliError("the brokers run no schema registry", hint, USAGE) from None
        except SchemaError as error:
            raise CliError(str(error)) from error

    return run_with_cluster_client(bootstrap, timeout_s, call_with_registry, connect=not configured_registry_url())


def format_registry_command(command: str, name: str | None = None, *options: str) -> str:
    """``format_cli_command``, for the same registry. A URL with a password is not repeated."""
    url, typed = click.get_current_context().meta.get(_URL, ("", False))
    flags = ["--registry", "URL" if "@" in url else url] if typed else []
    if name is None:
        return format_cli_command(" ".join([command, *flags]))
    return format_cli_command(command, name, *options, *flags)


async def suggest_similar_subject(registry: Registry, subject: str) -> str:
    """The end of a message about a missing subject: the nearest name, if there is one."""
    from logeion.cli.kit.names import closest_name
    from logeion.client.errors import RegistryError

    try:
        subjects = await registry.request_with_retries("GET", "/subjects", list[str])
    except RegistryError:
        return ""  # the missing subject is the more useful error
    near = f"{subject}-value" if f"{subject}-value" in subjects else closest_name(subject, subjects, 0.8)
    return f"; did you mean {near!r}?" if near else ""


async def subject_not_found_error(registry: Registry, subject: str) -> CliError:
    """The error for a subject that does not exist."""
    message = f"there is no subject {subject!r}{await suggest_similar_subject(registry, subject)}"
    return CliError(message, f"`{format_registry_command('schema ls')}` lists the subjects", NOT_FOUND)


async def require_schema_version(
    registry: Registry, subject: str, version: int | None, *, serialized: bool = False
) -> Stored:
    """This version of the subject, or its latest one. Raises CliError if there is none."""
    from logeion.client.errors import RegistryError
    from logeion.client.registry.api import NO_SUBJECT, NO_VERSION

    if not subject:
        raise click.UsageError("the subject is empty; name one, such as orders-value")
    try:
        return await registry.fetch_version(subject, version or "latest", serialized=serialized)
    except RegistryError as error:
        if error.code == NO_SUBJECT:
            raise await subject_not_found_error(registry, subject) from None
        if error.code == NO_VERSION:
            hint = f"`{format_registry_command('schema show', subject)}` names the versions"
            raise CliError(f"subject {subject!r} has no version {version}", hint, NOT_FOUND) from None
        raise
