"""How far ``logeion recover`` raises the numbers that the lost voters may have given out. Pure."""

from __future__ import annotations

# For terms and epochs, which have 31 bits; and for producer ids and offsets of the metadata log, which have 63.
EPOCH_LEAP, ID_LEAP = 1_000_000, 1_000_000_000


def is_before_recovery(epoch: int, leader_epoch: int) -> bool:
    """Whether the cluster was recovered between a record's epoch and this leader epoch.

    The lost nodes may have gone on for some epochs, so less than a whole leap is enough.
    """
    return 0 <= epoch < leader_epoch - EPOCH_LEAP // 2
