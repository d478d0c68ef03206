"""The quick codecs of Produce and Fetch agree with the generated ones, in each version."""

from __future__ import annotations

import struct
from random import Random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from logeion.wire import apis, quick_fetch, quick_produce
from logeion.wire.apis import APIS
from logeion.wire.batch import BatchHeader, copy_with_offset_and_epoch, parse_header_bytewise, stamped
from logeion.wire.buffers import Buffer, FileRange
from logeion.wire.codec import RequestHeader, decode_small_request, encode_response, parse_header
from logeion.wire.encoding import COPIED_MAX
from logeion.wire.errors import EncodeError, WireError
from logeion.wire.quick_fetch import Fetch, convert_fetch_request
from logeion.wire.quick_produce import Produce
from logeion.wire.records import Record, build_batch
from tests.wire.quick_samples import FETCH, PRODUCE, READERS, quick_response
from tests.wire.samples import frame, random_message

VERSIONS = [(key, version) for key in READERS for version in range(APIS[key].min_version, APIS[key].max_version + 1)]
READ_SINCE = {PRODUCE: APIS[PRODUCE].min_version, FETCH: quick_fetch.RACKS_SINCE}
WRITTEN_SINCE = {PRODUCE: quick_produce.LOG_START_SINCE, FETCH: quick_fetch.RACKS_SINCE}
ELEMENTS = 256

each_version = pytest.mark.parametrize(("key", "version"), VERSIONS)


# Readers


def fields(read: Any, version: int) -> Any:
    """What a handler takes from a request, whichever reader has made it."""
    if isinstance(read, apis.ProduceRequest):
        topics = [
            (topic.name, topic.topic_id, [(row.index, row.records) for row in topic.partition_data])
            for topic in read.topic_data
        ]
        return read.transactional_id, read.acks, read.timeout_ms, topics
    if isinstance(read, Produce):
        topics = [
            (topic.name, topic.topic_id, [(row.index, row.records) for row in topic.partition_responses])
            for topic in read.responses
        ]
        return read.transactional_id, read.acks, read.timeout_ms, topics
    if isinstance(read, Fetch):
        asked, forgotten = read.topics, read.forgotten
    else:
        name = "topic_id" if version >= quick_fetch.IDS_SINCE else "topic"
        asked = [(getattr(topic, name), topic.partitions) for topic in read.topics]
        forgotten = [(getattr(topic, name), topic.partitions) for topic in read.forgotten_topics_data]
    topics = [
        (name, [(row.partition, row.current_leader_epoch, row.fetch_offset, row.partition_max_bytes) for row in rows])
        for name, rows in asked
    ]
    limits = read.max_wait_ms, read.min_bytes, read.max_bytes, read.isolation_level
    return limits, read.session_id, read.session_epoch, topics, forgotten, read.rack_id


def agreed(data: bytes, header: RequestHeader, elements: int = ELEMENTS) -> bool:
    """Whether the quick reader takes this frame. If so, the decoder must take it too, and read the same."""
    version = header.api_version
    quick = READERS[header.api_key](data, header.body_at, version, elements)
    if quick is None:
        return False
    decoded = decode_small_request(header, memoryview(data), elements)
    assert decoded is not None and fields(quick, version) == fields(decoded, version), data.hex()
    if isinstance(quick, Produce) and (written := quick.try_encode_frame(version, 7)) is not None:
        # The writer repeats bytes of the request.
        assert flat(written) == flat(encode_response(header, quick)), data.hex()
    return True


def usual_request(key: int, version: int, chance: Random) -> Any:
    """Any request without tagged fields and without null for records."""
    request = random_message(APIS[key].request, version, chance)
    if key == PRODUCE:
        for row in (row for topic in request.topic_data for row in topic.partition_data):
            row.records = row.records or b""
        return request
    request.cluster_id = request.replica_state = None
    plain = apis.FetchPartition()
    for row in (row for topic in request.topics for row in topic.partitions):
        row.replica_directory_id, row.high_watermark = plain.replica_directory_id, plain.high_watermark
    return request


def framed(key: int, version: int, request: Any) -> tuple[bytes, RequestHeader]:
    data = frame((key, version, "request"), request)
    return data, parse_header(data)


@each_version
def test_the_usual_request_is_read_quickly_also_with_bytes_behind_it(key: int, version: int) -> None:
    chance = Random(version)
    for _ in range(40):
        request = usual_request(key, version, chance)
        data, header = framed(key, version, request)
        assert agreed(data, header) == agreed(data + chance.randbytes(3), header) == (version >= READ_SINCE[key])
        if key == FETCH:
            assert fields(convert_fetch_request(request, version), version) == fields(request, version)


@each_version
def test_any_request_is_left_to_the_decoder_or_read_alike(key: int, version: int) -> None:
    chance = Random(version)
    for _ in range(40):
        agreed(*framed(key, version, random_message(APIS[key].request, version, chance)), chance.choice((3, ELEMENTS)))


def damaged(data: bytes, body_at: int, chance: Random) -> bytes:
    """Lengths, counts and tags are mostly among the first and the last bytes, or are small numbers."""
    at = chance.randrange(body_at, len(data))
    at = chance.choice((at, min(at, body_at + chance.randrange(60)), max(at, len(data) - 1 - chance.randrange(12))))
    byte = data[at]
    other = chance.choice(
        (
            b"",
            bytes((chance.choice((0, 1, 2, 0x7F, 0x80, 0xFF, byte + 1 & 0xFF, byte - 1 & 0xFF)),)),
            bytes((byte | 0x80, 0)),  # a varint with a byte to spare
            b"\x01\x63\x02ab",  # an unknown tag
            chance.randbytes(2),
        )
    )
    return data[:at] + other + data[at + 1 :]


@pytest.mark.second_tier
@each_version
def test_a_damaged_request_is_left_to_the_decoder_or_read_alike(key: int, version: int) -> None:
    chance, taken = Random(version), []
    for _ in range(20):
        data, header = framed(key, version, usual_request(key, version, chance))
        for _ in range(60):
            taken.append(agreed(damaged(data, header.body_at, chance), header))
        ends = range(header.body_at, len(data))
        assert not any(agreed(data[:end], header) for end in (*ends[:40], *ends[-40:]))
    assert set(taken) == {False, version >= READ_SINCE[key]}


@each_version
def test_both_readers_have_the_same_limits(key: int, version: int) -> None:
    def request(partitions: int, text: str) -> Any:
        if key == PRODUCE:
            topic = apis.TopicProduceData(partition_data=[apis.PartitionProduceData()] * partitions)
            return apis.ProduceRequest(transactional_id=text, topic_data=[topic])
        return apis.FetchRequest(
            topics=[apis.FetchTopic(partitions=[apis.FetchPartition()] * partitions)], rack_id=text
        )

    assert agreed(*framed(key, version, request(ELEMENTS - 1, "x" * 32_767))) == (version >= READ_SINCE[key])
    assert not agreed(*framed(key, version, request(ELEMENTS, "")))
    if APIS[key].is_flexible(version):
        data, header = framed(key, version, request(1, "x" * 32_768))
        assert not agreed(data, header)
        with pytest.raises(WireError):
            decode_small_request(header, memoryview(data), ELEMENTS)


@given(st.binary(max_size=12), st.sampled_from(VERSIONS), st.sampled_from((bytes, bytearray, memoryview)))
def test_a_header_is_read_alike_at_any_position_of_any_buffer(before: bytes, slot: tuple[int, int], kind: Any) -> None:
    data, header = framed(*slot, APIS[slot[0]].request())
    assert parse_header(kind(before + data), len(before)) == header
    for end in range(header.body_at):
        with pytest.raises(WireError):
            parse_header(kind(before + data[:end]), len(before))


# Writers


def flat(pieces: list[Buffer]) -> list[bytes | FileRange]:
    """The bytes that a client gets, with the file ranges between them."""
    found: list[Any] = [b""]
    for piece in pieces:
        if isinstance(piece, FileRange):
            found += (piece, b"")
        else:
            found[-1] += bytes(piece)
    return found


def any_records(chance: Random) -> Buffer:
    size = chance.choice((0, 1, 126, 127, 128, COPIED_MAX - 1, COPIED_MAX, COPIED_MAX + 1, 70_000))
    kind = chance.choice((bytes, bytes, bytearray, memoryview, None))
    return FileRange(9, 5, size << chance.choice((0, 10)) or 1) if kind is None else kind(chance.randbytes(size))


def any_response(key: int, version: int, chance: Random, *, usual: bool) -> Any:
    """A response that a gateway could give. The usual one has no redirect, no aborted transaction, no failed batch."""
    response = random_message(APIS[key].response, version, chance)
    if usual or chance.random() < 0.7:
        response.node_endpoints = []
    for topic in response.responses:
        if key == PRODUCE:
            for row in topic.partition_responses:
                if usual or not row.error_code or chance.random() < 0.7:
                    row.error_code, row.error_message, row.record_errors, row.current_leader = 0, None, [], None
            continue
        for row in topic.partitions:
            row.records, row.diverging_epoch, row.snapshot_id = any_records(chance), None, None
            if usual or not row.aborted_transactions or chance.random() < 0.7:
                row.aborted_transactions = []
            if usual or chance.random() < 0.7:
                row.current_leader = None
    return response


@pytest.mark.second_tier
@each_version
@pytest.mark.parametrize("usual", [True, False])
def test_a_quick_writer_gives_the_bytes_of_the_encoder(key: int, version: int, usual: bool) -> None:
    chance = Random(version)
    for _ in range(40):
        response = any_response(key, version, chance, usual=usual)
        header = RequestHeader(key, version, chance.choice((0, -1, 2**31 - 1, -(2**31))), None, 0)
        quick, expected = quick_response(response, version), flat(encode_response(header, response))
        assert flat(encode_response(header, quick)) == expected
        written = quick.try_encode_frame(version, header.correlation_id)
        assert written is None or flat(written) == expected
        if usual:
            assert (written is not None) == (version >= WRITTEN_SINCE[key])


@pytest.mark.parametrize("version", [11, 12])
def test_large_records_are_not_copied(version: int) -> None:
    records = [bytes(COPIED_MAX + 1), memoryview(bytes(COPIED_MAX + 1))]
    topic = apis.FetchableTopicResponse(partitions=[apis.PartitionData(records=piece) for piece in records])
    written = quick_response(apis.FetchResponse(responses=[topic]), version).try_encode_frame(version, 7)
    assert all(any(piece is given for piece in written) for given in records)


def _produced(name: str = "", **row: Any) -> apis.ProduceResponse:
    rows = [apis.PartitionProduceResponse(**row)]
    return apis.ProduceResponse(responses=[apis.TopicProduceResponse(name=name, partition_responses=rows)])


def _fetched(name: str = "", times: int = 1, **row: Any) -> apis.FetchResponse:
    rows = [apis.PartitionData(**row)] * times
    return apis.FetchResponse(responses=[apis.FetchableTopicResponse(topic=name, partitions=rows)])


@pytest.mark.parametrize(
    ("key", "version", "response"),
    [
        (PRODUCE, 9, apis.ProduceResponse(throttle_time_ms=2**31)),
        (PRODUCE, 9, _produced(base_offset=2**63)),
        (PRODUCE, 8, _produced("x" * 32_768)),
        (FETCH, 12, apis.FetchResponse(throttle_time_ms=2**31)),
        (FETCH, 12, _fetched(high_watermark=2**63)),
        (FETCH, 11, _fetched("x" * 32_768)),
        (FETCH, 11, _fetched("x" * 70_000)),
        (FETCH, 12, _fetched(times=2, records=FileRange(9, 0, 2**30))),
    ],
)
def test_a_value_that_does_not_fit_is_left_to_the_encoder_and_its_error(key: int, version: int, response: Any) -> None:
    quick = quick_response(response, version)
    assert quick.try_encode_frame(version, 7) is None
    with pytest.raises(EncodeError):
        encode_response(RequestHeader(key, version, 7, None, 0), quick)


# Batches


def signed(bits: int) -> st.SearchStrategy[int]:
    return st.integers(-(1 << bits - 1), (1 << bits - 1) - 1)


@given(
    st.binary(max_size=9),
    st.tuples(*map(signed, (64, 32, 32, 8)), st.integers(0, 2**32 - 1), *map(signed, (16, 32, 64, 64, 64, 16, 32, 32))),
)
def test_a_batch_header_read_by_bytes_has_what_struct_wrote(before: bytes, values: tuple[int, ...]) -> None:
    data = before + struct.pack(">qiibIhiqqqhii", *values)
    assert parse_header_bytewise(data, len(before)) == BatchHeader(*values)


@given(st.binary(max_size=300), signed(64), signed(32), st.sampled_from((bytes, bytearray, memoryview)))
def test_a_stamped_copy_is_the_stamped_batch(value: bytes, offset: int, epoch: int, kind: Any) -> None:
    batch = kind(bytes(build_batch([Record(0, 1_000, None, value, [])])))
    assert copy_with_offset_and_epoch(batch, offset, epoch) == b"".join(stamped(batch, offset, epoch))
