"""Questions about tiered topics, for any broker. As a program, it records the answers of a tiering Apache Kafka."""

from __future__ import annotations

import json
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import logeion
from logeion.wire import apis
from logeion.wire.batch import iter_headers
from logeion.wire.errors import KafkaError, for_code
from logeion.wire.records import Record, build_batch
from tests.harness.peers import KAFKA_FOR_TESTS, QUICK_JVM, TIERING_LIBS, kafka_broker, kafka_version
from tests.harness.polling import until
from tests.harness.wire_client import LIST_OFFSETS, PRODUCE, WITHIN_S, WireClient

RECORD = Path(__file__).with_name("kafka.json")
Answers = dict[str, str]

ON, OFF = "remote.storage.enable=true", "remote.storage.enable=false"
DELETE, NO_COPY = "remote.log.delete.on.disable=true", "remote.log.copy.disable=true"
# A topic's settings at its creation, and after each ">" a change of them. A name alone resets that setting.
SETTINGS = (
    ON,
    f"{ON} cleanup.policy=compact",
    f"{ON} cleanup.policy=compact,delete",
    f"{ON} cleanup.policy=",
    *(
        f"{switch} retention.{unit}={total} local.retention.{unit}={local}"
        for unit in ("ms", "bytes")
        for switch, total, local in (
            *((ON, 1000, local) for local in (-3, -2, -1, 0, 1000, 1001)),
            (ON, -1, -1),
            (ON, -1, 1000),
            (OFF, 1000, 1001),
            *((f"{ON} {NO_COPY}", 1000, local) for local in (-2, 999, 1000)),
            (f"{OFF} {NO_COPY}", 1000, 999),
        )
    ),
    f"{OFF} > {ON}",
    f"cleanup.policy=compact > {ON}",
    f"cleanup.policy=compact > cleanup.policy=delete > {ON}",
    f"{ON} > cleanup.policy=compact",
    f"{ON} > {OFF}",
    f"{ON} > remote.storage.enable",
    f"{ON} > {OFF} {NO_COPY}",
    f"{ON} > {OFF} {DELETE} > {ON}",
    f"{ON} > {OFF} {DELETE} cleanup.policy=compact",
    f"{ON} {DELETE} > {OFF}",
    f"{ON} > {NO_COPY} > remote.log.copy.disable",
    f"{ON} local.retention.ms=1000 > {NO_COPY}",
    f"{ON} local.retention.ms=1000 > retention.ms=999",
)

# Each batch has ten records, and fills a segment. The largest timestamp is in the third.
BATCH_TIMES = (1000, 2000, 9000, 4000, 5000)
TAIL = f"{ON} local.retention.bytes=1"
# Each topic's settings and number of batches. Then its change: new settings, or an offset for DeleteRecords.
TOPICS: dict[str, tuple[str, int, str | int]] = {
    "switched-on": (OFF, 5, TAIL),
    "empty": (ON, 0, 0),
    "one-segment": (ON, 1, 5),
    "in-both-tiers": (ON, 5, NO_COPY),
    "deleted-in-remote": (TAIL, 5, 15),
    "deleted-in-local": (TAIL, 5, 45),
    "all-remote": (f"{ON} local.retention.ms=1000", 5, 35),
    "total-size": (TAIL, 5, "retention.bytes=1500000"),
    "total-time": (TAIL, 5, "retention.ms=1000"),
    "switched-off": (TAIL, 5, f"{OFF} {DELETE}"),
}
# Kafka has done its work if no answer has changed for this long.
QUIET_S = 15.0


def parsed(settings: str) -> dict[str, str]:
    return dict(word.split("=") for word in settings.split() if "=" in word)


def refusals(bootstrap: str) -> Answers:
    """The outcome of each step of ``SETTINGS``."""
    answers = {}
    with logeion.connect(bootstrap) as client:
        for number, steps in enumerate(SETTINGS):
            topic, (first, *changes) = f"settings-{number}", steps.split(">")
            calls = [partial(client.admin.create_topic, topic, configs=parsed(first), validate_only=not changes)]
            for change in changes:
                unset = [word for word in change.split() if "=" not in word]
                calls.append(partial(client.admin.alter_topic, topic, set_values=parsed(change), unset=unset))
            answers[steps] = " > ".join(map(_outcome, calls))
    return answers


def _outcome(call: Callable[[], object]) -> str:
    try:
        call()
    except KafkaError as error:
        return type(error).__name__
    return "ok"


def fill(bootstrap: str) -> None:
    """Create the ``TOPICS``, and write their batches."""
    with logeion.connect(bootstrap) as client, WireClient(bootstrap) as wire:
        for topic, (settings, batches, _) in TOPICS.items():
            client.admin.create_topic(topic, configs=parsed(f"segment.bytes=1048576 retention.ms=-1 {settings}"))
            until(lambda topic=topic: wire.latest(topic, 0) == 0, WITHIN_S)
            for time_ms in BATCH_TIMES[:batches]:
                batch = build_batch([Record(at, time_ms + at, None, bytes(60_000)) for at in range(10)])
                data = [apis.TopicProduceData(name=topic, partition_data=[apis.PartitionProduceData(0, batch)])]
                answer = wire.ask(PRODUCE, 9, apis.ProduceRequest(acks=-1, timeout_ms=30_000, topic_data=data))
                assert not answer.responses[0].partition_responses[0].error_code


def change(bootstrap: str) -> None:
    """Make the change of each of the ``TOPICS``."""
    with logeion.connect(bootstrap) as client:
        for topic, (_, _, what) in TOPICS.items():
            if isinstance(what, int):
                assert client.admin.delete_records(topic, 0, what) == what
            else:
                client.admin.alter_topic(topic, set_values=parsed(what))


def offsets(bootstrap: str) -> Answers:
    """What ListOffsets and Fetch say of the ``TOPICS`` now."""
    answers = {}
    with WireClient(bootstrap) as wire:
        for topic in TOPICS:
            for timestamp in (-1, -2, -3, -4, -5, -6, 0, 2003, 4500, 9010):
                asked = [apis.ListOffsetsTopic(topic, [apis.ListOffsetsPartition(0, timestamp=timestamp)])]
                found = (
                    wire.ask(LIST_OFFSETS, 11, apis.ListOffsetsRequest(-1, 0, asked, 10_000)).topics[0].partitions[0]
                )
                told = f"offset {found.offset}, time {found.timestamp}, epoch {found.leader_epoch}"
                answers[f"{topic}: list {timestamp}"] = _unless_error(found.error_code, told)
            for offset in (3, 27, 51):
                found = wire.fetch({(topic, 0): offset}, wait_ms=5000, max_bytes=1).responses[0].partitions[0]
                first = next((header.base_offset for _, header in iter_headers(found.records or b"")), None)
                told = f"batch {first} of {found.log_start_offset}..{found.high_watermark}"
                answers[f"{topic}: fetch {offset}"] = _unless_error(found.error_code, told)
    return answers


def _unless_error(code: int, answer: str) -> str:
    return for_code(code).__name__ if code else answer


def _settled_offsets(bootstrap: str) -> Answers:
    answers, since = offsets(bootstrap), time.monotonic()
    while time.monotonic() < since + QUIET_S:
        time.sleep(2)
        if (newer := offsets(bootstrap)) != answers:
            answers, since = newer, time.monotonic()
    return answers


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        settings = KAFKA_FOR_TESTS | {
            "remote.log.storage.system.enable": "true",
            "remote.log.storage.manager.class.name": "org.apache.kafka.server.log.remote.storage.LocalTieredStorage",
            "remote.log.metadata.manager.listener.name": "PLAINTEXT",
            "remote.log.manager.task.interval.ms": "1000",
            "rsm.config.dir": f"{folder}/store",
            "rlmm.config.remote.log.metadata.topic.replication.factor": "1",
            "rlmm.config.remote.log.metadata.topic.min.isr": "1",
            "rlmm.config.remote.log.metadata.topic.num.partitions": "1",
        }
        with kafka_broker(Path(folder), settings, jvm=[*QUICK_JVM, "-Xmx512M"], plugins=[TIERING_LIBS]) as kafka:
            fill(kafka.bootstrap)
            record = {"kafka": kafka_version(), "filled": _settled_offsets(kafka.bootstrap)}
            change(kafka.bootstrap)
            record |= {"changed": _settled_offsets(kafka.bootstrap), "refusals": refusals(kafka.bootstrap)}
    RECORD.write_text(json.dumps(record, indent=1) + "\n")


if __name__ == "__main__":
    main()
