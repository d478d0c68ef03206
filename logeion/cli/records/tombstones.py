"""``produce --tombstone``: finds the partitions that have the keys, and makes a tombstone for each.

A tombstone deletes a key only in its own partition. No partitioner can name that: clients differ, and topics grow.
"""

from __future__ import annotations

import io
import json
import os
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple

import click
import msgspec

from logeion.cli.kit.common import CliError, as_cli_error, run_with_cluster_client
from logeion.cli.kit.names import require_topic
from logeion.cli.kit.progress import ProgressBar
from logeion.cli.kit.terminal import print_err, stdin_is_terminal
from logeion.cli.records.first_pass import prescan_input
from logeion.cli.records.items import Form, Items
from logeion.client.consumer.consumer import Consumer
from logeion.client.errors import DeadlineError
from logeion.client.net.cluster import Cluster
from logeion.client.positions import Start, TopicPartition
from logeion.client.record_lines import Decoded
from logeion.errors import TopicAuthorizationFailedError
from logeion.schemas.framing import KEY_HEADER, parse_wire_format
from logeion.wire.records import Record
from logeion.wording import format_count, pluralize

if TYPE_CHECKING:
    from logeion.cli.records.decoding import Decoding
    from logeion.cli.records.encoding import Subject

# How many keys a message names.
NAMED_MAX = 20
SKIP_SCAN = "-p N sends the tombstones to that partition without a scan"


class Place(NamedTuple):
    """Where a key is stored, and in which bytes. ``schema`` is the header that names its schema."""

    partition: int
    key: bytes
    schema: bytes | None


def read_keys(arguments: Sequence[str], encoding: str | None) -> list[bytes]:
    """The keys of ``--tombstone``, each once. ``-`` stands for the lines of stdin. Raises CliError."""
    keys = [os.fsencode(key) for key in arguments if key != "-"]
    if "-" in arguments and sys.stdin is not None:
        if stdin_is_terminal():
            print_err("type a key on each line; end with Ctrl-D")
        lines: list[bytes | None] = []
        prescan_input([sys.stdin.buffer], Items([""], Form(encoding=encoding)), lambda item: lines.append(item.value))
        keys += filter(None, lines)
    return list(dict.fromkeys(keys))


class Tombstones:
    """The tombstones for these keys, as they were typed. With a ``subject`` they are JSON. Raises a usage error."""

    def __init__(self, keys: Sequence[bytes], subject: Subject | None) -> None:
        self._stored = {key: _encode_key(key, subject) if subject else key for key in keys}
        self._by_bytes: dict[bytes, list[bytes]] = {}
        self._by_json: dict[str, list[bytes]] = {}
        for key, stored in self._stored.items():
            self._by_bytes.setdefault(stored, []).append(key)
            for text in set(_json_forms(key, stored, subject)):
                self._by_json.setdefault(text, []).append(key)
        self._places: dict[bytes, set[Place]] = {}  # by typed key
        self._offsets: dict[Place, int] = {}  # of the last value, or -1 if there are only tombstones
        self._decoding: Decoding | None = None
        self._reads_schemas = subject is not None  # whether a registry has explained any key

    def find_partitions(self, topic: str, bootstrap: str, timeout_s: float) -> None:
        """Reads the whole topic once, and says where the keys are. Raises CliError."""

        async def scan_topic(cluster: Cluster) -> None:
            try:
                await require_topic(cluster, topic)
                await self._scan(cluster, topic, timeout_s)
            except TopicAuthorizationFailedError as error:
                shown = as_cli_error(error)
                message = f"--tombstone reads the topic to find the keys: {shown.message}; nothing is published"
                raise CliError(message, f"{shown.hint}; or {SKIP_SCAN}", shown.exit_code) from error

        if self._stored:
            run_with_cluster_client(bootstrap, timeout_s, scan_topic)
        missing = [key for key in self._stored if key not in self._places]
        if missing and self._decoding is not None and not self._reads_schemas:
            raise CliError(
                f"{_show_some(missing)} may be among the keys of {topic} that are binary, or name a schema that cannot "
                "be read; nothing is published",
                "name the schemas' registry by --registry URL, or leave out what is not found; for a binary key, give "
                "key_base64 and partition to --input json",
            )
        self._print_places(missing)

    def as_input(self, *, scanned: bool) -> io.BytesIO:
        """The tombstones as ``--input json`` reads them.

        ``offset`` and ``time`` are not published. They keep the receipt of an earlier ``--transaction`` from passing
        for this one, after a key has got a new value.
        """
        lines: list[dict[str, Any]] = []
        for place, offset in sorted(self._offsets.items(), key=lambda found: (*found[0][:2], found[1])):
            headers = [] if place.schema is None else [(KEY_HEADER.encode(), place.schema)]
            lines.append(
                {"key_base64": place.key, "partition": place.partition, "headers_base64": headers, "offset": offset}
            )
        now = None if scanned else time.time_ns()
        lines += ({"key_base64": self._stored[key], "time": now} for key in self._stored if key not in self._places)
        return io.BytesIO(msgspec.json.Encoder().encode_lines(lines))

    async def _scan(self, cluster: Cluster, topic: str, timeout_s: float) -> None:
        # An open transaction may still commit, and other clients read aborted records by default.
        async with Consumer(cluster, isolation_level="read_uncommitted") as consumer:
            await consumer.assign(topic, Start("start"), to_end=True)
            total, done = sum((at.stop_at or 0) - at.next_record for at in consumer.positions), 0
            with ProgressBar(total) as progress:
                while some := await consumer.getmany(timeout_s=timeout_s):
                    for tp, records in some.items():
                        await self._look_for_keys(cluster, tp, records)
                        done += len(records)
                    progress.update(done, f"{format_count(len(self._places), 'key')} found")
            if not consumer.finished:
                message = f"no records of {topic!r} have come for {timeout_s:g} s; nothing is published"
                raise DeadlineError(message, f"`logeion cluster health` may name the cause; {SKIP_SCAN}")

    async def _look_for_keys(self, cluster: Cluster, tp: TopicPartition, records: Sequence[Record]) -> None:
        framed = []
        for record in records:
            if record.key in self._by_bytes:
                self._on_key_found(self._by_bytes[record.key], tp, record)
            elif record.key is not None and (record.key[:1] == b"\0" or (record.headers and _schema_header(record))):
                framed.append(record)
        if not framed:
            return
        # Each version of a schema, and each client's JSON, gives the same key other bytes.
        from logeion.cli.records.decoding import Decoding

        self._decoding = self._decoding or Decoding(cluster, "compared")
        try:
            decoded = await self._decoding.decode_records(tp, [msgspec.structs.replace(r, value=None) for r in framed])
        except CliError as error:
            hint = f"the keys name a schema, so try again when the registry is back; {SKIP_SCAN}"
            raise CliError(f"{error.message}; nothing is published", hint, error.exit_code) from error
        for record, shown in zip(framed, decoded, strict=True):
            if isinstance(shown, Decoded):
                self._reads_schemas = True
                if keys := self._by_json.get(_normalize_json((shown.key or b"").decode())):
                    self._on_key_found(keys, tp, record)

    def _on_key_found(self, keys: list[bytes], tp: TopicPartition, record: Record) -> None:
        place = Place(tp.partition, record.key or b"", _schema_header(record))
        self._offsets[place] = self._offsets.get(place, -1) if record.value is None else record.offset
        for key in keys:
            self._places.setdefault(key, set()).add(place)

    def _print_places(self, missing: Sequence[bytes]) -> None:
        found = [key for key in self._stored if key in self._places]
        for key in found[:NAMED_MAX]:
            numbers = sorted({place.partition for place in self._places[key]})
            print_err(f"{_show(key)} is in {pluralize('partition', len(numbers))} {', '.join(map(str, numbers))}")
        if len(found) > NAMED_MAX:
            print_err(f"{format_count(len(found) - NAMED_MAX, 'other key')} found too")
        if missing:
            print_err(
                f"note: no partition has {_show_some(missing)}; "
                "such a key gets one tombstone where the partitioner puts it, for readers that still have it"
            )


def _encode_key(key: bytes, subject: Subject) -> bytes:
    try:
        if (stored := subject.encode(key)) is None:
            raise ValueError("null is no key")
    except ValueError as cause:
        raise click.UsageError(f"--tombstone: {_show(key)}: {cause}") from None
    return stored


def _json_forms(key: bytes, stored: bytes, subject: Subject | None) -> Iterator[str]:
    """What a key with a schema may decode to, if it is this key."""
    with suppress(ValueError, RecursionError):
        yield _normalize_json(key.decode())
    if subject is None:
        yield json.dumps(key.decode(errors="surrogateescape"))
    else:
        # The schema adds its defaults, and has its own way to write a value.
        payload = parse_wire_format(stored).payload_and_indexes(subject.schema.format)
        yield json.dumps(subject.schema.decode(*payload), sort_keys=True)


def _normalize_json(text: str) -> str:
    return json.dumps(json.loads(text), sort_keys=True)


def _schema_header(record: Record) -> bytes | None:
    return dict(record.headers).get(KEY_HEADER)


def _show_some(keys: Sequence[bytes]) -> str:
    return ", ".join(map(_show, keys[:NAMED_MAX])) + f" and {len(keys) - NAMED_MAX:,} more" * (len(keys) > NAMED_MAX)


def _show(key: bytes) -> str:
    return repr(key.decode(errors="backslashreplace"))
