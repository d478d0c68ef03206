"""What a fetch may tell its client about one partition. Pure.

Records below a known high watermark are committed, so they may always be sent. Two other answers need certainty:

- A high watermark without records tells the client that it has read all acknowledged records.
- OFFSET_OUT_OF_RANGE beyond the log's end makes the client give up its position.
"""

from __future__ import annotations

from enum import Enum
from typing import Final

from ...messages import Advanced


class Freshness(Enum):
    """How well the gateway knows the log's state."""

    BEHIND = "the leader is busy, and has most likely committed more"
    STALE = "the leader may have committed more"
    CHECKED = "the leader's state file or its answer has told the state since the request came"
    LIVE = "the state is up to date, and a notice or the bell will announce the next one"


class Question(Enum):
    """This fetch's question for the leader's state. A fetch asks each leader once at most."""

    POSSIBLE = "not asked yet; a leader is reachable, and there is time"
    ANSWERED = "the leader has answered, and a lane to it is open"
    IMPOSSIBLE = "no answer can be had"


class Leadership(Enum):
    """Whether the metadata quorum has confirmed that this node leads (``confirmation``)."""

    UNCONFIRMED = "no confirmation has held since the request came"
    LEASED = "a confirmation has held since the request came, but was asked for earlier"
    CONFIRMED = "a confirmation was asked for after the request came"


class Action(Enum):
    """What the fetch does about the partition."""

    SEND_RECORDS = "send the records from the offset on"
    OUT_OF_RANGE = "answer OFFSET_OUT_OF_RANGE"
    ASK_LEADER = "ask the leader for its state, then decide again"
    ASK_QUORUM = "have the leadership confirmed, then decide again"
    AWAIT_LEADER = "wait for a leader; answer NOT_LEADER_OR_FOLLOWER at the deadline"
    AWAIT_RECORDS = "wait for records"
    IDLE = "wait for records; a session may skip the partition until its source changes"


class Watermark(Enum):
    """Whether a result without records carries the high watermark. Otherwise it has -1, which means unknown."""

    HIDDEN = "no"
    IF_CONFIRMED = "only if the leadership is confirmed before the response leaves"
    SHOWN = "yes"


# The members that nearly each fetch uses. A name of the module is quicker than a member of the class.
BEHIND: Final = Freshness.BEHIND
STALE: Final = Freshness.STALE
CHECKED: Final = Freshness.CHECKED
LIVE: Final = Freshness.LIVE
POSSIBLE: Final = Question.POSSIBLE
CONFIRMED: Final = Leadership.CONFIRMED
LEASED: Final = Leadership.LEASED
UNCONFIRMED: Final = Leadership.UNCONFIRMED
SEND_RECORDS: Final = Action.SEND_RECORDS
IDLE: Final = Action.IDLE
SHOWN: Final = Watermark.SHOWN


def decide_fetch_action(
    state: Advanced | None, offset: int, epoch: int, freshness: Freshness, question: Question, leadership: Leadership
) -> tuple[Action, Watermark]:
    """The decision for a fetch at ``offset``. ``epoch`` is the leader epoch in the metadata."""
    if state is None:
        return Action.ASK_LEADER if question is POSSIBLE else Action.AWAIT_LEADER, Watermark.HIDDEN
    if freshness is BEHIND:
        # Records would come with a high watermark that a client could take for the log's end.
        return Action.ASK_LEADER if question is POSSIBLE else Action.AWAIT_RECORDS, Watermark.HIDDEN
    high_watermark = state.high_watermark
    # A new leader does not know yet how far the one before it had acknowledged records (KIP-207).
    if freshness is STALE or state.epoch < epoch or high_watermark < state.epoch_start:
        watermark = Watermark.HIDDEN
    else:
        watermark = Watermark.IF_CONFIRMED if leadership is UNCONFIRMED else SHOWN

    if offset < high_watermark:
        action = SEND_RECORDS if offset >= state.log_start else Action.OUT_OF_RANGE
    elif offset == high_watermark and freshness is LIVE and watermark is SHOWN:
        action = IDLE
    elif offset > state.end and question is Question.ANSWERED:
        # If another node leads by now, its log may be longer.
        action = Action.OUT_OF_RANGE if leadership is CONFIRMED else Action.ASK_QUORUM
    elif question is POSSIBLE and (freshness is STALE or offset > state.end):
        action = Action.ASK_LEADER
    else:
        action = Action.AWAIT_RECORDS
    return action, watermark
