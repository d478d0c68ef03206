"""Why records wait: the states of a reader in one partition, and the events that change them. Pure.

Each sample gives a partition one event. In a *standstill* records wait, and the reader's offset does not move.
"""

from __future__ import annotations

from typing import Literal, get_args

# The worst comes first.
Activity = Literal[
    "beyond_end",
    "holding_rebalance",
    "failing",
    "standing",
    "paused",
    "left_stuck",
    "awaiting_rebalance",
    "behind_transaction",
    "away",
    "unknown",
    "not_committing",
    "reading",
    "caught_up",
]
ACTIVITY_RANKS: dict[str, int] = {state: rank for rank, state in enumerate(get_args(Activity))}

# The states that the field ``progress`` calls stuck while a member has the partition.
STUCK: frozenset[Activity] = frozenset({"holding_rebalance", "failing", "standing", "paused", "awaiting_rebalance"})

# A standstill counts after this time at the earliest. Clients commit every five seconds by default.
STUCK_S = 30.0
# A killed member stays in its group for a session, 45 s by default. That alone does not mean that it was stuck.
LEFT_STUCK_S = 90.0
# The number of members that must fail at one offset before that counts as a crash loop.
ATTEMPTS = 3
# After a longer absence, a member begins a new run and is no further attempt. Kubernetes waits up to five minutes.
NEW_RUN_S = 600.0

Event = Literal[
    "overshot",  # the committed offset stays beyond the end
    "drained",  # no record waits
    "advanced",  # the offset has moved, or the member works through the backlog of another partition
    "polled",  # a member that has never committed has outlasted its poll interval
    "unblocked",  # no open transaction holds the reader
    "began",  # a consumer has come after a long absence
    "moved",  # the offset has moved without a consumer: by its last commit, or by a reset
    "left",  # no consumer has the partition
    "gave_up",  # the same, after a long standstill
    "waited",  # the standstill is no longer than usual
    # The standstill is longer than usual, and
    "blocked",  # an open transaction is next
    "stayed_out",  # a rebalance waits for this member
    "held_up",  # a rebalance waits for another member
    "crashed",  # several members in a row have had the partition
    "passed_over",  # the member fetches only other partitions
    "stalled",  # no cause is known
]

# For each event: the next state, whether the standstill ends, and the states from which it leads elsewhere.
TABLE: dict[Event, tuple[Activity, bool, dict[Activity, Activity]]] = {
    "overshot": ("beyond_end", True, {}),
    "drained": ("caught_up", True, {}),
    "advanced": ("reading", True, {}),
    "polled": ("not_committing", True, {}),
    "unblocked": ("reading", True, {}),
    "began": ("reading", True, {}),
    "moved": ("away", True, {}),
    "left": ("away", False, {}),
    "gave_up": ("left_stuck", False, {"behind_transaction": "away", "away": "away"}),
    "waited": ("reading", False, {}),
    "blocked": ("behind_transaction", False, {}),
    "stayed_out": ("holding_rebalance", False, {}),
    "held_up": ("awaiting_rebalance", False, {}),
    "crashed": ("failing", False, {}),
    "passed_over": ("paused", False, {}),
    "stalled": ("standing", False, {"paused": "paused"}),
}


def apply_event(state: Activity, event: Event) -> tuple[Activity, bool]:
    """The next state, and whether the standstill ends."""
    usual, ends, exceptions = TABLE[event]
    return exceptions.get(state, usual), ends
