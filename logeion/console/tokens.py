"""The tokens of the admin HTTP, as files in a node's data directory. Blocking.

The nodes of a cluster derive the admin token from the cluster's secret, so all have the same one. A single node draws
its token once. The read token is derived from the admin token. No token reveals what it is derived from.
"""

from __future__ import annotations

import contextlib
import hmac
import os
import re
import socket
from pathlib import Path

ADMIN, READ = "admin.token", "read.token"
ENVIRONMENT = "LOGEION_ADMIN_TOKEN"
_FORM = re.compile(r"[A-Za-z0-9._~+/=-]{16,512}")


def derive_token(secret: bytes, name: str) -> str:
    """The token of this name that belongs to a secret."""
    return hmac.digest(secret, f"logeion {name}".encode(), "sha256")[:16].hex()


def read_token_file(path: Path) -> str:
    """The token in a file; empty if the file cannot be read or holds no token."""
    try:
        with open(path, "rb", 0, opener=lambda name, flags: os.open(name, flags | os.O_NONBLOCK)) as file:
            text = (file.read(1024) or b"").decode("ascii").strip()
    except OSError, ValueError:
        return ""
    return text if _FORM.fullmatch(text) else ""


def write_token_files(data_dir: Path, token: str) -> None:
    """Write the admin token and its read token, for this user alone. Raises ``OSError``."""
    for name, text in ((ADMIN, token), (READ, derive_token(token.encode(), READ))):
        path = data_dir / name
        if read_token_file(path) != text or path.stat().st_mode & 0o077:
            path.unlink(missing_ok=True)
            with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
                file.write(text + "\n")


def find_admin_token(data_dir: str, host: str, port: int) -> str:
    """The token that a command sends to the admin HTTP at this address; empty if there is none.

    That is ``$LOGEION_ADMIN_TOKEN``, else the admin token in ``data_dir``. A broker names both the directory and the
    address. So the file is used only if the node of that directory has this port, and the address belongs to this host.
    """
    given = os.environ.get(ENVIRONMENT, "").strip()
    if given:
        return given
    with contextlib.suppress(OSError, ValueError):
        port_file = Path(data_dir, "run", "admin-port")
        if port_file.is_file() and port_file.read_text().startswith(f"{port} "):
            family, kind, _, _, address = socket.getaddrinfo(host, 0, flags=socket.AI_NUMERICHOST)[0]
            with socket.socket(family, kind) as probe:
                probe.bind(address)
            return read_token_file(Path(data_dir, ADMIN))
    return ""
