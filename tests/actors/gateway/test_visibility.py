"""What a fetch may tell about a partition: named cases, and rules that hold for every combination of states."""

from itertools import product

import pytest
from msgspec.structs import replace

from logeion.actors.gateway.records.visibility import (
    Action,
    Freshness,
    Leadership,
    Question,
    Watermark,
    decide_fetch_action,
)
from logeion.actors.messages import Advanced

EPOCH = 3
LOG = Advanced(epoch=EPOCH, epoch_start=20, log_start=10, high_watermark=20, end=30, segment=0, position=0)
STATES = {"none": None, "log": LOG, "old-epoch": replace(LOG, epoch=2), "new-leader": replace(LOG, epoch_start=21)}
OFFSETS = (-1, 9, 10, 19, 20, 21, 30, 31)

CASES = """
none        20  STALE    POSSIBLE    CONFIRMED    ASK_LEADER     HIDDEN
none        20  STALE    IMPOSSIBLE  CONFIRMED    AWAIT_LEADER   HIDDEN
log          9  STALE    POSSIBLE    UNCONFIRMED  OUT_OF_RANGE   HIDDEN
log         10  LIVE     POSSIBLE    CONFIRMED    SEND_RECORDS   SHOWN
log         20  LIVE     POSSIBLE    CONFIRMED    IDLE           SHOWN
log         20  LIVE     POSSIBLE    LEASED       IDLE           SHOWN
log         20  LIVE     POSSIBLE    UNCONFIRMED  AWAIT_RECORDS  IF_CONFIRMED
log         20  CHECKED  POSSIBLE    CONFIRMED    AWAIT_RECORDS  SHOWN
log         20  STALE    POSSIBLE    CONFIRMED    ASK_LEADER     HIDDEN
log         20  STALE    IMPOSSIBLE  CONFIRMED    AWAIT_RECORDS  HIDDEN
old-epoch   20  LIVE     POSSIBLE    CONFIRMED    AWAIT_RECORDS  HIDDEN
new-leader  20  LIVE     POSSIBLE    CONFIRMED    AWAIT_RECORDS  HIDDEN
log         30  LIVE     POSSIBLE    CONFIRMED    AWAIT_RECORDS  SHOWN
log         31  LIVE     POSSIBLE    CONFIRMED    ASK_LEADER     SHOWN
log         31  LIVE     IMPOSSIBLE  CONFIRMED    AWAIT_RECORDS  SHOWN
log         31  CHECKED  ANSWERED    LEASED       ASK_QUORUM     SHOWN
log         31  CHECKED  ANSWERED    CONFIRMED    OUT_OF_RANGE   SHOWN
"""


@pytest.mark.parametrize("case", [line.split() for line in CASES.strip().splitlines()], ids=" ".join)
def test_the_decision(case):
    state, offset, freshness, question, leadership, action, watermark = case
    found = decide_fetch_action(
        STATES[state], int(offset), EPOCH, Freshness[freshness], Question[question], Leadership[leadership]
    )
    assert found == (Action[action], Watermark[watermark])


def test_no_combination_tells_more_than_is_certain_or_asks_in_vain():
    for case in product(STATES.values(), OFFSETS, [EPOCH], Freshness, Question, Leadership):
        state, offset, _, freshness, question, leadership = case
        action, watermark = decide_fetch_action(*case)
        may_send = state is not None and freshness is not Freshness.BEHIND
        assert (action is Action.SEND_RECORDS) == (may_send and 10 <= offset < 20), case
        if action is Action.OUT_OF_RANGE and offset >= 10:
            assert (offset, question, leadership) == (31, Question.ANSWERED, Leadership.CONFIRMED), case
        if action is Action.IDLE:
            assert (offset, freshness, watermark) == (20, Freshness.LIVE, Watermark.SHOWN), case
        if action is Action.ASK_LEADER:
            assert question is Question.POSSIBLE, case
        if watermark is not Watermark.HIDDEN:
            assert state is LOG and freshness in (Freshness.CHECKED, Freshness.LIVE), case
            assert (watermark is Watermark.IF_CONFIRMED) == (leadership is Leadership.UNCONFIRMED), case
