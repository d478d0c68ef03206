"""The registry's answers to the leaders of topics that refuse records (``partition/validation.py``)."""

from __future__ import annotations

import asyncio
import signal
from collections import Counter
from dataclasses import dataclass
from weakref import WeakValueDictionary

from logeion.log.batches.bodies import with_decompressed_body
from logeion.log.config import RECORD_NAME, TOPIC_NAME, LogConfig
from logeion.log.steps import finish, run_in_thread
from logeion.schemas import Schema
from logeion.schemas.errors import CompilerStoppedError, shorten_text
from logeion.schemas.framing import parse_wire_format
from logeion.wire.batch import read_header

from .. import messages as m
from ..rules.record_schemas import validate_batch
from .checker import CPU_S
from .checkers import JOB_S, Checkers, Job
from .errors import Code, RegistryError
from .jobs import parsed
from .replica import Replica

# The most bytes of batches that wait for a checker: of one topic, and of all topics.
TOPIC_BYTES_MAX, BYTES_MAX = 32 * 1024 * 1024, 128 * 1024 * 1024
# The CPU time for a small batch. It grows to ``CPU_S`` with the size of the decompressed records.
BATCH_CPU_S = 0.5
# How long a question waits for the registry's writer. The partition's other batches wait as long.
WRITER_S = 1.0
# Another try would meet these errors of a checker again.
_FINAL = (Code.BAD_SCHEMA, Code.TOO_LARGE)


def _try_parse_schema(sources: list[m.SchemaSource]) -> Schema | None:
    """None if protoc has not finished. The schema was compiled before, so the cause is the host, and may pass."""
    try:
        return parsed.get_or_parse(sources)
    except CompilerStoppedError:
        return None


@dataclass
class FindNames:
    """The paths of those of the schema's records that have one of these names, and the name of its first record."""

    sources: list[m.SchemaSource]
    names: set[str]

    def run(self) -> tuple[list[tuple[int, ...]], str | None] | None:
        if (schema := _try_parse_schema(self.sources)) is None:
            return None
        paths = schema.record_index_paths()
        first = schema.record_name() if paths else None
        return [
            path for path in paths if any(name in self.names for name in schema.candidate_record_names(path))
        ], first


@dataclass
class CheckBatch:
    """Check these parts of a batch's records. ``schemas`` has the sources of each id or GUID that they name."""

    batch: bytes
    parts: list[str]
    schemas: dict[int | str, list[m.SchemaSource]]

    def run(self) -> m.PayloadsChecked | None:
        schemas = {}
        for schema_id, sources in self.schemas.items():
            if (schema := _try_parse_schema(sources)) is None:
                return None
            schema.prepare_validation()
            schemas[schema_id] = schema

        def check_payload(part: str, data: memoryview, header: memoryview | None) -> None:
            framed = parse_wire_format(bytes(data), None if header is None else bytes(header))
            schema = schemas[framed.schema_id]
            schema.validate_payload(*framed.payload_and_indexes(schema.format))

        head, config = read_header(self.batch), LogConfig()
        size = finish(
            with_decompressed_body(self.batch, head, config, lambda body: run_in_thread(body.__len__, long=False))
        )
        signal.setitimer(signal.ITIMER_PROF, min(BATCH_CPU_S + CPU_S * size / 2**20, CPU_S))
        error = finish(validate_batch(self.batch, head, config, self.parts, check_payload))
        return m.PayloadsChecked() if error is None else m.PayloadsChecked(refusal=str(error), records=error.records)


class Validation:
    """It has checkers of its own, so that producers never hold up a registration. A topic uses one at a time."""

    def __init__(self, replica: Replica, title: str) -> None:
        self._replica = replica
        self._checkers = Checkers(replica.loop, title)
        self._turns: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._waiting: Counter[str] = Counter()

    async def validate_schema_ids(self, question: m.JudgeSchemas) -> m.SchemasJudged:
        """Raises ``RegistryError``."""
        if question.fresh:
            await self._replica.catch_up_with_writer(WRITER_S)
        return m.SchemasJudged(verdicts=[await self._validate_schema_id(question.topic, use) for use in question.uses])

    async def _validate_schema_id(self, topic: str, use: m.SchemaUse) -> m.SchemaVerdict:
        store, schema = self._replica.store, f"the schema {use.schema_id}"
        versions = store.versions_by_identity(use.schema_id)
        if not versions:
            return m.SchemaVerdict(f"{schema} is not in the registry")
        subjects = {version.subject for version in versions if not version.deleted}
        if use.strategy == TOPIC_NAME:
            subject = f"{topic}-{use.part}"
            return m.SchemaVerdict("" if subject in subjects else _format_wrong_subject(schema, subject))
        start = "" if use.strategy == RECORD_NAME else f"{topic}-"
        names = {subject.removeprefix(start) for subject in subjects if subject.startswith(start)}
        content = versions[-1].content
        try:
            paths, first = await self._run_checker_job(FindNames(store.collect_schema_sources(content), names))
        except RegistryError as error:
            if error.code not in _FINAL:
                raise
            return m.SchemaVerdict(f"{schema} cannot be used: {error}")
        if content.type == "PROTOBUF":
            return m.SchemaVerdict(
                _format_wrong_subject(schema, f"{start}NAME") + " (NAME is the message's full name)", frozenset(paths)
            )
        if first is None:
            return m.SchemaVerdict(f"{schema} has no name, which {use.strategy} needs")
        return m.SchemaVerdict("" if paths else _format_wrong_subject(schema, start + first))

    async def check_payloads(self, question: m.CheckPayloads, batch: bytes) -> m.PayloadsChecked:
        """Raises ``RegistryError``."""
        topic = question.topic
        if self._waiting[topic] > TOPIC_BYTES_MAX or self._waiting.total() > BYTES_MAX:
            raise RegistryError(Code.TIMED_OUT, "too many batches wait for the check of their payloads")
        self._waiting[topic] += len(batch)
        try:
            async with asyncio.timeout(JOB_S), self._turns.setdefault(topic, asyncio.Lock()):
                parts = sorted({use.part for use in question.uses})
                schemas = {use.schema_id: await self._load_schema_sources(use.schema_id) for use in question.uses}
                return await self._run_checker_job(CheckBatch(batch, parts, schemas))
        except TimeoutError:
            raise RegistryError(Code.TIMED_OUT, f"the payloads were not checked within {JOB_S:.0f} s") from None
        except RegistryError as error:
            if error.code not in _FINAL:
                raise
            too_much = "that takes too much CPU time or memory; send smaller batches, or simplify the schema"
            reason = too_much if error.code == Code.TOO_LARGE else error
            return m.PayloadsChecked(refusal=f"the payloads cannot be checked: {reason}")
        finally:
            self._waiting -= Counter({topic: len(batch)})

    async def _run_checker_job[Result](self, job: Job[Result | None]) -> Result:
        if (result := await self._checkers.run_job(job)) is None:
            raise RegistryError(Code.TIMED_OUT, "protoc has not compiled the schema in time")
        return result

    async def _load_schema_sources(self, schema_id: int | str) -> list[m.SchemaSource]:
        if not self._replica.store.versions_by_identity(schema_id):
            await self._replica.catch_up_with_writer(WRITER_S)  # the leader's verdict may be older than this process
        store = self._replica.store
        if not (versions := store.versions_by_identity(schema_id)):
            raise RegistryError(Code.NO_SCHEMA, f"the schema {schema_id} has just been deleted")
        return store.collect_schema_sources(versions[-1].content)


def _format_wrong_subject(schema: str, subject: str) -> str:
    return f"{schema} is no version of the subject {shorten_text(subject, 300)}; register it there"
