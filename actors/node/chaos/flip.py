"""A flipped bit on purpose, for ``logeion chaos flip``."""

from __future__ import annotations

import random

from logeion.log.checks.survey import Hole, Survey
from logeion.log.formats import names
from logeion.wire.batch import CRC_FROM
from logeion.wire.errors import StorageError

from ... import messages as m
from ...lanes.lane import LaneError
from ..repair.copies import Copy
from ..repair.service import Repairs
from .targets import partition_of_actor

CHECK_S = 3.0


async def inject_bit_flip(repairs: Repairs, actor: str) -> None:
    """Damage this actor's log once another replica has proved sound, and scrub the segment. Raises ``LaneError``."""
    copies, peers = repairs.copies, repairs.monitor.peers
    state = partition_of_actor(copies.node_state.image, actor)
    copy = None if state is None else copies.find_local_replica((state.topic_id, state.partition))
    if state is None or copy is None:
        raise LaneError(f"{actor} has no log here")
    witness = next((node for node in state.isr if node != peers.node), -1)
    asked = m.CheckCopy(topic_id=state.topic_id, partition=state.partition)
    answer = await peers.try_request(witness, m.REPAIR, asked, m.CopyChecked, CHECK_S)
    if answer is None or not answer.sound:
        raise LaneError(f"this may be the last sound copy: node {witness} has not confirmed its own in {CHECK_S:g} s")
    try:
        offset = await copies.run_in_thread(_flip_random_bit, copy, copies.system.chance)
    except StorageError as error:
        raise LaneError(str(error)) from error
    await repairs.scrubber.scrub_log_and_report_damage(copy.key, offset=offset)


def _flip_random_bit(copy: Copy, chance: random.Random) -> int:
    """Flip a bit that a committed batch's CRC covers, so that clients can see the damage. Returns its offset."""
    store, survey = copy.store, Survey(copy.store, copy.config)
    found = next(
        survey.walk_batches_and_holes(chance.randint(survey.start, max(survey.start, survey.committed - 1))), None
    )
    if found is None or isinstance(found, Hole) or found[2].base_offset >= survey.committed:
        raise StorageError(f"{copy.name} has no committed record here")
    base, position, header = found
    name, at = names.segment_stem(base) + names.LOG, position + chance.randrange(CRC_FROM, header.size)
    fd = store.open_write(name)
    try:
        store.write(fd, name, [bytes(byte ^ 1 << chance.randrange(8) for byte in store.files.pread(fd, 1, at))], at)
    finally:
        store.files.close(fd)
    return header.base_offset
