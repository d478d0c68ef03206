"""Addresses, partitioners, record bytes, positions, metadata and the retry rule."""

from __future__ import annotations

import asyncio
import re
import subprocess
import sys
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from kafka.partitioner.default import murmur2 as kafka_murmur2

from logeion import errors
from logeion.client import clock
from logeion.client.answers import Piece
from logeion.client.errors import ConnectError, ConnectionLostError
from logeion.client.net.addresses import Address, parse_bootstrap
from logeion.client.net.metadata import Metadata
from logeion.client.net.retries import backoff_s, retry_advice
from logeion.client.partitioner import by_murmur2, murmur2
from logeion.client.positions import Position, TopicPartition
from logeion.client.producer.record_bytes import Encoded, validate_headers
from logeion.client.settings import ProducerSettings, to_cluster_arguments, validate_settings
from logeion.wire import apis
from logeion.wire.batch import check_produced
from logeion.wire.records import Record, build_batch, read_records

REFUSED = {
    "": "write host:port",
    ",": "write host:port",
    ":9092": "the host is missing",
    "9092": "write localhost:9092",
    "9092:9092": "9092 is a port without a host",
    "localhost 9092": "write localhost:9092",
    "a:b": "from 1 to 65535",
    "a:0": "from 1 to 65535",
    "a:70000": "from 1 to 65535",
    "a:\u0663": "from 1 to 65535",  # a digit elsewhere
    "a:" + "9" * 5000: "from 1 to 65535",
    "[::1": "write [IPv6 address]:port",
    "[::1]9092": "write [IPv6 address]:port",
    "::1:9092": "write [::1]:9092 or [::1:9092]:9092",
    "1:2:3:4:5:6:7:8:9092": "write [1:2:3:4:5:6:7:8]:9092",
    "a:1;b:2": "write host:port",
    "http://a:1": "without http://",
    "SASL_SSL://a:1": "set it to SASL_SSL",
    "a:1/path": "from 1 to 65535",
    "'a:1'": "not a valid host name",
    "\ufeffa:1": "not a valid host name",
    "a..b:1": "not a valid host name",
    "a" * 64: "not a valid host name",
    "-b": "not a valid host name",
    "256.0.0.1": "neither a name nor an IPv4 address",
}


@pytest.mark.parametrize("text", REFUSED)
def test_a_bootstrap_address_that_makes_no_sense_is_refused_with_the_right_form(text: str) -> None:
    with pytest.raises(errors.ConfigError, match=re.escape(REFUSED[text])) as refused:
        parse_bootstrap(text)
    assert len(str(refused.value)) < 500


def test_bootstrap_addresses_are_names_or_numbers_with_or_without_port() -> None:
    assert parse_bootstrap("a,b:1,[::1]:2,::1,127.0.0.1") == [
        Address("a", 9092),
        Address("b", 1),
        Address("::1", 2),
        Address("::1", 9092),
        Address("127.0.0.1", 9092),
    ]
    assert parse_bootstrap(" a:1 ,, b_2.c.:2,\nPLAINTEXT://münchen:3\n") == [
        Address("a", 1),
        Address("b_2.c.", 2),
        Address("münchen", 3),
    ]
    assert parse_bootstrap("fe80::1%eth0, kafka://[fe80::1%eth0]:1/") == [
        Address("fe80::1%eth0", 9092),
        Address("fe80::1%eth0", 1),
    ]


@given(st.text(max_size=40) | st.text("[]:.,/0123456789a", max_size=20))
def test_any_text_is_addresses_or_refused(text: str) -> None:
    try:
        found = parse_bootstrap(text)
    except errors.ConfigError:
        return
    assert parse_bootstrap(",".join(map(str, found))) == found


@pytest.mark.parametrize("given", [9092, None, [9092], b"a:1", ("a", 9092), [("a", 9092)]])
def test_bootstrap_servers_of_another_type_are_refused(given: Any) -> None:
    with pytest.raises(errors.ConfigError, match=r"write 'host:port'"):
        to_cluster_arguments({"bootstrap_servers": given})


@pytest.mark.parametrize("value", ["5", None, float("nan"), True, [5]])
def test_a_setting_that_is_no_number_is_refused_by_its_name(value: Any) -> None:
    with pytest.raises(errors.ConfigError, match=r"^linger_ms=.*: must be a number"):
        validate_settings(ProducerSettings, {"linger_ms": value})


@given(st.binary(max_size=40))
def test_murmur2_is_that_of_other_clients(key: bytes) -> None:
    assert murmur2(key) == kafka_murmur2(key) & 0xFFFFFFFF


def test_murmur2_places_a_known_key() -> None:
    assert murmur2(b"user-1234567890ab") == 752553288
    assert by_murmur2(b"user-1234567890ab", 12) == 752553288 % 12


names = st.text(max_size=5) | st.binary(max_size=5).map(lambda name: name.decode("utf-8", "surrogateescape"))
headers = st.lists(st.tuples(names, st.none() | st.binary(max_size=5)), max_size=2)
entries = st.tuples(
    st.integers(0, 2) | st.integers(0, 2**45),
    st.none() | st.binary(max_size=200),
    st.none() | st.binary(max_size=9000),
    headers,
)


@settings(deadline=None)
@given(st.lists(entries, min_size=1, max_size=20), st.integers(0, 4))
def test_batches_hold_the_records_that_went_in(
    given_entries: list[tuple[int, bytes | None, bytes | None, list[tuple[str, bytes | None]]]], codec: int
) -> None:
    assert all(validate_headers(entry[3]) == entry[3] for entry in given_entries)
    encoded = Encoded(given_entries, codec)
    first, data = encoded.batch(5, 0, 0), encoded.batch(5, 1, 9)
    assert encoded.batch(5, 0, 0) == first and encoded.size == len(data)
    header = check_produced(data, 1 << 30)
    assert (header.producer_id, header.producer_epoch, header.base_sequence) == (5, 1, 9)
    assert header.max_timestamp == max(entry[0] for entry in given_entries)
    read = [(r.timestamp, r.key, r.value, r.headers) for r in read_records(data, max_bytes=1 << 30)]
    assert read == given_entries


def batches(*spans: tuple[int, int]) -> memoryview:
    """Batches of records from the first offset to the last, their value the offset."""
    return memoryview(
        b"".join(
            build_batch([Record(offset, 1, None, b"%d" % offset) for offset in range(first, last + 1)])
            for first, last in spans
        )
    )


def test_a_fetch_that_begins_inside_a_batch_and_ends_inside_another_gives_what_was_asked() -> None:
    position = Position(TopicPartition("t", 0), 3, 8)
    whole = batches((0, 4), (5, 9))
    assert position.fetched(memoryview(bytes(whole) + bytes(whole)[:30]), 10) == len(whole)
    assert position.next_fetch == 10 and not position.fetchable
    records, freed = position.take(Piece())
    assert [record.offset for record in records] == [3, 4, 5, 6, 7]
    assert freed == len(whole) and position.has_reached_stop_offset


def test_an_older_leader_epoch_never_replaces_a_newer_one() -> None:
    def heard(leader: int, epoch: int) -> apis.MetadataResponse:
        partition = apis.MetadataResponsePartition(partition_index=0, leader_id=leader, leader_epoch=epoch)
        brokers = [apis.MetadataResponseBroker(node_id=node, host="h", port=node) for node in (1, 2)]
        return apis.MetadataResponse(
            brokers=brokers, topics=[apis.MetadataResponseTopic(name="t", partitions=[partition])]
        )

    known = Metadata()
    known.apply_response(heard(2, 5), everything=True)
    known.apply_response(heard(1, 4), everything=True)
    assert known.leader_id("t", 0) == 2
    known.apply_response(heard(-1, 6), everything=True)
    with pytest.raises(errors.LeaderNotAvailableError):
        known.leader_id("t", 0)
    with pytest.raises(errors.UnknownTopicOrPartitionError, match="partitions 0 to 0, but no partition 7"):
        known.leader_id("t", 7)


def test_the_retry_rule_tells_temporary_from_final_and_done_from_unknown() -> None:
    assert retry_advice(errors.NotLeaderOrFollowerError("x"))[:3] == (True, True, False)
    assert retry_advice(errors.MessageTooLargeError("x"))[:3] == (False, False, False)
    assert retry_advice(ConnectionLostError("x"))[:3] == (True, True, True)
    assert retry_advice(ConnectError("a", "bootstrap", "b", "c")).maybe_done is False
    assert [backoff_s(attempt) for attempt in (1, 2, 100)] == [0.02, 0.04, 1.0]


def test_the_client_imports_without_what_only_linux_has() -> None:
    script = """
import os, select, socket, sys
for module, names in (
    (os, ["eventfd", "sendfile", "pidfd_open", "fdatasync", "preadv", "preadv2"]),
    (socket, ["SO_PEERCRED"]),
):
    for name in names:
        if hasattr(module, name):
            delattr(module, name)
import logeion.client, logeion.aio, logeion.cli.main, logeion.cli.records.produce, logeion.cli.records.consume
import logeion.cli.admin.topic, logeion.cli.actors.actors
sys.exit(any(name.startswith(("logeion.log", "logeion.actors", "thespian")) for name in sys.modules))
"""
    assert subprocess.run([sys.executable, "-c", script]).returncode == 0


def test_a_sleeper_that_is_cancelled_when_its_time_is_up_leaves_no_error() -> None:
    reported = []

    async def work() -> None:
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda _, context: reported.append(context))
        sleeper = asyncio.create_task(clock.sleep(0.01))
        await asyncio.sleep(0)
        loop.call_soon(sleeper.cancel)
        due = clock.now() + 0.02
        while clock.now() < due:
            pass  # the timer is due in the very turn that cancels
        await asyncio.wait([sleeper])

    asyncio.run(work())
    assert reported == []
