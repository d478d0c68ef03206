"""What a node still shows after a coordinator's move."""

from msgspec.structs import replace

from logeion.actors.messages import GroupPositions
from logeion.actors.node.monitor.lag import reader_memory
from logeion.actors.node.monitor.lag.reader_memory import SETTLING_MS, TROUBLE_MS, ReaderMemory
from logeion.progress.verdict import History
from tests.actors.gateway.gateway_world import ORDERS
from tests.progress.stories import IMAGE

HOUR_MS = 3_600_000
LOST, CLEAN = History(missed=20, skipped=36, skipped_from=64), History()


def show(memory, history, epoch, now_ms=0, committed=200, name="g"):
    group = GroupPositions(name, 1, {"t": [(0, committed)]}, histories=[("t", 0, history)])
    index = replace(IMAGE.topics[ORDERS].partitions[0], leader_epoch=epoch)
    return memory.restore_losses(group, index, now_ms).histories[0][2]


def test_losses_outlast_moves_until_their_hour_is_over():
    memory = ReaderMemory()
    assert show(memory, LOST, 1) == show(memory, LOST, 1, 1_000) == LOST
    assert show(memory, CLEAN, 2, 2_000) == show(memory, CLEAN, 3, HOUR_MS - 1) == LOST
    assert show(memory, CLEAN, 3, name="other") == show(memory, CLEAN, 3, HOUR_MS) == CLEAN


def test_a_loss_that_its_own_watch_has_ended_does_not_return():
    memory = ReaderMemory()
    show(memory, LOST, 1)
    assert show(memory, CLEAN, 1) == show(memory, CLEAN, 2) == CLEAN


def test_a_reset_after_the_move_ends_only_the_skip():
    for history, committed in ((CLEAN, 64), (History(rewound=136), 200)):
        memory = ReaderMemory()
        show(memory, LOST, 1)
        assert show(memory, history, 2, committed=committed).skipped == 0
        assert show(memory, CLEAN, 2) == History(missed=20)


def test_a_skip_outlasts_a_move_that_comes_before_the_next_commit():
    """On a quiet topic, a client that has jumped to the end has nothing to commit."""
    memory = ReaderMemory()
    show(memory, LOST, 1, committed=44)
    assert show(memory, CLEAN, 2, committed=44) == show(memory, CLEAN, 2, committed=101) == LOST
    assert show(memory, CLEAN, 2, committed=44).skipped == 0


def test_a_late_commit_of_what_a_client_had_fetched_before_its_jump_does_not_end_the_skip():
    memory = ReaderMemory()
    show(memory, LOST, 1, committed=30)
    assert show(memory, CLEAN, 2, committed=40) == LOST
    assert show(memory, CLEAN, 2, committed=64).skipped == 0


def test_a_short_rewind_after_the_move_does_not_end_the_skip():
    memory = ReaderMemory()
    show(memory, LOST, 1)
    assert show(memory, History(rewound=5), 2, committed=195).skipped == 36


def test_groups_with_losses_are_asked_for_until_their_hour_is_over():
    memory = ReaderMemory()
    show(memory, LOST, 1)
    assert (memory.list_groups(HOUR_MS - 1), memory.list_groups(HOUR_MS)) == (["g"], [])


def test_the_oldest_losses_make_room(monkeypatch):
    monkeypatch.setattr(reader_memory, "LOSSES_MAX", 2)
    memory = ReaderMemory()
    for name in "ab":
        show(memory, LOST, 1, name=name)
    assert [show(memory, CLEAN, 2, name=name) for name in "ab"] == [CLEAN, LOST]


def test_only_a_move_soon_after_a_standstill_or_a_growing_lag_leaves_the_findings_in_doubt():
    for history, moved_ms, expected in (
        (History(activity="standing"), 1_000, True),
        (History(activity="behind_transaction"), 1_000, True),
        (History(activity="reading", falling_ms=40_000), 1_000, True),
        (History(activity="standing"), TROUBLE_MS, False),
        (History(activity="reading"), 1_000, False),
    ):
        memory = ReaderMemory()
        show(memory, history, 1)
        assert not memory.is_settling(0)
        show(memory, CLEAN, 2, moved_ms)
        assert memory.is_settling(moved_ms) == expected
        show(memory, CLEAN, 2, moved_ms + 1)
        assert not memory.is_settling(moved_ms + SETTLING_MS)
