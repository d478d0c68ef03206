"""A node of 0.3.0 in the cluster expires offsets after its seven days, and does no other harm to idle groups."""

from __future__ import annotations

import json
import urllib.request
from collections.abc import Sequence
from pathlib import Path

import pytest

from logeion import connect
from tests.harness.group_offsets import commit
from tests.harness.hosts.clock import Clock
from tests.harness.polling import until
from tests.harness.served import Served
from tests.harness.stored_groups import append_batches, batch_of, days_ago, group_records
from tests.harness.tools import require_commit
from tests.harness.wire_client import WireClient

pytestmark = pytest.mark.release

RELEASE, NEW, OLD = "a1b0f48c", 1, 2
WITHIN_S = 60


class Ageing(Served):
    """The old node's time can be made to pass."""

    clock: Clock

    def program(self, node: int) -> Sequence[str]:
        variables = self.clock.ageing_environment() if node == OLD else {}
        return ["env", *(f"{name}={value}" for name, value in variables.items()), *super().program(node)]


def list_groups_led_by(cluster: Served, leader: int) -> dict[str, bool]:
    """Move the groups, and check both consoles. Returns whether each group is idle."""
    cluster.ask("cluster", "reassign", "__consumer_offsets", "--to", str(leader), "--wait")
    cluster.wait_healthy()
    with connect(cluster.bootstrap) as client:
        idle = {group.group: group.idle for group in client.admin.groups()}
        assert all(client.admin.group_offsets(group) for group in idle)

    def are_listed() -> bool:
        for command in cluster.commands.values():
            address = command.read_node_details()["nodes"][0]["admin"][0]
            with urllib.request.urlopen(f"http://{address}/api/groups", timeout=WITHIN_S) as answer:
                if {row["name"] for row in json.load(answer)["rows"]} != idle.keys():
                    return False
        return True

    until(are_listed, WITHIN_S, "both consoles list the groups", pause_s=0.5)
    return idle


def test_an_old_node_expires_only_what_its_own_retention_allows(tmp_path: Path) -> None:
    require_commit(RELEASE)
    cluster = Ageing(
        tmp_path, "ab", "[groups]\noffsets_partitions = 1\noffsets_replication_factor = 1\n", commit=RELEASE
    )
    cluster.clock = clock = Clock(tmp_path / "clock")
    try:
        cluster.start(NEW)
        with WireClient(cluster.bootstrap) as wire:
            topic_id = wire.create("t", 1)
        commit(cluster.bootstrap, [("today", "t", 0)])
        cluster.stop(NEW)
        ages = {"weekly": 6, "monthly": 30}
        groups = (group_records(group, "t", topic_id, days_ago(days), offsets=1) for group, days in ages.items())
        append_batches(cluster.folder_of(NEW), map(batch_of, groups))
        del cluster.sources[NEW]
        cluster.start(NEW, OLD)
        assert list_groups_led_by(cluster, NEW) == {"monthly": True, "today": False, "weekly": False}
        assert list_groups_led_by(cluster, OLD) == {"monthly": False, "today": False, "weekly": False}

        def pass_a_check() -> bool:
            with connect(cluster.bootstrap) as client:
                if {group.group for group in client.admin.groups()} == {"today", "weekly"}:
                    return True
            clock.set(clock.offset_s + 660)
            return False

        until(pass_a_check, WITHIN_S, "the old expiry", pause_s=4)
        assert list_groups_led_by(cluster, NEW) == {"today": False, "weekly": False}
        for command in cluster.commands.values():
            command.must_have_no_traceback()
    finally:
        cluster.destroy()
