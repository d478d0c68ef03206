"""``client.scan`` against a real node and its registry. The libraries are imported late, to keep collection fast."""

from __future__ import annotations

import json
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, date, datetime, time
from decimal import Decimal
from typing import Any

import msgspec
import pytest

import logeion
from logeion import Topic
from logeion.client.consumer import open_transactions
from logeion.client.consumer import scan as fetching
from logeion.schemas import parse_schema
from logeion.schemas.framing import VALUE_HEADER, encode_schema_prefix
from logeion.testing.running import Registry
from tests.client.fronts import front_of
from tests.frames.orders import WAIT_S, Later, Order, publish
from tests.harness.polling import until
from tests.harness.protos import message_class
from tests.harness.registry import Rest

NOON = datetime(2026, 1, 1, 12, tzinfo=UTC)
NOON_MS = int(NOON.timestamp()) * 1000


def rows(scan: logeion.TopicScan, *columns: str) -> list[Any]:
    """The values of these columns in each row; of one column without a tuple."""
    found = [tuple(row[name] for name in columns) for batch in scan.batches() for row in batch.to_pylist()]
    return found if len(columns) > 1 else [cell for (cell,) in found]


class Nothing(msgspec.Struct):
    pass


class Rich(msgspec.Struct):
    id: int
    at: datetime
    price: Decimal
    lines: list[Order]
    tags: dict[str, int]
    nothing: Nothing
    extra: Any


@pytest.mark.second_tier
def test_polars_pandas_and_duckdb_take_a_scan_as_it_is(client: logeion.Client, name: str) -> None:
    import duckdb
    import pandas
    import polars

    topic = Topic(name, key=str, value=Rich)
    for partition in (0, 1):
        value = Rich(partition + 1, NOON, Decimal("1.5"), [Order(7)], {"a": 1}, Nothing(), {"b": [1]})
        publish(client, topic, value, partition=partition, key="ada", headers=[("h", b"1")], timestamp_ms=NOON_MS)
    publish(client, topic, None, partition=1, key="bob")
    scan = client.scan(topic)
    publish(client, topic, value)  # behind the scan's end

    first = {"_partition": 0, "_offset": 0, "_timestamp": NOON, "_key": "ada", "id": 1, "at": NOON}
    first |= {"price": Decimal("1.5"), "extra": '{"b":[1]}', "_tombstone": False}
    frame = polars.DataFrame(scan)
    assert first.items() <= frame.row(0, named=True).items()
    assert frame["id"].to_list() == [1, 2, None] and frame["lines"][0].to_list() == [{"id": 7, "amount": 0.0}]
    frame = pandas.DataFrame.from_arrow(scan)
    assert first.items() <= frame.iloc[0].to_dict().items() and list(frame["_tombstone"]) == [False, False, True]
    query = "select sum(id), sum(price), max(lines[1].id), max(tags['a']), max(_headers[1].name), count(*) from scan"
    for _ in range(2):
        assert duckdb.sql(query).fetchall() == [(3, 3, 7, 1, "h", 3)]
    assert duckdb.sql("select count(*) from scan a join scan b using (_key)").fetchall() == [(5,)]


@pytest.mark.second_tier
def test_an_empty_topic_has_its_columns(client: logeion.Client, name: str) -> None:
    import polars

    class Clash(msgspec.Struct):
        _offset: str

    frame = polars.DataFrame(client.scan(Topic(name, value=Clash)))
    assert frame.is_empty()
    assert frame.columns == ["_partition", "_offset", "_timestamp", "_key", "value_offset", "_headers", "_tombstone"]


@pytest.mark.second_tier
def test_a_topic_without_a_type_gives_bytes_or_text(client: logeion.Client, name: str) -> None:
    publish(client, name, b"\xc3\xa4", b"", None, key=b"k", headers=[("\udcff", None)])
    assert rows(client.scan(name), "value", "_tombstone") == [(b"\xc3\xa4", False), (b"", False), (None, True)]
    headers = [{"name": "\\udcff", "value": None}]
    assert rows(client.scan(name, text=True), "_key", "value", "_headers")[0] == ("k", "ä", headers)


def test_each_row_is_filtered_by_its_own_time(client: logeion.Client, name: str) -> None:
    for after_ms in (-5, 10, 30, 0, -1, 19, 20):
        publish(client, name, b"%d" % after_ms, timestamp_ms=NOON_MS + after_ms)
    assert rows(client.scan(name, since=NOON, until=NOON_MS + 20), "value") == [b"10", b"0", b"19"]
    assert rows(client.scan(name, since=NOON.replace(microsecond=19_001)), "value") == [b"30", b"20"]
    assert rows(client.scan(name, since=NOON_MS + 31), "value") == []


@pytest.mark.second_tier
def test_times_of_pandas_count_like_datetimes(
    client: logeion.Client, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    import pandas

    for after_ms in (-1, 0, 1):
        publish(client, name, b"%d" % after_ms, timestamp_ms=NOON_MS + after_ms)
    local = pandas.Timestamp(NOON.astimezone().replace(tzinfo=None))
    for noon in (local, pandas.Timestamp("2026-01-01T21:00+09:00")):
        assert rows(client.scan(name, since=noon), "value") == [b"0", b"1"]
        assert rows(client.scan(name, since=noon + pandas.Timedelta(1, "ns")), "value") == [b"1"]
    assert len(rows(client.scan(name, since=datetime.min, until=datetime.max), "value")) == 3
    with pytest.raises(logeion.ConfigError, match="since=NaT"):
        client.scan(name, since=pandas.NaT)
    client.scan(name, since=NOON_MS // 1000)
    assert "that is on 1970-01-21" in caplog.text


@pytest.mark.second_tier
@pytest.mark.parametrize(
    ("given", "reason"),
    [
        ({"since": 1.7e9 + 0.5}, "since must be"),
        ({"since": 2**63}, "milliseconds since 1970"),
        ({"since": 2, "until": 1}, "later than until"),
        ({"on_decode_error": "ignore"}, "'raise', 'skip' or 'keep'"),
        ({"text": True}, "has its own types"),
    ],
)
def test_a_wrong_argument_is_named(client: logeion.Client, name: str, given: dict[str, Any], reason: str) -> None:
    with pytest.raises(logeion.ConfigError, match=reason):
        client.scan(Topic(name), **given)


@pytest.mark.second_tier
def test_a_bad_record_is_raised_skipped_or_kept(
    client: logeion.Client, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    import polars

    publish(client, name, b'{"id":0}', b"no", b'{"id":9223372036854775808}', b'{"id":3}', key=b"k")
    topic = Topic(name, key=str, value=Order)
    with pytest.raises(logeion.DecodeError, match=rf"{name}\[0\] offset 1: the value cannot be decoded"):
        rows(client.scan(topic), "id")
    with pytest.raises(Exception, match=rf"{name}\[0\] offset 1"):
        polars.DataFrame(client.scan(topic))
    with pytest.raises(logeion.DecodeError, match="offset 2"):  # a consumer would read this record
        rows(client.scan(Topic(name, value=Order, on_decode_error="skip")), "id")
    assert rows(client.scan(topic, on_decode_error="skip"), "_offset", "id") == [(0, 0), (3, 3)]
    assert "left out 2 records" in caplog.text
    kept = rows(client.scan(topic, on_decode_error="keep"), "id", "_key", "_raw_value", "_tombstone", "_error")
    assert [row[:4] for row in kept[:2]] == [(0, "k", None, False), (None, "k", b"no", False)]
    assert kept[0][4] is None and "field id: 9223372036854775808 does not fit" in kept[2][4]


@pytest.mark.second_tier
def test_an_older_open_transaction_hides_no_committed_record(
    client: logeion.Client, name: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(open_transactions, "TELL_AFTER_S", 0)
    publish(client, name, b"before")
    with client.producer(transactional_id=name) as older, ThreadPoolExecutor(1) as thread:
        older.begin_transaction()
        older.send(name, b"aborted", partition=0).result(WAIT_S)
        publish(client, name, b"behind")
        assert rows(client.scan(name, wait=False), "value") == [b"before"]
        scan = thread.submit(client.scan, name)
        until(lambda: "open transaction at offset 1" in caplog.text, WAIT_S, "the warning")
        older.abort_transaction()
        assert rows(scan.result(WAIT_S), "value") == [b"before", b"behind"]


@pytest.mark.second_tier
def test_records_that_are_deleted_meanwhile_are_an_error(client: logeion.Client, name: str) -> None:
    publish(client, name, b"0", b"1", b"2")
    strict, lenient = client.scan(name), client.scan(name, allow_gaps=True)
    client.admin.delete_records(name, 0, 2)
    with pytest.raises(logeion.GapError, match="the offsets 0 to 1 were deleted"):
        rows(strict, "value")
    assert rows(lenient, "value") == rows(client.scan(name), "value") == [b"2"]


@pytest.mark.second_tier
def test_a_topic_that_another_client_makes_again_is_an_error(
    client: logeion.Client, logeion_registry: Registry, name: str
) -> None:
    publish(client, name, b"old")
    scan = client.scan(name)
    with logeion.connect(logeion_registry.bootstrap) as other:
        other.admin.delete_topic(name)
        other.admin.create_topic(name, partitions=2)
        publish(other, name, b"new")
    with pytest.raises(logeion.ClientError, match="was deleted while it was read"):
        rows(scan, "value")


@pytest.mark.second_tier
def test_large_records_make_small_batches(client: logeion.Client, name: str) -> None:
    publish(client, name, *[bytes(fetching.FETCH_BYTES // 2)] * 20)
    assert [batch.num_rows for batch in client.scan(name).batches()] == [8, 8, 4]


@pytest.mark.second_tier
@pytest.mark.parametrize("codec", ["avro", "json-schema"])
def test_the_columns_hold_all_versions_also_a_deleted_one(
    client: logeion.Client, logeion_registry: Registry, name: str, codec: Any
) -> None:
    publish(client, Topic(name, key=int, value=Order, codec=codec), Order(1, 0.5), key=7)
    later = Topic(name, key=int, value=Later, codec=codec)
    publish(client, later, Later(2, 1.5, "new"), None, key=8)
    Rest(logeion_registry.url).ok("DELETE", f"/subjects/{name}-value/versions/1")
    columns = ("_key", "id", "amount", "note")
    assert rows(client.scan(name), *columns) == [(7, 1, 0.5, None), (8, 2, 1.5, "new"), (8, None, None, None)]
    assert rows(client.scan(later), "note") == ["none", "new", None]
    assert rows(client.scan(Topic(name)), "value")[0][:1] == b"\0"


@pytest.mark.second_tier
def test_each_type_of_avro_has_a_column(client: logeion.Client, logeion_registry: Registry, name: str) -> None:
    import polars

    cases = {
        "day": ({"type": "int", "logicalType": "date"}, "1970-01-01", date(1970, 1, 1)),
        "clock": ({"type": "int", "logicalType": "time-millis"}, "12:30:00", time(12, 30)),
        "at": ({"type": "long", "logicalType": "timestamp-millis"}, NOON.isoformat(), NOON),
        "local": ({"type": "long", "logicalType": "local-timestamp-micros"}, "2030-01-01", datetime(2030, 1, 1)),
        "price": ({"type": "bytes", "logicalType": "decimal", "precision": 5, "scale": 2}, "-1.5", Decimal("-1.50")),
        "unknown": ({"type": "long", "logicalType": "other"}, 5, 5),
        "raw": ({"type": "fixed", "name": "Raw", "size": 2}, "\xff\0", b"\xff\0"),
        "limit": ("float", "Infinity", float("inf")),
        "colour": ({"type": "enum", "name": "Colour", "symbols": ["RED"]}, "RED", "RED"),
        "either": (["null", "long", "string"], {"string": "a"}, {"long": None, "string": "a"}),
        "flags": ({"type": "map", "values": ["null", "boolean"]}, {"a": None}, [("a", None)]),
        "below": ({"type": "array", "items": "All"}, [], []),
    }
    fields = [{"name": field, "type": case[0]} for field, case in cases.items()]
    text = json.dumps({"type": "record", "name": "All", "fields": fields})
    rest = Rest(logeion_registry.url)
    rest.register(f"{name}-value", text)
    stored = rest.get(f"/subjects/{name}-value/versions/1")
    payload = parse_schema("AVRO", text).encode({field: case[1] for field, case in cases.items()})
    publish(client, name, encode_schema_prefix(stored["id"]) + payload)
    publish(client, name, payload, headers=[(VALUE_HEADER, encode_schema_prefix(stored["guid"]))])
    assert rows(client.scan(name), *cases) == [tuple(case[2] for case in cases.values())] * 2
    assert polars.DataFrame(client.scan(name)).height == 2


@pytest.mark.second_tier
def test_protobuf_gives_the_columns_of_its_outer_message(client: logeion.Client, name: str) -> None:
    text = """
        import "google/protobuf/timestamp.proto"; import "google/protobuf/wrappers.proto"; import "%s.proto";
        message Line { uint64 count = 1; }
        message Order {
            enum State { NEW = 0; }
            int64 id = 1; repeated Line lines = 2; map<int32, bytes> parts = 3; google.protobuf.Timestamp at = 4;
            google.protobuf.BoolValue gift = 5; State state = 6; Money price = 7; %s
        }
    """
    files = {f"{name}.proto": "message Money { double amount = 1; }"}
    old, new = (message_class("Order", files | {"o.proto": text % (name, more)}) for more in ("", "string note = 8;"))
    value = old(id=2**60, lines=[{"count": 2**63}], parts={1: b"\xff"}, at=NOON, gift={"value": True}, state=5)
    publish(client, Topic(name, value=old, codec="protobuf"), value)
    later = Topic(name, value=new | None, codec="protobuf")
    publish(client, later, new(note="new", price={"amount": 0.5}))
    columns = ("id", "lines", "parts", "at", "gift", "state", "price", "note")
    first = (2**60, [{"count": 2**63}], [("1", b"\xff")], NOON, True, "5", None)
    second = (0, [], [], None, None, "NEW", {"amount": 0.5}, "new")
    assert list(client.scan(name).columns.parts)[4:-2] == list(columns)
    assert rows(client.scan(name), *columns) == [(*first, None), second]
    assert rows(client.scan(later), *columns) == [(*first, ""), second]


@pytest.mark.second_tier
def test_protobuf_without_a_path_is_the_first_message(client: logeion.Client, name: str) -> None:
    order = message_class("Order", {"o.proto": "message Order { string item = 1; }"})
    typed = Topic(name, value=order, codec="protobuf")
    publish(client, typed, order(item="cup"))
    start = rows(client.scan(Topic(name, value=bytes)), "value")[0][:5]
    publish(client, name, start + b"\x0a\6teapot", start)
    assert rows(client.scan(name), "item") == rows(client.scan(typed), "item") == ["cup", "teapot", ""]


@pytest.mark.second_tier
def test_a_schema_of_another_subject_loses_no_field_in_silence(
    client: logeion.Client, logeion_registry: Registry, name: str
) -> None:
    publish(client, Topic(name, value=Order, codec="avro"), Order(1))
    other = Topic(name, value=Later, codec="avro")
    schema_id = Rest(logeion_registry.url).register(f"{name}.Later", other.schemas["value"].source.text)["id"]
    publish(
        client,
        name,
        encode_schema_prefix(schema_id) + other.encode(Later(2), None)[0],
        encode_schema_prefix(2**30),
        b"{}",
    )
    errors = rows(client.scan(name, on_decode_error="keep"), "_error")
    assert "cannot hold 'note'" in errors[1] and "has no schema 1073741824" in errors[2] and "names no" in errors[3]
    both = client.scan(name, subjects=[f"{name}-value", f"{name}.Later"], on_decode_error="skip")
    assert rows(both, "id", "note") == [(1, None), (2, "none")]
    with pytest.raises(logeion.RegistryError, match="Subject 'mistyped' not found"):
        client.scan(name, subjects=["mistyped"])


@pytest.mark.second_tier
def test_a_registry_that_refuses_makes_no_record_bad(
    client: logeion.Client, logeion_registry: Registry, name: str
) -> None:
    topic = Topic(name, value=Order, codec="avro")
    publish(client, topic, Order(1))
    publish(client, name, encode_schema_prefix(2**30))
    with front_of(logeion_registry.url) as front:
        with logeion.connect(logeion_registry.bootstrap, schema_registry_url=front.url) as behind:
            scans = [behind.scan(each, on_decode_error="skip") for each in (topic, name)]
            front.answer = 403, b'{"error_code": 40301, "message": "not for you"}'
            for scan in scans:
                with pytest.raises(logeion.RegistryError, match="refuses"):
                    rows(scan, "id")
            with pytest.raises(logeion.RegistryError, match="refuses"):
                behind.scan(name)


@pytest.mark.second_tier
def test_without_pyarrow_the_errors_name_the_extra(logeion_registry: Registry, tmp_path: Any) -> None:
    script = f"""
import sys
sys.modules["pyarrow"] = None
from logeion import *
from logeion.cli.main import main
with connect({logeion_registry.bootstrap!r}) as client:
    try:
        client.scan("orders")
    except ConfigError as error:
        print(error)
main(["export", "orders", "out", "-b", {logeion_registry.bootstrap!r}])
"""
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, timeout=WAIT_S, cwd=tmp_path)
    message = "data frames and Parquet need the extra 'arrow': pip install 'logeion[arrow]'\n"
    assert (done.returncode, done.stdout, done.stderr) == (1, message, f"error: {message}")
    assert list(tmp_path.iterdir()) == []
