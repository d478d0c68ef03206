"""Lets a processor go on if the cluster does not take the dead letters of its late records, and reports these."""

from __future__ import annotations

import math
import shlex
from collections import defaultdict

from logeion.client import clock
from logeion.client.errors import said
from logeion.client.letters.writer import KNOWN_S, LetterWriter
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition
from logeion.wire.errors import ConfigError, KafkaError

from ..machine import Machine
from ..processor import Processor
from .copies import log

# How long a refusal counts, and the time between two reports.
AGAIN_S = 60.0


class LateLetters:
    """Of one process. ``refusal`` says why it writes no such letters at present."""

    def __init__(self, cluster: Cluster, processor: Processor) -> None:
        self.refusal: str | None = None
        self._cluster, self._processor = cluster, processor
        self._check_at = self._report_at = -math.inf
        self._reason = ""  # of the last refusal
        self._unkept: defaultdict[TopicPartition, tuple[int, float, int]] = defaultdict(lambda: (0, math.inf, -1))

    async def prepare_topic(self) -> None:
        """Creates the topic if it is missing, or notes a refusal. Raises LogeionError in an outage."""
        if clock.now() < self._check_at:
            return
        topic, writer = self._processor.letters_topic, LetterWriter(self._cluster, self._processor.name)
        try:
            await self._cluster.retrying(lambda: writer.prepare(topic), what=f"the topic {topic!r}")
        except (KafkaError, ConfigError) as error:
            if isinstance(error, KafkaError) and error.retriable:
                raise
            self.on_refused(error.__cause__ or error)
        else:
            self.refusal, self._check_at = None, clock.now() + KNOWN_S

    def on_refused(self, error: BaseException) -> None:
        """Leaves the letters out for a while."""
        self.refusal = self._reason = said(error)
        self._check_at = clock.now() + AGAIN_S

    def on_commit(self, machine: Machine) -> None:
        """Call it before ``Machine.on_committed``."""
        for where, offset, _ in machine.late_letters if self.refusal is not None else ():
            count, first, last = self._unkept[where]
            self._unkept[where] = count + 1, min(first, offset), max(last, offset)

    def report_unkept(self, *, at_once: bool = False) -> None:
        """Logs the late records without a letter that no earlier report has named."""
        if self._unkept and (at_once or clock.now() >= self._report_at):
            places = ", ".join(
                f"{count} in {tp.topic}[{tp.partition}] at offsets {first} to {last}"
                for tp, (count, first, last) in sorted(self._unkept.items())
            )
            log.warning(
                "%r goes on without dead letters for late records: %s. It cannot write to the topic %s (%s). It needs "
                "Create and Write there, or a topic of its own as the window's late=",
                *(self._processor, places, shlex.quote(self._processor.letters_topic), self._reason),
            )
            self._unkept.clear()
            self._report_at = clock.now() + AGAIN_S
