"""The answer that refuses a request, for any API: each item of the request with an error code. Pure."""

from __future__ import annotations

import typing
from functools import cache
from typing import Any

import msgspec

from logeion.wire.apis import APIS, AlterUserScramCredentialsRequest
from logeion.wire.codec import RequestHeader, decode_request, decode_response, encode_response
from logeion.wire.fields import Struct

from .transaction_answers import transaction_error_response

PRODUCE, FETCH, METADATA, OFFSET_FETCH, FIND_COORDINATOR, DESCRIBE_LOG_DIRS = 0, 1, 3, 9, 10, 35
ALTER_REPLICA_LOG_DIRS, LIST_REASSIGNMENTS = 34, 46
# An answer repeats the request's lists (of topics, groups, …), some of them under other field names.
ASKED = (
    "topic_data",
    "topics",
    "topic_names",
    "resources",
    "groups",
    "groups_names",
    "group_ids",
    "coordinator_keys",
    "topic_partitions",
    "creations",
    "filters",
    "entries",
    "partitions",
)
ANSWERED = (
    "responses",
    "topics",
    "results",
    "groups",
    "coordinators",
    "replica_election_results",
    "filter_results",
    "entries",
    "partitions",
)
ASKED_PARTS = ("partition_data", "partitions", "partition_indexes")
ANSWERED_PARTS = ("partition_responses", "partitions", "partition_result")
# The fields that identify an entry, in requests and in answers. A partition's number has four names.
NAMES = ("name", "topic", "topic_id", "resource_type", "resource_name", "group_id", "key", "member_id", "entity")
NUMBERS = ("index", "partition", "partition_index", "partition_id")
# The APIs whose answer gets a top-level error code even if it has entries.
WHOLE = (OFFSET_FETCH, FIND_COORDINATOR, LIST_REASSIGNMENTS)
# Errors about a fetch session as a whole: FETCH_SESSION_ID_NOT_FOUND, INVALID_FETCH_SESSION_EPOCH, …TOPIC_ID_ERROR.
SESSION_ERRORS = (70, 71, 106)


def encode_error_response(header: RequestHeader, frame: bytes, code: int) -> bytes | None:
    """The frame that answers this request with the error, including the frame's length.

    None if the answer would have no field for the error: a fetch of no partitions, for example. For Metadata use
    ``inject_metadata_error``. Raises WireError.
    """
    request = decode_request(header, frame)
    answer = _build_error_response(header, request, code)
    return None if answer is None else b"".join(map(bytes, encode_response(header, answer)))  # type: ignore[arg-type]


def expects_no_response(header: RequestHeader, frame: bytes) -> bool:
    """Whether the client expects no answer to this request: only Produce with acks=0. Raises WireError."""
    return header.api_key == PRODUCE and getattr(decode_request(header, frame), "acks", -1) == 0


def inject_metadata_error(header: RequestHeader, frame: bytes, code: int) -> bytes:
    """The broker's answer to Metadata, changed to have the error for every topic.

    ``frame`` comes without its length; the result includes its own. The answer keeps the real brokers, because a client
    could not retry without them. Raises WireError.
    """
    _, answer = decode_response(METADATA, header.api_version, frame)
    for topic in getattr(answer, "topics"):  # noqa: B009  # the codec knows it as a Struct only
        topic.error_code, topic.partitions = code, []
    return b"".join(map(bytes, encode_response(header, answer)))  # type: ignore[arg-type]


def _build_error_response(header: RequestHeader, request: Struct, code: int) -> Struct | None:
    api = APIS[header.api_key]
    if (own := transaction_error_response(request, code)) is not None:
        return own
    values: dict[str, Any] = _identifying_fields(request, api.response)
    named = False
    if api.key != DESCRIBE_LOG_DIRS and not (api.key == FETCH and code in SESSION_ERRORS):
        lists = [name for name in ASKED if name in request.__struct_fields__]
        asked = next((found for name in lists if (found := getattr(request, name))), None)
        if api.key == ALTER_REPLICA_LOG_DIRS:  # the request lists directories, the answer topics
            asked = [topic for directory in getattr(request, "dirs") for topic in directory.topics]  # noqa: B009
        if isinstance(request, AlterUserScramCredentialsRequest):  # two lists, and one result for each user
            asked = sorted(
                {deletion.name for deletion in request.deletions} | {upsertion.name for upsertion in request.upsertions}
            )
        if asked is None and lists and "error_code" not in api.response.__struct_fields__:
            return None
        if asked is None and api.key == FETCH:
            return None
        # A list of the same name comes first: OffsetFetch has ``topics`` or ``groups``, depending on the version.
        targets = [name for name in ANSWERED if name in api.response.__struct_fields__]
        if asked is not None and targets:
            same = [name for name in lists if getattr(request, name) is asked and name in targets]
            target = (same or targets)[0]
            values[target] = [
                _build_error_entry(item, _list_element_type(api.response, target), code) for item in asked
            ]
            named = True
    if "error_code" in api.response.__struct_fields__ and (not named or api.key in WHOLE):
        values["error_code"] = code
    if api.key == FIND_COORDINATOR:
        values |= _NOBODY
    if api.key == DESCRIBE_LOG_DIRS:
        # Early versions have an error code only for each directory.
        values["results"] = [_list_element_type(api.response, "results")(error_code=code)]
    return api.response(**values)


_NOBODY = {"node_id": -1, "host": "", "port": -1}


def _build_error_entry(asked: object, kind: type[Struct], code: int) -> Struct:
    """One entry of the answer, with its partitions if it has any. The lowest level gets the error code."""
    fields = kind.__struct_fields__
    values: dict[str, Any] = {}
    if isinstance(asked, str):
        values[next(name for name in ("key", "group_id", "name", "user") if name in fields)] = asked
    elif isinstance(asked, int):
        values[next(name for name in NUMBERS if name in fields)] = asked
    else:
        assert isinstance(asked, Struct)
        values = _identifying_fields(asked, kind)
        parts = next((found for name in ASKED_PARTS if (found := getattr(asked, name, None))), None)
        below = next((name for name in ANSWERED_PARTS if name in fields), None)
        if parts and below and not isinstance(parts, int):
            values[below] = [_build_error_entry(part, _list_element_type(kind, below), code) for part in parts]
    if "error_code" in fields:
        parted = any(values.get(name) for name in ANSWERED_PARTS)
        values["error_code"] = 0 if parted else code
    if "records" in fields:
        values["records"] = b""
    for unknown in ("base_offset", "high_watermark", "last_stable_offset", "log_start_offset", "log_append_time_ms"):
        if unknown in fields:
            values[unknown] = -1
    if "coordinator" not in values and {"node_id", "host", "port", "key"} <= set(fields):
        values |= _NOBODY
    return kind(**values)


def _identifying_fields(asked: Struct, kind: type[Struct]) -> dict[str, Any]:
    fields = kind.__struct_fields__
    found = {name: getattr(asked, name) for name in NAMES if name in fields and name in asked.__struct_fields__}
    if "topic_name" in fields and "name" in asked.__struct_fields__:
        found["topic_name"] = getattr(asked, "name")  # noqa: B009
    number = next((getattr(asked, name) for name in NUMBERS if name in asked.__struct_fields__), None)
    if number is not None:
        found |= {name: number for name in NUMBERS if name in fields}
    return found


@cache
def _list_element_type(kind: type[Struct], field: str) -> type[Struct]:
    """The class of a list field's elements."""
    found = _find_struct_type(typing.get_type_hints(kind)[field])
    assert found is not None, f"{kind.__name__}.{field} is not a list of messages"
    return found


def _find_struct_type(hint: Any) -> type[Struct] | None:
    if isinstance(hint, type) and issubclass(hint, msgspec.Struct):
        return typing.cast("type[Struct]", hint)
    for part in typing.get_args(hint):
        found = _find_struct_type(part)
        if found is not None:
            return found
    return None
