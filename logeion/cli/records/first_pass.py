"""Reads the input of ``produce`` once before anything is published: to check it, and to recognise it."""

from __future__ import annotations

import hashlib
import os
import tempfile
from collections.abc import Sequence
from typing import IO

import click

from logeion.cli.kit.common import CliError
from logeion.cli.kit.progress import Progress
from logeion.cli.kit.terminal import note
from logeion.cli.records.feed import read_some, total_bytes
from logeion.cli.records.items import BadLineError, Source


class Fingerprint:
    """The size and hash of the input."""

    def __init__(self) -> None:
        self.size: int = 0
        self._hash = hashlib.sha256()

    def add(self, data: bytes) -> None:
        """Takes the next piece of the input."""
        self.size += len(data)
        self._hash.update(data)

    def digest(self) -> bytes:
        """The hash of all pieces."""
        return self._hash.digest()


def first_pass(files: Sequence[IO[bytes]], items: Source | None) -> tuple[list[IO[bytes]], Fingerprint, int | None]:
    """The files, ready to be read again; their fingerprint; and the number of records, if ``items`` checks them.

    A pipe is copied into a temporary file. Raises CliError.
    """
    again, fingerprint, records = [], Fingerprint(), 0
    try:
        with Progress(total_bytes(files)) as progress:
            for file in files:
                copy = None
                if total_bytes([file]) is None:
                    copy = click.get_current_context().with_resource(tempfile.TemporaryFile())  # noqa: SIM115
                start = 0 if copy else os.lseek(file.fileno(), 0, os.SEEK_CUR)
                data = b"-"
                while data:
                    data = read_some(file)
                    fingerprint.add(data)
                    if copy:
                        copy.write(data)
                        copy.flush()
                    if items is not None:
                        records += sum(1 for _ in items.take(data))
                    progress.at(fingerprint.size, "reading" if items is None else f"{records:,} rows checked")
                again.append(copy or file)
                os.lseek(again[-1].fileno(), start, os.SEEK_SET)
    except BadLineError as error:
        for text in items.notes if items else ():
            note(f"note: {text}")
        raise CliError(f"{error}; nothing is published", error.hint) from error
    except OSError as error:
        raise CliError(
            f"cannot read the input, or copy it to {tempfile.gettempdir()}: {error.strerror}; nothing is published",
            "check the input and the free space; TMPDIR names another directory",
        ) from error
    return again, fingerprint, None if items is None else records
