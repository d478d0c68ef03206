"""`make record-release`: stores a sample of each kind of this commit's data."""

from __future__ import annotations

import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import NamedTuple

from tests.released import applications, copies, copy_receipts, databases, finished, outbox_schemas, topics

SAMPLES = Path(__file__).with_name("samples")
LAUNCHER_FILES = ("log", "ready", "ready.json")


class Kind(NamedTuple):
    """Both functions take the sample's folder."""

    write: Callable[[Path], None]
    check: Callable[[Path], None]


KINDS = {
    "one-node": Kind(partial(topics.write, count=1), topics.check),
    "three-nodes": Kind(partial(topics.write, count=3), topics.check),
    "applications": Kind(applications.write, applications.check),
    "copies": Kind(copies.write, copies.check),
    "copy-receipts": Kind(copy_receipts.write, copy_receipts.check),
    "databases": Kind(databases.write, databases.check),
    "finished": Kind(finished.write, finished.check),
    "outbox-schemas": Kind(outbox_schemas.write, outbox_schemas.check),
}


def record_release(commit: str, into: Path) -> None:
    for name, kind in KINDS.items():
        with tempfile.TemporaryDirectory() as folder:
            kind.write(Path(folder))
            with tarfile.open(into / f"{commit}-{name}.tar.xz", "w:xz") as archive:
                for part in Path(folder).iterdir():
                    if part.name not in LAUNCHER_FILES:
                        archive.add(part, part.name, filter=lambda entry: None if entry.issym() else entry)


def unpack_sample(file: Path, into: Path) -> Kind:
    subprocess.run(["tar", "--no-same-owner", "-xf", file, "-C", into], check=True)
    return KINDS[file.name.removesuffix(".tar.xz").partition("-")[2]]


def main() -> None:
    if subprocess.check_output(["git", "status", "--porcelain"]):
        sys.exit("the samples are named after the commit, so commit your changes first")
    commit = subprocess.check_output(["git", "rev-parse", "--short=8", "HEAD"], text=True).strip()
    record_release(commit, SAMPLES)
    print(f"wrote {SAMPLES}/{commit}*: run `pytest tests/released`, and commit these files")


if __name__ == "__main__":
    main()
