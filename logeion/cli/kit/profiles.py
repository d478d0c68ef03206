"""Profiles: the address and the credentials of a cluster, in the format of Kafka's ``client.properties``."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from logeion import profile_files
from logeion.profile_files import ADDRESS_KEYS, ADMIN_TOKEN

if TYPE_CHECKING:
    from logeion.client.security import Security

_CHOSEN, VARIABLE = "logeion.profile", "LOGEION_PROFILE"
# The profiles that cannot be read a second time, by their source.
_piped: dict[str, Profile] = {}
# The profile in use with which a shell has begun.
_kept: list[Profile] = []


class Profile:
    """The properties of one file. ``source`` is the name or the path by which the user chose the file."""

    def __init__(self, source: str, properties: Mapping[str, str]) -> None:
        self.source = source
        self.properties = properties
        self.remembered: bool = False  # only ``profile use`` has chosen it
        # The same properties, with Kafka's spelling of each key.
        self.values: dict[str, str] = {}
        if properties:
            from logeion.client.profile_keys import to_dotted_key

            self.values = {to_dotted_key(key): value for key, value in properties.items()}
        self.bootstrap: str = next(filter(None, map(self.values.get, ADDRESS_KEYS)), "")
        self.admin_token: str = self.values.get(ADMIN_TOKEN, "")

    def covers_addresses(self, addresses: str) -> bool:
        """Whether all these addresses are the profile's, or are those that its shell has learned from its cluster."""
        own, given = (set(text.replace(",", " ").split()) for text in (self.bootstrap, addresses))
        of_shell = bool(_kept) and addresses == os.environ.get("LOGEION_BOOTSTRAP")
        return given <= own or (of_shell and not given.isdisjoint(own))

    def check_bootstrap_address(self) -> None:
        """Raises a usage error if the profile has two addresses, or means one that is not read."""
        if self.properties:
            from logeion.client.profiles import check_bootstrap_setting

            with _raise_as_usage_error():
                check_bootstrap_setting(self.source, self.properties, "add -b HOST:PORT")

    def client_settings(self, *, strict: bool = False) -> dict[str, Any]:
        """The settings of the client's connections. ``strict`` refuses all other properties."""
        from logeion.client.profiles import connection_settings

        with _raise_as_usage_error():
            return connection_settings(self.source, self.properties, strict=strict)

    def build_security_config(self, **changes: str) -> Security:
        """TLS and SASL as the properties ask for them. ``changes`` replace single settings."""
        from logeion.client.security import security_from_settings
        from logeion.errors import ConfigError

        try:
            return security_from_settings(self.client_settings() | changes)
        except ConfigError as error:
            raise click.UsageError(f"profile {self.source}: {error}") from None


@contextlib.contextmanager
def _raise_as_usage_error() -> Iterator[None]:
    try:
        yield
    except profile_files.ProfileError as error:
        raise click.UsageError(str(error)) from None


def list_profile_names() -> list[str]:
    """The named profiles."""
    with _raise_as_usage_error():
        return profile_files.list_profile_names()


def active_profile_file() -> Path:
    """The file with the name that ``profile use`` has chosen."""
    with _raise_as_usage_error():
        return profile_files.profiles_directory() / "in-use"


def active_profile_name() -> str:
    """The name that ``profile use`` has chosen. It is empty for a user who has no folder of profiles."""
    try:
        return active_profile_file().read_text(errors="replace").strip()
    except OSError, click.UsageError:
        return ""


def profile_path(source: str) -> Path:
    """The file of a profile."""
    with _raise_as_usage_error():
        return profile_files.profile_path(source)


def load_profile(source: str) -> Profile:
    """The profile of this name, or in this file. Raises a usage error."""
    with _raise_as_usage_error():
        return Profile(source, profile_files.read_profile_properties(source))


def on_profile_option(context: click.Context, option: click.Parameter, source: str | None) -> None:
    """The callback of ``--profile``."""
    if source == "" and not context.resilient_parsing:
        raise click.BadParameter("it is empty; name a profile, or leave the option out for the default cluster")
    if source:
        context.meta[_CHOSEN] = source


def fall_back_to_active(context: click.Context, given: str) -> None:
    """Takes the profile in use, unless another profile or none is chosen, or ``given`` has another address."""
    profile = current_profile()
    if VARIABLE not in os.environ and not profile.source and (name := active_profile_name()):
        try:
            if name not in list_profile_names():
                raise click.UsageError(f"the profile in use, {name!r}, is gone; choose one with `logeion profile use`")
            profile = load_profile(name)
            profile.remembered = True
        except click.UsageError:
            if not given:
                raise
    if profile.remembered:
        context.meta[_CHOSEN] = profile if not given or profile.covers_addresses(given) else Profile("", {})


def set_process_default(profile: Profile) -> None:
    """Makes this profile the default of all later commands of this process, in all threads."""
    os.environ[VARIABLE] = profile.source
    _kept[:] = [profile] if profile.remembered else []
    if profile.source and not profile_path(profile.source).is_file():
        _piped[profile.source] = profile


def current_profile() -> Profile:
    """The command's profile: from ``--profile``, LOGEION_PROFILE or ``fall_back_to_active``, else an empty one."""
    context = click.get_current_context(silent=True)
    meta = context.meta if context is not None else {}
    named = os.environ.get(VARIABLE)
    chosen: Profile | str | None = meta.get(_CHOSEN) or next(
        (profile for profile in _kept if profile.source == named), named
    )
    if not isinstance(chosen, Profile):
        # The file is read once, because it may be a pipe.
        chosen = meta[_CHOSEN] = (_piped.get(chosen) or load_profile(chosen)) if chosen else Profile("", {})
    return chosen
