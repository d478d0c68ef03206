"""The console's own files, from the package. They hold no data of the cluster, so they need no token."""

from __future__ import annotations

import base64
import hashlib

from logeion.admin_api.access import Need
from logeion.builds import kept

from .routes import Call, Reply, Route

_FOLDER = "console/static/"
_TYPES = {"html": "text/html", "css": "text/css", "js": "text/javascript", "svg": "image/svg+xml"}


def _static_file_route(name: str, content: bytes) -> Route:
    reply = Reply(content, f"{_TYPES[name.rpartition('.')[2]]}; charset=utf-8")

    async def serve_file(call: Call) -> Reply:
        return reply

    return Route("/" if name == "index.html" else f"/static/{name}", Need.NOTHING, serve_file)


ROUTES: list[Route] = [
    _static_file_route(name, kept.read_file(_FOLDER + name))
    for name in kept.list_files(_FOLDER)
    if name.rpartition(".")[2] in _TYPES
]


def inline_script_hash() -> str:
    """The hash by which the content security policy allows the one script inside index.html."""
    page = kept.read_file(f"{_FOLDER}index.html")
    script = page.partition(b"<script>")[2].partition(b"</script>")[0]
    return f"sha256-{base64.b64encode(hashlib.sha256(script).digest()).decode()}"
