"""Each host's last good addresses, for an outage of the name server. The processes of a node share them by files."""

from __future__ import annotations

import contextlib
import hashlib
import os
from pathlib import Path

import msgspec

# An address family, and the rest of a socket's address, in which the port is 0.
Addresses = list[tuple[int, tuple[str | int, ...]]]


class KnownHosts:
    """``folder`` is the node's ``run/``. Without it, or on a full disk, a process knows only its own look-ups."""

    def __init__(self) -> None:
        self.folder: Path | None = None
        self._own: dict[str, Addresses] = {}

    def read(self, host: str) -> Addresses:
        """Empty if no look-up has found the host. Another process may have a newer answer, so the file comes first."""
        if (path := self._path_of(host)) is not None:
            with contextlib.suppress(OSError, msgspec.DecodeError):
                return msgspec.json.decode(path.read_bytes(), type=Addresses)
        return self._own.get(host, [])

    def store(self, host: str, found: Addresses) -> None:
        """This writes a file if the addresses are new to this process, so it is not for the loop."""
        is_new = set(found) != set(self._own.get(host, ()))
        self._own[host] = found
        if is_new and (path := self._path_of(host)) is not None:
            fresh = path.with_suffix(f".{os.getpid()}")
            try:
                fresh.write_bytes(msgspec.json.encode(found))
                fresh.replace(path)
            except OSError:
                with contextlib.suppress(OSError):
                    path.unlink()

    def _path_of(self, host: str) -> Path | None:
        # A host's name can be longer than a file's.
        digest = hashlib.blake2b(host.encode(errors="replace"), digest_size=8).hexdigest()
        return None if self.folder is None else self.folder / f"host-{digest}"
