"""Reads the input of ``produce`` once before anything is published: to check it, and to recognise it."""

from __future__ import annotations

import hashlib
import os
import tempfile
from collections.abc import Callable, Sequence
from typing import IO, TYPE_CHECKING, NamedTuple

import click

from logeion.cli.kit.common import CliError
from logeion.cli.kit.progress import ProgressBar
from logeion.cli.kit.terminal import print_err
from logeion.cli.records.feed import read_available, total_bytes
from logeion.cli.records.items import BadLineError, ItemSource
from logeion.cli.records.record_json import Item
from logeion.client.producer.record_bytes import BATCH_OVERHEAD, Encoded, record_size_upper_bound
from logeion.wire.compression import CODECS

if TYPE_CHECKING:
    from logeion.cli.records.csv_items import RowItems
    from logeion.cli.records.spool import Spool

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
    """The files, ready to be read again. No row has more bytes of key and value than ``largest``."""

    files: list[IO[bytes]]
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


def check_input(
    files: Sequence[IO[bytes]], rows: tuple[RowItems, Spool] | None, fingerprint: Fingerprint | None
) -> Checked:
    """Reads the files into the ``fingerprint``, and their ``rows`` into the spool. Raises CliError."""
    records = largest = read = noted = 0

    def check_chunk(data: bytes) -> str:
        nonlocal records, largest, read, noted
        if fingerprint is not None:
            fingerprint.hash_chunk(data)
        if rows is None:
            return "reading"
        items, spool = rows
        read += len(data)
        for encoded in items.encode_chunk(data):
            records += len(encoded.values)
            largest = max(largest, _longest(encoded.values) + _longest(encoded.keys))
            spool.add_frame(read, encoded, items.notes[noted:])
            noted = len(items.notes)
        if not data:
            spool.end_input_file(read, items.notes[noted:])
            read, noted = 0, len(items.notes)
        return f"{records:,} rows checked"

    again = _read_files(files, check_chunk, rows[0].notes if rows else ())
    return Checked(again, records, largest)


def prescan_input(files: Sequence[IO[bytes]], items: ItemSource, on_item: Callable[[Item], None]) -> int:
    """Calls ``on_item`` with each record of the files, and returns their number. Raises CliError."""
    records = 0

    def scan_chunk(data: bytes) -> str:
        nonlocal records
        for item in items.parse_chunk(data):
            records += 1
            on_item(item)
        return f"{records:,} rows checked"

    _read_files(files, scan_chunk, items.notes)
    return records


def _longest(parts: Sequence[bytes | None]) -> int:
    return max(map(len, filter(None, parts)), default=0)


def _read_files(files: Sequence[IO[bytes]], on_chunk: Callable[[bytes], str], notes: Sequence[str]) -> list[IO[bytes]]:
    """The files, ready to be read again: a pipe is copied into a temporary file. Raises CliError.

    ``on_chunk`` gets b"" at the end of each file, and returns the text for the progress bar.
    """
    again, done = [], 0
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
                    done += len(data)
                    if copy:
                        copy.write(data)
                        copy.flush()
                    progress.update(done, on_chunk(data))
                again.append(copy or file)
                os.lseek(again[-1].fileno(), start, os.SEEK_SET)
    except BadLineError as error:
        for text in notes:
            print_err(f"note: {text}")
        raise CliError(f"{error}; nothing is published", error.hint) from error
    except OSError as error:
        raise CliError(
            f"cannot read the input, or copy it to {tempfile.gettempdir()}: {error.strerror}; nothing is published",
            "check the input and the free space; TMPDIR names another directory",
        ) from error
    return again
