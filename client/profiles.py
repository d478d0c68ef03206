"""The client's settings from a profile: a file in the format of Kafka's ``client.properties``."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from logeion.profile_files import (
    ADDRESS_KEYS,
    ADMIN_TOKEN,
    TOKEN_FILE,
    ProfileError,
    expand_user_path,
    read_profile_properties,
)
from logeion.wire.errors import ConfigError

from .kafka_names import translate_settings
from .profile_keys import check_conflicting_spellings, check_ignored_keys, guess_bootstrap_key, to_dotted_key
from .settings import ClientSettings, RegistrySettings, validate_settings


def merge_with_profile(settings: Mapping[str, Any]) -> dict[str, Any]:
    """These settings on top of those of their ``profile``, if they name one. Raises ConfigError."""
    own = dict(settings)
    if (given := own.pop("profile", None)) is None:
        return own
    if not given or not isinstance(given, str | os.PathLike):
        raise ConfigError(f"profile={given!r}: give the name of a profile, or the path of its file")
    source = given if isinstance(given, str) else os.path.join(os.curdir, os.path.expanduser(given))
    try:
        properties = read_profile_properties(source)
        if "bootstrap_servers" not in own:
            check_bootstrap_setting(source, properties, "give the brokers as an argument")
        return connection_settings(source, properties) | own
    except ProfileError as error:
        raise ConfigError(str(error)) from None


def check_bootstrap_setting(source: str, properties: Mapping[str, str], alternative: str) -> None:
    """Raises ProfileError if the profile has two addresses, or means one that is not read."""
    given = {key: value for key, value in properties.items() if to_dotted_key(key) in ADDRESS_KEYS}
    if len(set(given.values())) > 1:
        raise ProfileError(f"profile {source}: {' and '.join(given)} differ: leave one out")
    if not any(given.values()) and (key := guess_bootstrap_key(properties)):
        raise ProfileError(
            f"profile {source}: {key} is {'empty' if key in given else 'not read as an address'}; "
            f"write bootstrap.servers=HOST:PORT, or {alternative}"
        )


def connection_settings(source: str, properties: Mapping[str, str], *, strict: bool = False) -> dict[str, Any]:
    """The settings of the client's connections. Raises ProfileError.

    A file for Kafka's tools has other properties too. These are refused if ``strict``, or if they would change the
    connection.
    """
    values = {to_dotted_key(key): value for key, value in properties.items()}
    try:
        check_conflicting_spellings(properties)
        config = translate_settings({key: value for key, value in values.items() if key not in ADDRESS_KEYS})
        config.pop(ADMIN_TOKEN, None)
        if config.pop("profile", None) is not None and strict:
            raise ConfigError("a profile cannot name another profile")
        if bootstrap := next(filter(None, map(values.get, ADDRESS_KEYS)), ""):
            config["bootstrap.servers"] = bootstrap
        if path := config.pop(TOKEN_FILE, None):
            config["sasl.oauth.token.provider"] = _TokenFile(expand_user_path(path))
        known = ClientSettings.__annotations__
        unread = {key: config.pop(key) for key in list(config) if not strict and key.replace(".", "_") not in known}
        settings = validate_settings(ClientSettings, {}, config)
        of_brokers = {name: value for name, value in settings.items() if name not in RegistrySettings.__annotations__}
        check_ignored_keys(unread, values, of_brokers)
        return settings
    except ConfigError as error:
        raise ProfileError(f"profile {source}: {error}") from None


class _TokenFile:
    """A token that another program keeps fresh in a file."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def token(self) -> str:
        return self._path.read_text().strip()
