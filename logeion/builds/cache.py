"""Keeps the results of compilations for all checkouts and installations of one user.

An entry is one zip file. It appears by a rename, so builds can run at once, and its checksums show damage. A cache that
cannot be used only costs time.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import tempfile
import zipfile
import zlib
from pathlib import Path

# A compilation adds two entries of about 3 MB.
ENTRIES_MAX = 16

# The contents of files, by their names.
Files = dict[str, bytes]


def make_key(*parts: object) -> str:
    return hashlib.sha256(repr(parts).encode()).hexdigest()


def get(name: str) -> Files:
    """Empty if there is no such entry."""
    try:
        with zipfile.ZipFile(_ensure_cache_folder() / f"{name}.zip") as archive:
            files = {file: archive.read(file) for file in archive.namelist()}
            # The list of files has no checksum.
            return files if archive.comment == b"%d" % len(files) else {}
    except OSError, EOFError, RuntimeError, ValueError, zipfile.BadZipFile, zlib.error:
        return {}


def put(name: str, files: Files) -> None:
    """Also removes the entries that were put longest ago, and in time what a killed build has left."""
    with contextlib.suppress(OSError, RuntimeError):
        folder = _ensure_cache_folder()
        descriptor, unfinished = tempfile.mkstemp(dir=folder)
        with (
            open(descriptor, "wb") as file,
            zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED, compresslevel=1) as zipped,
        ):
            zipped.comment = b"%d" % len(files)
            for member, content in files.items():
                zipped.writestr(member, content)
        os.replace(unfinished, folder / f"{name}.zip")
        for old in sorted(folder.iterdir(), key=os.path.getmtime)[:-ENTRIES_MAX]:
            old.unlink(missing_ok=True)


def _ensure_cache_folder() -> Path:
    """Raises OSError, and RuntimeError for a user without a home folder."""
    base = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    folder = base / "logeion" / "builds"
    # Nodes run what is in here. Under sudo, HOME may still be the folder of another user.
    if next(path for path in (folder, *folder.parents) if path.exists()).stat().st_uid != os.geteuid():
        raise PermissionError(f"{folder} belongs to another user")
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    if folder.stat().st_mode & 0o022:
        raise PermissionError(f"other users can write to {folder}")
    return folder
