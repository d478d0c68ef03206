"""What a new recovery point needs on the device besides the records, so that a start can begin there."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from ..formats.checkpoints import Indexed


class PointPlan(NamedTuple):
    """Sync these files and the directory, then write the recovery point with ``indexed``, then call ``done``.

    A failed sync of one of the ``indexes`` fences the log: a later sync would succeed without the lost pages.
    The ``others`` are producer snapshots and indexes of aborted transactions. Their failure only stops this point:
    call ``failed``. A plan may be given up at any time, and must be after a truncation.
    """

    indexes: list[str]
    others: list[str]
    indexed: Indexed
    done: Callable[[], None]
    failed: Callable[[], None]
