"""The codecs that work in steps agree with the plain ones, and have limits."""

from __future__ import annotations

import random
from collections.abc import Callable, Generator
from typing import Any

import pytest
from msgspec.structs import replace

from logeion.wire import apis, codec
from logeion.wire.errors import EncodeError, MalformedError, WireError
from logeion.wire.varints import encode_uvarint
from tests.harness.large_messages import arrays, filled, version_of


def run(steps: Generator[None, None, Any]) -> tuple[Any, int]:
    """The result, and the number of steps."""
    count = 0
    try:
        while True:
            count += 1
            next(steps)
    except StopIteration as end:
        return end.value, count


def received(api: apis.Api, request: apis.Struct) -> tuple[codec.RequestHeader, memoryview]:
    frame = memoryview(b"".join(codec.encode_request(api.key, version_of(api), 1, "c", request))[4:])
    return codec.parse_header(frame), frame


def outcome(api: apis.Api, decode: Callable[..., apis.Struct], *arguments: Any) -> object:
    try:
        return received(api, decode(*arguments))
    except WireError as error:
        return type(error)


@pytest.mark.second_tier
@pytest.mark.parametrize("api", apis.APIS.values(), ids=lambda api: api.name)
def test_both_codecs_agree_also_about_damaged_requests(api: apis.Api) -> None:
    chance = random.Random(api.key)
    for path in [(), *arrays(api.request, version_of(api))]:
        header, frame = received(api, filled(api, path, 5))
        assert (codec.decode_small_request(header, frame, 4) is None) == bool(path)
        for damages in [0, *[1, 2] * 20]:
            data = memoryview(bytearray(frame))
            for _ in range(damages):
                data[chance.randrange(header.body_at, len(data))] = chance.randrange(256)
            stepped = outcome(api, lambda *given: run(codec.decode_request_in_steps(*given))[0], header, data)
            assert stepped == outcome(api, codec.decode_request, header, data)
    for path in [(), *arrays(api.response, version_of(api))]:
        response = filled(replace(api, request=api.response), path, 50, {"records": b"batch"})
        assert run(codec.encode_response_in_steps(header, response))[0] == codec.encode_response(header, response)


def test_a_response_with_many_small_batches_takes_many_steps() -> None:
    rows = [apis.PartitionData(records=b"batch")] * 5_000
    response = apis.FetchResponse(responses=[apis.FetchableTopicResponse(partitions=rows)])
    assert run(codec.encode_response_in_steps(codec.RequestHeader(1, 12, 1, None, 0), response))[1] > 30


def test_a_response_has_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(codec, "RESPONSE_MAX", 10_000)
    response = apis.DescribeGroupsResponse(groups=[apis.DescribedGroup()] * 5_000)
    with pytest.raises(EncodeError, match="more than 10000 bytes"):
        run(codec.encode_response_in_steps(codec.RequestHeader(15, 5, 1, None, 0), response))


def test_both_encoders_name_the_type_error_of_a_field() -> None:
    header, response = codec.RequestHeader(1, 12, 1, None, 0), apis.FetchResponse(responses=7)
    with pytest.raises(EncodeError, match="FetchResponse: TypeError: "):
        codec.encode_response(header, response)
    with pytest.raises(EncodeError, match="FetchResponse: TypeError: "):
        run(codec.encode_response_in_steps(header, response))


def test_unknown_tagged_fields_count_as_elements_and_have_a_limit() -> None:
    header, frame = received(apis.APIS[12], apis.HeartbeatRequest())
    few, many = (memoryview(bytes(frame[:-1]) + encode_uvarint(count) + bytes(2 * count)) for count in (10, 2_000))
    assert codec.decode_small_request(header, few, 9) is None
    with pytest.raises(MalformedError, match="2000 tagged fields"):
        codec.decode_request(header, many)
