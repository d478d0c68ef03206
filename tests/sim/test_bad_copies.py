"""One bad copy never beats a good one (C8, L16), and a loss that does happen is noted (F4)."""

from __future__ import annotations

import errno
from itertools import permutations
from unittest import mock

import pytest

from logeion.actors import messages as m
from logeion.actors.metadata.image import LOSS, ConfigChanged
from logeion.actors.node.machine.slices import Dirty
from logeion.actors.partition.progress import FollowerTracker
from logeion.log.formats import names
from logeion.wire.batch import iter_headers
from tests.sim.faults.bad_disk import restore, snapshot
from tests.sim.stage import Stage
from tests.sim.test_damage import Rotting
from tests.sim.world.disk import ProcessFiles
from tests.sim.world.engine import Violated
from tests.sim.world.quorum_judge import DIRECTORY

pytestmark = pytest.mark.second_tier


def cut_power(stage, nodes=(1, 2, 3)):
    """No watermark and no note of a sync has reached a disk. The records are in the segments alone."""
    for node in nodes:
        for name, file in stage.hosts[node].disk.names["/data/t-0"].items():
            if name.endswith(names.LOG):
                file.sync()
        files = stage.down(node, power=True).disk.names["/data/t-0"]
        for name in (names.STATE, names.SYNCED_END, *filter(names.parse_journal_link_name, files)):
            files.pop(name, None)


def start(stage, *nodes):
    for node in nodes:
        stage.hosts[node].start()
        stage.pause(8)


@pytest.mark.parametrize("order", list(permutations((1, 2, 3))))
def test_two_whole_nodes_of_three_serve_after_a_power_cut_of_all(order):
    stage = Stage()
    stage.send(producer := stage.producer(), 3)
    cut_power(stage)
    start(stage, *order[:2])
    stage.send(producer)
    stage.calm()


def short_copy_and_a_node_away():
    """The ISR was 1 and 2. Node 1 is back with a short log, node 3 with a whole one."""
    stage = Rotting(scrub_ms=0, assigned=[1, 2, 3])
    stage.down(3)
    stage.wait(lambda: stage.isr == [1, 2])
    cut_power(stage, (1, 2))
    stage.shorten(1, -1, -5)
    start(stage, 1, 3)
    assert (stage.truth.newest.leader, stage.truth.newest.elr) == (-1, [1, 2])
    return stage


def test_a_partition_waits_for_the_second_member_of_its_last_isr():
    stage = short_copy_and_a_node_away()
    start(stage, 2)
    stage.restored()
    assert not stage.judge.image.unacknowledged_losses


def test_an_operator_who_cannot_wait_gets_the_longest_log_and_a_loss_to_acknowledge():
    stage = short_copy_and_a_node_away()
    stage.faults.ask_controller(m.ElectLeaders(unclean=True))
    assert stage.leader().host == 3
    assert "elected uncleanly" in stage.judge.image.unacknowledged_losses["t-0"]
    start(stage, 2)
    stage.restored()
    acknowledge(stage)


def acknowledge(stage):
    change = m.ConfigChange(key="t-0", operation="delete")
    stage.faults.ask_controller(m.AlterConfigs(resource="broker", name="losses", changes=[change]))
    stage.wait(lambda: not stage.judge.image.unacknowledged_losses)


def only_node_3_has_the_last_record():
    stage = Rotting(scrub_ms=0)
    # The crash of a busy log takes back the last steps of its high watermark.
    stage.wait(lambda: not stage.follower(3).shell.serving.commits.is_deferring_writes)
    stage.down(3)
    stage.wait(lambda: stage.isr == [1, 2])
    cut_power(stage, (1, 2))
    for node in (1, 2):
        stage.shorten(node, -1, -5)
    start(stage, 1, 2)
    return stage


def test_a_follower_does_not_cut_committed_records_that_it_cannot_set_aside():
    stage = only_node_3_has_the_last_record()
    honest = ProcessFiles.link

    def link(files, source, target):
        if names.CUT in target:
            raise OSError(errno.ENOSPC, "No space left on device")
        honest(files, source, target)

    with mock.patch.object(ProcessFiles, "link", link):
        stage.hosts[3].start()
        stage.wait(lambda: stage.judge.image.unacknowledged_losses)
        stage.pause(3)
        assert stage.content(3) == stage.sound
    stage.wait(lambda: stage.content(3) != stage.sound)


def test_a_follower_cuts_committed_records_only_after_the_loss_is_in_the_metadata():
    stage = only_node_3_has_the_last_record()
    stage.hosts[3].start()
    stage.wait(lambda: stage.content(3) != stage.sound)
    assert "offsets 59 to 59: node 3 keeps them in t-0.cut" in stage.judge.image.unacknowledged_losses["t-0"]


def test_a_member_that_kept_running_leads_without_a_comparison():
    stage = Stage(nodes=4, voters=1, assigned=[2, 3, 4])
    stage.send(stage.producer())
    stage.down(4)
    stage.wait(lambda: stage.isr == [2, 3])
    stage.isolate(3)
    stage.down(2)
    stage.wait(lambda: not stage.isr)
    stage.network.heal()
    assert stage.leader().host == 3


def test_an_unregistered_node_cannot_vouch_for_its_log_either():
    stage = Stage(nodes=3, voters=1, assigned=[2, 3])
    stage.send(stage.producer())
    cut_power(stage, (2, 3))
    stage.faults.ask_controller(m.UnregisterNode(node=2))
    stage.wait(lambda: not stage.isr and 2 not in stage.judge.image.brokers)
    start(stage, 2)
    assert stage.truth.newest.leader == -1
    stage.calm()


@pytest.mark.sparse("release")
@pytest.mark.parametrize("at", range(17))
@pytest.mark.parametrize("bit", [0, 1])
def test_a_flip_outside_the_crc_of_the_last_batch_loses_no_record(at, bit):
    stage = Rotting(scrub_ms=0)
    cut_power(stage)
    data = stage.files(stage.first)[stage.segments(stage.first)[-1]].data
    stage.flip(stage.first, -1, [place for place, _ in iter_headers(bytes(data))][-1] + at, bit)
    for host in stage.hosts.values():
        host.start()
    stage.leader()
    stage.restored()


def torn_copy_and_a_node_away():
    stage = Rotting(scrub_ms=0, assigned=[1, 2, 3])
    stage.down(3)
    stage.wait(lambda: stage.isr == [1, 2])
    cut_power(stage, (2,))
    for _ in range(3):
        stage.append(stage.leader())
    cut_power(stage, (1,))
    stage.flip(1, -1, len(stage.files(2)[stage.segments(2)[-1]].data) + 65)
    return stage


def test_a_write_that_is_torn_in_its_middle_does_not_leave_the_election_to_a_short_copy():
    stage = torn_copy_and_a_node_away()
    stage.shorten(2, -1, -5)
    start(stage, 1, 2)
    assert "damaged" in stage.files(1)
    start(stage, 3)
    stage.restored()


def roll_back_to_the_records_of_a_leader_in_between():
    """Node 2 writes a record, node 3 another at its offset. Node 2 leads again, and its record is acknowledged."""
    stage = Stage(voters=1, assigned=[2, 3], bad_disk=True)
    stage.send(producer := stage.producer())
    stage.network.block([(2, 3), (3, 2), (producer.host, 3)])
    stage.give(producer)
    stage.wait(lambda: stage.leader().machine.synced_end == 2)
    stage.isolate(2)
    stage.wait(lambda: stage.leads(3))
    stage.append(stage.leader())
    saved = snapshot(stage.down(3).disk)
    stage.network.heal()
    stage.wait(lambda: not stage.isr or (stage.leads(2) and stage.isr == [2]))
    start(stage, 3)
    stage.wait(lambda: not producer.waiting)
    cut_power(stage, (2, 3))
    restore(stage.hosts[3].disk, saved, keep=(DIRECTORY,))
    stage.judge.spoil(3)
    stage.calm()


def test_the_records_of_a_leader_in_between_do_not_win_by_their_newer_epoch(monkeypatch):
    roll_back_to_the_records_of_a_leader_in_between()
    monkeypatch.setattr(FollowerTracker, "may_commit_earlier_epochs", lambda *arguments: True)
    with pytest.raises(Violated, match="I2"):
        roll_back_to_the_records_of_a_leader_in_between()


@pytest.mark.parametrize("bad", [1, 2])
@pytest.mark.parametrize("also", [None, names.EPOCHS])
def test_a_lost_first_segment_is_not_taken_for_retention_after_a_power_cut(bad, also):
    stage = Rotting(scrub_ms=0, assigned=[1, 2, 3])
    cut_power(stage)
    del stage.files(bad)[stage.segments(bad)[0]]
    stage.files(bad).pop(also, None)
    start(stage, 1, 2, 3)
    stage.restored()


def test_an_operator_does_not_get_the_member_that_cannot_open_its_log():
    stage = torn_copy_and_a_node_away()
    start(stage, 1, 2)
    stage.faults.ask_controller(m.ElectLeaders(unclean=True))
    assert stage.leader().host == 2
    stage.send(stage.writer)


def test_a_loss_renews_the_slice_of_its_own_partition_only():
    stage, dirty = Stage(), Dirty()
    for subject in ("t-0", "node 2", "deleted-0"):
        dirty.mark_affected_slices(ConfigChanged(resource=LOSS, name="", key=subject, value="lost"))
    assert dirty.pop_dirty_keys([stage.key, ("other", 0)], stage.judge.image) == [stage.key]


def test_the_member_that_returns_first_with_a_rolled_back_disk_waits_for_the_other():
    stage = Stage(voters=1, assigned=[2, 3], bad_disk=True)
    stage.send(producer := stage.producer())
    saved = snapshot(stage.hosts[2].disk)
    stage.send(producer)
    cut_power(stage, (2, 3))
    restore(stage.hosts[2].disk, saved, keep=(DIRECTORY,))
    stage.judge.spoil(2)
    stage.wait(lambda: not stage.isr)
    start(stage, 2)
    assert stage.truth.newest.leader == -1
    stage.calm()
