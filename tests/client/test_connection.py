"""A connection against a peer that misbehaves on purpose."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import gc
import socket
import struct
from collections.abc import Awaitable, Callable
from unittest.mock import Mock

import pytest

from logeion.client import clock
from logeion.client.errors import ClosedError, ConnectError, ConnectionLostError, DeadlineError
from logeion.client.net.addresses import Address
from logeion.client.net.cluster import Cluster
from logeion.client.net.connection import API_VERSIONS, JOINED_MAX, THROTTLE_MAX_S, Connection, throttle_delay_s
from logeion.wire import apis
from logeion.wire.apis import ApiVersion, ApiVersionsResponse, MetadataRequest, MetadataRequestTopic, MetadataResponse
from logeion.wire.codec import encode_api_versions_error, encode_request, encode_response, parse_header
from tests.harness import waiting_clock

PRODUCE, METADATA = 0, 3
Answer = Callable[[bytes], bytes | Awaitable[bytes] | None]


def version_answer(frame: bytes) -> bytes:
    body = ApiVersionsResponse(
        api_keys=[ApiVersion(api_key=key, min_version=0, max_version=3) for key in (METADATA, API_VERSIONS)]
    )
    return b"".join(encode_response(parse_header(frame), body))  # type: ignore[arg-type]


def metadata_answer(frame: bytes) -> bytes:
    return b"".join(encode_response(parse_header(frame), MetadataResponse(cluster_id="c")))  # type: ignore[arg-type]


def with_peer(answers: list[Answer], work: Callable[[Address], Awaitable[None]]) -> None:
    """Runs ``work`` against a listener that answers each frame by the next function; None closes the connection."""

    async def main() -> None:
        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            try:
                for answer in answers:
                    (size,) = struct.unpack(">i", await reader.readexactly(4))
                    data = answer(await reader.readexactly(size))
                    if isinstance(data, Awaitable):
                        data = await data
                    if data is None:
                        break
                    writer.write(data)
                else:
                    await reader.read()
            except asyncio.IncompleteReadError, ConnectionError:
                pass
            finally:
                writer.close()

        server = await asyncio.start_server(serve, "127.0.0.1", 0)
        try:
            await work(Address(*server.sockets[0].getsockname()[:2]))
        finally:
            server.close()

    waiting_clock.run(asyncio.wait_for(main(), 20))


async def opened(address: Address) -> Connection:
    return await Connection.open(address, client_id="t", timeout_s=2.0, learned_from="bootstrap")


@pytest.mark.parametrize("answered", [[], [version_answer]], ids=["connecting", "metadata"])
def test_a_call_that_waits_while_its_client_is_closed_raises_closed_error(answered):
    asked = asyncio.Event()

    def silence(frame):
        asked.set()
        return b""

    async def work(address):
        cluster = Cluster(str(address))
        starting = asyncio.create_task(cluster.start())
        await asked.wait()
        await cluster.close()
        await asyncio.wait([starting])
        assert not starting.cancelled() and isinstance(starting.exception(), ClosedError)

    with_peer([*answered, silence], work)


@pytest.mark.parametrize(("alone", "listens_on"), [(False, False), (False, True), (True, False)])
def test_a_broker_that_dies_before_its_first_metadata_fails_the_start_only_if_no_other_is_named(alone, listens_on):
    async def work(living):
        async def die_after_the_versions(reader, writer):
            async def frame():
                return await reader.readexactly(int.from_bytes(await reader.readexactly(4)))

            writer.write(version_answer(await frame()))
            await frame()
            if not listens_on:
                dying.close()
            writer.close()
            closed.append(writer)

        closed = []
        dying = await asyncio.start_server(die_after_the_versions, "127.0.0.1", 0)
        cluster = Cluster(f"127.0.0.1:{dying.sockets[0].getsockname()[1]}" + ("" if alone else f",{living}"))
        try:
            if alone:
                with pytest.raises(ConnectionLostError, match="closed the connection"):
                    await cluster.start()
            else:
                await cluster.start()
                assert cluster.metadata.cluster_id == "c"
            assert len(closed) == 1
        finally:
            dying.close()
            await cluster.close()

    with_peer([version_answer, metadata_answer], work)


@pytest.mark.second_tier
@pytest.mark.parametrize("other_does", ["nothing", "close", "close thrice"])
def test_a_start_ends_when_one_broker_is_silent_and_the_other_fails(other_does):
    asked = []

    def other_answer(frame):
        asked.append(frame)
        if other_does == "close thrice" and len(asked) > 3:
            return metadata_answer(frame)
        return b"" if other_does == "nothing" else None

    async def work(silent):
        async def serve(reader, writer):
            with contextlib.closing(writer), contextlib.suppress(asyncio.IncompleteReadError, ConnectionError):
                for answer in (version_answer, other_answer):
                    if (data := answer(await reader.readexactly(int.from_bytes(await reader.readexactly(4))))) is None:
                        return
                    writer.write(data)
                await reader.read()

        other = await asyncio.start_server(serve, "127.0.0.1", 0)
        cluster = Cluster(f"{silent},127.0.0.1:{other.sockets[0].getsockname()[1]}", request_timeout_s=4.0)
        try:
            if other_does == "close thrice":
                await cluster.start()
                assert len(asked) == 4
            else:
                with pytest.raises((DeadlineError, ConnectionLostError)):
                    await cluster.start()
                assert len(asked) < 100
        finally:
            await cluster.close()
            other.close()

    with_peer([version_answer, lambda frame: b""], work)


@pytest.mark.second_tier
def test_a_broker_with_a_slow_handshake_is_heard_after_a_silent_one_has_timed_out():
    async def work(silent):
        async def serve(reader, writer):
            with contextlib.closing(writer):
                for answer, delay_s in ((version_answer, 2.5), (metadata_answer, 0)):
                    frame = await reader.readexactly(int.from_bytes(await reader.readexactly(4)))
                    await asyncio.sleep(delay_s)
                    writer.write(answer(frame))
                await reader.read()

        slow = await asyncio.start_server(serve, "127.0.0.1", 0)
        cluster = Cluster(f"{silent},127.0.0.1:{slow.sockets[0].getsockname()[1]}", request_timeout_s=2.0)
        try:
            await cluster.start()
            assert cluster.metadata.cluster_id == "c"
        finally:
            await cluster.close()
            slow.close()

    with_peer([version_answer, lambda frame: b""], work)


def test_closing_a_client_that_dials_two_addresses_logs_nothing(caplog):
    async def work(*silent):
        cluster = Cluster(",".join(f"127.0.0.1:{sock.getsockname()[1]}" for sock in silent))
        dialing = asyncio.create_task(cluster.any_connection())
        while len(cluster._opening) < 2:
            await clock.sleep(0.01)
        await cluster.close()
        with pytest.raises(ClosedError):
            await dialing

    with socket.create_server(("127.0.0.1", 0)) as first, socket.create_server(("127.0.0.1", 0)) as second:
        asyncio.run(asyncio.wait_for(work(first, second), 20))
    gc.collect()
    assert "the client was closed" not in caplog.text


def test_versions_are_the_newest_that_both_speak() -> None:
    async def work(address: Address) -> None:
        connection = await opened(address)
        assert connection.versions[METADATA] == 3
        answer = await connection.request(METADATA, MetadataRequest(), timeout_s=2.0)
        assert isinstance(answer, MetadataResponse) and answer.cluster_id == "c"
        connection.close()
        with pytest.raises(ConnectionLostError, match="is closed"):
            connection.send_without_response(METADATA, MetadataRequest())

    with_peer([version_answer, metadata_answer], work)


def test_the_system_soon_asks_a_silent_host_whether_it_still_knows_the_connection() -> None:
    """`make chaos` has the hosts that lose their power during a JoinGroup."""

    async def work(address: Address) -> None:
        connection = await opened(address)
        sock = connection._socket.get_extra_info("socket")
        assert sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
        assert sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE) == 3
        connection.close()

    with_peer([version_answer], work)


def test_a_broker_that_refuses_our_version_of_apiversions_is_asked_in_its_own() -> None:
    def refuse(frame: bytes) -> bytes:
        return b"".join(encode_api_versions_error(parse_header(frame).correlation_id))  # type: ignore[arg-type]

    async def work(address: Address) -> None:
        connection = await opened(address)
        assert METADATA in connection.versions
        connection.close()

    with_peer([refuse, version_answer], work)


def throttling(ms: int) -> Callable[[bytes], bytes]:
    def answer(frame: bytes) -> bytes:
        body = MetadataResponse(cluster_id="c", throttle_time_ms=ms)
        return b"".join(encode_response(parse_header(frame), body))  # type: ignore[arg-type]

    return answer


def versions_with_throttling_metadata(frame: bytes) -> bytes:
    body = ApiVersionsResponse(
        api_keys=[
            ApiVersion(api_key=METADATA, min_version=0, max_version=12),
            ApiVersion(api_key=API_VERSIONS, min_version=0, max_version=3),
        ]
    )
    return b"".join(encode_response(parse_header(frame), body))  # type: ignore[arg-type]


def throttled_s(connection: Connection) -> float:
    """Seconds until the connection sends again; 0 if it is not throttled."""
    return 0.0 if connection._release_timer is None else connection._throttled_until - clock.now()


def test_nothing_is_sent_until_a_throttle_is_over_and_deadlines_begin_then() -> None:
    asked: list[float] = []

    def seen(frame: bytes) -> bytes:
        asked.append(asyncio.get_running_loop().time())
        return metadata_answer(frame)

    async def work(address: Address) -> None:
        connection = await opened(address)
        await connection.request(METADATA, MetadataRequest(), timeout_s=2.0)
        told = asyncio.get_running_loop().time()
        assert 0 < throttled_s(connection) <= 0.6
        # Shorter than the throttle, and two of them: they leave in their order.
        answers = [connection.send(METADATA, MetadataRequest(), timeout_s=0.3) for _ in range(2)]
        assert connection.oldest_request_age_s == 0.0
        await asyncio.gather(*answers)
        assert len(asked) == 2 and min(asked) >= told + 0.5
        assert throttled_s(connection) == 0.0
        connection.close()

    with_peer([versions_with_throttling_metadata, throttling(600), seen, seen], work)


def test_a_longer_throttle_postpones_what_is_held_and_closing_fails_it() -> None:
    held_now = asyncio.Event()

    async def later(frame: bytes) -> bytes:
        await held_now.wait()
        return throttling(30_000)(frame)

    async def work(address: Address) -> None:
        connection = await opened(address)
        first, second = (connection.send(METADATA, MetadataRequest(), timeout_s=5.0) for _ in range(2))
        await first
        held = connection.send(METADATA, MetadataRequest(), timeout_s=0.5)
        before = throttled_s(connection)
        held_now.set()
        await second
        assert throttled_s(connection) > before + 10
        connection.close()
        with pytest.raises(ConnectionLostError):
            await held
        assert throttled_s(connection) == 0.0

    with_peer([versions_with_throttling_metadata, throttling(10_000), later], work)


@pytest.mark.parametrize("end", [False, True])
def test_who_sends_without_answers_is_told_when_the_socket_takes_more(end: bool) -> None:
    reads = asyncio.Event()

    async def stalled(frame: bytes) -> bytes:
        await reads.wait()
        return b""

    async def work(address: Address) -> None:
        connection = await opened(address)
        assert connection.writable
        await connection.wait_until_drained()
        large = MetadataRequest(topics=[MetadataRequestTopic(name="t" * 1000) for _ in range(1000)])
        sent = 0
        while connection.writable:  # the peer reads the first, and the system keeps some more
            connection.send_without_response(METADATA, large)
            sent += 1
            assert sent < 100, "more was sent than a socket can buffer"
            await asyncio.sleep(0.05)
        told: list[int] = []
        tell = functools.partial(told.append, 1)
        connection.call_when_writable(tell)
        connection.call_when_writable(tell)
        draining = asyncio.create_task(connection.wait_until_drained())
        await asyncio.sleep(0.05)  # nothing may happen
        assert not told and not draining.done()
        if end:
            connection.close()
        else:
            reads.set()
        await asyncio.wait_for(draining, 10)
        assert told == [1] and connection.closed == end
        connection.call_when_writable(tell)
        await asyncio.sleep(0)
        assert told == [1, 1]
        connection.close()
        reads.set()

    with_peer([version_answer, stalled], work)


def test_a_connection_is_drained_only_when_the_transport_below_tls_is_empty() -> None:
    connection = Mock(closed=False, writable=True)
    sizes = connection._socket.get_write_buffer_size = Mock(side_effect=[9, 0])
    waiting_clock.run(Connection.wait_until_drained(connection))
    assert sizes.call_count == 2


def test_only_versions_since_kip_219_leave_the_waiting_to_the_client() -> None:
    def said(version: int, ms: int) -> float:
        return throttle_delay_s(METADATA, version, MetadataResponse(throttle_time_ms=ms))

    assert [said(5, 100), said(6, 100), said(12, 0), said(12, -1)] == [0.0, 0.1, 0.0, 0.0]
    assert said(12, 2**31 - 1) == THROTTLE_MAX_S


def test_a_connection_cut_before_the_answer_fails_all_that_wait() -> None:
    async def work(address: Address) -> None:
        connection = await opened(address)
        answers = [connection.send(METADATA, MetadataRequest(), timeout_s=5.0) for _ in range(3)]
        for answer in answers:
            with pytest.raises(ConnectionLostError, match=r"closed the connection|was lost"):
                await answer
        assert connection.closed

    with_peer([version_answer, lambda _: None], work)


def test_an_answer_cut_in_the_middle_is_a_lost_connection() -> None:
    def cut(frame: bytes) -> bytes | None:
        return metadata_answer(frame)[:-3]

    async def work(address: Address) -> None:
        connection = await opened(address)
        first = connection.send(METADATA, MetadataRequest(), timeout_s=5.0)
        second = connection.send(METADATA, MetadataRequest(), timeout_s=5.0)
        for answer in (first, second):
            with pytest.raises(ConnectionLostError):
                await answer

    with_peer([version_answer, cut, lambda _: None], work)


@pytest.mark.second_tier
@pytest.mark.parametrize(("timeouts_s", "expired_s"), [((9, 2), 2), ((2, 9), 2), ((2,), 2)])
def test_each_request_keeps_its_own_deadline_though_all_share_a_timer(timeouts_s, expired_s) -> None:
    async def work(address: Address) -> None:
        connection = await opened(address)
        await connection.request(METADATA, MetadataRequest(), timeout_s=1)
        began = clock.now()
        answers = [connection.send(METADATA, MetadataRequest(), timeout_s=timeout_s) for timeout_s in timeouts_s]
        with pytest.raises(DeadlineError, match=f"within {expired_s} s"):
            await answers[0]
        assert expired_s <= clock.now() - began < expired_s + 5

    with_peer([version_answer, metadata_answer], work)


def test_no_answer_in_time_is_a_deadline_and_ends_the_connection() -> None:
    async def work(address: Address) -> None:
        connection = await opened(address)
        with pytest.raises(DeadlineError, match=r"did not answer Metadata within 0\.05 s"):
            await connection.request(METADATA, MetadataRequest(), timeout_s=0.05)
        assert connection.closed

    with_peer([version_answer, lambda _: b""], work)


@pytest.mark.parametrize(
    "garbage", [b"HTTP/1.1 400 Bad Request\r\n\r\n", b"\xff\xff\xff\xff", b"\x00\x00\x00\x05abcde"]
)
def test_a_peer_that_is_no_broker_is_named_as_such(garbage: bytes) -> None:
    async def work(address: Address) -> None:
        with pytest.raises(ConnectError) as caught:
            await opened(address)
        assert str(address) in str(caught.value) and caught.value.hint

    with_peer([lambda _: garbage, lambda _: None], work)


def test_a_refused_connection_answers_the_four_questions() -> None:
    async def main() -> None:
        server = await asyncio.start_server(lambda r, w: None, "127.0.0.1", 0)
        port = server.sockets[0].getsockname()[1]
        server.close()
        await server.wait_closed()
        for learned_from, advice in (("bootstrap", "logeion up"), ("metadata", "--advertise")):
            with pytest.raises(ConnectError) as caught:
                await Connection.open(
                    Address("127.0.0.1", port), client_id="t", timeout_s=2.0, learned_from=learned_from
                )
            for part in (f"127.0.0.1:{port}", learned_from, "refused"):
                assert part in str(caught.value)
            assert advice in caught.value.hint

    waiting_clock.run(main())


def test_a_name_that_no_host_can_have_is_said_so() -> None:
    async def main() -> None:
        with pytest.raises(ConnectError, match=r"known from metadata.*this is not a valid host name"):
            await Connection.open(Address("a..b", 1), client_id="test", timeout_s=5, learned_from="metadata")

    waiting_clock.run(main())


def large_and_small_batches() -> apis.ProduceRequest:
    sizes = [JOINED_MAX + 1, 10, JOINED_MAX, 8 * JOINED_MAX] * 4
    data = [apis.PartitionProduceData(index=index, records=bytes([index]) * size) for index, size in enumerate(sizes)]
    return apis.ProduceRequest(topic_data=[apis.TopicProduceData(name="t", partition_data=data)])


def test_a_request_in_several_writes_arrives_whole() -> None:
    request, frames = large_and_small_batches(), list[bytes]()

    async def work(address: Address) -> None:
        connection = await opened(address)
        connection.versions[PRODUCE] = 3
        with pytest.raises(ConnectionLostError):
            await connection.request(PRODUCE, request, timeout_s=15.0)

    with_peer([version_answer, frames.append], work)
    whole = encode_request(PRODUCE, 3, parse_header(frames[0]).correlation_id, "t", request)
    assert frames == [b"".join(whole)[4:]]


def test_a_request_ends_at_its_first_failed_write(caplog: pytest.LogCaptureFixture) -> None:
    async def work(address: Address) -> None:
        connection = await opened(address)
        connection.versions[PRODUCE] = 3
        connection._socket.get_extra_info("socket").shutdown(socket.SHUT_WR)
        with pytest.raises(ConnectionLostError):
            await connection.send(PRODUCE, large_and_small_batches(), timeout_s=15.0)

    with_peer([version_answer], work)
    assert "socket.send()" not in caplog.text
