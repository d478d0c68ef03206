"""Bad input to a live node: a typed error or a closed connection, bounded memory, and nobody else notices."""

from __future__ import annotations

import contextlib
import dataclasses
import re
import resource
import socket
import ssl
import struct
import time
import urllib.error
import urllib.request
import zlib
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import cramjam
import psutil
import pytest

from logeion.wire import apis
from logeion.wire.batch import pack_batch, read_header
from logeion.wire.errors import TransactionalIdAuthorizationFailedError
from logeion.wire.records import Record, build_batch
from tests.harness import wire_client
from tests.harness.broker import Broker, running_broker
from tests.harness.error_codes import Code
from tests.harness.polling import until
from tests.harness.raw_client import Connection
from tests.harness.tools import marked
from tests.soak.fuzz_live import Bystanders, fuzzed_broker, gateway_bytes, run, same_processes, settle_topic

pytestmark = pytest.mark.second_tier

KIB, MIB = 1 << 10, 1 << 20
DAY_MS = 24 * 3600 * 1000
NONE, CORRUPT, UNKNOWN_TOPIC, TOO_LARGE, INVALID_TOPIC, BAD_ACKS = 0, 2, 3, 10, 17, 21
INVALID_TIMESTAMP, UNSUPPORTED_FOR_FORMAT, INVALID_RECORD, OUT_OF_ORDER = 32, 43, 87, 45
TOPICS = {
    "plain": {},
    "compacted": {"cleanup_policy": "compact"},
    "forced": {"compression_type": "lz4"},
    "fresh": {"message_timestamp_before_max_ms": str(DAY_MS)},
    "stamped": {"message_timestamp_type": "LogAppendTime"},
}


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    with running_broker(tmp_path_factory.mktemp("bad")) as broker:
        for topic, config in TOPICS.items():
            settle_topic(broker.bootstrap, topic, 1, **config)
            until(lambda topic=topic: produced(broker, topic, good()) == NONE, 30, topic)
        yield broker


def there(broker: Broker) -> dict[str, Any] | None:
    """The actors, once each has a process."""
    found = broker.actors()
    return found if all(row["pid"] for row in found.values()) else None


@pytest.fixture
def undisturbed(broker: Broker) -> Iterator[None]:
    """The same processes serve before and after."""
    before = until(lambda: there(broker), 30, "all actors run")
    yield
    assert not same_processes(before, broker)
    assert produced(broker, "plain", good()) == NONE


def connect(broker: Broker, *, source: str = "127.0.0.1") -> socket.socket:
    host, _, port = broker.bootstrap.rpartition(":")
    return socket.create_connection((host, int(port)), 60, (source, 0))


def closed(sock: socket.socket, seconds: float = 30.0) -> bool:
    """Whether the peer closes the connection without a word."""
    sock.settimeout(seconds)
    try:
        return sock.recv(1) == b""
    except TimeoutError:
        return False
    except OSError:
        return True


def ask(broker: Broker, key: int, version: int, request: apis.Struct) -> Any:
    """The decoded response."""
    return wire_client.ask(broker.bootstrap, key, version, request, 60)


def produced(broker: Broker, topic: str, records: bytes, *, acks: int = -1) -> int:
    """The error code of the one partition."""
    data = apis.TopicProduceData(name=topic, partition_data=[apis.PartitionProduceData(index=0, records=records)])
    answer = ask(broker, 0, 9, apis.ProduceRequest(acks=acks, timeout_ms=50_000, topic_data=[data]))
    return int(answer.responses[0].partition_responses[0].error_code)


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def some(count: int = 3, at: int | None = None) -> list[Record]:
    at = now_ms() if at is None else at
    return [Record(i, at, b"k%d" % i, b"value") for i in range(count)]


def good() -> bytes:
    return build_batch(some())


def with_header(batch: bytes, **fields: int) -> bytes:
    """The batch with other header fields, and the CRC that belongs to them."""
    return pack_batch(dataclasses.replace(read_header(batch), **fields), batch[61:])


def with_body(body: bytes, count: int, codec: int) -> bytes:
    """A batch that claims ``count`` records in this compressed body."""
    template = with_header(good(), attributes=codec, count=count, last_offset_delta=count - 1)
    return pack_batch(read_header(template), body)


def memory_peak(pid: int) -> int:
    status = Path(f"/proc/{pid}/status").read_text()
    return int(re.search(r"VmHWM:\s+(\d+) kB", status)[1]) * KIB  # type: ignore[index]


# Frames ---------------------------------------------------------------------------------------------------------------


@pytest.mark.release
def test_damaged_frames_end_no_process_take_no_memory_and_disturb_no_client(tmp_path: Path) -> None:
    """The sender gives up on a late answer, so a busy machine needs more frames for as many answers."""
    outcomes = Counter[str]()
    for seed in range(2, 7):
        with fuzzed_broker(tmp_path / str(seed)) as broker:
            outcomes.update(run(broker, 6_000, seed=seed)["outcomes"])
        if min(outcomes["answered"], outcomes["closed"]) > 500:
            break
    assert outcomes["answered"] > 500 and outcomes["closed"] > 500, outcomes


@pytest.mark.parametrize(
    "raw",
    [
        pytest.param(struct.pack(">i", -1), id="negative length"),
        pytest.param(struct.pack(">i", 0), id="length 0"),
        pytest.param(struct.pack(">i", -(2**31)), id="lowest length"),
        pytest.param(struct.pack(">i", 104_857_601), id="longer than allowed"),
        pytest.param(struct.pack(">i", 2**31 - 1), id="longest length"),
        pytest.param(struct.pack(">ihhih", 10, 999, 0, 7, -1), id="unknown key"),
        pytest.param(struct.pack(">ihhih", 10, -1, 0, 7, -1), id="negative key"),
        pytest.param(struct.pack(">ihhih", 10, 3, 99, 7, -1), id="unknown version"),
        pytest.param(struct.pack(">ihhih", 10, 0, -1, 7, -1), id="negative version"),
        pytest.param(struct.pack(">ihhih", 10, 3, 1, 7, 2000), id="client id beyond the frame"),
        pytest.param(struct.pack(">ihhihi", 14, 3, 1, 7, -1, 2**31 - 1), id="two thousand million topics"),
        pytest.param(b"\x80\x04\x95" + bytes(50), id="pickle"),
    ],
)
@pytest.mark.usefixtures("undisturbed")
def test_a_frame_that_is_none_closes_the_connection(broker: Broker, raw: bytes) -> None:
    with connect(broker) as sock:
        sock.sendall(raw)
        assert closed(sock)


@pytest.mark.usefixtures("undisturbed")
def test_a_client_that_speaks_tls_or_http_is_told_so_at_once_and_named_in_the_log(broker: Broker) -> None:
    context = ssl.create_default_context()
    for _ in range(3):
        with connect(broker) as sock, pytest.raises(ssl.SSLZeroReturnError):
            context.wrap_socket(sock, server_hostname="localhost")
    log = broker.log.read_text()
    assert log.count("the client uses TLS") == 1 and "security.protocol to PLAINTEXT" in log
    with pytest.raises(urllib.error.HTTPError) as refused:
        urllib.request.urlopen(f"http://{broker.bootstrap}/", timeout=10)
    assert refused.value.code == 400 and b"Kafka's protocol" in refused.value.read()


@pytest.mark.usefixtures("undisturbed")
def test_a_client_that_is_too_old_is_named_in_the_log(broker: Broker) -> None:
    for _ in range(3):
        with connect(broker, source="127.0.0.9") as sock:
            sock.sendall(struct.pack(">ihhih", 10, 0, 2, 7, -1))
            assert closed(sock)
    [line] = re.findall(r"a client at 127\.0\.0\.9:.*", broker.log.read_text())
    assert "too old" in line and "Produce version 2 is not supported, only 3 to 13" in line


@pytest.mark.usefixtures("undisturbed")
def test_an_unknown_version_of_api_versions_is_answered_in_the_oldest_form(broker: Broker) -> None:
    with Connection(broker.bootstrap, timeout_s=60) as client:
        client.socket.sendall(struct.pack(">ihhih", 10, 18, 99, 7, -1))
        correlation, code = struct.unpack_from(">ih", client.frame())
        assert (correlation, code) == (7, Code.UNSUPPORTED_VERSION)


@pytest.mark.usefixtures("undisturbed")
def test_a_client_that_leaves_in_the_middle_of_a_frame_is_forgotten(broker: Broker) -> None:
    gateway = psutil.Process(next(row["pid"] for row in broker.actors().values() if row["kind"] == "gateway"))
    before = gateway.num_fds()
    for size in (0, 3, 4, 20, 70_000):
        for _ in range(20):
            with connect(broker) as sock:
                sock.sendall((struct.pack(">ihhih", 200_000, 0, 9, 7, -1) + bytes(size))[: size + 4 if size else 2])
    until(lambda: gateway.num_fds() <= before, 30, "descriptors of connections that are gone")


# Batches --------------------------------------------------------------------------------------------------------------


def damaged_batches() -> dict[str, tuple[bytes, int]]:
    frame = good()
    flipped = bytearray(frame)
    flipped[-1] ^= 1
    return {
        "no bytes": (b"", INVALID_RECORD),
        "cut in its header": (frame[:40], CORRUPT),
        "cut in its records": (frame[:-3], CORRUPT),
        "bad CRC": (bytes(flipped), CORRUPT),
        "garbage": (bytes(range(64, 200)), CORRUPT),
        "magic 0": (frame[:16] + b"\0" + frame[17:], UNSUPPORTED_FOR_FORMAT),
        "magic 1": (frame[:16] + b"\1" + frame[17:], UNSUPPORTED_FOR_FORMAT),
        "magic 3": (frame[:16] + b"\3" + frame[17:], CORRUPT),
        "negative length": (frame[:8] + struct.pack(">i", -1) + frame[12:], CORRUPT),
        "longest length": (frame[:8] + struct.pack(">i", 2**31 - 1) + frame[12:], TOO_LARGE),
        "two batches": (frame + frame, INVALID_RECORD),
        "base offset": (with_header(frame, base_offset=5), INVALID_RECORD),
        "no record": (with_header(frame, count=0, last_offset_delta=-1), INVALID_RECORD),
        "more records than offsets": (with_header(frame, count=4), INVALID_RECORD),
        "fewer records than offsets": (with_header(frame, count=2), INVALID_RECORD),
        "negative count": (with_header(frame, count=-1), CORRUPT),
        "lowest offset delta": (with_header(frame, last_offset_delta=-(2**31)), INVALID_RECORD),
        "control batch": (with_header(frame, attributes=0x20), INVALID_RECORD),
        # The request has no transactional id, which is checked first.
        "control batch of a transaction": (
            with_header(frame, attributes=0x30, producer_id=1),
            TransactionalIdAuthorizationFailedError.code,
        ),
        "delete horizon": (with_header(frame, attributes=0x40), INVALID_RECORD),
        "codec 5": (with_header(frame, attributes=5), INVALID_RECORD),
        "codec 7": (with_header(frame, attributes=7), INVALID_RECORD),
        "transaction without producer": (with_header(frame, attributes=0x10), INVALID_RECORD),
        "producer without sequence": (with_header(frame, producer_id=1, producer_epoch=0), INVALID_RECORD),
        "from the future": (build_batch(some(at=now_ms() + 2 * 3600 * 1000)), INVALID_TIMESTAMP),
        "from the end of time": (build_batch(some(at=2**63 - 1)), INVALID_TIMESTAMP),
        "too large": (build_batch([Record(0, now_ms(), b"k", bytes(MIB + 100))]), TOO_LARGE),
    }


@pytest.mark.usefixtures("undisturbed")
def test_a_damaged_batch_is_refused_with_the_error_that_says_why(broker: Broker) -> None:
    cases = damaged_batches()
    assert {name: produced(broker, "plain", batch) for name, (batch, _) in cases.items()} == {
        name: code for name, (_, code) in cases.items()
    }


@pytest.mark.usefixtures("undisturbed")
def test_what_only_some_topics_refuse(broker: Broker) -> None:
    stamped = build_batch(some(), append_time_ms=now_ms())
    keyless = build_batch([Record(0, now_ms(), None, b"v")])
    old = build_batch(some(at=now_ms() - 2 * DAY_MS))
    wrong = with_header(good(), count=7, last_offset_delta=6)
    cases = [
        ("fresh", old, INVALID_TIMESTAMP),
        ("plain", old, NONE),
        ("stamped", stamped, INVALID_TIMESTAMP),
        ("stamped", build_batch(some(at=2**62)), NONE),
        ("compacted", keyless, INVALID_RECORD),
        ("plain", keyless, NONE),
        ("compacted", wrong, INVALID_RECORD),
        ("compacted", with_body(b"no gzip", 3, 1), INVALID_RECORD),
        ("forced", with_body(b"no zstd", 3, 4), INVALID_RECORD),
    ]
    assert [produced(broker, topic, batch) for topic, batch, _ in cases] == [code for _, _, code in cases]


@pytest.mark.usefixtures("undisturbed")
def test_acks_and_topics_that_there_are_not(broker: Broker) -> None:
    assert produced(broker, "plain", good(), acks=2) == BAD_ACKS
    assert produced(broker, "plain", good(), acks=-2) == BAD_ACKS
    assert produced(broker, "absent", good()) == UNKNOWN_TOPIC


def test_a_batch_that_nobody_can_read_does_not_end_the_partition_that_stored_it(broker: Broker) -> None:
    settle_topic(broker.bootstrap, "opaque", 1)
    until(lambda: produced(broker, "opaque", good()) == NONE, 30, "opaque")
    before = broker.actors()
    late = now_ms() + 60_000
    for count, body in ((3, b"no gzip at all"), (9_000_000, zipped(b"\x0c\0\0\0\1\1\0" * 9_000_000, 1))):
        batch = with_header(with_body(body, count, 1), base_timestamp=late, max_timestamp=late)
        assert produced(broker, "opaque", batch) == NONE
        late += 1
    asked = apis.ListOffsetsPartition(partition_index=0, timestamp=late - 1)
    answer = ask(
        broker,
        2,
        6,
        apis.ListOffsetsRequest(replica_id=-1, topics=[apis.ListOffsetsTopic(name="opaque", partitions=[asked])]),
    )
    found = answer.topics[0].partitions[0]
    assert found.error_code == NONE and found.timestamp == late - 1
    assert produced(broker, "opaque", good()) == NONE
    assert not same_processes(before, broker)


# Bombs ----------------------------------------------------------------------------------------------------------------


def zipped(data: bytes, codec: int) -> bytes:
    match codec:
        case 1:
            return zlib.compress(data, 9, 31)
        case 3:
            return bytes(cramjam.lz4.compress(data))
        case _:
            return bytes(cramjam.zstd.compress(data))


def bombs() -> dict[str, bytes]:
    """Each within max.message.bytes, and far beyond what may be decompressed, or read, of one batch."""
    zeros = bytes(200 * MIB)
    claimed = b"\x82SNAPPY\0" + struct.pack(">iii", 1, 1, 10) + b"\xff\xff\xff\xff\x07" + bytes(5)
    endless = zipped(bytes(8 * MIB), 4)
    tiny = b"\x0c\0\0\0\1\1\0" * 9_000_000
    return {
        "gzip": with_body(zipped(zeros, 1), 1, 1),
        "lz4": with_body(zipped(zeros, 3), 1, 3),
        "zstd": with_body(zipped(zeros, 4), 1, 4),
        "snappy that claims 2 GB": with_body(claimed, 1, 2),
        "many zstd frames": with_body(endless * 100, 1, 4),
        "nine million records": with_body(zipped(tiny, 1), 9_000_000, 1),
        "two thousand million records": with_body(zipped(b"x", 1), 2**31 - 1, 1),
    }


@pytest.mark.parametrize("topic", marked(pytest.mark.release, ["compacted", "forced", "fresh"], but=["compacted"]))
@pytest.mark.usefixtures("undisturbed")
def test_a_decompression_bomb_is_refused_and_takes_bounded_memory(broker: Broker, topic: str) -> None:
    pid = broker.actors()[f"partition/{topic}-0"]["pid"]
    Path(f"/proc/{pid}/clear_refs").write_text("5")
    begin = memory_peak(pid)
    codes = {name: produced(broker, topic, bomb) for name, bomb in bombs().items()}
    if topic == "forced":
        # Batches are recompressed, not read, and 63 MB are allowed; those in the right codec stay as they came.
        kept = ("nine million records", "two thousand million records", "lz4")
        assert {codes.pop(name) for name in kept} == {NONE}
    assert set(codes.values()) == {INVALID_RECORD}, codes
    assert memory_peak(pid) - begin < 256 * MIB
    assert produced(broker, topic, good()) == NONE


@pytest.mark.release
@pytest.mark.usefixtures("undisturbed")
def test_a_bomb_for_a_topic_that_stores_batches_as_they_come_is_not_opened(broker: Broker) -> None:
    pid = broker.actors()["partition/stamped-0"]["pid"]
    Path(f"/proc/{pid}/clear_refs").write_text("5")
    begin = memory_peak(pid)
    assert produced(broker, "stamped", bombs()["gzip"]) == NONE
    assert memory_peak(pid) - begin < 8 * MIB


# Names ----------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "name", ["", ".", "..", "a/b", "../../etc", "a b", "λόγος", "x" * 250, "a\0b", "a\nb", "%s", "-\x1b[31m"]
)
@pytest.mark.usefixtures("undisturbed")
def test_a_bad_topic_name_is_refused_everywhere(broker: Broker, name: str) -> None:
    topic = apis.CreatableTopic(name=name, num_partitions=1, replication_factor=1)
    made = ask(broker, 19, 5, apis.CreateTopicsRequest(topics=[topic], timeout_ms=50_000))
    assert made.topics[0].error_code == INVALID_TOPIC
    asked = apis.MetadataRequest(topics=[apis.MetadataRequestTopic(name=name)], allow_auto_topic_creation=True)
    assert ask(broker, 3, 9, asked).topics[0].error_code == INVALID_TOPIC
    assert produced(broker, name, good()) in (UNKNOWN_TOPIC, INVALID_TOPIC)


@pytest.mark.usefixtures("undisturbed")
def test_an_internal_topic_takes_nothing_from_clients(broker: Broker) -> None:
    request = apis.FindCoordinatorRequest(key="any group", key_type=0)
    until(lambda: ask(broker, 10, 3, request).error_code == NONE, 30, "the first coordinator")
    until(lambda: produced(broker, "__consumer_offsets", good()) != UNKNOWN_TOPIC, 30, "the offsets topic")
    assert produced(broker, "__consumer_offsets", good()) == INVALID_TOPIC


# Connections ----------------------------------------------------------------------------------------------------------

MANY = 500


@pytest.mark.usefixtures("undisturbed")
def test_a_connection_without_a_whole_frame_pins_a_few_kib(broker: Broker) -> None:
    claim = struct.pack(">ihhih", 100_000_000, 0, 9, 7, -1) + bytes(64 * KIB)
    gateway = psutil.Process(next(row["pid"] for row in broker.actors().values() if row["kind"] == "gateway"))
    descriptors, before = gateway.num_fds(), 0
    for allowed in (8, 12):
        with contextlib.ExitStack() as stack:
            socks = [stack.enter_context(connect(broker)) for _ in range(MANY)]
            # Whoever comes later is served later: all are accepted.
            assert produced(broker, "plain", good()) == NONE
            # What the first round held is used again by the second.
            before = before or gateway_bytes(broker)
            for sock in socks:
                sock.setblocking(False)
                with contextlib.suppress(BlockingIOError):
                    sock.send(claim)
            assert produced(broker, "plain", good()) == NONE
            time.sleep(0.5)
            grown = gateway_bytes(broker) - before
            print(f"{MANY} unfinished first frames pin {grown / MANY / KIB:.2f} KiB each")
            # Four at a time may come in whole. The second time the heap has gaps, and they count too.
            assert MANY * 3 * KIB < grown - 4 * 64 * KIB < MANY * allowed * KIB
        # Lanes to partitions that have just been made may have come meanwhile.
        until(lambda: gateway.num_fds() < descriptors + MANY // 10, 30, "connections that are gone")


@pytest.mark.usefixtures("undisturbed")
def test_a_client_that_takes_no_responses_is_not_read_from_any_more(broker: Broker) -> None:
    before = gateway_bytes(broker)
    request = struct.pack(">ihhih", 10, 18, 0, 7, -1) * 1000
    with connect(broker) as sock:
        sock.settimeout(1.0)
        sent = 0
        with contextlib.suppress(TimeoutError):
            while sent < 100 * MIB:
                sent += sock.send(request)
        assert sent < 100 * MIB, "everything was taken"
        assert produced(broker, "plain", good()) == NONE
        assert gateway_bytes(broker) - before < 48 * MIB


def limited(folder: Path, limits: str) -> contextlib.AbstractContextManager[Broker]:
    settings = folder / "logeion.toml"
    settings.write_text(f"[limits]\n{limits}\n")
    return running_broker(folder, "--config", str(settings))


@pytest.fixture(scope="module")
def strict(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    with limited(tmp_path_factory.mktemp("strict"), "idle_ms = 1000") as broker:
        yield broker


def served(sock: socket.socket) -> bool:
    sock.settimeout(30)
    try:
        sock.sendall(struct.pack(">ihhih", 10, 18, 0, 7, -1))
        return len(sock.recv(8)) == 8
    except OSError:
        return False


def test_one_address_cannot_take_all_connections(tmp_path: Path) -> None:
    with limited(tmp_path, "connections = 30\nconnections_per_address = 20") as broker, contextlib.ExitStack() as stack:
        mine = [stack.enter_context(connect(broker)) for _ in range(25)]
        assert sum(served(sock) for sock in mine) == 20
        others = [stack.enter_context(connect(broker, source="127.0.0.2")) for _ in range(15)]
        assert sum(served(sock) for sock in others) == 10


@pytest.mark.skipif(not hasattr(resource, "prlimit"), reason="needs prlimit")
def test_idle_connections_leave_files_for_connected_clients(tmp_path: Path) -> None:
    settings = tmp_path / "logeion.toml"
    settings.write_text("[node]\ngateways = 1\n")
    with (
        running_broker(tmp_path, "--config", str(settings)) as broker,
        wire_client.WireClient(broker.bootstrap) as client,
    ):
        client.create("orders", 10)
        resource.prlimit(broker.pid_of("gateway"), resource.RLIMIT_NOFILE, (256, 256))
        with contextlib.ExitStack() as stack:
            accepted = sum(served(stack.enter_context(connect(broker))) for _ in range(260))
            assert 90 <= accepted < 96
            assert [client.produce("orders", partition) for partition in range(10)] == [0] * 10
        until(broker.serves, 30, "room for a new connection")
    assert broker.log.read_text().count("limit of 256 open files") == 1


@pytest.mark.parametrize("drip", [b"", b"\0"], ids=["silent", "a byte now and then"])
@pytest.mark.parametrize("begin", [b"", struct.pack(">ih", 10_000, 0)], ids=["no byte", "part of a frame"])
def test_a_connection_that_sends_no_whole_frame_is_closed_in_time(strict: Broker, begin: bytes, drip: bytes) -> None:
    with connect(strict) as sock:
        sock.sendall(begin)
        deadline = time.monotonic() + 20
        while not closed(sock, 0.1):
            assert time.monotonic() < deadline
            with contextlib.suppress(OSError):
                sock.sendall(drip)


def test_a_connection_that_asks_for_something_now_and_then_stays(tmp_path: Path) -> None:
    with limited(tmp_path, "idle_ms = 4000") as broker, connect(broker) as sock:
        for _ in range(22):
            assert served(sock)
            time.sleep(0.4)
            sock.setblocking(False)
            with contextlib.suppress(BlockingIOError):
                sock.recv(65536)


def test_every_advertised_api_was_considered_in_the_fuzz() -> None:
    from ..wire.fuzz import seeds

    assert {kind[0] for kind, _ in seeds() if kind[2] == "request"} >= {key for key, api in apis.APIS.items()}


def test_bystanders_notice_a_lost_record() -> None:
    """The judge of the fuzz is judged: it does object."""
    watcher = Bystanders("127.0.0.1:1")
    watcher.sent, watcher.received = 3, [0, 2]
    with pytest.raises(AssertionError):
        watcher.check()
