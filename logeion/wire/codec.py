"""Encoding and decoding of whole frames.

    frame     = length i32 | header | body                   (each function says whether its frame has the length)
    request   = api key i16 | version i16 | correlation id i32 | client id nullable string | [tags] | body
    response  = correlation id i32 | [tags] | body

Flexible versions have the tags. Only the header of an ApiVersions response never has them, because a client must be
able to read it before it knows the broker's versions. Codecs are generated when a (message, version) is first used.
"""

from __future__ import annotations

import struct
from collections.abc import Generator
from dataclasses import dataclass
from functools import cache
from typing import Final, final

from .apis import APIS, Api, ApiVersion, ApiVersionsResponse
from .batch import Bytes
from .buffers import Buffer
from .decoding import Decoder, TooManyError, compile_decoder, compile_stepping_decoder
from .encoding import Encoder, compile_encoder, compile_stepping_encoder
from .errors import (
    EncodeError,
    MalformedError,
    TruncatedError,
    UnknownApiError,
    UnknownVersionError,
    UnsupportedVersionError,
)
from .fields import Struct
from .integers import int16_at, int32_at
from .native import mypyc_attr
from .quick import QuickResponse
from .varints import skip_tagged_fields

API_VERSIONS: Final = 18

Response = Struct | QuickResponse

# How many array elements one message may have in all. Any client can send a request, and the largest useful one names
# every partition once. A response comes from a broker that the client chose, and Metadata of a large cluster must fit.
ELEMENTS_MAX: Final = {"request": 250_000, "response": 4_000_000}
# The most bytes of a response apart from its records. A small request can name one large thing many times.
RESPONSE_MAX = 268_435_456

_UNREADABLE: Final = (struct.error, IndexError, UnicodeDecodeError)
# What a generated encoder raises for a field with a wrong value or type. Only its call may be guarded with these.
_UNWRITABLE: Final = (struct.error, AttributeError, TypeError, ValueError)
_stepping_decoder, _stepping_encoder = cache(compile_stepping_decoder), cache(compile_stepping_encoder)


@mypyc_attr(acyclic=True)
@final
@dataclass(init=False, slots=True)
class RequestHeader:
    """The header of a request, and the position in the frame at which its body begins."""

    api_key: int
    api_version: int
    correlation_id: int
    client_id: str | None
    body_at: int

    def __init__(
        self, api_key: int, api_version: int, correlation_id: int, client_id: str | None, body_at: int
    ) -> None:
        self.api_key = api_key
        self.api_version = api_version
        self.correlation_id = correlation_id
        self.client_id = client_id
        self.body_at = body_at


@final
class _Codecs:
    """The codecs of one version of one API. Each is generated at its first use."""

    def __init__(self, api: Api, version: int) -> None:
        self.api = api
        self.flexible = api.is_flexible(version)
        self.response_tags = self.flexible and api.key != API_VERSIONS
        self.request_encoder: Encoder | None = None
        self.response_encoder: Encoder | None = None
        self.request_decoder: Decoder | None = None
        self.response_decoder: Decoder | None = None
        self.small_decoders: dict[int, Decoder] = {}  # by their limit on elements


def parse_header(frame: Bytes, start: int = 0) -> RequestHeader:
    """The header of a request frame (without its length), which begins at ``start``. ``body_at`` counts from there.

    Raises UnknownApiError, UnknownVersionError, TruncatedError or MalformedError; the caller then closes the
    connection. For an unknown version of ApiVersions the header is returned all the same, because the request must be
    answered (see ``encode_api_versions_error``).
    """
    end = len(frame)
    try:
        head, at = (frame, start) if isinstance(frame, bytes) else (bytes(frame[start : start + 10]), 0)
        key, version = int16_at(head, at), int16_at(head, at + 2)
        correlation_id, size = int32_at(head, at + 4), int16_at(head, at + 8)
        try:
            flexible = _get_or_create_codecs(key, version).flexible
        except UnknownVersionError:
            if key != API_VERSIONS:
                raise
            return RequestHeader(key, version, correlation_id, None, end - start)
        at = start + 10
        client_id = None
        if size >= 0:
            at += size
            if at > end:
                raise TruncatedError(f"client id of {size} bytes in a frame of {end - start}")
            name = frame[at - size : at] if isinstance(frame, bytes) else bytes(frame[at - size : at])
            try:
                client_id = name.decode()
            except UnicodeDecodeError:
                # U+FFFD has three bytes. With it, the id might not fit into a response.
                client_id = name.decode("utf-8", "replace").replace("\ufffd", "?")
        if flexible:
            count = frame[at]
            at += 1
            if count:
                at = skip_tagged_fields(memoryview(frame), count, at, end)
        return RequestHeader(key, version, correlation_id, client_id, at - start)
    except IndexError as cause:
        raise TruncatedError(f"request header cut short in a frame of {end - start} bytes") from cause


def decode_request(header: RequestHeader, frame: Bytes) -> Struct:
    """The request in a frame whose header was parsed; records in it are views of the frame.

    Bytes after the request are ignored, as in Kafka: librdkafka (seen up to 2.16) sends three extra bytes after a
    Metadata request for all topics. Raises only WireError.
    """
    codecs = _get_or_create_codecs(header.api_key, header.api_version)
    if codecs.request_decoder is None:
        most = ELEMENTS_MAX["request"]
        codecs.request_decoder = compile_decoder(codecs.api.request, header.api_version, codecs.flexible, most)
    return _decode_message(codecs.request_decoder, memoryview(frame), header.body_at)[0]


def encode_response(header: RequestHeader, body: Response) -> list[Buffer]:
    """The whole frame that answers this request, length included, as an iovec; large records are not copied.

    Fields that the version does not have are left out. Raises EncodeError.
    """
    codecs = _get_or_create_codecs(header.api_key, header.api_version)
    if codecs.response_encoder is None:
        codecs.response_encoder = compile_encoder(codecs.api.response, header.api_version, codecs.flexible)
    head = _pack_response_header_with_tags if codecs.response_tags else _pack_response_header
    return _encode_to_frame(codecs.response_encoder, body, bytearray(head(header.correlation_id)))


def decode_small_request(header: RequestHeader, frame: memoryview, elements_max: int) -> Struct | None:
    """``decode_request`` with Kafka's limit on strings; None if the request has more array elements than these."""
    codecs = _get_or_create_codecs(header.api_key, header.api_version)
    decoder = codecs.small_decoders.get(elements_max)
    if decoder is None:
        decoder = codecs.small_decoders[elements_max] = compile_decoder(
            codecs.api.request, header.api_version, codecs.flexible, elements_max, short_strings=True
        )
    try:
        return _decode_message(decoder, frame, header.body_at)[0]
    except TooManyError:
        return None


def decode_request_in_steps(header: RequestHeader, frame: memoryview) -> Generator[None, None, Struct]:
    """``decode_request`` with Kafka's limit on strings, as a generator that does little between two yields."""
    codecs = _get_or_create_codecs(header.api_key, header.api_version)
    decoder = _stepping_decoder(codecs.api.request, header.api_version, codecs.flexible, ELEMENTS_MAX["request"])
    try:
        body: Struct = (yield from decoder(frame, header.body_at, len(frame)))[0]
    except _UNREADABLE as cause:
        raise _to_decode_error(cause, len(frame)) from cause
    return body


def encode_response_in_steps(header: RequestHeader, body: Response) -> Generator[None, None, list[Buffer]]:
    """``encode_response`` as such a generator. Raises EncodeError also beyond ``RESPONSE_MAX``."""
    codecs = _get_or_create_codecs(header.api_key, header.api_version)
    head = _pack_response_header_with_tags if codecs.response_tags else _pack_response_header
    encoder = _stepping_encoder(codecs.api.response, header.api_version, codecs.flexible)
    out: list[Buffer] = []
    steps = encoder(body, bytearray(head(header.correlation_id)), out)
    while True:
        try:
            size = next(steps)
        except StopIteration as end:
            return _finish_frame(body, end.value, out)
        except _UNWRITABLE as cause:
            raise _to_encode_error(cause, body) from cause
        if size > RESPONSE_MAX:
            raise EncodeError(f"{type(body).__name__} has more than {RESPONSE_MAX} bytes: ask for less in one request")
        yield


def encode_request(
    api_key: int, version: int, correlation_id: int, client_id: str | None, body: Struct
) -> list[Buffer]:
    """The whole frame of a request, length included, as an iovec. Raises EncodeError, UnknownVersionError."""
    codecs = _get_or_create_codecs(api_key, version)
    if codecs.request_encoder is None:
        codecs.request_encoder = compile_encoder(codecs.api.request, version, codecs.flexible)
    name = b"" if client_id is None else client_id.encode()
    try:
        size = -1 if client_id is None else len(name)
        buffer = bytearray(_pack_request_header(api_key, version, correlation_id, size))
    except struct.error as cause:
        raise EncodeError(f"request header: {cause}") from cause
    buffer += name
    if codecs.flexible:
        buffer.append(0)
    return _encode_to_frame(codecs.request_encoder, body, buffer)


def decode_response(api_key: int, version: int, frame: Bytes) -> tuple[int, Struct]:
    """(correlation id, response) of a frame without its length; records are views of the frame. Raises WireError."""
    codecs = _get_or_create_codecs(api_key, version)
    if codecs.response_decoder is None:
        most = ELEMENTS_MAX["response"]
        codecs.response_decoder = compile_decoder(codecs.api.response, version, codecs.flexible, most)
    try:
        (correlation_id,) = _unpack_correlation_id(frame)
        at = 4
        if codecs.response_tags:
            at = 5
            if frame[4]:
                at = skip_tagged_fields(memoryview(frame), frame[4], 5, len(frame))
    except (struct.error, IndexError) as cause:
        raise TruncatedError(f"response header cut short in a frame of {len(frame)} bytes") from cause
    body, end = _decode_message(codecs.response_decoder, memoryview(frame), at)
    if end != len(frame):
        raise MalformedError(f"{len(frame) - end} bytes left over after the message in a frame of {len(frame)}")
    return correlation_id, body


def encode_api_versions_error(correlation_id: int) -> list[Buffer]:
    """The answer to an ApiVersions request of an unsupported version (KIP-511).

    It is a frame of version 0 with error 35 and the supported range of versions.
    """
    api = APIS[API_VERSIONS]
    body = ApiVersionsResponse(
        error_code=UnsupportedVersionError.code,
        api_keys=[ApiVersion(api_key=api.key, min_version=api.min_version, max_version=api.max_version)],
    )
    return encode_response(RequestHeader(API_VERSIONS, 0, correlation_id, None, 0), body)


def _decode_message(decoder: Decoder, frame: memoryview, at: int) -> tuple[Struct, int]:
    """The message, and the position in the frame at which it ends."""
    try:
        return decoder(frame, at, len(frame))
    except _UNREADABLE as cause:
        raise _to_decode_error(cause, len(frame)) from cause


def _to_decode_error(cause: Exception, size: int) -> MalformedError | TruncatedError:
    if isinstance(cause, UnicodeDecodeError):
        return MalformedError(f"a string is not UTF-8: {cause.reason}")
    return TruncatedError(f"message cut short in a frame of {size} bytes")


def _encode_to_frame(encoder: Encoder, body: Response, buffer: bytearray) -> list[Buffer]:
    out: list[Buffer] = []
    try:
        buffer = encoder(body, buffer, out)
    except _UNWRITABLE as cause:
        raise _to_encode_error(cause, body) from cause
    return _finish_frame(body, buffer, out)


def _to_encode_error(cause: Exception, body: Response) -> EncodeError:
    # A wrong type is a bug, perhaps a failed check of compiled code. A search of the logs for TypeError must find it.
    kind = "TypeError: " if isinstance(cause, TypeError) else ""
    return EncodeError(f"{type(body).__name__}: {kind}{cause}")


def _finish_frame(body: Response, buffer: bytearray, out: list[Buffer]) -> list[Buffer]:
    if not out:
        _put_length(buffer, 0, len(buffer) - 4)
        return [buffer]
    if buffer:
        out.append(buffer)
    size = 0
    for piece in out:
        size += len(piece)
    try:
        _put_length(out[0], 0, size - 4)  # type: ignore[arg-type]  # the first is always our bytearray
    except struct.error as cause:
        raise EncodeError(f"{type(body).__name__}: a frame of {size} bytes is too long") from cause
    return out


def _get_or_create_codecs(key: int, version: int) -> _Codecs:
    versions = _CODECS.get(key)
    if versions is None:
        raise UnknownApiError(f"no API has the key {key}")
    codecs = versions.get(version)
    if codecs is None:
        api = APIS[key]
        if not api.min_version <= version <= api.max_version:
            raise UnknownVersionError(
                f"{api.name} version {version} is not supported, only {api.min_version} to {api.max_version}"
            )
        codecs = versions[version] = _Codecs(api, version)
    return codecs


_CODECS: Final[dict[int, dict[int, _Codecs]]] = {key: {} for key in APIS}

_unpack_correlation_id: Final = struct.Struct(">i").unpack_from
# A packed header begins with room for the frame's length.
_pack_request_header: Final = struct.Struct(">4xhhih").pack
_pack_response_header: Final = struct.Struct(">4xi").pack
_pack_response_header_with_tags: Final = struct.Struct(">4xix").pack
_put_length: Final = struct.Struct(">i").pack_into
