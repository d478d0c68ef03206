"""What happens to a host's data directory while the host is off. Each function returns how many logs it has harmed."""

from __future__ import annotations

import os
import random
import shutil
from collections.abc import Iterator
from pathlib import Path

from tests.harness.epochs import METADATA
from tests.harness.histories import BATCH
from tests.harness.hosts.disk import flip_bit
from tests.harness.hosts.sandbox import run


def _logs(data: Path) -> list[Path]:
    """The directories of all partitions, also of internal topics."""
    return [folder for folder in sorted(data.glob("*-[0-9]")) if folder.name != METADATA]


def _ends(data: Path) -> Iterator[tuple[Path, list[int]]]:
    """Each log's last segment with a whole batch, and the positions at which its batches begin and end."""
    for log in _logs(data):
        for segment in sorted(log.glob("*.log"), reverse=True):
            content, bounds = segment.read_bytes(), [0]
            while bounds[-1] + BATCH.size <= len(content):
                size = 12 + BATCH.unpack_from(content, bounds[-1])[1]
                if not BATCH.size <= size <= len(content) - bounds[-1]:
                    break
                bounds.append(bounds[-1] + size)
            if len(bounds) > 1:
                yield segment, bounds
                break


def cut_short(data: Path, chance: random.Random) -> int:
    """Each log loses its end, between two batches or inside one."""
    ends = list(_ends(data))
    for segment, bounds in ends:
        os.truncate(segment, chance.choice(bounds[:-1]) + chance.choice((0, chance.randrange(BATCH.size))))
    return len(ends)


def flip_last_batch(data: Path, chance: random.Random) -> int:
    ends = list(_ends(data))
    for segment, bounds in ends:
        flip_bit(segment, chance, range(*bounds[-2:]))
    return len(ends)


def empty(data: Path, chance: random.Random) -> int:
    """The whole data directory is gone, or the directories of its partitions, or the bytes of their segments."""
    logs = _logs(data)
    match chance.randrange(3):
        case 0:
            shutil.rmtree(data)
        case 1:
            for log in logs:
                shutil.rmtree(log)
        case _:
            for segment in (path for log in logs for path in log.glob("*.log")):
                os.truncate(segment, 0)
    return len(logs)


def roll_back(data: Path, snapshot: Path) -> int:
    """An earlier copy takes the place of the data directory."""
    shutil.rmtree(data)
    run("mv", snapshot, data)
    return len(_logs(data))
