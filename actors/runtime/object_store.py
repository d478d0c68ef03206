"""Makes the object store that ``[tiering]`` names, and finds its keys."""

from __future__ import annotations

import asyncio
import importlib.util
import json
import os
import re
from collections.abc import Mapping
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from logeion.tiering.directory import DirectoryStore
from logeion.tiering.probe import probe
from logeion.tiering.s3 import NO_EXTRA, Access, Keys, S3Store
from logeion.tiering.stores import ObjectStore, StoreError
from logeion.wire.errors import ConfigError

from ..lanes.watched import read_configured_file
from ..settings.tiering import TieringSection

ACCESS_KEY, SECRET_KEY, TOKEN = "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"
CHECK_MS = 10_000
_ASSIGNMENT = re.compile(r"""(?i)\s*(?:export +)?(?P<name>AWS_\w+)\s*=\s*(["']?)(?P<value>.*?)\2(?:\s+(?:#.*)?)?""")


def create_object_store(settings: TieringSection) -> ObjectStore:
    """The store. This does no I/O, so each fault shows as the ``StoreError`` of a request."""
    timeout_s = settings.timeout_ms / 1000
    if settings.url.startswith("file://"):
        return DirectoryStore(Path(settings.url.removeprefix("file://")), timeout_s)
    return S3Store(settings.url, partial(_load_s3_access, settings), timeout_s)


def check_store_settings(settings: TieringSection) -> None:
    """Raises ``ConfigError`` for a missing extra or missing keys. Sends no request, so the process may still fork."""
    if settings.url.startswith("s3://"):
        if importlib.util.find_spec("obstore") is None:
            raise ConfigError(f"tiering.url: {NO_EXTRA}")
        _load_s3_access(settings)


def probe_object_store(settings: TieringSection) -> None:
    """Write, read and delete one small object. Raises ``ConfigError``. The process must not fork afterwards."""
    check_store_settings(settings)
    try:
        asyncio.run(probe(create_object_store(replace(settings, timeout_ms=min(settings.timeout_ms, CHECK_MS)))))
    except StoreError as error:
        raise ConfigError(f"tiering.url: {error}") from None


def _load_s3_access(settings: TieringSection) -> Access:
    keys = None
    if settings.keys_file:
        where = f"tiering.keys_file {settings.keys_file}"
        keys = _parse_credentials(
            _parse_env_file(read_configured_file("tiering.keys_file", settings.keys_file, secret=True), where), where
        )
    elif os.environ.get(ACCESS_KEY) or os.environ.get(SECRET_KEY):
        keys = _parse_credentials(os.environ, "the environment")
    elif not settings.cloud_keys:
        raise ConfigError(
            f"there are no keys for {settings.url}: set tiering.keys_file, or {ACCESS_KEY} and {SECRET_KEY}; "
            "or set tiering.cloud_keys to ask the cloud's metadata service"
        )
    authorities = read_configured_file("tiering.ca_file", settings.ca_file) if settings.ca_file else b""
    return Access(keys, settings.endpoint.rstrip("/"), settings.region, authorities)


def _parse_env_file(data: bytes, where: str) -> dict[str, str]:
    """The variables of an environment file, or of an AWS credentials file with one profile."""
    lines = data.decode(json.detect_encoding(data), "replace").splitlines()
    found = [match for line in lines if (match := _ASSIGNMENT.fullmatch(line))]
    values = {match["name"].upper(): match["value"] for match in found}
    if len(values) < len(found):
        raise ConfigError(f"{where} sets a variable twice: keep one set of keys in it")
    return values


def _parse_credentials(values: Mapping[str, str], where: str) -> Keys:
    given = {name: values.get(name, "").strip() for name in (ACCESS_KEY, SECRET_KEY, TOKEN)}
    for name, value in given.items():
        if not value and name != TOKEN:
            raise ConfigError(f"{where} does not set {name}, which the S3 bucket needs")
        if not (value.isascii() and value.isprintable()):
            raise ConfigError(f"{where}: {name} has a character that is not printable ASCII; copy the key again")
    return Keys(given[ACCESS_KEY], given[SECRET_KEY], given[TOKEN] or None)
