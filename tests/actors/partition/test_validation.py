"""A leader whose topic refuses records, with a registry that the test plays."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch

import msgspec

from logeion.actors import messages as m
from logeion.actors.lanes.lane import Lane, LaneListener, socket_path
from logeion.actors.partition import inspections, validation
from logeion.actors.runtime.system import System
from logeion.actors.settings.config import Config
from logeion.log.config import LogConfig
from logeion.schemas.framing import VALUE_HEADER, encode_schema_prefix
from logeion.wire.records import Record, build_batch
from tests.actors.partition.test_inspections import answers_before, ask
from tests.actors.partition.test_leader import append, running, serving
from tests.harness.error_codes import Code

WITH_REGISTRY = msgspec.convert({"registry": {"port": 0}}, Config)
GUID = "00000000-0000-0000-0000-000000000007"


class World:
    def __init__(self, lane: Lane) -> None:
        self.lane = lane
        self.questions: asyncio.Queue[tuple[Lane, int, Any]] = asyncio.Queue()

    def on_lane(self, lane: Lane) -> None:
        lane.on_message = lambda lane, request, message, _frame: self.questions.put_nowait((lane, request, message))

    def send(self, *records: Record | bytes | None, sequence: int = -1) -> asyncio.Future[Any]:
        whole = [record if isinstance(record, Record) else Record(value=record) for record in records]
        numbered = [msgspec.structs.replace(record, offset=at, timestamp=1) for at, record in enumerate(whole)]
        producer = {"producer_id": 7, "producer_epoch": 0, "base_sequence": sequence} if sequence >= 0 else {}
        return ask(self.lane, append(), build_batch(numbered, codec=1, **producer))

    async def judge(self, *allowed: int | str) -> m.JudgeSchemas:
        """Answers the next question."""
        lane, request, question = await self.questions.get()
        verdicts = [m.SchemaVerdict("" if use.schema_id in allowed else "not allowed") for use in question.uses]
        lane.reply(request, m.SchemasJudged(verdicts=verdicts))
        return question


@asynccontextmanager
async def validating(tmp_path: Path) -> AsyncIterator[World]:
    with patch.object(System, "config", WITH_REGISTRY), patch.multiple(validation, VERDICT_S=3600, PAUSE_S=0):
        async with serving(tmp_path, confluent_value_schema_validation="true", logeion_flush="os") as (leader, lane, _):
            leader.upkeep.compaction.pacer.turn_s = 0.0
            world = World(lane)
            listener = LaneListener(lane.loop, socket_path(tmp_path, m.REGISTRY), world.on_lane)
            try:
                yield world
            finally:
                listener.close()


@running
async def test_batches_keep_their_order_while_one_waits_and_a_verdict_is_asked_for_once(tmp_path: Path) -> None:
    async with validating(tmp_path) as world:
        sent = [
            world.send(value, sequence=at)
            for at, value in enumerate(
                [encode_schema_prefix(1), None, encode_schema_prefix(2), encode_schema_prefix(1)]
            )
        ]
        assert (await ask(world.lane, m.FindOffset(epoch=1, timestamp=-1))).offset == 0
        assert [(await world.judge(1, 2)).uses[0].schema_id for _ in range(2)] == [1, 2]
        assert [(await reply).base_offset for reply in sent] == [0, 1, 2, 3]


@running
async def test_no_batch_passes_one_of_its_producer_that_the_registry_could_not_judge(tmp_path: Path) -> None:
    async with validating(tmp_path) as world:
        first, second = world.send(encode_schema_prefix(1), sequence=0), world.send(None, sequence=1)
        lane, _, _ = await world.questions.get()
        lane.close()
        assert [(await first).code, (await second).code] == [Code.NOT_ENOUGH_REPLICAS, Code.NOT_ENOUGH_REPLICAS]
        assert "schema registry cannot check the records now" in (await first).reason
        again = [world.send(encode_schema_prefix(1), sequence=0), world.send(None, sequence=1)]
        await world.judge(1)
        assert [(await reply).base_offset for reply in again] == [0, 1]


@running
async def test_a_schema_that_only_the_missing_writer_could_judge_holds_up_no_other(tmp_path: Path) -> None:
    async with validating(tmp_path) as world:
        with patch.object(validation, "WRITER_PAUSE_S", 3600):
            unknown, again, good = (
                world.send(encode_schema_prefix(9)),
                world.send(encode_schema_prefix(9)),
                world.send(encode_schema_prefix(1)),
            )
            await world.judge()
            lane, request, _ = await world.questions.get()
            lane.reply(request, m.Refused(code=Code.REQUEST_TIMED_OUT, reason="no writer"))
            assert [(await world.judge(1)).fresh for _ in range(2)] == [False, False]
            assert [(await unknown).code, (await again).code, (await good).base_offset] == [
                Code.NOT_ENOUGH_REPLICAS,
                Code.NOT_ENOUGH_REPLICAS,
                0,
            ]
        with patch.object(inspections, "LATE_S", -3600):
            assert "waited too long" in (await world.send(encode_schema_prefix(1))).reason


@running
async def test_only_the_writers_word_refuses_a_record_and_the_refusal_names_it(tmp_path: Path) -> None:
    async with validating(tmp_path) as world:
        late = world.send(encode_schema_prefix(1))
        assert [(await world.judge()).fresh, (await world.judge(1)).fresh] == [False, True]
        assert (await late).base_offset == 0
        headers = [(VALUE_HEADER, encode_schema_prefix(2)), ("other", b""), (VALUE_HEADER, encode_schema_prefix(GUID))]
        refused = world.send(
            encode_schema_prefix(1), encode_schema_prefix(2), b"{}", Record(value=b"bare", headers=headers)
        )
        await world.judge(GUID), await world.judge()
        assert ((await refused).code, [number for number, _ in (await refused).records]) == (
            Code.INVALID_RECORD,
            [1, 2],
        )
        assert "2 of 4 records in the batch are refused: record 1: the value is refused: not" in (await refused).reason


@running
async def test_a_verdict_is_forgotten_and_a_batch_has_a_limit_of_schemas(tmp_path: Path) -> None:
    async with validating(tmp_path) as world:
        with patch.object(validation, "VERDICT_S", 0):
            for _ in range(2):
                refused = world.send(*map(encode_schema_prefix, range(101)))
                assert len((await world.judge(*range(101))).uses) == 100
                assert "more than 100 schemas" in (await refused).records[0][1]


@running
async def test_the_leader_answers_others_while_it_reads_many_records_and_headers(tmp_path: Path) -> None:
    async with validating(tmp_path) as world:
        many = world.send(Record(value=b"", headers=[("", None)] * 5_000), *[b""] * 5_000)
        assert await answers_before(world.lane, many) > 10
        assert len((await many).records) == 100


@running
async def test_a_node_without_a_registry_refuses_and_one_whose_registry_is_away_lets_retry(tmp_path: Path) -> None:
    async with serving(tmp_path, logeion_value_payload_validation="true") as (_, lane, _ended):
        refused = await World(lane).send(encode_schema_prefix(1))
        assert refused.code == Code.INVALID_RECORD and "set registry.port" in refused.reason
        with patch.object(System, "config", WITH_REGISTRY):
            assert (await World(lane).send(encode_schema_prefix(1))).code == Code.NOT_ENOUGH_REPLICAS


def test_confluents_and_redpandas_settings_mean_the_same() -> None:
    confluents = {
        "confluent.key.schema.validation": "true",
        "confluent.key.subject.name.strategy": "io.confluent.kafka.serializers.subject.RecordNameStrategy",
    }
    redpandas = {
        "redpanda.key.schema.id.validation": "TRUE",
        "redpanda.key.subject.name.strategy": "RecordNameStrategy",
    }
    wanted = LogConfig(subject_strategies=(("key", "RecordNameStrategy"),), retention_is_minimum=True)
    assert LogConfig.from_topic(confluents) == LogConfig.from_topic(redpandas) == wanted
    only_strategy = {"redpanda.key.subject.name.strategy": "RecordNameStrategy"}
    assert LogConfig.from_topic(only_strategy) == LogConfig.from_topic({})
