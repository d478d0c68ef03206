"""Bugs that the simulator must see: each is a test-only patch of the product, and an invariant finds it.

Every one has cost somebody data once. The product's own
assertions do not count: a process that ends of one only dies, the world goes on until a judge objects.

    python -m tests.sim.planted [--only NAME] [--seeds 2000] [--start 0] [--jobs 2]     (the seed that catches each)
"""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Callable, Sequence

import msgspec
import pytest

from tests.sim import cluster_world, raft_world, transaction_world
from tests.sim.faults.unclean import CLASS
from tests.sim.faults.unclean import UNCLEAN as UNCLEAN_STEP
from tests.sim.plants import cluster, groups, transactions, voters
from tests.sim.world.engine import Stuck, Violated

SEEDS = 2000


class Plant(msgspec.Struct, frozen=True):
    """``seed`` is one that is known to catch it; ``world`` where: cluster, raft or transaction."""

    patch: Callable[[pytest.MonkeyPatch], None]
    seed: int
    world: str = "cluster"
    # The class of seeds that it shows in: each so many, from this one on.
    step: int = 1
    first: int = 0


GATEWAYS = {"step": cluster_world.GATEWAYS, "first": cluster_world.GATEWAYS - 1}
UNCLEAN = {"step": UNCLEAN_STEP, "first": CLASS}
MOVING = {"step": cluster_world.MOVING, "first": 3}
GROUPS = {"step": cluster_world.GROUPS, "first": 11}
BAD_DISK = {"step": cluster_world.BAD_DISK, "first": 6}
TXN = "transaction"

PLANTS: dict[str, Plant] = {
    "ack before the ISR has it": Plant(cluster.ack_early, 0),
    "watermark from unsynced ends": Plant(cluster.watermark_unsynced, 9),
    "restart appends in the same epoch": Plant(cluster.same_epoch, 1),
    "no epoch check on a fetch reply": Plant(cluster.stale_reply, 39),
    "truncation to the watermark": Plant(cluster.truncate_to_watermark, 1),
    "watermark raised before truncation": Plant(cluster.watermark_first, 10),
    "stale incarnation counted as progress": Plant(cluster.stale_incarnation, 105),
    "ISR expanded before the epoch start": Plant(cluster.expand_early, 745, step=16, first=9),
    "ISR shrunk without the controller": Plant(cluster.shrink_alone, 39),
    "lower partition epoch accepted": Plant(cluster.lower_partition_epoch, 27),
    "leader elected outside ISR and ELR": Plant(cluster.elect_anybody, 7, **UNCLEAN),
    "restarted replica elected without a comparison": Plant(cluster.logs_not_compared, 14, **BAD_DISK),
    "controller acts on an uncommitted record": Plant(cluster.act_uncommitted, 0),
    "watermark forgotten by a restart": Plant(cluster.watermark_forgotten, 1),
    "log emptied by a restart": Plant(cluster.empties_log, 2),
    "vote not persisted": Plant(cluster.vote_not_persisted, 9, "raft"),
    "earlier term's entry committed by count": Plant(cluster.commit_by_count, 3, "raft"),
    "committed entries truncated": Plant(cluster.truncate_committed, 33, "raft"),
    "snapshot drops its tail": Plant(cluster.snapshot_drops_tail, 0, "raft"),
    "duplicate answered before the watermark": Plant(cluster.duplicate_early, 2),
    "producers not rebuilt after truncation": Plant(cluster.producers_kept, 13),
    "failed fsync retried and acked": Plant(cluster.sync_retried, 51),
    "journal not applied by a start": Plant(cluster.journal_not_applied, 1),
    "journal's entry counted before its sync": Plant(cluster.journal_not_synced, 1),
    "journal's failed sync acked": Plant(cluster.journal_failure_ignored, 136),
    "journal's link removed before the segment's sync": Plant(cluster.link_removed_early, 1),
    "journal's link not synced": Plant(cluster.link_not_synced, 1),
    "journal's entries outlive a truncation": Plant(cluster.entries_outlive_a_cut, 10),
    "unclean election that nobody has allowed": Plant(cluster.unclean_unasked, 55, **UNCLEAN),
    "unclean election while an ELR member lives": Plant(cluster.eligible_passed_over, 3415, **UNCLEAN),
    "suffix kept after an unclean election": Plant(cluster.suffix_kept, 39, **UNCLEAN),
    "other history's suffix not seen by the leader": Plant(cluster.suffix_unseen, 10),
    "torn batch kept by recovery": Plant(cluster.torn_kept, 14, **BAD_DISK),
    "older metadata snapshot taken by a gateway": Plant(cluster.older_snapshot, 5183, **GATEWAYS),
    "produce acked though its lane closed": Plant(cluster.success_without_answer, 63, **GATEWAYS),
    "fetch answered above the watermark": Plant(cluster.read_to_the_end, 63, **GATEWAYS),
    "log's end told by a gateway that is behind": Plant(cluster.never_confirmed, 271, **GATEWAYS),
    "acknowledged record not seen by a fetch": Plant(cluster.not_looked, 15, **GATEWAYS),
    "tail served above the watermark": Plant(cluster.tail_to_its_end, 111, **GATEWAYS),
    "duplicate kept in the tail": Plant(cluster.duplicate_in_tail, 543, **GATEWAYS),
    "bell never rung": Plant(cluster.never_rung, 1423, **GATEWAYS),
    "sleeping partition never woken": Plant(cluster.never_woken, 47, **GATEWAYS),
    "partition's end told by a gateway that is behind": Plant(cluster.end_unconfirmed, 63, **GATEWAYS),
    "old answer to Metadata told again": Plant(cluster.stale_answers, 15, **GATEWAYS),
    "voters in force once committed only": Plant(voters.old_set_counts, 99, **MOVING),
    "change of voters while another is under way": Plant(voters.second_change, 115, **MOVING),
    "change of voters answered early": Plant(voters.answered_early, 51, **MOVING),
    "removed voter still counted": Plant(voters.removed_counts, 3, **MOVING),
    "failed fsync of a voter acked": Plant(voters.voter_sync_ignored, 51, **MOVING),
    "voter without its disk elects": Plant(voters.remembers_nothing_lost, 195, **MOVING),
    "late append of a group accepted": Plant(cluster.late_append, 91, **GROUPS),
    "old generation's commit accepted": Plant(cluster.old_generation, 331, **GROUPS),
    "old member epoch's commit accepted": Plant(groups.commit_after_fencing, 347, **GROUPS),
    "partition given before it was let go": Plant(groups.given_early, 11, **GROUPS),
    "generation logged with its assignments only": Plant(groups.generation_kept_back, 347, **GROUPS),
    "group answers before its records are committed": Plant(groups.answers_first, 11, **GROUPS),
    "group loaded to a new leader's watermark": Plant(groups.loads_to_watermark, 123, **GROUPS),
    "positions read to a new leader's watermark": Plant(groups.index_to_watermark, 9243, **GROUPS),
    "transaction: marker before its decision is durable": Plant(transactions.marker_first, 0, TXN),
    "transaction: commit answered before it is durable": Plant(transactions.answer_first, 59, TXN),
    "transaction: prepared commit not finished": Plant(transactions.prepared_aborted, 24, TXN),
    "transaction: fenced producer gets a new epoch": Plant(transactions.zombie_returns, 29, TXN),
    "transaction: partition not verified": Plant(transactions.all_verified, 2, TXN),
    "transaction: old epoch's batch taken after the abort": Plant(transactions.old_epoch_taken, 1, TXN),
    "transaction: verification overtaken by a marker": Plant(transactions.verified_for_good, 101, TXN),
    "transaction: late marker ends the next one": Plant(transactions.marker_repeated, 27, TXN),
    "transaction: marker answered before it is committed": Plant(transactions.marker_unreplicated, 28, TXN),
    "transaction: last stable offset passes an open one": Plant(transactions.stable_too_far, 3, TXN),
    "transaction: aborted index lost in truncation": Plant(transactions.aborts_truncated, 140, TXN),
    "transaction: open one lost in a snapshot": Plant(transactions.open_forgotten, 12, TXN),
    "transaction: abort in a later segment not listed": Plant(transactions.one_index_read, 12, TXN),
}


def run(name: str, seed: int, *, planted: bool = True) -> str:
    """Which invariant a judge sees broken at this seed; "" if none.

    Neither a crash nor a world that does not come to rest counts: what is to be seen is the harm itself.
    """
    plant = PLANTS[name]
    with pytest.MonkeyPatch.context() as patch:
        if planted:
            plant.patch(patch)
        try:
            _live(plant.world, seed)
        except Stuck:
            return ""
        except Violated as violation:
            return str(violation)
        except Exception:
            # In these worlds a machine's own assertion ends the world, not a process.
            return ""
    return ""


def _live(kind: str, seed: int) -> None:
    if kind == "raft":
        raft_world.run_seed(seed)
    else:
        world = (transaction_world.TransactionWorld if kind == TXN else cluster_world.ClusterWorld)(seed)
        try:
            world.live()
        finally:
            world.close()


def find(name: str, start: int = 0, seeds: int = SEEDS) -> tuple[int, str] | None:
    """The first seed that catches it, and what is said of it; of its class, from the ``start``-th on."""
    plant = PLANTS[name]
    for number in range(start, start + seeds):
        seed = plant.first + number * plant.step
        complaint = run(name, seed)
        if complaint:
            return seed, complaint
    return None


def main(arguments: Sequence[str] | None = None) -> int:
    """See the module."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", help="a part of a bug's name")
    parser.add_argument("--seeds", type=int, default=SEEDS)
    parser.add_argument("--start", type=int, default=0)
    parser.add_argument("--jobs", type=int, default=1)
    options = parser.parse_args(arguments)
    names = [name for name in PLANTS if not options.only or options.only in name]
    missed = 0
    with cluster_world.workers(options.jobs) as spread:
        tasks = [(name, options.start, options.seeds) for name in names]
        for name, found, seconds in spread(_search, tasks):  # type: ignore[operator]
            if found is None:
                missed += 1
                print(f"{name}: {options.seeds} seeds from {options.start} ran clean over it ({seconds:.0f} s)")
            else:
                plant = PLANTS[name]
                needed = (found[0] - plant.first) // plant.step - options.start + 1
                print(f"{name}: caught by seed {found[0]} (of {needed}, {seconds:.0f} s): {found[1].splitlines()[0]}")
            sys.stdout.flush()
    return 1 if missed or not names else 0


def _search(task: tuple[str, int, int]) -> tuple[str, tuple[int, str] | None, float]:
    began = time.monotonic()
    return task[0], find(*task), time.monotonic() - began


if __name__ == "__main__":
    sys.exit(main())
