"""A container's health check: ``python -m logeion.console.probe DATA_DIR [URL]`` exits with 0 if the node is ready.

A node notes the address of its admin HTTP in its data directory. ``URL`` is asked if there is no such note.
"""

from __future__ import annotations

import contextlib
import glob
import os
import sys
from pathlib import Path

from logeion.volumes import KAFKA_DIRS, SUBFOLDER, log_dirs_from_environment

from . import http_client

NOTE = "run/admin-url"
TIMEOUT_S = 5.0


def write_address_file(data_dir: Path, url: str) -> None:
    """Write the note, unless the disk is full."""
    with contextlib.suppress(OSError):
        (data_dir / NOTE).write_text(url)


def why_not_ready(data_dir: str, otherwise: str = "") -> str:
    """Why a node in this directory, or directly below it, is not ready. Empty if all are ready."""
    import ssl

    root = Path(os.environ.get("LOGEION_NODE__DATA_DIR") or data_dir)
    # The certificate need not name the local address, and no secret is sent.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    try:
        for url in [note.read_text() or otherwise for note in _find_address_files(root, Path(data_dir))] or [otherwise]:
            if not url:
                return f"no node has become ready in {root}"
            scheme, _, address = url.partition("://")
            tls = context if scheme == "https" else None
            if (status := http_client.send_http_request(address, "/readyz", TIMEOUT_S, tls=tls).status) != 200:
                return f"{url}/readyz answers with status {status}"
    except OSError as error:
        return f"the node in {root} does not answer: {error}"
    return ""


def _find_address_files(root: Path, volume: Path) -> list[Path]:
    """The image may keep its data in its own volume despite the variable, or in a volume of Kafka's."""
    places = [(root, NOTE), (root, f"*/{NOTE}"), (volume, NOTE)]
    places += [(Path(folder, SUBFOLDER), NOTE) for folder in (*log_dirs_from_environment(os.environ), *KAFKA_DIRS)]
    for folder, pattern in places:
        # Unlike Path.glob, this skips every folder that it may not read.
        if names := glob.glob(pattern, root_dir=folder):
            return [folder / name for name in names]
    return []


if __name__ == "__main__":
    sys.exit((why_not_ready(*sys.argv[1:]) or 0) if len(sys.argv) in (2, 3) else __doc__)
