"""The checkpoint that says what a task's rows are the result of. Pure."""

from __future__ import annotations

import msgspec

from ..routes import ExchangeProgress
from ..state.stream_time import Times

CHECKPOINT_KEY = b"checkpoint"


class Checkpoint(msgspec.Struct):
    """A task at a commit: the offsets and ids of its inputs, and its time.

    ``written`` counts the records of each changelog, whose end can therefore not be lower. ``shapes`` has the shape of
    each table, timer and window.
    """

    first_input: str
    offsets: dict[str, int] = {}
    topic_ids: dict[str, str] = {}
    times: Times = msgspec.field(default_factory=Times)
    written: dict[str, int] = {}
    shapes: dict[str, str] = {}
    repartitioned: dict[str, ExchangeProgress] = {}
    routes: list[str] = []  # the names of the repartitioned inputs
    horizons: dict[str, int] = {}  # by changelog of a history, the oldest time that it can tell
    sampled_from: dict[str, int] = {}  # by input, the offset from which the check of keys counts its records
    complete_ms: dict[str, int] = {}  # by input of a table, when the task last had all its records
