"""Finds the offsets and the records that the options of ``consume`` and ``topic copy`` select."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from logeion.admin_api.selection import Selection, may_have_schema_id
from logeion.cli.kit.common import CliError
from logeion.cli.records.selection_options import Wanted
from logeion.client.consumer.consumer import LATEST, Consumer
from logeion.client.net.cluster import Cluster
from logeion.client.positions import Start, TopicPartition, partitions_by_topic
from logeion.client.record_lines import json_by_part
from logeion.wire.records import Record

if TYPE_CHECKING:
    from logeion.cli.records.decoding import Decoding


async def assign_wanted_ranges(consumer: Consumer, topics: Sequence[str], wanted: Wanted, *, to_end: bool) -> None:
    """Places the consumer at the first offsets that may match. Raises CliError and KafkaError."""
    for topic in dict.fromkeys(topics):
        await consumer.assign(topic, wanted.start, partitions=wanted.partitions or None, to_end=to_end)
    _check_start_offset_exists(consumer, ", ".join(topics), wanted.start)
    since, end = wanted.selection.since_ms, wanted.end
    if since is None and end.kind == "end":
        return
    for topic, numbers in partitions_by_topic(consumer.assignment).items():
        # The ends come first, so that a record that arrives meanwhile is not passed.
        ends = await consumer.uncommitted_offsets(topic, numbers, LATEST)
        firsts = {} if since is None else await consumer.uncommitted_offsets(topic, numbers, since)
        stops = dict.fromkeys(numbers, end.value if end.kind == "offset" else -1)
        if end.kind == "time":
            stops = await consumer.uncommitted_offsets(topic, numbers, end.value)
        for number in numbers:
            position = consumer.at(TopicPartition(topic, number))
            assert position is not None
            first, stop = firsts.get(number, 0), position.stop_at
            if stop is not None and stops[number] >= 0:
                stop = min(stop, stops[number])
            consumer.place(position.tp, max(position.next_record, first if first >= 0 else ends[number]), stop)


def _check_start_offset_exists(consumer: Consumer, topic: str, start: Start) -> None:
    """Raises CliError for an offset that no partition has reached."""
    positions = consumer.positions
    if start.kind == "offset" and all(position.next_record < start.value for position in positions):
        ends = max(position.next_record for position in positions)
        raise CliError(
            f"offset {start.value} is past the end of all {len(positions)} partitions of {topic!r}: "
            f"the longest ends at {ends}",
            "--from -10 begins with the last ten records of each",
        )


class Matcher:
    """Applies a selection. With a ``cluster``, records that name a schema are decoded."""

    def __init__(self, selection: Selection, cluster: Cluster | None) -> None:
        self._selection = selection
        self._cluster = cluster
        self._decoding: Decoding | None = None

    async def decode_records(self, tp: TopicPartition, records: Sequence[Record]) -> Sequence[Record]:
        """The same records, of which those with a schema are decoded. Raises CliError."""
        if self._cluster is None or not may_have_schema_id(records):
            return records
        from logeion.cli.records.decoding import Decoding

        self._decoding = self._decoding or Decoding(self._cluster)
        return await self._decoding.decode_records(tp, records)

    async def select_records(self, tp: TopicPartition, records: Sequence[Record]) -> Sequence[Record]:
        """Those of the records that match. Raises CliError."""

        async def decode_to_json(some: Sequence[Record]) -> list[dict[str, bytes]]:
            return [json_by_part(record) for record in await self.decode_records(tp, some)]

        return await self._selection.select_records(records, None if self._cluster is None else decode_to_json)
