"""The responses of the quick codecs, made from those of the schema."""

from __future__ import annotations

from typing import Any

from logeion.wire import apis, quick_fetch
from logeion.wire.quick_fetch import Fetched, FetchedPartition, FetchedTopic, try_decode_fetch_request
from logeion.wire.quick_produce import Produce, ProducedBatch, ProducedTopic, try_decode_produce_request

PRODUCE, FETCH = 0, 1
READERS = {PRODUCE: try_decode_produce_request, FETCH: try_decode_fetch_request}


def quick_response(response: apis.ProduceResponse | apis.FetchResponse, version: int) -> Produce | Fetched:
    """The same response in the objects that a gateway answers with."""
    if isinstance(response, apis.ProduceResponse):
        produce = _filled(Produce(None, -1, 0), response, "responses")
        for topic in response.responses:
            produce.responses.append(produced := ProducedTopic(topic.name, topic.topic_id))
            produced.partition_responses = [_filled(ProducedBatch(0, b""), row) for row in topic.partition_responses]
        return produce
    by_id = version >= quick_fetch.IDS_SINCE
    fetched = _filled(Fetched(), response, "responses")
    for topic in response.responses:
        fetched.responses.append(found := FetchedTopic(topic.topic_id if by_id else topic.topic, by_id))
        found.partitions = [
            _filled(FetchedPartition(0), row, "diverging_epoch", "snapshot_id") for row in topic.partitions
        ]
    return fetched


def _filled(quick: Any, struct: Any, *left_out: str) -> Any:
    for name in struct.__struct_fields__:
        if name not in left_out:
            setattr(quick, name, getattr(struct, name))
    return quick
