"""Bugs that the simulator's judges must see. Each is a test-only patch of the product, in ``plants``.

``test_planted.py`` runs each in a scenario that leads to its harm on purpose. This command shows that random worlds
find the bugs too:

    python -m tests.sim.planted [--only NAME] [--seeds 2000] [--start 0] [--jobs 2]
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial
from typing import NamedTuple

import pytest

from tests.sim import cluster_world, group_world, queue_world, raft_world, tiering_world
from tests.sim import test_bad_copies as copies
from tests.sim import test_group_world as group
from tests.sim import test_groups_on_cluster as members
from tests.sim import test_scenarios_compaction as compacted
from tests.sim import test_scenarios_disks as disks
from tests.sim import test_scenarios_firewalls as firewalls
from tests.sim import test_scenarios_gateways as gateways
from tests.sim import test_scenarios_hangs as silent
from tests.sim import test_scenarios_isr as isr
from tests.sim import test_scenarios_logs as logs
from tests.sim import test_scenarios_mirrors as moves
from tests.sim import test_scenarios_moves as handovers
from tests.sim import test_scenarios_queues as jobs
from tests.sim import test_scenarios_raft as raft
from tests.sim import test_scenarios_retention as old
from tests.sim import test_scenarios_settings as files
from tests.sim import test_scenarios_starvation as starved
from tests.sim import test_scenarios_tiering as tiers
from tests.sim import test_scenarios_transactions as txn
from tests.sim import test_unclean as unclean
from tests.sim import test_voters as quorum
from tests.sim.cluster_world import ClusterWorld, Crashed
from tests.sim.mirror_world import MirrorWorld
from tests.sim.plants import cluster, groups, hangs, mirrors, queues, retention, settings, tiering, transactions, voters
from tests.sim.transaction_world import TransactionWorld
from tests.sim.world.engine import Stuck, Violated
from tests.sim.world.process import Process


def live(number: int, *, first: int = 0, step: int = 1, kind: type[ClusterWorld] = ClusterWorld) -> None:
    """Run the world of this number in a class of seeds."""
    with closing(kind(first + number * step)) as world:
        world.live()


RAFT = raft_world.run_seed
TRANSACTIONS = partial(live, kind=TransactionWorld)
QUEUES = partial(live, kind=queue_world.QueueWorld)
QUEUES_ON_TWO = partial(QUEUES, first=3, step=len(queue_world.SHAPES))
MIRRORS = partial(live, kind=MirrorWorld)
TIERS = partial(live, kind=tiering_world.TieringWorld)
TIERS_UNCLEAN = partial(TIERS, first=tiering_world.UNCLEAN, step=len(tiering_world.SHAPES))
MOVING = partial(live, first=3, step=cluster_world.MOVING)
BAD_DISK = partial(live, first=6, step=cluster_world.BAD_DISK)
UNCLEAN = partial(live, first=cluster_world.CLASS, step=cluster_world.UNCLEAN)
HUNTED = partial(live, first=9, step=cluster_world.HUNTED)
GROUPS = partial(live, first=11, step=cluster_world.GROUPS)
HANGS = partial(live, first=12, step=cluster_world.HANGS)
FIREWALLS = partial(live, first=10, step=cluster_world.FIREWALLS)
GATEWAYS = partial(live, first=15, step=cluster_world.GATEWAYS)
COMPACTED = partial(live, first=18, step=cluster_world.COMPACTED)
PLANNED = partial(live, first=26, step=cluster_world.PLANNED)
FILLING = partial(live, first=24, step=cluster_world.FILLING)
STARVES = partial(live, first=52, step=cluster_world.STARVES)


class Plant(NamedTuple):
    """``rule`` is a pattern of the judge's complaint in the scenario. ``worlds`` are the random ones to search."""

    patch: Callable[[pytest.MonkeyPatch], None]
    rule: str
    worlds: Callable[[int], object] = live


NOT_DURABLE = "I2: .* holds durably only"

SCENARIOS: dict[Callable[[], None], list[Plant]] = {
    files.test_a_leader_with_a_less_safe_file_syncs_and_acknowledges_nothing_alone: [
        Plant(settings.own_file_says_min_isr, "I8: leader 4"),
        Plant(settings.own_file_says_flush, NOT_DURABLE),
    ],
    old.test_the_oldest_records_of_all_logs_go_until_the_disk_is_back_at_half: [
        Plant(retention.unchosen_retention_is_obeyed, "the disk has room", FILLING),
    ],
    old.test_records_of_the_last_seven_days_stay_on_a_disk_that_is_over_half_full: [
        Plant(retention.young_records_make_room, "younger than its retention", FILLING),
    ],
    isr.test_a_leader_that_is_cut_off_acknowledges_nothing: [
        Plant(cluster.ack_early, "I2: an ack"),
        Plant(cluster.acks_1_waits_for_no_follower, "I2: an ack"),
        Plant(cluster.act_uncommitted, "answers that .* is committed"),
    ],
    disks.test_what_is_acknowledged_is_on_the_device_while_journals_fill_up: [
        Plant(cluster.watermark_unsynced, NOT_DURABLE),
        Plant(cluster.journal_not_synced, NOT_DURABLE),
        Plant(cluster.link_removed_early, NOT_DURABLE),
        Plant(cluster.link_not_synced, NOT_DURABLE),
    ],
    logs.test_replicas_that_restart_keep_their_logs_and_watermarks_and_a_leader_gets_a_new_epoch: [
        Plant(cluster.same_epoch, "I4: .* both appended"),
        Plant(cluster.watermark_forgotten, "I3: the watermark"),
        Plant(cluster.empties_log, "I2: .* nobody has deleted"),
    ],
    logs.test_a_late_order_to_truncate_from_a_leader_that_has_died_is_ignored: [
        Plant(cluster.stale_reply, NOT_DURABLE),
    ],
    logs.test_a_follower_that_restarts_before_it_heard_of_the_watermark_keeps_what_it_has: [
        Plant(cluster.truncate_to_watermark, NOT_DURABLE),
    ],
    logs.test_an_old_leaders_tail_is_cut_before_its_watermark_rises: [
        Plant(cluster.watermark_first, "I1: .* below its watermark"),
        Plant(cluster.suffix_unseen, "I1: .* below its watermark"),
    ],
    isr.test_what_a_follower_had_before_it_lost_its_disk_does_not_bring_it_back_into_the_isr: [
        Plant(cluster.stale_incarnation, NOT_DURABLE),
    ],
    isr.test_a_follower_that_has_reached_a_new_leaders_old_watermark_does_not_join_the_isr_yet: [
        Plant(cluster.expand_early, NOT_DURABLE, HUNTED),
    ],
    isr.test_waiters_are_answered_when_a_shrink_lets_the_watermark_move: [
        Plant(cluster.shrink_alone, NOT_DURABLE),
    ],
    isr.test_a_proposal_that_was_committed_but_not_answered_does_no_harm_when_it_is_repeated: [
        Plant(cluster.lower_partition_epoch, "I3: a proposal"),
    ],
    isr.test_a_duplicate_is_not_acknowledged_before_the_original_is_committed: [
        Plant(cluster.duplicate_early, "I2: an ack"),
    ],
    compacted.test_a_returning_leader_loses_its_uncommitted_value_at_a_leader_that_was_copied_after_a_compaction: [
        Plant(cluster.epochs_from_batches, "I1: .* below its watermark", COMPACTED),
    ],
    logs.test_a_batch_that_was_truncated_is_no_duplicate_when_it_comes_again: [
        Plant(cluster.producers_kept, "I2: an ack"),
    ],
    unclean.test_nobody_leads_until_an_admin_decides: [
        Plant(cluster.elect_anybody, "nobody has allowed", UNCLEAN),
        Plant(cluster.unclean_unasked, "nobody has allowed", UNCLEAN),
    ],
    unclean.test_an_eligible_replica_is_elected_before_one_that_is_out_of_sync: [
        Plant(cluster.eligible_passed_over, "lives and has lost nothing", UNCLEAN),
    ],
    unclean.test_the_old_leader_cuts_committed_records_that_the_new_leader_lacks: [
        Plant(cluster.suffix_kept, "I1: .* below its watermark", UNCLEAN),
    ],
    copies.test_the_member_that_returns_first_with_a_rolled_back_disk_waits_for_the_other: [
        Plant(cluster.logs_not_compared, NOT_DURABLE, BAD_DISK),
    ],
    disks.test_the_logs_of_a_worker_share_a_journal_and_all_survive_a_power_cut: [
        Plant(cluster.second_entry_dropped, NOT_DURABLE),
    ],
    disks.test_the_power_may_go_at_any_moment_of_a_roll_or_of_a_deletion: [
        Plant(cluster.indexes_not_synced, "power cut: .*index: "),
    ],
    disks.test_a_failed_sync_of_a_segment_acknowledges_nothing: [
        Plant(cluster.sync_retried, NOT_DURABLE),
    ],
    disks.test_a_failed_sync_of_the_journal_acknowledges_nothing: [
        Plant(cluster.journal_failure_ignored, NOT_DURABLE),
    ],
    disks.test_what_only_the_journal_has_on_the_device_survives_a_power_cut: [
        Plant(cluster.journal_not_applied, NOT_DURABLE),
    ],
    disks.test_the_journal_does_not_bring_back_what_a_follower_has_truncated: [
        Plant(cluster.entries_outlive_a_cut, "I1, I2: member"),
    ],
    disks.test_a_batch_that_a_crash_has_torn_is_cut_off: [
        Plant(cluster.torn_kept, "are no batch", BAD_DISK),
    ],
    silent.test_a_broker_without_a_vote_leaves_a_voter_that_hangs: [
        Plant(hangs.silent_voter_kept, "silent peer: node 4 lacks", HANGS),
    ],
    firewalls.test_a_leader_that_has_lost_its_followers_to_a_firewall_gives_way: [
        Plant(hangs.closed_port_ignored, "closed port: .* takes no records", FIREWALLS),
    ],
    partial(starved.test_a_starved_worker_is_not_killed, 12.0, 0.0): [
        Plant(hangs.wait_for_cpu_counted, "needless kill", STARVES),
    ],
    silent.test_a_leader_whose_disk_hangs_is_replaced_and_returns_with_its_disk: [
        Plant(hangs.silent_disk_ignored, "silent peer: .* takes no records", HANGS),
    ],
    handovers.test_an_election_keeps_the_last_records_of_the_old_leader: [
        Plant(cluster.no_handover, "H1: ", PLANNED),
        Plant(cluster.resigns_at_once, "H1: ", PLANNED),
    ],
    raft.test_a_voter_remembers_its_vote_after_a_crash: [
        Plant(cluster.vote_not_persisted, "votes for . and .", RAFT),
    ],
    raft.test_an_entry_of_an_earlier_term_is_committed_only_with_one_of_the_new_term: [
        Plant(cluster.commit_by_count, "by count alone", RAFT),
        Plant(voters.commits_alone, "on the disks of .* alone", RAFT),
    ],
    raft.test_a_voter_that_lacks_a_committed_entry_is_not_elected_even_by_one_that_has_lost_its_disk: [
        Plant(voters.blind_pre_vote, "though its own log ends at", RAFT),
        Plant(voters.blind_vote, "without what is committed", RAFT),
        Plant(voters.blank_vote_counts, "without what is committed", RAFT),
    ],
    raft.test_the_lease_of_a_leader_that_resigns_or_hangs_is_over_before_the_next_one_leads: [
        Plant(voters.resigns_but_leads, "still has its lease", RAFT),
        Plant(voters.lease_without_majority, "still has its lease", RAFT),
    ],
    raft.test_a_false_verdict_cuts_a_lease_short_and_no_read_relies_on_it: [
        Plant(voters.reads_by_lease, "confirms reads in term", RAFT),
    ],
    raft.test_a_late_copy_of_an_append_takes_nothing_back: [
        Plant(cluster.truncate_committed, "its log ends at", RAFT),
    ],
    raft.test_a_snapshot_keeps_the_entries_behind_it: [
        Plant(cluster.snapshot_drops_tail, "its log ends at", RAFT),
    ],
    quorum.test_a_change_of_voters_needs_a_majority_of_the_new_set_and_the_next_change_waits: [
        Plant(voters.old_set_counts, "of the voters .* alone", MOVING),
        Plant(voters.second_change, "changes the voters .* while", MOVING),
        Plant(voters.answered_early, "is said to be added", MOVING),
        Plant(voters.removed_counts, "of the voters .* alone", MOVING),
    ],
    quorum.test_a_voter_whose_sync_fails_acknowledges_nothing_and_with_a_new_disk_elects_nobody: [
        Plant(voters.voter_sync_ignored, "acknowledges .* but a power cut", MOVING),
        Plant(voters.remembers_nothing_lost, "its disk was lost", MOVING),
    ],
    gateways.test_a_fetch_ends_at_the_watermark_in_the_file_and_in_the_tail: [
        Plant(cluster.read_to_the_end, "I1: a consumer", GATEWAYS),
        Plant(cluster.tail_to_its_end, "I1: a consumer", GATEWAYS),
    ],
    gateways.test_a_duplicate_is_read_with_the_leader_epoch_of_its_original: [
        Plant(cluster.duplicate_in_tail, "I1: a consumer", GATEWAYS),
    ],
    gateways.test_a_batch_whose_leader_dies_before_it_answers_is_acknowledged_by_the_next_leader_only: [
        Plant(cluster.success_without_answer, "which no leader has told it", GATEWAYS),
    ],
    gateways.test_a_fetch_sees_what_another_gateway_has_acknowledged_though_the_leaders_notice_is_late: [
        Plant(cluster.not_looked, "I6: .* there is nothing", GATEWAYS),
        Plant(cluster.never_rung, "I6: .* there is nothing", GATEWAYS),
    ],
    gateways.test_a_fetch_sees_what_a_busy_leader_has_acknowledged_and_not_written_into_its_file: [
        Plant(cluster.deferred_believed, "I6: .* there is nothing", GATEWAYS),
    ],
    gateways.test_a_fetch_sees_what_a_busy_leader_has_acknowledged_on_a_second_lane: [
        Plant(cluster.deferred_for_two, "I6: .* there is nothing", GATEWAYS),
    ],
    gateways.test_a_partition_that_sleeps_in_a_fetch_session_is_woken_by_a_record: [
        Plant(cluster.never_woken, "I6: .* there is nothing", GATEWAYS),
    ],
    gateways.test_the_gateway_of_a_leader_that_was_replaced_unawares_tells_no_end_of_the_log: [
        Plant(cluster.never_confirmed, "I6: .* ends at", GATEWAYS),
        Plant(cluster.end_unconfirmed, "I6: .* there is nothing", GATEWAYS),
    ],
    gateways.test_a_node_behind_a_proxy_that_exits_tells_no_old_end: [
        Plant(cluster.lease_outlives_lanes, "I6: .* there is nothing", GATEWAYS),
    ],
    gateways.test_a_node_that_is_fenced_within_its_lease_resets_no_reader_of_the_new_leader: [
        Plant(cluster.out_of_range_by_lease, "I6: .* out of range", GATEWAYS),
    ],
    gateways.test_metadata_tells_of_a_new_leader_epoch: [
        Plant(cluster.stale_answers, "I3: .* tells of leader epoch", GATEWAYS),
    ],
    gateways.test_a_gateway_takes_no_old_snapshot_from_a_controller_that_restarts_without_a_quorum: [
        Plant(cluster.older_snapshot, "gateway.* goes back", GATEWAYS),
    ],
    group.test_a_classic_member_commits_and_then_shares_its_partitions_with_one_of_the_consumer_protocol: [
        Plant(groups.commit_not_logged, "is not in the log", group_world.run_seed),
        Plant(groups.assignments_forgotten, "was given .* while", group_world.run_seed),
    ],
    members.test_a_dead_coordinators_late_append_is_refused: [
        Plant(cluster.late_append, "late append", GROUPS),
        Plant(groups.answers_first, "is not in the log", GROUPS),
    ],
    members.test_a_commit_of_an_old_generation_is_refused: [
        Plant(cluster.old_generation, "a commit .* of generation", GROUPS),
    ],
    members.test_a_partition_changes_hands_once_it_is_given_up_and_older_epochs_cannot_commit_it: [
        Plant(groups.given_early, "was given .* while", GROUPS),
        Plant(groups.commit_after_fencing, "a commit .* of the epoch", GROUPS),
    ],
    members.test_a_new_coordinator_does_not_give_out_a_generation_again_that_has_no_assignments_yet: [
        Plant(groups.generation_kept_back, "began twice", GROUPS),
    ],
    members.test_a_new_leader_tells_no_position_before_its_watermark_has_reached_the_last_commit: [
        Plant(groups.loads_to_watermark, "was acknowledged before", GROUPS),
        Plant(groups.index_to_watermark, "was acknowledged before", GROUPS),
    ],
    txn.test_a_commit_whose_decision_is_lost_with_the_coordinator_is_neither_answered_nor_marked: [
        Plant(transactions.marker_first, "T5: .* not durable", TRANSACTIONS),
        Plant(transactions.answer_first, "T2", TRANSACTIONS),
    ],
    txn.test_a_new_coordinator_finishes_a_prepared_commit: [
        Plant(transactions.prepared_aborted, "T2", TRANSACTIONS),
    ],
    txn.test_a_fenced_producer_gets_no_new_epoch: [
        Plant(transactions.zombie_returns, "T4", TRANSACTIONS),
    ],
    txn.test_a_batch_that_comes_after_the_abort_is_refused_in_both_protocols: [
        Plant(transactions.all_verified, "T5: .* marker came before", TRANSACTIONS),
        Plant(transactions.old_epoch_taken, "T5: .* marker came before", TRANSACTIONS),
    ],
    txn.test_a_verification_that_a_marker_has_overtaken_opens_no_transaction: [
        Plant(transactions.verified_for_good, "T6: .* hangs", TRANSACTIONS),
    ],
    txn.test_the_late_copy_of_a_marker_does_not_end_the_next_transaction: [
        Plant(transactions.marker_repeated, "T2", TRANSACTIONS),
    ],
    txn.test_a_marker_that_is_lost_with_its_leader_is_written_again_and_older_aborts_stay_listed: [
        Plant(transactions.marker_unreplicated, "T6: .* hangs", TRANSACTIONS),
        Plant(transactions.aborts_truncated, "T6: .* lists the aborts", TRANSACTIONS),
    ],
    txn.test_a_long_transaction_holds_readers_back_across_a_restart_and_its_abort_is_listed_segments_later: [
        Plant(transactions.stable_too_far, "T1: .* is stable to", TRANSACTIONS),
        Plant(transactions.open_forgotten, "T1: .* is stable to", TRANSACTIONS),
        Plant(transactions.one_index_read, "T1: a reader", TRANSACTIONS),
    ],
    jobs.test_an_acceptance_that_is_lost_with_its_queue_is_not_confirmed: [
        Plant(queues.confirmed_unstored, "Q5: .* is confirmed", QUEUES),
    ],
    jobs.test_a_new_queue_delivers_the_open_record_that_a_later_one_has_overtaken: [
        Plant(queues.locked_counts_as_finished, "Q1: .* nobody has accepted", QUEUES),
    ],
    jobs.test_a_renewed_lock_holds_and_the_worker_of_an_expired_lock_is_refused: [
        Plant(queues.renewal_ignored, "Q2: .* have locks", QUEUES),
        Plant(queues.any_member_acknowledges, "Q2: .* has acknowledged", QUEUES),
    ],
    jobs.test_a_lock_that_has_ended_with_its_queue_cannot_be_acknowledged: [
        Plant(queues.ended_lock_confirmed, "Q8", QUEUES),
    ],
    jobs.test_a_queue_that_was_replaced_unawares_does_not_deliver_what_its_successor_has_finished: [
        Plant(queues.lease_without_end, "Q3", QUEUES_ON_TWO),
    ],
    jobs.test_a_queue_that_was_replaced_unawares_cannot_store_its_progress: [
        Plant(queues.old_queue_writes, "Q5: .* takes .* back", QUEUES_ON_TWO),
    ],
    jobs.test_a_dead_letter_that_is_lost_with_its_queue_is_written_by_the_next: [
        Plant(queues.archived_before_the_letter, "Q4: .* without its dead letter", QUEUES),
    ],
    jobs.test_a_retry_delay_outlives_its_queue: [
        Plant(queues.delay_not_stored, "Q7: .* before its delay", QUEUES),
    ],
    jobs.test_a_postponed_job_keeps_its_delay_and_its_attempt_beyond_its_queue: [
        Plant(queues.postponing_not_stored, "Q7: .* before its delay", QUEUES),
        Plant(queues.postponing_uses_an_attempt, "Q7: .* has count", QUEUES),
    ],
    jobs.test_a_new_store_finds_all_progress_in_a_state_log_that_was_cut: [
        Plant(queues.cut_without_snapshots, "Q5: from offset", QUEUES),
    ],
    jobs.test_a_record_that_is_returned_unsent_loses_no_attempt: [
        Plant(queues.unsent_attempt_counts, "Q7: .* has count 2 in attempt 1", QUEUES),
    ],
    jobs.test_a_fetch_without_room_for_records_fixes_the_start_of_a_new_group: [
        Plant(queues.start_fixed_late, "Q1: .* after 0 attempts", QUEUES),
    ],
    jobs.test_read_committed_skips_an_aborted_transaction: [
        Plant(queues.aborted_delivered, "T1: a reader", QUEUES),
    ],
    moves.test_a_copy_refuses_clients_until_its_promotion_and_then_takes_a_new_producer: [
        Plant(mirrors.source_producer_ids_kept, "I2: an ack .* where a batch of producer 0", MIRRORS),
        Plant(mirrors.source_leader_epochs_kept, "M3: .* has the leader epoch", MIRRORS),
        Plant(mirrors.copy_is_writable, "M2: a client has written", MIRRORS),
        Plant(mirrors.deleted_beginning_kept, "M5: .* starts at 0", MIRRORS),
        Plant(mirrors.source_safety_followed, NOT_DURABLE, MIRRORS),
    ],
    moves.test_a_producer_of_the_source_goes_on_beside_a_new_one: [
        Plant(mirrors.producer_ids_from_zero, "(I2|M2): .*ack", MIRRORS),
    ],
    moves.test_a_first_copy_begins_again_behind_deleted_records_also_after_a_restart: [
        Plant(mirrors.first_copy_stops_at_a_deletion, "M4: .* without cause: the source deleted", MIRRORS),
        Plant(mirrors.first_copy_forgotten, "M4: .* without cause: the source deleted", MIRRORS),
        Plant(mirrors.skip_leaves_a_hole, "M1: .* lacks the record", MIRRORS),
        Plant(mirrors.skipped_markers_not_replaced, "M6: the gap", MIRRORS),
    ],
    moves.test_a_source_that_was_truncated_and_has_grown_again_stops_the_copy: [
        Plant(mirrors.source_truncation_unseen, "M1: .* another record at 11", MIRRORS),
    ],
    moves.test_a_shorter_source_stops_the_copy_but_a_new_leaders_old_watermark_does_not: [
        Plant(mirrors.lagging_source_counts_as_truncated, "M4: .* without cause", MIRRORS),
        Plant(mirrors.shorter_source_awaited, "M4: neither whole nor stopped", MIRRORS),
    ],
    moves.test_a_recreated_topic_stops_the_copy_though_it_begins_where_the_copy_ends: [
        Plant(mirrors.source_recreation_unseen, "M1: .* another record at 10", MIRRORS),
    ],
    moves.test_a_topic_that_is_recreated_between_two_fetches_by_name_stops_the_copy: [
        Plant(mirrors.fetch_by_name_believed, "M1: with offset 12", MIRRORS),
    ],
    moves.test_deleted_records_stay_in_the_copy_and_unread_ones_stop_it: [
        Plant(mirrors.source_deletions_followed, "M1: .* deletes copied records", MIRRORS),
        Plant(mirrors.finished_copy_skips, "M1: .* deletes copied records", MIRRORS),
        Plant(mirrors.unread_records_skipped, "M1: .* lacks the record at 13", MIRRORS),
    ],
    moves.test_a_tombstone_that_has_expired_unread_stops_the_copy: [
        Plant(mirrors.expired_tombstones_unseen, "M1: .* lacks the tombstone", MIRRORS),
    ],
    moves.test_a_groups_offset_and_the_promotion_wait_for_a_slow_copy: [
        Plant(mirrors.committed_epochs_kept, "M3: .* the source's leader epoch", MIRRORS),
        Plant(mirrors.offsets_beyond_the_copy, "M3: .* beyond the copy", MIRRORS),
        Plant(mirrors.promoted_while_behind, "M5: .* ends at", MIRRORS),
    ],
    moves.test_the_promotion_is_refused_while_the_source_gets_records: [
        Plant(mirrors.promoted_while_ends_move, "M5: .* has not stood still", MIRRORS),
    ],
    moves.test_an_open_transaction_needs_force_which_lists_and_aborts_it: [
        Plant(mirrors.promoted_within_a_transaction, "M5: .* a transaction is open", MIRRORS),
        Plant(mirrors.copied_transactions_left_open, "M6: .* hangs", MIRRORS),
    ],
    tiers.test_segments_stay_on_both_disks_while_the_store_damages_their_uploads: [
        Plant(tiering.upload_not_read_back, "S2: .* is damaged", TIERS),
        Plant(tiering.follower_deletes_unrecorded, "S1: .* on 2", TIERS),
    ],
    tiers.test_a_reader_of_damaged_or_unreachable_chunks_gets_an_error_that_it_retries: [
        Plant(tiering.download_not_checked, "I1: a consumer", TIERS),
        Plant(tiering.store_failure_is_out_of_range, "S5: .* out of range", TIERS),
    ],
    tiers.test_old_segments_outlive_a_sweep_and_a_power_cut_and_are_found_by_time: [
        Plant(tiering.sweep_skips_pages, "S3: .* while the manifest names it", TIERS),
        Plant(tiering.local_start_taken_for_log_start, "S4", TIERS),
        Plant(tiering.only_the_disk_is_searched, "S6", TIERS),
    ],
    tiers.test_a_full_store_is_read_after_a_restart: [Plant(tiering.read_needs_a_claim, "S8: .* a reader", TIERS)],
    tiers.test_a_late_write_of_the_manifest_takes_nothing_back: [
        Plant(tiering.manifest_written_blindly, "S2: .* is missing|S3: .* drops", TIERS),
    ],
    tiers.test_a_leader_that_was_replaced_unawares_cannot_claim_the_manifest_back: [
        Plant(tiering.old_leader_claims, "S2: .* replaces one of epoch", TIERS),
    ],
    tiers.test_a_new_replica_that_comes_to_lead_knows_a_producer_of_the_remote_records: [
        Plant(tiering.remote_producers_forgotten, "I7: .* twice", TIERS),
    ],
    tiers.test_a_remote_segment_lists_a_transaction_that_was_aborted_segments_later: [
        Plant(tiering.later_aborts_unlisted, "T1: a reader", TIERS),
    ],
    partial(tiers.test_an_unclean_leader_sets_the_other_history_aside_though_its_own_log_is_longer, None): [
        Plant(tiering.histories_not_compared, "S2: .* the committed batch", TIERS_UNCLEAN),
    ],
    tiers.test_a_follower_sends_its_reader_back_for_remote_records_and_when_it_is_cut_off: [
        Plant(tiering.follower_says_out_of_range, "S5: a follower", TIERS),
    ],
    tiers.test_a_follower_serves_no_record_above_its_high_watermark: [
        Plant(tiering.follower_serves_to_its_end, "I6: 2 tells of the watermark", TIERS),
    ],
}
PLANTS = {plant.patch.__name__: (plant, scenario) for scenario, plants in SCENARIOS.items() for plant in plants}


def complaint(plant: Plant, story: Callable[[], object], *, may_crash: bool = False) -> str:
    """What a judge says against this story with the bug planted; "" if nothing, or only that it does not come to rest.

    An exception in the product is no proof that a judge sees the harm, and mostly means that the patch no longer fits.
    So it raises ``Crashed``, as does an assertion of the scenario that fails before a judge objects. With ``may_crash``
    only the product's process ends, and a judge may still object later.
    """
    failed = Process.failed

    def crashed(process: Process, error: Exception) -> None:
        errors.append(error)
        failed(process, error)

    errors: list[Exception] = []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Process, "failed", crashed)
        plant.patch(patch)
        try:
            story()
        except Exception as error:
            errors.append(error)
    crashes = [error for error in errors if not isinstance(error, Violated)]
    verdicts = [error for error in errors if isinstance(error, Violated) and not isinstance(error, Stuck)]
    if crashes and not (verdicts and (may_crash or errors[0] is verdicts[0])):
        raise Crashed(f"with {plant.patch.__name__}, {crashes[0]!r} comes before any judge objects") from crashes[0]
    return str(verdicts[0]) if verdicts else ""


def search(name: str, numbers: range) -> tuple[bool, str]:
    """Whether one of these random worlds sees the bug, and a line that says so."""
    plant, crashes = PLANTS[name][0], []
    for tried, number in enumerate(numbers, 1):
        try:
            if found := complaint(plant, partial(plant.worlds, number), may_crash=True):
                return True, f"{name}: caught after {tried} worlds: {found.splitlines()[0]}"
        except Crashed as crash:
            crashes.append(crash)
    return False, f"{name}: MISSED by {len(numbers)} worlds, of which {len(crashes)} crashed {crashes[:1]}"


def main(arguments: Sequence[str] | None = None) -> int:
    """See the module."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", default="", help="a part of the name of a bug's function")
    parser.add_argument("--seeds", type=int, default=2000)
    parser.add_argument("--start", type=int, default=0)
    parser.add_argument("--jobs", type=int, default=1)
    options = parser.parse_args(arguments)
    names = [name for name in PLANTS if options.only in name]
    numbers, missed = range(options.start, options.start + options.seeds), not names
    with cluster_world.workers(options.jobs) as spread:
        for caught, line in spread(partial(search, numbers=numbers), names):  # type: ignore[operator]
            print(line, flush=True)
            missed |= not caught
    return int(missed)


if __name__ == "__main__":
    sys.exit(main())
