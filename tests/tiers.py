"""The two tiers of tests. `make test` runs the first, and `make test-all` both.

The first tier covers every part, within six minutes on 2 cores. It needs no root, and no tool that the README does not
name. A test is in the second tier if its id matches a pattern below.
"""

from __future__ import annotations

import fnmatch
import re
from pathlib import Path

import pytest

from tests.harness import tools

# Patterns for the beginning of a test's id below tests/.
NEED_TOOLS_OR_ROOT = """
access/test_decisions.py
actors/tree/test_claim.py::test_another_users_data
actors/tree/test_claim.py::test_one_file_of_another_user
actors/tree/test_claim.py::test_a_place_where_nothing_can_be_made
actors/tree/test_claim.py::test_what_is_not_ours
actors/tree/test_claim.py::test_files_that_are_only_read
cli/test_other_tools.py
client/test_tansu.py
cluster/test_disk_faults.py
cluster/test_failover.py::test_five_requests*java
cluster/test_full_disk.py
cluster/test_group_records.py
console/test_console.py
console/test_jobs.py
console/test_other_sites.py
console/test_forms.py
console/test_proxy.py
console/test_schemas.py
console/test_security_metrics.py::test_the_alerts_fire
deploy/test_containers.py
host/test_broken_ext4.py
hosts/test_deployment.py
hosts/test_hosts.py
interop/
runner/test_steering.py
schemas/test_avro_verdicts.py
soak/
steering/test_shell_in_tmux.py
"""
TAKE_LONG = """
access/test_few_rights.py::test_a_hidden_state_topic
access/test_few_rights.py::test_a_hidden_transaction
access/test_guide.py
access/test_random.py
access/test_table.py::test_each_client_is_denied
actors/controller/test_lanes.py::test_a_voter_that_was_away
actors/controller/test_probe.py::test_a_leader_whose_host_says
actors/controller/test_storage.py::test_every_crash
actors/coordinator/test_stored.py::test_a_group_stays_the_same
actors/gateway/test_pace.py::test_no_turn_has_a_line
actors/lanes/test_lane_table.py::test_ten_thousand
actors/node/test_companions.py::TestStorm
actors/node/test_epochs.py::TestStorm
actors/registry/test_actor.py::test_a_
actors/registry/test_actor.py::test_the_topic
actors/registry/test_checkers.py
actors/registry/test_cluster.py
actors/registry/test_rest.py
actors/registry/test_secured.py
actors/runtime/test_garbage.py::test_a_large_process_that_serves
actors/runtime/test_stdio.py::test_a_reader_that_takes_nothing
actors/storage/test_shared_syncs.py::test_no_crash_point
actors/test_metadata_image.py::test_a_snapshot_and_the_records
actors/test_settings_are_usable.py::test_what_is_accepted
authentication/test_hosts.py::test_a_running_cluster_changes
authentication/test_listeners.py::test_a_session_ends_with_its_token
authentication/test_listeners.py::test_half_open
authentication/test_listeners.py::test_the_log_says_why
cli/test_cluster.py
cli/test_commands.py
cli/test_daily_jobs.py
cli/test_group.py
cli/test_guide.py::test_every_example
cli/test_publishing.py
cli/test_queue.py::test_[!a]
cli/test_queue.py::test_a_queue
cli/test_schema.py::test_[!a]
cli/test_schema.py::test_a_[!s]
cli/test_schema_guide.py
cli/test_transaction.py::test_a_transaction_that_its_coordinator
cli/test_transaction.py::test_an_open_transaction
client/test_backoff.py::test_a_program_that_lost
client/test_closing.py::test_a_close_from_elsewhere
client/test_closing.py::test_ctrl_c
client/test_closing.py::test_threads_that_still_read
client/test_endings.py::test_a_program_that_exits_does_not
client/test_examples.py
client/test_faults.py::*costs_a_pause
client/test_faults.py::test_a_broker_that_comes_back_at_another
client/test_faults.py::test_a_broker_that_is_too_slow
client/test_faults.py::test_a_throttled_client
client/test_faults.py::test_an_address_that_cannot
client/test_faults.py::test_an_interpreter_that_exits
client/test_forks.py
client/test_guide.py::test_every_example
client/test_markers.py::test_the_last_records_are_records
client/test_memory.py
client/test_queue_faults.py
client/test_queues.py
client/test_registry.py::test_[!t]
client/test_security.py::test_one_connection_outlasts
client/test_security.py::test_the_debug_bundle
client/test_transaction_faults.py
client/test_transactions.py::test_a_timeout_aborts
client/test_transactions.py::test_an_expelled_member
cluster/test_as_on_a_mac.py
cluster/test_bad_input.py::test_a_bomb_for
cluster/test_bad_input.py::test_a_connection_that_asks
cluster/test_bad_input.py::test_a_connection_that_sends_no
cluster/test_bad_input.py::test_a_decompression_bomb
cluster/test_bad_input.py::test_damaged_frames
cluster/test_calls.py
cluster/test_cluster_clients.py
cluster/test_damage.py::test_a_consumer_does_not_skip
cluster/test_damage.py::test_accept_loss
cluster/test_damage.py::test_three_replicas
cluster/test_failover.py::*survives_faults?nodes
cluster/test_failover.py::*survives_faults?processes
cluster/test_failover.py::test_a_hung_follower
cluster/test_failover.py::test_five_requests*kafka-python
cluster/test_failover.py::test_the_judge_sees
cluster/test_group_actors.py
cluster/test_group_kills.py
cluster/test_hangs.py::test_a_node_whose_agent_hangs
cluster/test_hangs.py::test_an_actor_that_cannot_be_forked
cluster/test_journal.py::test_a_clean_stop
cluster/test_journal.py::test_records_that_only
cluster/test_kills.py::test_a_
cluster/test_kills.py::test_children_hold_nothing
cluster/test_kills.py::test_serves_again*process?admin
cluster/test_kills.py::test_serves_again*process?logger
cluster/test_large_
cluster/test_lifecycle.py
cluster/test_many_partitions.py
cluster/test_moves.py::test_a_leader_stays
cluster/test_operations.py
cluster/test_queue_actors.py
cluster/test_queue_figures.py
cluster/test_reads.py::test_every_gateway_of_a_node
cluster/test_serve.py
cluster/test_settings.py
cluster/test_share_protocol.py::test_[!w]
cluster/test_spares.py
cluster/test_strays.py
cluster/test_surroundings.py
cluster/test_transaction_kills.py
cluster/test_unregister.py
cluster/test_up_n.py
cluster/test_validation.py
console/test_acts.py
console/test_rights.py
console/test_security_metrics.py
deploy/test_backup.py::test_a_back_up_during_a_reassignment
deploy/test_backup.py::test_a_key_that_is_compacted
deploy/test_backup.py::test_a_partition_whose_last_records
deploy/test_backup.py::test_a_secured_cluster
deploy/test_backup.py::test_every_damage
deploy/test_backup.py::test_memory_does_not_grow
deploy/test_backup.py::test_transactions_that_run
deploy/test_check.py::test_a_port_that_is_taken
deploy/test_check.py::test_good_settings
deploy/test_check_peers.py
deploy/test_recover.py::*survivor
deploy/test_recover.py::test_health_names
deploy/test_recover.py::test_lost_voters
frames/test_export.py::test_[!a]
frames/test_export.py::test_a_[!s]
frames/test_export.py::test_an_
frames/test_scan.py::test_[!e]
frames/test_scan.py::test_each_type
log/test_crash_points.py::*-journal
log/test_crash_points.py::*short_run*compact
log/test_crash_points.py::test_a_crash_during_recovery
log/test_doubt.py::test_what_the_next_process_vouches
log/test_steps.py::test_rounds_that_end_inside
runner/test_runs.py::test_[!a]
runner/test_runs.py::test_a_[!r]
runner/test_runs.py::test_an_
schemas/*-more
schemas/test_all_formats.py::test_avro_needs
schemas/test_protobuf.py::test_an_import
schemas/test_protobuf.py::test_the_descriptor_of
sim/test_bad_copies.py::test_a_flip_outside
sim/test_cluster_world.py::test_a_world_has_what
sim/test_cluster_world.py::test_another_process
sim/test_cluster_world.py::test_no_seed_breaks
sim/test_damage.py::test_any_damage
sim/test_forks.py::test_a_node_that_has_followed
sim/test_forks.py::test_the_nodes_that_return_later
sim/test_forks.py::test_voters_that_start_together
sim/test_gateways.py::test_another_process
sim/test_gateways.py::test_clients_of_gateways
sim/test_group_world.py::test_a_group_changes_its_protocol
sim/test_group_world.py::test_a_rolling_restart
sim/test_group_world.py::test_no_seed_breaks
sim/test_groups_on_cluster.py::test_a_world_with_groups
sim/test_groups_on_cluster.py::test_another_process
sim/test_lost_logs.py::test_a_replica_that_returns_first
sim/test_queue_world.py::test_no_seed_breaks
sim/test_queue_world.py::test_one_seed*3
sim/test_raft_world.py::test_a_world_has_what
sim/test_raft_world.py::test_no_seed_breaks
sim/test_transaction_world.py::test_no_seed_breaks
sim/test_unclean.py::test_seeds_of_this_class
sim/test_voters.py::test_the_quorum_moves
steering/test_commands.py::test_a_node_with_a_fault*pause
steering/test_commands.py::test_a_scenario_reports
steering/test_commands.py::test_an_operators_pause
steering/test_commands_under_faults.py::test_a_changed_setting
steering/test_commands_under_faults.py::test_a_first_group
steering/test_faults_of_hosts.py
steering/test_health.py::test_a_full_disk
steering/test_health.py::test_a_leader_that_does_not_answer
steering/test_walks.py::test_find_the_consumer
steering/test_walks.py::test_find_the_partition_that_lacks
streams/test_broker.py::test_[!r]
streams/test_schemas.py
test_skips.py::test_only_a_listed_test
test_tidy.py
testing/test_broker.py::test_a_killed_test
testing/test_cluster.py::test_a_cluster_for_unittest
testing/test_cluster.py::test_a_cluster_of_one_node
testing/test_cluster.py::test_a_failure_brings
testing/test_cluster.py::test_each_worker_of_xdist
testing/test_guide.py
testing/test_plugin.py::test_a_failure_brings
testing/test_plugin.py::test_each_worker_of_xdist
testing/test_plugin.py::test_settings_of_the_broker
testing/test_plugin.py::test_the_async_client_under_anyio
testing/test_reading_on.py::test_what_an_unclean_leader
wire/test_oracles.py::test_k*_reads_and_repeats
"""
PATTERNS = [f"tests/{pattern}*" for pattern in (NEED_TOOLS_OR_ROOT + TAKE_LONG).split()]
FIRST_TIER = "not second_tier"


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """The first tier does not import the files that are wholly in the second: each worker would spend seconds."""
    if config.option.markexpr != FIRST_TIER or not collection_path.is_relative_to(config.rootpath):
        return None
    name = collection_path.relative_to(config.rootpath).as_posix()
    return any(fnmatch.fnmatchcase(name, pattern) for pattern in PATTERNS if "::" not in pattern) or None


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    matches = re.compile("|".join(map(fnmatch.translate, PATTERNS))).match
    found = {item.nodeid: item for item in items if matches(item.nodeid)}
    for item in found.values():
        item.add_marker("second_tier")
    has_all = config.args == ["tests"] and config.option.markexpr != FIRST_TIER
    if has_all and (unused := [pattern for pattern in PATTERNS if not fnmatch.filter(found, pattern)]):
        raise pytest.UsageError(f"tests/tiers.py lists what matches no test: {', '.join(unused)}")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    tools.in_first_tier = item.get_closest_marker("second_tier") is None
