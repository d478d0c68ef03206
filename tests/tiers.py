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
access/test_few_rights.py::test_a_hidden_transaction
access/test_guide.py
access/test_random.py
access/test_table.py::test_each_client_is_denied
actors/controller/test_probe.py::test_a_leader_whose_host_says
actors/controller/test_storage.py::test_every_crash
actors/node/test_companions.py::TestStorm
actors/node/test_epochs.py::TestStorm
actors/registry/test_actor.py::test_a_
actors/registry/test_actor.py::test_the_topic
actors/registry/test_checkers.py
actors/registry/test_cluster.py
actors/registry/test_rest.py
actors/registry/test_secured.py
actors/runtime/test_stdio.py::test_a_reader_that_takes_nothing
actors/storage/test_shared_syncs.py::test_no_crash_point*True
authentication/test_hosts.py::test_a_running_cluster_changes
authentication/test_listeners.py::test_a_session_ends_with_its_token
cli/test_cluster.py
cli/test_commands.py
cli/test_daily_jobs.py
cli/test_group.py
cli/test_publishing.py
cli/test_queue.py
cli/test_schema
cli/test_transaction.py::test_a_transaction_that_its_coordinator
cli/test_transaction.py::test_an_open_transaction
client/test_backoff.py::test_a_program_that_lost
client/test_closing.py::test_a_close_from_elsewhere
client/test_closing.py::test_threads_that_still_read
client/test_examples.py
client/test_faults.py::*costs_a_pause
client/test_faults.py::test_a_broker_that_comes_back_at_another
client/test_faults.py::test_a_broker_that_is_too_slow
client/test_faults.py::test_an_address_that_cannot
client/test_forks.py
client/test_memory.py
client/test_queue_faults.py
client/test_queues.py
client/test_registry.py::test_[!t]
client/test_security.py::test_one_connection_outlasts
client/test_transaction_faults.py
client/test_transactions.py::test_a_timeout_aborts
cluster/test_as_on_a_mac.py
cluster/test_bad_input.py::test_a_bomb_for
cluster/test_bad_input.py::test_a_connection_that_asks
cluster/test_bad_input.py::test_a_connection_that_sends_no
cluster/test_bad_input.py::test_a_decompression_bomb
cluster/test_bad_input.py::test_damaged_frames
cluster/test_cluster_clients.py
cluster/test_damage.py::test_a_consumer_does_not_skip
cluster/test_damage.py::test_accept_loss
cluster/test_damage.py::test_three_replicas
cluster/test_failover.py::*survives_faults?nodes
cluster/test_failover.py::*survives_faults?processes
cluster/test_failover.py::test_a_hung_follower
cluster/test_failover.py::test_five_requests*kafka-python
cluster/test_group_actors.py
cluster/test_group_kills.py
cluster/test_hangs.py::test_a_node_whose_agent_hangs*supervisor
cluster/test_hangs.py::test_an_actor_that_cannot_be_forked
cluster/test_journal.py::test_records_that_only
cluster/test_kills.py::test_a_
cluster/test_large_
cluster/test_lifecycle.py
cluster/test_many_partitions.py
cluster/test_moves.py::test_a_leader_stays
cluster/test_operations.py
cluster/test_queue_actors.py
cluster/test_queue_figures.py
cluster/test_serve.py
cluster/test_settings.py::test_a_logger_of_one_part
cluster/test_settings.py::test_one_address_has
cluster/test_share_protocol.py::test_[!w]
cluster/test_spares.py
cluster/test_strays.py
cluster/test_surroundings.py
cluster/test_unregister.py
cluster/test_up_n.py
cluster/test_validation.py
console/test_acts.py
console/test_rights.py
deploy/test_backup.py::test_a_key_that_is_compacted
deploy/test_backup.py::test_a_partition_whose_last_records
deploy/test_backup.py::test_a_secured_cluster
deploy/test_backup.py::test_every_damage
deploy/test_check.py::test_good_settings
deploy/test_check_peers.py
deploy/test_recover.py::*survivor
deploy/test_recover.py::test_health_names
deploy/test_recover.py::test_lost_voters
frames/test_export.py
frames/test_scan.py
log/test_crash_points.py::*-journal
log/test_crash_points.py::*short_run*compact
log/test_crash_points.py::test_a_crash_during_recovery
log/test_doubt.py::test_what_the_next_process_vouches
runner/test_runs.py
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
sim/test_group_world.py::test_a_rolling_restart
sim/test_group_world.py::test_no_seed_breaks
sim/test_groups_on_cluster.py::test_a_world_with_groups
sim/test_groups_on_cluster.py::test_another_process
sim/test_queue_world.py::test_no_seed_breaks
sim/test_queue_world.py::test_one_seed*3
sim/test_raft_world.py::test_no_seed_breaks
sim/test_transaction_world.py::test_no_seed_breaks
sim/test_unclean.py::test_seeds_of_this_class
sim/test_voters.py::test_the_quorum_moves
steering/test_commands.py::test_a_scenario_reports
steering/test_commands.py::test_a_struck_node*pause
steering/test_commands.py::test_an_operators_pause
steering/test_faults_of_hosts.py
steering/test_health.py::test_a_leader_that_does_not_answer
steering/test_hindered_commands.py::test_a_first_group
streams/test_broker.py::test_[!r]
streams/test_schemas.py
test_tidy.py
testing/test_cluster.py::test_a_cluster_of_one_node
testing/test_cluster.py::test_a_failure_brings
testing/test_cluster.py::test_each_worker_of_xdist
testing/test_guide.py
testing/test_plugin.py::test_a_failure_brings
testing/test_plugin.py::test_each_worker_of_xdist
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
    unused = []
    for pattern in PATTERNS:
        matches = re.compile(fnmatch.translate(pattern)).match
        found = [item for item in items if matches(item.nodeid)]
        unused += [] if found else [pattern]
        for item in found:
            item.add_marker("second_tier")
    if unused and config.args == ["tests"] and config.option.markexpr != FIRST_TIER:
        raise pytest.UsageError(f"tests/tiers.py lists what matches no test: {', '.join(unused)}")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    tools.in_first_tier = item.get_closest_marker("second_tier") is None
