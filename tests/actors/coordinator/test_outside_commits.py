"""A reset is refused while a consumer without membership may be committing."""

from __future__ import annotations

from logeion.actors import messages as m
from logeion.wire.errors import NonEmptyGroupError

from .test_machine import TOPIC_ID, Driver, beat

REFUSED = NonEmptyGroupError.code
CONSUMER, ADMIN, RESET = -1, 0, 7_000


def commit(group: Driver, quiet_ms: int, partition: int = 0, member: str = "", epoch: int = -1) -> int:
    offsets = [m.OffsetToCommit(topic="t", partition=partition, offset=quiet_ms + 1, topic_id=TOPIC_ID)]
    request = m.CommitOffsets(group="g", generation=epoch, member_id=member, offsets=offsets, quiet_ms=quiet_ms)
    return int(group.ask(request).code)


def test_only_the_consumers_partitions_wait_and_only_until_it_is_quiet() -> None:
    group = Driver()
    for _ in range(3):
        assert commit(group, CONSUMER) == 0
        group.wait(6.9)
        assert (commit(group, RESET), commit(group, RESET, partition=1)) == (REFUSED, 0)
    assert group.machine.offsets.committed["t", 0].offset == 0
    group.wait(0.2)
    assert commit(group, RESET) == 0


def test_no_reset_waits_after_an_administrator_or_a_member() -> None:
    group = Driver()
    assert [commit(group, kind) for kind in (ADMIN, RESET, RESET)] == [0, 0, 0]
    epoch = group.ask(beat("a", 0)).member_epoch
    assert commit(group, CONSUMER, member="a", epoch=epoch) == 0
    group.ask(beat("a", -1))
    assert commit(group, RESET) == 0


def test_a_new_coordinator_distrusts_the_recent_commits_that_it_has_not_seen() -> None:
    group = Driver()
    assert commit(group, CONSUMER) == 0
    group.wait(1)
    group = group.reborn()
    assert (commit(group, RESET, partition=1), commit(group, RESET), commit(group, ADMIN)) == (0, REFUSED, 0)
