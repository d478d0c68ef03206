"""Checks the batches of a topic that refuses records without a fitting schema. Only such a topic imports this module.

The leader reads the schemas' ids itself, and asks its node's registry about those that it does not know. Payloads go to
the registry's checkers: a schema can make a check take any time, and only a process can be ended.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path

from logeion.log.config import LogConfig
from logeion.log.steps import Steps, Wait
from logeion.wire.batch import BatchHeader
from logeion.wire.errors import InvalidRecordError, KafkaError, NotEnoughReplicasError

from .. import messages as m
from ..lanes.lane import LaneError, RefusedError, socket_path
from ..lanes.pool import LanePool
from ..rules.record_schemas import validate_batch
from ..runtime.system import System
from .schema_ids import SchemaIds

# How long a verdict holds. For this time after a schema's deletion its records may still pass.
VERDICT_S = 10.0
VERDICTS_MAX = 1_000
# The registry gives up earlier, and says why.
JUDGE_S, CHECK_S = 12.0, 35.0
# How long a kind of request is not sent after a failure, so that the waiting batches do not fail one by one.
PAUSE_S, WRITER_PAUSE_S = 0.5, 3.0
IDLE_S = 60.0


class Validation:
    """For one leader, which gives it one batch at a time."""

    def __init__(self, system: System, run_dir: Path, topic: str) -> None:
        self._system = system
        self._topic = topic
        self._lanes: LanePool[str] = LanePool(
            system.loop, lambda name: system.dial(socket_path(run_dir, name)), idle_s=IDLE_S
        )
        self._verdicts: dict[m.SchemaUse, m.SchemaVerdict] = {}
        self._forget_at = float("-inf")
        # By the request's class, and whether it needs the writer: until when it is not sent, and why.
        self._paused: dict[tuple[type, bool], tuple[float, str]] = {}

    def close(self) -> None:
        self._lanes.close()

    def validate_batch_schemas(self, batch: memoryview, header: BatchHeader, config: LogConfig) -> Steps[None]:
        """Raises ``InvalidRecordError``, or ``NotEnoughReplicasError`` if the producer should send the batch again."""
        ids = yield from self._check_schema_ids(batch, header, config)
        uses = [use for use in ids.used if use.part in config.checked_payloads]
        if uses:
            request = m.CheckPayloads(topic=self._topic, uses=uses)
            reply = yield from self._query_registry(request, m.PayloadsChecked, CHECK_S, [bytes(batch)])
            if reply.refusal:
                error = InvalidRecordError(reply.refusal)
                error.records = tuple(reply.records)
                raise error

    def _check_schema_ids(self, batch: memoryview, header: BatchHeader, config: LogConfig) -> Steps[SchemaIds]:
        """Walks with what is known, then with the verdicts of the node's registry, then with those of the writer.

        No request waits within a walk, which may hold the process's one large body.
        """
        now = self._system.loop.time()
        if now >= self._forget_at or len(self._verdicts) > VERDICTS_MAX:
            self._verdicts, self._forget_at = {}, now + VERDICT_S
        strategies, asked = dict(config.subject_strategies), 0
        while True:
            ids = SchemaIds(strategies, self._verdicts)
            error: KafkaError | None = yield from validate_batch(
                batch, header, config, strategies, ids.check_payload_schema_id
            )
            if error is None:
                return ids
            if not ids.doubtful or asked == 2:
                raise error
            request = m.JudgeSchemas(topic=self._topic, uses=list(ids.doubtful), fresh=asked == 1)
            reply = yield from self._query_registry(request, m.SchemasJudged, JUDGE_S)
            self._verdicts.update(zip(request.uses, reply.verdicts, strict=True))
            asked += 1

    def _query_registry[Reply: m.Message](
        self, request: m.Message, expected: type[Reply], timeout_s: float, payload: Sequence[bytes] = ()
    ) -> Steps[Reply]:
        config, loop = self._system.config, self._system.loop
        if not config.registry.is_enabled:
            raise InvalidRecordError(
                f"the topic {self._topic} checks the schemas of its records, and node {config.node.id} has no schema "
                "registry: set registry.port on every node, or turn the topic's validation off"
            )
        fresh = isinstance(request, m.JudgeSchemas) and request.fresh
        until, trouble = self._paused.get((type(request), fresh), (float("-inf"), ""))
        if loop.time() >= until:
            replies: list[m.Message | LaneError] = []

            def send_request(resume: Callable[[], None]) -> None:
                def on_response(reply: m.Message | LaneError) -> None:
                    replies.append(reply)
                    resume()

                self._lanes.run_when_connected(
                    m.REGISTRY,
                    lambda lane: lane.call(request, payload, on_reply=on_response, timeout_s=timeout_s),
                    on_response,
                )

            yield Wait(send_request)
            (reply,) = replies
            if isinstance(reply, expected):
                return reply
            trouble = reply.reason if isinstance(reply, RefusedError) else f"it does not answer ({reply})"
            self._paused[type(request), fresh] = loop.time() + (WRITER_PAUSE_S if fresh else PAUSE_S), trouble
        raise NotEnoughReplicasError(f"the schema registry cannot check the records now: {trouble}")
