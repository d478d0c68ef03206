"""Reads the input of ``produce`` once before anything is published: to check it, and to recognise it."""

from __future__ import annotations

import hashlib
import os
import tempfile
from collections.abc import Callable, Sequence
from typing import IO, NamedTuple

import click

from logeion.cli.kit.common import CliError
from logeion.cli.kit.progress import ProgressBar
from logeion.cli.kit.terminal import print_err
from logeion.cli.records.feed import read_available, total_bytes
from logeion.cli.records.items import BadLineError, ItemSource
from logeion.cli.records.record_json import Item
from logeion.client.producer.record_bytes import BATCH_OVERHEAD, Encoded, record_size_upper_bound
from logeion.wire.compression import CODECS

# Each list without one file costs another hash of the input. So only a small input gets these.
GAPS_FILES, GAPS_BYTES = 32, 64 * 1024 * 1024


class Fingerprint:
    """The size of the input, and the hash of each file.

    Earlier versions hashed all files of a command together. ``joined`` has such hashes of the lists that may have grown
    into this one: by the position of their last file, and that of a file which they lack, or -1.
    """

    def __init__(self, *, joins: bool = False) -> None:
        self.size: int = 0
        self.files: list[bytes] = []
        self.joined: dict[tuple[int, int], bytes] = {}
        self._file, self._before = hashlib.sha256(), hashlib.sha256()
        self._lists = {-1: hashlib.sha256()} if joins else {}

    def hash_chunk(self, data: bytes) -> None:
        """Takes the next piece of the input. An empty piece ends a file."""
        self.size += len(data)
        if self._lists and (len(self.files) >= GAPS_FILES or self.size > GAPS_BYTES):
            self._lists = {-1: self._lists[-1]}
        for hashed in (self._file, *self._lists.values()):
            hashed.update(data)
        if not data:
            last = len(self.files)
            self.files.append(self._file.digest())
            self._file = hashlib.sha256()
            self.joined |= {(last, gap): hashed.digest() for gap, hashed in self._lists.items()}
            if self._lists:
                self._lists[last], self._before = self._before, self._lists[-1].copy()


class Checked(NamedTuple):
    """The files, ready to be read again. ``largest`` is the most bytes of key and value in a record."""

    files: list[IO[bytes]]
    fingerprint: Fingerprint
    records: int
    largest: int


def check_record_sizes(files: Sequence[IO[bytes]], items: ItemSource, limit: int, compression: str) -> None:
    """Raises CliError for a record that alone makes a batch of more than ``limit`` bytes."""

    def check_record_size(item: Item) -> None:
        if may_exceed_batch_limit(record_size_upper_bound(item.key, item.value, item.headers), limit):
            size = Encoded([(0, item.key, item.value, item.headers)], CODECS[compression]).size
            if size > limit:
                raise BadLineError(
                    f"{items.input_location}: the record has {size:,} bytes, but the topic takes at most {limit:,}",
                    "raise the topic's max.message.bytes, compress with -z, or leave the row out with --skip-row",
                )

    prescan_input(files, items, check_record_size)


def may_exceed_batch_limit(size: int, limit: int) -> bool:
    """Whether a record of this size may be too large. Compression can add a little."""
    return size * 1.2 + 2 * BATCH_OVERHEAD > limit


def prescan_input(
    files: Sequence[IO[bytes]],
    items: ItemSource | None,
    on_item: Callable[[Item], None] | None = None,
    *,
    joins: bool = False,
) -> Checked:
    """Reads the files, and with ``items`` their records. A pipe is copied into a temporary file. Raises CliError."""
    again, fingerprint, records, largest = [], Fingerprint(joins=joins), 0, 0
    try:
        with ProgressBar(total_bytes(files)) as progress:
            for file in files:
                copy = None
                if total_bytes([file]) is None:
                    copy = click.get_current_context().with_resource(tempfile.TemporaryFile())  # noqa: SIM115
                start = 0 if copy else os.lseek(file.fileno(), 0, os.SEEK_CUR)
                data = b"-"
                while data:
                    data = read_available(file)
                    fingerprint.hash_chunk(data)
                    if copy:
                        copy.write(data)
                        copy.flush()
                    for item in () if items is None else items.parse_chunk(data):
                        records += 1
                        if (size := len(item.value or b"") + len(item.key or b"")) > largest:
                            largest = size
                        if on_item is not None:
                            on_item(item)
                    progress.update(fingerprint.size, "reading" if items is None else f"{records:,} rows checked")
                again.append(copy or file)
                os.lseek(again[-1].fileno(), start, os.SEEK_SET)
    except BadLineError as error:
        for text in items.notes if items else ():
            print_err(f"note: {text}")
        raise CliError(f"{error}; nothing is published", error.hint) from error
    except OSError as error:
        raise CliError(
            f"cannot read the input, or copy it to {tempfile.gettempdir()}: {error.strerror}; nothing is published",
            "check the input and the free space; TMPDIR names another directory",
        ) from error
    return Checked(again, fingerprint, records, largest)
