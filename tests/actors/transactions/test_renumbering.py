"""Each cluster has producer ids of its own, also for the transactional ids of an earlier release."""

from __future__ import annotations

from itertools import pairwise

import pytest

from logeion.actors import messages as m
from logeion.actors.metadata.leaps import ID_LEAP
from logeion.actors.rules.producer_ids import LOWEST_ID, first_producer_id
from logeion.actors.transactions import states
from logeion.wire.errors import InvalidProducerIdMappingError, ProducerFencedError

OLD = states.Transaction(producer_id=7, epoch=3, timeout_ms=1)
SPARE = first_producer_id("here")


def init(spare_id, producer_id=-1, epoch=-1):
    return m.InitProducer(
        transactional_id="t", timeout_ms=1, spare_id=spare_id, producer_id=producer_id, producer_epoch=epoch
    )


def test_clusters_count_far_from_kafka_and_from_each_other_and_stay_exact_in_json():
    firsts = sorted(first_producer_id(f"cluster-{number}") for number in range(100))
    assert firsts[0] >= LOWEST_ID and firsts[-1] + 1000 * ID_LEAP < 2**53
    assert min(later - earlier for earlier, later in pairwise(firsts)) > ID_LEAP


def test_a_clusters_first_id_is_the_same_in_each_release():
    assert first_producer_id("here") == 3_818_950_019_886_489


def test_a_new_producer_replaces_the_id_of_an_earlier_release_once_and_fences_the_old_one():
    renumbered = states.init_producer_epoch(OLD, init(SPARE), 0)
    assert renumbered.next_id_and_epoch == (SPARE, 0)
    again = states.init_producer_epoch(renumbered, init(SPARE + 1), 0)
    assert again.next_id_and_epoch == (SPARE, 1)
    for known in (renumbered, again):
        with pytest.raises(ProducerFencedError):
            states.require_current_producer(known, init(-1, 7, 3))
        with pytest.raises(ProducerFencedError):
            states.check_init_producer_id(known, init(SPARE + 2, 7, 3))
        with pytest.raises(InvalidProducerIdMappingError):
            states.require_current_producer(known, init(-1, 8, 3))


def test_a_running_producer_that_misses_its_new_id_may_ask_again():
    renumbered = states.init_producer_epoch(OLD, init(SPARE, 7, 3), 0)
    states.check_init_producer_id(renumbered, init(SPARE + 1, 7, 3))
    assert states.init_producer_epoch(renumbered, init(SPARE + 1, 7, 3), 0).next_id_and_epoch == (SPARE, 0)


def test_the_gateway_of_an_earlier_release_changes_no_id():
    assert states.init_producer_epoch(OLD, init(1000), 0).next_id_and_epoch == (7, 4)


@pytest.mark.parametrize(
    ("producer_id", "granted"), [(0, (SPARE, 0)), (LOWEST_ID - 1, (SPARE, 0)), (LOWEST_ID, (LOWEST_ID, 4))]
)
def test_only_an_id_below_the_lowest_of_this_release_is_replaced(producer_id, granted):
    known = states.Transaction(producer_id=producer_id, epoch=3, timeout_ms=1)
    assert states.init_producer_epoch(known, init(SPARE), 0).next_id_and_epoch == granted
