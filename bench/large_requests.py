"""Measures how long the largest requests of each Kafka API hold up a quiet partition.

`python -m bench.large_requests [API…]` runs a node with one worker and an authorizer. A quiet partition with flush=os
gets a record every 5 ms. Another client sends requests of four shapes:

  usual     what real clients send: 1,000 topics, partitions or ACLs at a time, and the metadata of all topics
  work      as much as the API carries out, on topics, groups and ACLs that exist
  elements  all the array elements that a request may have, in its first array (--every-array: in each array)
  bytes     all the bytes that a request may have, in the longest strings

The table shows the longest wait of a record, and the longest turn of each process's loop in CPU time, which depends
little on the machine's load. The exit status is 1 if a process was restarted, or if a record waited more than 100 ms
beside a usual request or 1 s beside any other.
"""

from __future__ import annotations

import argparse
import gc
import multiprocessing
import os
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from bench.harness import report
from logeion.actors.gateway.access.changes import ITEMS_MAX
from logeion.actors.gateway.core.requests import NAMED_MIN
from logeion.actors.gateway.groups.membership import MOST_PROTOCOLS
from logeion.actors.gateway.groups.offsets import MOST_OFFSETS
from logeion.actors.gateway.port.connection import COPIED_MAX
from logeion.wire import apis
from logeion.wire.codec import ELEMENTS_MAX, decode_response, encode_request
from logeion.wire.decoding import STRING_MAX
from tests.harness.broker import running_broker
from tests.harness.large_messages import arrays, filled, version_of
from tests.harness.raw_client import RawClient, batch
from tests.harness.tools import ROOT

# The longest wait beside a request of each shape.
WAIT_MAX_MS = {"usual": 100, "work": 1_000, "elements": 1_000, "bytes": 1_000}
USUAL_COUNT = 1_000
BY_NAME = {api.name: api for api in apis.APIS.values()}
PROCESSES = ("gateway", "worker", "controller", "node")
# Later requests need what these make, so their work is done also if they are not selected.
PREPARING = ("CreateTopics", "CreatePartitions")
# Each distinct group costs these a round trip, up to their time-out. So names repeat, except with --every-array.
READING_GROUPS = ("OffsetFetch", "DescribeGroups", "ConsumerGroupDescribe")
SETTINGS = {
    "LOGEION_NODE__WORKERS": "1",
    "LOGEION_ACLS__ENABLED": "true",
    "LOGEION_ACLS__ALLOW_IF_NO_ACL": "true",
    "LOGEION_GROUPS__INITIAL_REBALANCE_DELAY_MS": "0",
}


def ask(bootstrap: str, frame: bytes) -> bytes:
    """The response's frame; empty if the broker closed the connection."""
    with RawClient(bootstrap, timeout_s=120) as client:
        try:
            client.socket.sendall(frame)
            return client.frame()
        except ConnectionError:
            return b""


def framed(api: apis.Api, request: apis.Struct) -> bytes:
    return b"".join(encode_request(api.key, version_of(api), 1, "bench", request))


def last_code(value: Any) -> int:
    """The error code of a response, or of its last result."""
    if isinstance(value, list):
        return last_code(value[-1]) if value else 0
    fields = getattr(value, "__struct_fields__", ())
    codes = (getattr(value, name) if "error_code" in name else last_code(getattr(value, name)) for name in fields)
    return next(filter(None, codes), 0)


def work(bootstrap: str, half: int) -> Iterator[tuple[str, str, int, dict[str, Any]]]:
    """API, array, count and values. Half of the partitions belong to the topic n0, and half have a topic each."""
    real = {"numbers": lambda at: at % half, "strings": lambda at: f"n{at % half}"}
    yield "CreateTopics", "topics", half, {}
    yield "CreatePartitions", "topics", 1, {"count": half, "assignments": None}
    yield "Produce", "topic_data.partition_data", half, {"records": batch(1, bytes(100))}
    yield "Fetch", "topics.partitions", half, {"fetch_offset": 1, "max_wait_ms": 500, "session_epoch": 0}
    yield "Fetch", "topics.partitions", NAMED_MIN, real
    yield "Metadata", "", 0, {"topics": None, "include_topic_authorized_operations": True}
    yield "DescribeTopicPartitions", "topics", half, {}
    yield "DescribeConfigs", "resources", NAMED_MIN, real
    yield "AlterConfigs", "resources", half, {}
    yield "IncrementalAlterConfigs", "resources", half, {}
    yield "ElectLeaders", "topic_partitions.partitions", half, {}
    yield "AlterPartitionReassignments", "topics.partitions", half, {"replicas": [1]}
    yield "DescribeProducers", "topics.partition_indexes", half, {}
    for name in ("ListOffsets", "OffsetForLeaderEpoch", "DescribeLogDirs", "DeleteRecords"):
        yield name, "topics.partitions", half, {"offset": -1}
    yield "OffsetCommit", "topics.partitions", MOST_OFFSETS, real
    yield "OffsetFetch", "groups.topics.partition_indexes", NAMED_MIN, real
    yield "OffsetDelete", "topics.partitions", MOST_OFFSETS, real
    member = {"group_id": "classic", "member_id": "", "group_instance_id": "i", "metadata": bytes(2_000)}
    yield "JoinGroup", "protocols", MOST_PROTOCOLS, member
    yield "LeaveGroup", "members", NAMED_MIN, {"group_id": "classic"}
    for name in "ab":
        member = {"group_id": "new", "member_id": name, "topic_partitions": []}
        yield "ConsumerGroupHeartbeat", "subscribed_topic_names", NAMED_MIN, member
    yield "ConsumerGroupDescribe", "group_ids", 10, {"strings": "new"}
    api = BY_NAME["InitProducerId"]
    answer = ask(bootstrap, framed(api, filled(api, (), 0, {"transactional_id": "n0"})))
    producer = decode_response(api.key, version_of(api), answer)[1].producer_id
    yield "AddPartitionsToTxn", "v3_and_below_topics.partitions", half, {"v3_and_below_producer_id": producer}
    yield "TxnOffsetCommit", "topics.partitions", MOST_OFFSETS, real | {"producer_id": producer}
    yield "EndTxn", "", 0, {"producer_id": producer, "committed": True}
    yield "WriteTxnMarkers", "markers.topics.partition_indexes", half, {"producer_id": producer + 1}
    yield "CreateAcls", "creations", ITEMS_MAX, {"strings": "other{}".format}
    yield "DescribeAcls", "", 0, {"resource_name_filter": None}
    yield "DeleteAcls", "filters", ITEMS_MAX, {"strings": "other{}".format}
    yield "AlterUserScramCredentials", "upsertions", ITEMS_MAX, {}
    yield "DescribeUserScramCredentials", "", 0, {}
    rate = [apis.QuotaOperation("producer_byte_rate", 1e9)]
    yield (
        "AlterClientQuotas",
        "entries",
        ITEMS_MAX,
        {"entity": lambda at: [apis.QuotaEntity("user", f"u{at}")], "ops": rate},
    )
    yield "DescribeClientQuotas", "", 0, {}
    yield "DeleteTopics", "topics", half, {}
    # One topic with all partitions: a gateway shows such a topic whole or not at all.
    yield "CreateTopics", "topics", 1, {"num_partitions": 2 * half - 1}
    yield "Produce", "topic_data.partition_data", 2 * half - 1, {"records": batch(1, bytes(100))}
    yield "Fetch", "topics.partitions", 2 * half - 1, {"fetch_offset": 1, "max_wait_ms": 500, "session_epoch": 0}
    yield "DeleteTopics", "topics", 1, {}


def requests(bootstrap: str, options: argparse.Namespace) -> Iterator[tuple[apis.Api, str, apis.Struct]]:
    """Each request with its API and its shape."""
    chosen = options.apis or list(BY_NAME)
    works = work(bootstrap, options.partitions // 2) if {"usual", "work"} & {*options.shapes} else ()
    for name, array, count, given in works:
        api, path = BY_NAME[name], tuple(array.split("."))
        if name in chosen and "usual" in options.shapes and (count > USUAL_COUNT or name == "Metadata"):
            usual = min(count, USUAL_COUNT)
            # With the topic n0, this request would delete ten times the usual number of partitions.
            small = {"strings": lambda at: f"n{at + 1}"} if name == "DeleteTopics" else {}
            yield api, f"usual {usual:,}", filled(api, path, usual, given | small)
        if (name in chosen and "work" in options.shapes) or name in PREPARING:
            yield api, f"work {count:,}", filled(api, path, count, given)
    for api in map(BY_NAME.__getitem__, chosen):
        for path in [*arrays(api.request, version_of(api))][: None if options.every_array else 1] or [()]:
            if path and "elements" in options.shapes:
                count, given = ELEMENTS_MAX["request"] - len(path) + 1, {"strings": "e{}".format}
                if api.name in READING_GROUPS and not options.every_array:
                    given = {"strings": lambda at: f"e{at % 10_000}"}
                yield api, f"elements {'.'.join(path)}", filled(api, path, count, given)
            if "bytes" in options.shapes:
                given = {"strings": lambda at: str(at).ljust(STRING_MAX, "x")}
                given |= dict.fromkeys(("auth_bytes", "metrics"), bytes(COPIED_MAX - 100))
                empty_size, single_size = (len(framed(api, filled(api, path, count, given))) for count in (0, 1))
                count = (COPIED_MAX - empty_size) // max(single_size - empty_size, STRING_MAX)
                yield api, f"bytes {'.'.join(path)}", filled(api, path, count, given)


def write_quietly(bootstrap: str, longest: Any, written: Any) -> None:
    with RawClient(bootstrap) as client:
        while True:
            record, began = batch(1, b"quiet"), time.monotonic()
            client.produce_many("quiet", 1, record, 1)
            with longest.get_lock():
                longest.value = max(longest.value, (time.monotonic() - began) * 1000)
            written.set()
            time.sleep(0.005)


def measure(folder: Path, options: argparse.Namespace) -> Iterator[list[Any]]:
    """A row for each request. Ends the program if a process of the node has ended."""
    os.environ.update(SETTINGS, TURNS_FILE=str(folder / "turns"), PYTHONPATH=str(ROOT / "bench/harness/turn_meter"))
    with (folder / "turns").open("w+") as turns, running_broker(folder) as broker:
        with RawClient(broker.bootstrap) as client:
            client.create_topic("quiet", 1, {"logeion.flush": "os"})
            client.settle("quiet", 1)
        titles = broker.processes()
        kinds = {pid: title.split()[1].replace("partition", "worker") for pid, title in titles.items()}
        longest, written = multiprocessing.Value("d"), multiprocessing.Event()
        quiet = multiprocessing.Process(target=write_quietly, args=(broker.bootstrap, longest, written), daemon=True)
        quiet.start()
        turns.read()
        try:
            for api, shape, request in requests(broker.bootstrap, options):
                frame = framed(api, request)
                began = time.monotonic()
                answer = ask(broker.bootstrap, frame)
                took, outcome = time.monotonic() - began, f"{len(answer):,} bytes" if answer else "closed"
                carried_out = shape.startswith(("usual", "work"))
                if answer and carried_out:
                    outcome = f"code {last_code(decode_response(api.key, version_of(api), answer)[1])}"
                # Some work follows the answer.
                for _ in range(30 if carried_out else 3):
                    written.clear()
                    if not written.wait(30):
                        sys.exit(f"the quiet partition failed beside {api.name}\n{broker.log_tail()}")
                if ended := titles.keys() - broker.processes().keys():
                    sys.exit(f"{api.name} ended {[titles[pid] for pid in ended]}\n{broker.log_tail()}")
                with longest.get_lock():
                    wait, longest.value = longest.value, 0
                most = dict.fromkeys((*PROCESSES, "collector"), 0)
                for _, pid, cpu, collector in map(str.split, turns.readlines()):
                    if (kind := kinds.get(int(pid))) in most:
                        most[kind] = max(most[kind], round(float(cpu)))
                    if kind in ("gateway", "worker"):
                        most["collector"] = max(most["collector"], round(float(collector)))
                row = [api.name, shape, outcome, round(took, 1), round(wait), *most.values()]
                print(*row, sep=" | ", file=sys.stderr)
                yield row
        finally:
            quiet.kill()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("apis", nargs="*", metavar="API", help="such as DescribeConfigs; all APIs by default")
    shapes = list(WAIT_MAX_MS)
    parser.add_argument("--shapes", nargs="+", choices=shapes, default=shapes)
    parser.add_argument("--partitions", type=int, default=19_990, help="how many partitions exist")
    parser.add_argument("--every-array", action="store_true")
    options = parser.parse_args()
    if unknown := set(options.apis) - BY_NAME.keys():
        parser.error(f"{', '.join(unknown)}: the APIs are {', '.join(BY_NAME)}")
    gc.disable()
    with tempfile.TemporaryDirectory(prefix="logeion-bench-") as scratch:
        rows = list(measure(Path(scratch), options))
    print(report.heading("A quiet partition beside the largest requests; the longest turns are in ms of CPU"))
    print(report.table(["API", "shape", "answer", "took s", "longest wait ms", *PROCESSES, "of it collector"], rows))
    if late := [f"{row[0]} ({row[1]})" for row in rows if row[4] > WAIT_MAX_MS[row[1].split()[0]]]:
        sys.exit(f"a record waited too long beside {', '.join(late)}")


if __name__ == "__main__":
    main()
