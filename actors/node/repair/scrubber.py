"""The scrubber: one task that reads the logs of this host one after another. A log at rest stays at rest."""

from __future__ import annotations

import asyncio
import errno
import logging
from collections.abc import Callable

from logeion.log.formats import checkpoints, names
from logeion.wire.errors import StorageError

from ...metadata.image import Key
from ...settings.sections import ScrubSection
from ..machine.events import Damaged
from .copies import Copies, Copy

log: logging.Logger = logging.getLogger(__name__)

# The first round begins so soon, or a node that is restarted every day would never be scrubbed.
FIRST_S = 600.0
# The listing and the small files of a log count as this many bytes.
LOG_BYTES = 262_144
# The time for a writer to finish a change that has looked like damage.
SETTLE_S = 0.2


class Scrubber:
    """``found`` is told of damage that two scrubs in a row have seen."""

    def __init__(self, copies: Copies, settings: ScrubSection, found: Callable[[Damaged], None]) -> None:
        self._copies, self._settings, self._found = copies, settings, found
        self.rounds: int = 0

    async def run(self) -> None:
        """Scrub all logs, again and again."""
        pause_s, rate = self._settings.interval_ms / 1000, self._settings.bytes_per_s
        await asyncio.sleep(min(pause_s, FIRST_S))
        while True:
            keys = list(self._copies.node_state.locals)
            self._copies.system.chance.shuffle(keys)
            for key in keys:
                await self.scrub_log_and_report_damage(key, rate)
                await asyncio.sleep(LOG_BYTES / rate)
            self.rounds += 1
            await asyncio.sleep(pause_s)

    async def scrub_log_and_report_damage(self, key: Key, rate: int = 0, offset: int | None = None) -> bool:
        """Whether the log, or its segment with this offset, was read and is sound."""
        first, where = await self._find_first_damage(key, rate, offset)
        if not first:
            return first is not None
        await asyncio.sleep(SETTLE_S)
        second, _ = await self._find_first_damage(key, rate if where is None else 0, where)
        if second == first:
            self._found(Damaged(key=key, cause=first))
        return False

    def _is_serving(self, key: Key) -> bool:
        node_state = self._copies.node_state
        return key in node_state.locals and node_state.is_serving(node_state.locals[key])

    async def _find_first_damage(self, key: Key, rate: int, offset: int | None) -> tuple[str | None, int | None]:
        """The first damage, and its segment. "" for a sound log; None for a log that cannot be judged now."""
        copies, copy = self._copies, self._copies.find_local_replica(key)
        if copy is None or not self._is_serving(key):
            return None, None
        try:
            survey = await copies.survey_log(copy)
            # The only replica of a partition serves before its log is recovered.
            if survey.swaps or (survey.crashed and not copy.peers):
                return None, None
            if copy.peers and not await copies.run_in_thread(directory_matches_topic_id, copy):
                return f"{names.METADATA} does not name the topic", offset
            scrub = await copies.scan_log_for_damage(copy, survey, rate, offset)
        except StorageError as error:
            log.debug("%s is not scrubbed: %s", copy.name, error)
            gone = isinstance(error.__cause__, OSError) and error.__cause__.errno in (errno.ENOENT, errno.EIO)
            return str(error) if gone and copy.peers and self._is_serving(key) else None, offset
        return scrub.first_damage_message if self._is_serving(key) else None, scrub.confirmed_holes[
            0
        ].segment if scrub.confirmed_holes else offset


def directory_matches_topic_id(copy: Copy) -> bool:
    """Whether the directory is this topic's, and not that of an earlier topic of its name. Blocks."""
    return copy.store.read_decoded(names.METADATA, checkpoints.decode_topic_id) == copy.key[0]
