"""Profiles: the address and the credentials of a cluster, in the format of Kafka's ``client.properties``."""

from __future__ import annotations

import codecs
import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from logeion.cli.kit.paths import user_path

if TYPE_CHECKING:
    from logeion.client.security import Security

SUFFIX = ".properties"
FILE_MAX = 1 << 20
ADMIN_TOKEN, TOKEN_FILE = "admin.token", "sasl.oauthbearer.token.file"
ADDRESS_KEYS = ("bootstrap.servers", "metadata.broker.list")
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
            from logeion.cli.kit.profile_keys import dotted

            self.values = {dotted(key): value for key, value in properties.items()}
        self.bootstrap: str = next(filter(None, map(self.values.get, ADDRESS_KEYS)), "")
        self.admin_token: str = self.values.get(ADMIN_TOKEN, "")

    def names_all(self, addresses: str) -> bool:
        """Whether all these addresses are the profile's, or are those that its shell has learned from its cluster."""
        own, given = (set(text.replace(",", " ").split()) for text in (self.bootstrap, addresses))
        of_shell = bool(_kept) and addresses == os.environ.get("LOGEION_BOOTSTRAP")
        return given <= own or (of_shell and not given.isdisjoint(own))

    def check_address(self) -> None:
        """Raises a usage error if the profile has two addresses, or means one that is not read."""
        if not self.properties:
            return
        from logeion.cli.kit.profile_keys import dotted, meant_as_address

        given = {key: value for key, value in self.properties.items() if dotted(key) in ADDRESS_KEYS}
        if len(set(given.values())) > 1:
            raise click.UsageError(f"profile {self.source}: {' and '.join(given)} differ: leave one out")
        if not self.bootstrap and (key := meant_as_address(self.properties)):
            raise click.UsageError(
                f"profile {self.source}: {key} is {'empty' if key in given else 'not read as an address'}; "
                "write bootstrap.servers=HOST:PORT, or add -b HOST:PORT"
            )

    def settings(self, *, strict: bool = False) -> dict[str, Any]:
        """The settings of the client's connections.

        A file for Kafka's tools has other properties too. These are refused if ``strict``, or if they would change
        the connection.
        """
        from logeion.cli.kit.profile_keys import check_spellings, check_unread
        from logeion.client.kafka_names import translated
        from logeion.client.settings import ClientSettings, RegistrySettings, checked
        from logeion.errors import ConfigError

        try:
            check_spellings(self.properties)
            config = translated({key: value for key, value in self.values.items() if key not in ADDRESS_KEYS})
            config.pop(ADMIN_TOKEN, None)
            if self.bootstrap:
                config["bootstrap.servers"] = self.bootstrap
            if path := config.pop(TOKEN_FILE, None):
                config["sasl.oauth.token.provider"] = _TokenFile(user_path(path))
            known = ClientSettings.__annotations__
            unread = {key: config.pop(key) for key in list(config) if not strict and key.replace(".", "_") not in known}
            settings = checked(ClientSettings, {}, config)
            of_brokers = {
                name: value for name, value in settings.items() if name not in RegistrySettings.__annotations__
            }
            check_unread(unread, self.values, of_brokers)
            return settings
        except ConfigError as error:
            raise click.UsageError(f"profile {self.source}: {error}") from None

    def security(self, **changes: str) -> Security:
        """TLS and SASL as the properties ask for them. ``changes`` replace single settings."""
        from logeion.client.security import security_of
        from logeion.errors import ConfigError

        try:
            return security_of(self.settings() | changes)
        except ConfigError as error:
            raise click.UsageError(f"profile {self.source}: {error}") from None


class _TokenFile:
    """A token that another program keeps fresh in a file."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def token(self) -> str:
        return self._path.read_text().strip()


def folder() -> Path:
    """Where the named profiles are."""
    base = os.path.expanduser(os.environ.get("XDG_CONFIG_HOME") or "~/.config")
    if base.startswith("~"):
        raise click.UsageError("this user has no home folder for profiles: set HOME or XDG_CONFIG_HOME")
    return Path(base) / "logeion" / "profiles"


def names() -> list[str]:
    """The named profiles."""
    return sorted(path.stem for path in folder().glob("*" + SUFFIX))


def in_use_file() -> Path:
    """The file with the name that ``profile use`` has chosen."""
    return folder() / "in-use"


def in_use() -> str:
    """The name that ``profile use`` has chosen. It is empty for a user who has no folder of profiles."""
    try:
        return in_use_file().read_text(errors="replace").strip()
    except (OSError, click.UsageError):
        return ""


def is_name(source: str) -> bool:
    """Whether this text names a profile. Any other text is the path of a file."""
    return re.fullmatch(r"[\w-]+", source) is not None


def path_of(source: str) -> Path:
    """The file of a profile."""
    return folder() / (source + SUFFIX) if is_name(source) else user_path(source)


def load(source: str) -> Profile:
    """The profile of this name, or in this file. Raises a usage error."""
    import javaproperties

    if is_name(source) and source not in names():
        known = ", ".join(names()) or "none"
        raise click.UsageError(f"there is no profile {source!r} (known: {known}); `logeion profile set` creates one")
    path = path_of(source)
    try:
        with path.open("rb") as file:
            content = file.read(FILE_MAX + 1)
        if len(content) > FILE_MAX:
            raise click.UsageError(f"{path} has more than {FILE_MAX} bytes: name a file of KEY=VALUE lines")
        return Profile(source, {key: value.strip() for key, value in javaproperties.loads(_text(content)).items()})
    except OSError as cause:
        raise click.UsageError(f"cannot read the profile {path}: {cause.strerror}") from None
    except ValueError:
        raise click.UsageError(f"{path} is not a properties file: check its encoding, and double each \\") from None


def _text(content: bytes) -> str:
    if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return content.decode("utf-16")
    try:
        return content.decode("utf-8-sig")
    except UnicodeDecodeError:
        return content.decode("latin-1")  # Java's own encoding of these files


def choose(context: click.Context, option: click.Parameter, source: str | None) -> None:
    """The callback of ``--profile``."""
    if source == "" and not context.resilient_parsing:
        raise click.BadParameter("it is empty; name a profile, or leave the option out for the default cluster")
    if source:
        context.meta[_CHOSEN] = source


def fall_back(context: click.Context, given: str) -> None:
    """Takes the profile in use, unless another profile or none is chosen, or ``given`` has another address."""
    profile = current()
    if VARIABLE not in os.environ and not profile.source and (name := in_use()):
        try:
            if name not in names():
                raise click.UsageError(f"the profile in use, {name!r}, is gone; choose one with `logeion profile use`")
            profile = load(name)
            profile.remembered = True
        except click.UsageError:
            if not given:
                raise
    if profile.remembered:
        context.meta[_CHOSEN] = profile if not given or profile.names_all(given) else Profile("", {})


def keep(profile: Profile) -> None:
    """Makes this profile the default of all later commands of this process, in all threads."""
    os.environ[VARIABLE] = profile.source
    _kept[:] = [profile] if profile.remembered else []
    if profile.source and not path_of(profile.source).is_file():
        _piped[profile.source] = profile


def current() -> Profile:
    """The profile of the running command: from ``--profile``, LOGEION_PROFILE or ``fall_back``, else an empty one."""
    context = click.get_current_context(silent=True)
    meta = context.meta if context is not None else {}
    named = os.environ.get(VARIABLE)
    chosen: Profile | str | None = meta.get(_CHOSEN) or next(
        (profile for profile in _kept if profile.source == named), named
    )
    if not isinstance(chosen, Profile):
        # The file is read once, because it may be a pipe.
        chosen = meta[_CHOSEN] = (_piped.get(chosen) or load(chosen)) if chosen else Profile("", {})
    return chosen
