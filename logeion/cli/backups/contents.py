"""The records in a backup's files.

A broker stores most batches without reading their records. So a faulty producer can leave a batch that nobody can read,
although all checksums are right.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice, pairwise
from pathlib import Path

from logeion.cli.kit.common import CliError
from logeion.cli.kit.terminal import print_err
from logeion.client.positions import RECORDS_BYTES_MAX
from logeion.client.producer.record_bytes import record_size_upper_bound
from logeion.wire.batch import BatchHeader
from logeion.wire.errors import CorruptMessageError, LogeionError
from logeion.wire.records import Record, decode_batch_records

from . import archive


def decode_batches(path: Path, saved: archive.SavedPartition) -> Iterator[tuple[BatchHeader, list[Record], str]]:
    """Each batch of a file with its saved records; or without records, and with the reason why it is unreadable."""
    for header, batch in archive.read_batches(path, saved.size):
        try:
            records = decode_batch_records(batch, header, max_bytes=RECORDS_BYTES_MAX)
            if not all(-(2**63) <= record.timestamp < 2**63 for record in records):
                raise CorruptMessageError("a timestamp has more than 64 bits")
        except LogeionError as error:
            yield header, [], str(error)
        else:
            offsets = [header.base_offset - 1, *(record.offset for record in records), header.next_offset]
            if not all(before < after for before, after in pairwise(offsets)):
                # A faulty producer has numbered them. They get the offsets that the broker has counted for them.
                for offset, record in enumerate(records, header.base_offset):
                    record.offset = offset
            yield header, [record for record in records if record.offset >= saved.start], ""


def first_timestamps(folder: Path, topic: archive.SavedTopic) -> Iterator[int]:
    """The timestamp of the first record of each partition that has one."""
    for index, saved in enumerate(topic.partitions):
        batches = decode_batches(archive.records_file_path(folder, topic.number, index), saved)
        yield from islice((record.timestamp for _, records, _ in batches for record in records), 1)


def verify_records(folder: Path, topics: list[archive.SavedTopic], *, skip_unreadable: bool = False) -> dict[str, int]:
    """Checks the files, and reads them as a restore does. Returns the size of each topic's largest record."""
    archive.verify_files(folder, topics)
    largest = dict.fromkeys((topic.name for topic in topics), 0)
    for topic in topics:
        for index, saved in enumerate(topic.partitions):
            for header, records, fault in decode_batches(archive.records_file_path(folder, topic.number, index), saved):
                if fault:
                    where = f"offsets {header.base_offset} to {header.last_offset} of {topic.name}-{index}"
                    if not skip_unreadable:
                        raise CliError(
                            f"the batch with {where} was saved as its producer sent it, but is unreadable: {fault}",
                            "`logeion backup restore --skip unreadable` restores all other records",
                        )
                    print_err(f"warning: {where} are left out: {fault}")
                sizes = [record_size_upper_bound(record.key, record.value, record.headers) for record in records]
                largest[topic.name] = max([largest[topic.name], *sizes])
    return largest
