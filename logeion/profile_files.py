"""Where profiles are kept, and how their files are read: for the commands and the client. Quick to import."""

from __future__ import annotations

import json
import os
import re
from pathlib import Path

from logeion.spelling import expand_home

SUFFIX = ".properties"
FILE_MAX = 1 << 20
ADMIN_TOKEN, TOKEN_FILE = "admin.token", "sasl.oauthbearer.token.file"
ADDRESS_KEYS = ("bootstrap.servers", "metadata.broker.list")
# What people write in the environment when they mean LOGEION_BOOTSTRAP.
MISTAKEN_VARIABLES = ("LOGEION_BOOTSTRAP_SERVERS", "LOGEION_BOOTSTRAP_SERVER", "LOGEION_BROKERS")


class ProfileError(Exception):
    """A profile cannot be used. A command makes a usage error of that, and the client a ConfigError."""


def expand_user_path(text: str) -> Path:
    """The path with its ``~`` replaced. Raises ProfileError."""
    try:
        return Path(expand_home(text))
    except ValueError as error:
        raise ProfileError(f"{text}: {error}") from None


def profiles_directory() -> Path:
    """Where the named profiles are."""
    base = os.path.expanduser(os.environ.get("XDG_CONFIG_HOME") or "~/.config")
    if base.startswith("~"):
        raise ProfileError("this user has no home folder for profiles: set HOME or XDG_CONFIG_HOME")
    return Path(base) / "logeion" / "profiles"


def list_profile_names() -> list[str]:
    """The named profiles."""
    return sorted(path.stem for path in profiles_directory().glob("*" + SUFFIX))


def is_profile_name(source: str) -> bool:
    """Whether this text names a profile. Any other text is the path of a file."""
    return re.fullmatch(r"[\w-]+", source) is not None


def profile_path(source: str) -> Path:
    """The file of a profile."""
    return profiles_directory() / (source + SUFFIX) if is_profile_name(source) else expand_user_path(source)


def read_profile_properties(source: str) -> dict[str, str]:
    """The properties of the profile with this name, or in this file. Raises ProfileError."""
    import javaproperties

    if is_profile_name(source) and source not in list_profile_names():
        known = ", ".join(list_profile_names()) or "none"
        raise ProfileError(f"there is no profile {source!r} (known: {known}); `logeion profile set` creates one")
    path = profile_path(source)
    try:
        with path.open("rb") as file:
            content = file.read(FILE_MAX + 1)
        if len(content) > FILE_MAX:
            raise ProfileError(f"{path} has more than {FILE_MAX} bytes: name a file of KEY=VALUE lines")
        text = content.decode(json.detect_encoding(content))
        return {key: value.strip() for key, value in javaproperties.loads(text).items()}
    except OSError as cause:
        raise ProfileError(f"cannot read the profile {path}: {cause.strerror}") from None
    except UnicodeDecodeError as cause:
        line = cause.object.count(b"\n", 0, cause.start) + 1
        raise ProfileError(f"{path}: line {line} is not UTF-8: save the file as UTF-8") from None
    except ValueError:
        raise ProfileError(f"{path} is not a properties file: check its encoding, and double each \\") from None
