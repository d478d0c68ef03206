"""A reader's judgement in a few words, the same in the console and in the commands. Pure.

docs/operate/consumers.md has a sentence for each label.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Literal

import msgspec

from logeion.progress.findings import DEAD_SHARE
from logeion.wording import format_age

Tone = Literal["good", "plain", "warn", "bad"]
Reader = Literal["group", "queue"]


class Label(msgspec.Struct, frozen=True, gc=False):
    """A few words, and how much attention they need."""

    text: str
    tone: Tone


# By activity: the state, and its cause.
GROUP_STATES: dict[str, tuple[str, str]] = {
    "caught_up": ("caught up", ""),
    "reading": ("working", ""),
    "not_committing": ("never commits", ""),
    "standing": ("stuck", ""),
    "failing": ("stuck", "fails at a record"),
    "paused": ("stuck", "paused"),
    "holding_rebalance": ("stuck", "holds up a rebalance"),
    "awaiting_rebalance": ("stuck", "awaits a rebalance"),
    "behind_transaction": ("blocked", ""),
    "away": ("no consumer", ""),
    "left_stuck": ("no consumer, stuck", ""),
    "beyond_end": ("beyond the end", ""),
    "unknown": ("unknown", ""),
}
QUEUE_STATES = GROUP_STATES | {
    "caught_up": ("empty", ""),
    "reading": ("active", ""),
    "standing": ("no progress", ""),
    "failing": ("no progress", "workers keep ending"),
    "away": ("no worker", ""),
    "left_stuck": ("no worker, stuck", ""),
}
_TONES: dict[str, Tone] = {"caught_up": "good", "away": "warn", "beyond_end": "bad"}
# The words for which a filter has to judge all groups.
WORDS = (
    *GROUP_STATES,
    *("working", "stuck", "blocked", "no_consumer"),
    *(word for words in GROUP_STATES.values() for word in words),
    *("at risk", "falling behind", "catches up", "deleted unread", "skipped", "moved back"),
)


def label_reader(row: Mapping[str, Any], reader: Reader = "group") -> list[Label]:
    """The labels of a row of the admin API, or of a verdict's fields. The state comes first, then the harm."""
    return [*_label_state(row, reader), *_label_outlook(row), *_label_losses(row)]


def _label_state(row: Mapping[str, Any], reader: Reader) -> Iterator[Label]:
    progress, standstill_ms = row.get("progress", ""), row.get("standstill_ms")
    activity = row.get("activity", "")
    states = QUEUE_STATES if reader == "queue" else GROUP_STATES
    state, cause = states.get(activity, (activity.replace("_", " "), ""))
    if activity == "caught_up" and row.get("delayed"):
        activity, state = "delayed", "waits to retry"
    if progress == "no_consumer" and standstill_ms:
        state = states["left_stuck"][0]
    if standstill_ms:
        yield Label(f"{state} for {format_age(standstill_ms)}", "bad")
    elif state:
        yield Label(state, _TONES.get(activity, "plain"))
    if cause:
        yield Label(cause, "bad")


def _label_outlook(row: Mapping[str, Any]) -> Iterator[Label]:
    if row.get("at_risk"):
        yield Label(f"at risk in {format_age(row['time_left_ms'])}" if row["time_left_ms"] else "at risk now", "bad")
    if row.get("activity") == "reading" and row.get("trend") == "falling_behind":
        yield Label("falling behind", "warn")
    elif row.get("activity") == "reading" and row.get("catch_up_ms"):
        yield Label(f"catches up in {format_age(row['catch_up_ms'])}", "plain")


def _label_losses(row: Mapping[str, Any]) -> Iterator[Label]:
    if (row.get("dead_share") or 0) >= DEAD_SHARE:
        yield Label(f"{100 * row['dead_share']:.0f} % die", "bad")
    if deleted := row.get("deleted_unread"):
        yield Label(f"{deleted:,} deleted unread", "bad")
    elif row.get("deleted"):
        yield Label("has lost jobs", "warn")
    if skipped := row.get("skipped"):
        yield Label(f"{skipped:,} skipped", "bad")
    if rewound := row.get("rewound"):
        yield Label(f"moved back by {rewound:,}", "plain")


def add_labels(row: msgspec.Struct | Mapping[str, Any], reader: Reader = "group") -> dict[str, Any]:
    """The row's fields, and its ``labels``."""
    fields = msgspec.structs.asdict(row) if isinstance(row, msgspec.Struct) else row
    return {**fields, "labels": label_reader(fields, reader)}


def list_state_words(row: msgspec.Struct, reader: Reader = "group") -> list[str]:
    """What a filter may match: the labels, and the states' names in JSON."""
    fields = add_labels(row, reader)
    return [fields["progress"], fields["activity"], *(label.text for label in fields["labels"])]


def format_labels(row: msgspec.Struct | Mapping[str, Any], reader: Reader = "group") -> str:
    """The labels as a cell of a table."""
    fields = add_labels(row, reader)
    return ", ".join([label.text for label in fields["labels"]] + ["compacted"] * bool(fields.get("compacted")))
