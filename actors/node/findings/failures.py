"""The sources of the findings about dead letters and failing jobs. They need no runner."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from itertools import chain
from typing import NamedTuple

from logeion.admin_api.access import Need
from logeion.admin_api.shapes import Search
from logeion.console.time_slices import Recent
from logeion.wire.letter_topics import DEAD_LETTER_PREFIX, TAKES_LETTERS
from logeion.wire.receipts import REDRIVE_PREFIX

from ... import messages as m
from ...lanes.lane import LaneError
from ...metadata.image import Topic
from ...runtime.cluster.permissions import READ, TOPIC
from ..monitor.lag.verdicts import has_readable_letters
from ..monitor.service import Monitor
from .failure_rules import LETTERS_MAX, NEW_MS, Letter, parse_letter, report_failing_jobs, report_letters
from .source import Found, Viewer, is_copy

KEPT_S, TOPICS_MAX, AT_ONCE = 3.0, 1_000, 8
# A search shows one header for each 64 of these bytes, and a letter's own headers come last.
SHOWN_BYTES = 4_096


class NewLetters(NamedTuple):
    """The letters of one subject in one topic that are not redriven. ``is_cut``: there may be more."""

    topic: str
    letters: list[Letter]
    is_cut: bool


class FailureFindings:
    """An error is shown to those who may read it in the dead letters."""

    def __init__(self, monitor: Monitor) -> None:
        self._monitor = monitor
        self._letters = Recent(self._gather_letters, KEPT_S)
        self._queues = Recent(lambda: monitor.offsets.gather_queue_entries(), KEPT_S)
        self._searches = asyncio.Semaphore(AT_ONCE)

    async def find_failing_jobs(self, viewer: Viewer) -> Found:
        """The ``Source`` of the queues whose jobs keep failing."""
        (entries, complete), image = await self._queues.get_or_refresh(), self._monitor.node_state.image
        queues, findings = defaultdict[str, list[m.QueueEntry]](list), []
        for entry in entries:
            if entry.failing and (topic := image.topics.get(entry.topic_id)) and viewer.may_see("topic", topic.name):
                queues[entry.group].append(entry)
        for queue, own in queues.items():
            shows_error = Need.RECORDS in viewer.needs and has_readable_letters(image, viewer.rights, queue)
            findings.append(report_failing_jobs(queue, own, shows_error=shows_error))
        return Found(findings, complete)

    async def find_letters(self, viewer: Viewer) -> Found:
        """The ``Source`` of new dead letters."""
        (found, complete), findings = await self._letters.get_or_refresh(), []
        for topic, letters, is_cut in found:
            if viewer.may_see("topic", topic):
                shows_error = Need.RECORDS in viewer.needs and viewer.rights.allows(READ, TOPIC, topic)
                now_ms = self._monitor.peers.system.now_ms()
                findings.append(report_letters(topic, letters, now_ms, is_cut=is_cut, shows_error=shows_error))
        return Found(findings, complete)

    async def _gather_letters(self) -> tuple[list[NewLetters], bool]:
        image = self._monitor.node_state.image
        topics = [
            topic
            for topic in image.topics.values()
            if topic.name.startswith(DEAD_LETTER_PREFIX) or TAKES_LETTERS in image.config_overrides("topic", topic.name)
            if not is_copy(image, topic.name)
        ]
        answers = await asyncio.gather(*map(self._read_new_letters, topics[:TOPICS_MAX]))
        return list(chain.from_iterable(filter(None, answers))), None not in answers

    async def _read_new_letters(self, topic: Topic) -> list[NewLetters] | None:
        """None if a partition cannot be read."""
        since_ms, cut_at = self._monitor.peers.system.now_ms() - NEW_MS, set[tuple[int, int]]()
        subjects, found = defaultdict[tuple[str, str], list[Letter]](list), []
        async with self._searches:
            for partition in list(topic.partitions):
                wanted = Search(
                    partition=partition, backward=True, limit=LETTERS_MAX, cut=SHOWN_BYTES, share=1 / 8, committed=True
                )
                try:
                    read = await self._monitor.search_log(topic, wanted, since_ms)
                except LaneError:
                    return None
                cut_at.update((partition, record.offset) for record in read.records[-1:] if read.low < read.high)
                for letter in filter(None, (parse_letter(topic.name, record) for record in read.records)):
                    subjects[letter.subject, letter.name].append(letter)
            for (_, name), letters in subjects.items():
                redrive = await self._monitor.offsets.fetch_group_positions(REDRIVE_PREFIX + name)
                done = dict(redrive.topics.get(topic.topic_id, ())) if redrive else {}
                if new := [letter for letter in letters if letter.offset >= done.get(letter.partition, 0)]:
                    found.append(NewLetters(topic.name, new, any((its.partition, its.offset) in cut_at for its in new)))
        return found
