"""A client's settings in the form in which a cluster stores them for a mirror's source, and the way back."""

from __future__ import annotations

import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any, get_args

import msgspec

from logeion.spelling import expand_home
from logeion.wire.errors import ConfigError
from logeion.wire.mirrors import Secrets, SecretText, Source, TlsFile

from ..net.cluster import Cluster
from ..profiles import merge_with_profile
from ..security import Security, security_from_settings
from ..settings import ClientSettings, to_cluster_arguments, validate_settings

# A system's whole bundle of CAs has about half as much.
FILE_BYTES_MAX = 512 * 1024


def source_from_settings(settings: Mapping[str, Any]) -> tuple[Source, Secrets]:
    """The source that these settings of a client reach, also by a ``profile``. Reads their files. Raises ConfigError.

    What the protocol does not use is left out, and so are timeouts and the registry's settings.
    """
    given = merge_with_profile(validate_settings(ClientSettings, settings))
    if not given.get("bootstrap_servers"):
        raise ConfigError("a mirror's source needs an address: give bootstrap_servers, or a profile that has it")
    if given.get("sasl_mechanism") == "OAUTHBEARER":
        raise ConfigError("a mirror cannot renew tokens for OAUTHBEARER: use PLAIN, SCRAM or a client certificate")
    if given.get("ssl_context"):
        raise ConfigError("a mirror cannot store an ssl_context: name the files, as with ssl_cafile")
    bootstrap, options = to_cluster_arguments(given)
    security: Security = options["security"]
    prefixes = tuple(
        prefix for prefix, part in (("ssl_", security.current_tls_context), ("sasl_", security.login)) if part
    )
    used = {name: value for name, value in given.items() if name.startswith(prefixes) and value not in (None, "")}
    public: dict[str, Any] = used | {"bootstrap_servers": bootstrap, "security_protocol": security.protocol}
    return Source(**{name: public[name] for name in Source.__struct_fields__ if name in public}), Secrets(
        {name: used[name] for name in get_args(SecretText) if name in used},
        {name: _read_tls_file(name, Path(expand_home(used[name]))) for name in get_args(TlsFile) if name in used},
    )


def _read_tls_file(name: str, path: Path) -> bytes:
    if not path.is_file() or path.stat().st_size > FILE_BYTES_MAX:
        raise ConfigError(f"{name} {str(path)!r}: a mirror stores it, so name one file of up to {FILE_BYTES_MAX} bytes")
    return path.read_bytes()


def build_source_cluster(source: Source, secrets: Secrets, *, scratch: Path | None = None, **options: Any) -> Cluster:
    """The source, not connected yet. ``options`` are those of ``Cluster``. Raises ConfigError, OSError.

    Python's ssl reads keys only from files. During this call they are in a private directory within ``scratch``.
    """
    settings = msgspec.structs.asdict(source)
    settings.update(secrets.texts.items())
    if not secrets.files:
        return Cluster(source.bootstrap_servers, security=security_from_settings(settings), **options)
    # After a kill, the node's next start knows the folder by this name, and removes the keys.
    with tempfile.TemporaryDirectory(prefix="mirror-keys-", dir=scratch) as folder:
        for name, content in secrets.files.items():
            settings[name] = Path(folder, name)
            settings[name].write_bytes(content)
        return Cluster(source.bootstrap_servers, security=security_from_settings(settings), **options)
