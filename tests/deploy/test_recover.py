"""The way back after most voters are lost, as docs/operate/backup.md describes it."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from logeion import TopicPartition, connect
from logeion.actors.controller.recovery import Copy, SurvivorReport, choose_first_voter, rewrite_image_for_recovery
from logeion.actors.controller.storage import DIRECTORY
from logeion.actors.metadata.image import MetadataImage, TopicCreated
from logeion.actors.metadata.tiers import TierEnded, TierStarted
from logeion.cli.main import cli
from logeion.errors import ConfigError
from logeion.log.formats import names
from tests.client.transactions import committed
from tests.harness.command import READY_S
from tests.harness.finished import PREFIX, fetch_commit, finish_all_but, read_rest, send_numbers
from tests.harness.in_process import run, values
from tests.harness.metadata_records import partition_record
from tests.harness.polling import until
from tests.harness.served import Served

LOST = ("--lost=2", "--lost=3")
SETTINGS = """
[topics]
configs = { "min.insync.replicas" = "2" }
[controller]
session_ms = 3000
[groups]
offsets_partitions = 1
[transactions]
state_partitions = 1
"""


class Site(Served):
    def recover(self, verb: str, node: int, *more: object, code: int = 0) -> str:
        return run("recover", verb, "--config", self.folder / f"node-{node}.toml", *more, code=code)

    def report(self, node: int) -> Path:
        path = self.folder / f"node-{node}.json"
        path.write_text(self.recover("inspect", node))
        return path

    def next_generation(self, *nodes: int) -> None:
        for node in nodes:
            self.edit(node, "[cluster]\n", "[cluster]\ngeneration = 1\n")

    def send(self, topic: str, value: bytes, node: int = 1) -> None:
        with connect(self.listener(node)) as client:
            client.producer().send(topic, value).result()

    def transact(self, value: bytes) -> None:
        with connect(self.listener(1)) as client:
            producer = client.producer(transactional_id="pay")
            producer.begin_transaction()
            producer.send("payments", value)
            producer.commit_transaction()

    def wait_healthy(self, seconds: float = 60.0) -> None:
        said = run("cluster", "health", "--wait", str(seconds), "-b", self.bootstrap)
        assert "unhealthy" not in said, said

    def logs(self, topic: str) -> set[bytes]:
        """The different logs of the nodes; none while a node has yet to make its log."""
        try:
            return {(self.folder / f"data-{node}/{topic}-0/{0:020}.log").read_bytes() for node in self.nodes}
        except FileNotFoundError:
            return set()


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    cluster = Site(tmp_path, "abc", SETTINGS, voters=3)
    try:
        cluster.start(1, 2, 3)
        run("topic", "create", "orders", "-r", "3", "-b", cluster.bootstrap)
        yield cluster
    finally:
        cluster.destroy()


@pytest.mark.second_tier
def test_one_survivor_with_old_metadata_and_two_empty_hosts_become_a_whole_cluster(site: Site) -> None:
    site.transact(b"before")
    with connect(site.bootstrap) as client:
        client.admin.commit_group_offsets("billing", {TopicPartition("orders", 0): 1})
        cluster_id = client.admin.cluster().cluster_id
    assert "in use" in site.recover("inspect", 1, code=1)
    site.stop(1, 2, 3)
    metadata = site.folder / "data-1" / DIRECTORY
    old = shutil.copytree(metadata, site.folder / "old")
    # The old metadata sees none of these leader epochs, producer ids and topics.
    site.start(1, 2, 3)
    site.wait_healthy()
    site.send("orders", b"before")
    site.send("late", b"before")
    until(lambda: len(site.logs("orders")) == len(site.logs("late")) == 1, 30)
    for node in site.nodes:
        site.kill(node, lose=node != 1)
    shutil.rmtree(metadata)
    old.rename(metadata)

    late, orders = (site.folder / "data-1" / name / names.METADATA for name in ("late-0", "orders-0"))
    kept = late.rename(site.folder / "kept")
    assert "another replica" in site.recover("inspect", 1, code=1)
    kept.rename(late)
    orders.write_text("damaged")
    subprocess.run(site.recover("inspect", 1, code=1).split("`")[1], shell=True, check=True)
    report = site.report(1)
    assert "cluster.generation = 1" in site.recover("apply", 1, *LOST, report, "-y", code=1)
    site.next_generation(1, 2, 3)
    assert "node 3 has no report" in site.recover("apply", 1, "--lost=2", report, "-y", code=1)
    assert "--yes" in site.recover("apply", 1, *LOST, report, code=2)
    assert "replicas: late" in site.recover("apply", 1, *LOST, report, "-y")
    assert "start it" in site.recover("apply", 1, *LOST, report, "-y", code=1)
    for node in (2, 3):
        site.launch(node)
    until(lambda: all((site.folder / f"data-{node}/run/controller.sock").exists() for node in (2, 3)), 30)
    assert not (site.folder / "data-2" / DIRECTORY).exists(), "the empty hosts found a cluster"
    site.start(1)
    site.wait_healthy()
    for node in (2, 3):
        run("cluster", "voters", "--add", node, "-b", site.bootstrap)
    site.send("orders", b"after")
    site.transact(b"after")
    assert values(site.bootstrap, "late") == [b"before"]
    site.wait_healthy()
    site.kill(1)
    site.send("orders", b"without the survivor", 2)
    assert values(site.bootstrap, "orders") == [b"before", b"after", b"without the survivor"]
    assert committed(site.bootstrap, "payments") == [b"before", b"after"]
    with connect(site.bootstrap) as client:
        assert client.admin.group_offsets("billing") == {TopicPartition("orders", 0): 1}
        assert client.admin.cluster().cluster_id == cluster_id


@pytest.mark.release
def test_a_finished_list_skips_no_record_that_takes_a_lost_ones_offset_after_a_recovery(site: Site) -> None:
    """The survivor knows the group's last commit, but neither the last records nor their leader epoch."""
    send_numbers(site.bootstrap, "orders", range(10))
    read_rest(site.bootstrap, "orders", "mail")  # a recovery drops an offsets topic that its metadata does not know
    until(lambda: len(site.logs("orders")) == 1, 30)
    site.stop(1, 2, 3)
    folders = [site.folder / "data-1" / name for name in (DIRECTORY, "orders-0")]
    old = [shutil.copytree(folder, site.folder / f"old-{folder.name}") for folder in folders]
    site.start(1, 2, 3)
    site.wait_healthy()
    send_numbers(site.bootstrap, "orders", range(10, 20))
    finish_all_but(site.bootstrap, "orders", "billing", [3, 5])
    until(lambda: len(site.logs("__consumer_offsets")) == 1, 30)
    site.stop(1, 2, 3)
    for lost in (*folders, site.folder / "data-2", site.folder / "data-3"):
        shutil.rmtree(lost)
    for copy, folder in zip(old, folders, strict=True):
        copy.rename(folder)
    site.next_generation(1, 2, 3)
    site.recover("apply", 1, *LOST, site.report(1), "-y")
    site.start(1, 2, 3)
    site.wait_healthy()
    send_numbers(site.bootstrap, "orders", range(110, 120))
    assert fetch_commit(site.bootstrap, "orders", "billing").metadata.startswith(PREFIX)
    assert read_rest(site.bootstrap, "orders", "billing") == [3, 5, *range(110, 120)]


def health(site: Site, node: int) -> str:
    return CliRunner().invoke(cli, ["cluster", "health", "-b", site.listener(node)]).output


@pytest.mark.second_tier
def test_a_survivor_without_a_directory_leads_only_the_partition_that_never_had_records(site: Site) -> None:
    run("topic", "create", "unused", "-r", "3", "-b", site.bootstrap)
    site.wait_healthy()
    site.send("orders", b"before")
    until(lambda: len(site.logs("orders")) == len(site.logs("unused")) == 1, 30)
    site.stop(1, 2, 3)
    for lost in ("data-1/unused-0", "data-1/orders-0", "data-2", "data-3"):
        shutil.rmtree(site.folder / lost)
    site.next_generation(1, 2, 3)
    site.recover("apply", 1, *LOST, site.report(1), "-y")
    site.start(1, 2, 3)
    site.send("unused", b"after")
    assert values(site.bootstrap, "unused") == [b"after"]
    until(lambda: "unused" not in health(site, 1), 30)
    assert "orders-0" in health(site, 1)
    until(lambda: "logeion log accept-loss" in site.commands[1].log.read_text(), 30)


@pytest.mark.second_tier
def test_health_names_the_awaited_node_and_then_the_loss_until_it_is_acknowledged(site: Site) -> None:
    site.wait_healthy()
    site.stop(3)
    site.send("orders", b"on two nodes")
    site.stop(1, 2)
    site.start(1, 3)
    until(lambda: "orders-0 has no leader: it waits for node 2," in health(site, 1), 30)
    run("cluster", "elect", "--unclean", "orders:0", "-y", "-b", site.listener(1))
    site.start(2)
    until(lambda: "orders-0 may have lost acknowledged records: node 1" in health(site, 1), 30)
    assert "acknowledged: orders-0" in run("cluster", "losses", "--acknowledge", "-b", site.bootstrap)
    site.wait_healthy()
    assert "no loss" in run("cluster", "losses", "-b", site.bootstrap)
    assert values(site.bootstrap, "orders") == [b"on two nodes"]


@pytest.mark.release
def test_the_node_that_a_rolled_back_majority_has_left_out_can_be_the_survivor(site: Site) -> None:
    site.wait_healthy()
    # Only a quorum can record this stop. Otherwise node 3 would count as live for a while, and get a replica of "late".
    site.stop(3)
    site.stop(1, 2)
    data = site.folder / "data-2"
    old = shutil.copytree(data, site.folder / "old", ignore=shutil.ignore_patterns("run", "reserve.*"))
    site.start(1, 2)
    run("topic", "create", "late", "-r", "2", "-b", site.listener(1))
    site.send("late", b"only on node 1")
    site.stop(1, 2)
    shutil.rmtree(data)
    old.rename(data)
    site.start(2, 3)
    site.launch(1)
    until(lambda: "node 1 has committed metadata that the quorum has lost" in health(site, 2), 40)
    for node in site.nodes:
        site.kill(node, lose=node != 1)
    site.next_generation(1, 2, 3)
    site.recover("apply", 1, *LOST, site.report(1), "-y")
    site.start(1, 2, 3)
    until(lambda: values(site.bootstrap, "late") == [b"only on node 1"], 30)


@pytest.mark.second_tier
def test_lost_voters_that_return_stay_out_until_they_rejoin(site: Site) -> None:
    site.send("orders", b"before")
    site.send("quiet", b"before")
    until(lambda: len(site.logs("orders")) == len(site.logs("quiet")) == 1, 30)
    site.kill(1)
    site.send("orders", b"only on the lost nodes", 2)
    report = site.report(1)
    site.next_generation(1)
    assert "not recovered" in site.recover("rejoin", 1, "-y", "-b", site.bootstrap, code=1)
    site.recover("apply", 1, *LOST, report, "-y")
    site.start(1)
    until(lambda: "another cluster.generation" in site.tail(1), READY_S)
    site.send("orders", b"the old majority goes on", 2)
    assert site.partition("orders").isr == (1,)
    site.kill(2)
    site.kill(3)
    site.next_generation(2, 3)
    site.launch(2)
    site.ended(2, code=1)
    assert "logeion recover rejoin" in site.tail(2)
    for node in (2, 3):
        refusal = site.recover("rejoin", node, "-y", "-b", site.bootstrap, code=1)
        assert "orders-0: offsets" in refusal and "quiet" not in refusal
    (site.folder / "data-2/orders-0" / names.STATE).write_bytes(b"")  # a power cut can take the high watermark
    run("cluster", "reassign", "quiet:0", "--to", "1", "--wait", "-b", site.listener(1))
    site.recover("rejoin", 2, "-y", "--discard")
    shutil.rmtree(site.folder / "data-3/orders-0")
    site.recover("rejoin", 3, "-y", "-b", site.bootstrap)
    site.start(2, 3)
    until(lambda: (site.folder / "data-2/orders-0.cut").exists(), 30)
    assert "which may have been acknowledged: node 2" in run(
        "cluster", "losses", "--acknowledge", "-b", site.listener(2)
    )
    site.wait_healthy()
    site.send("orders", b"after")
    assert values(site.bootstrap, "orders") == [b"before", b"after"]
    until(lambda: len(site.logs("orders")) == 1, 30)
    assert "the old majority goes on" in run("log", "dump", "--records", site.folder / "data-2/orders-0.cut")
    until(lambda: list(site.folder.glob("data-2/quiet.*.stray")), 30)
    assert not (site.folder / "data-2/orders-0" / names.UNCOMPARED).exists()


@pytest.mark.release
def test_two_survivors_outlast_a_new_cluster_of_empty_voters_and_recover(tmp_path: Path) -> None:
    site = Site(tmp_path, "abcd", SETTINGS, voters=3)
    try:
        site.start(1, 2, 3, 4)
        run("topic", "create", "orders", "-r", "4", "-b", site.bootstrap)
        site.send("orders", b"before")
        until(lambda: len(site.logs("orders")) == 1, 30)
        site.stop(1)
        site.send("orders", b"only on the broker", 4)
        for node in (4, 2, 3):
            site.kill(node, lose=node != 4)
        meet_a_new_cluster(site)
        reports = [site.report(1), site.report(4)]
        site.next_generation(1, 2, 3, 4)
        for node in (1, 4):
            site.recover("apply", node, *LOST, *reports, "-y")
        site.start(1, 4)
        site.send("orders", b"after")
        assert values(site.bootstrap, "orders") == [b"before", b"only on the broker", b"after"]
    finally:
        site.destroy()


def meet_a_new_cluster(site: Site) -> None:
    before = [site.recover("inspect", node) for node in (1, 4)]
    site.start(2, 3)
    assert "voter 1 is not registered" in run("cluster", "health", "-b", site.bootstrap)
    run("topic", "create", "orders", "-r", "2", "-b", site.bootstrap)
    site.launch(4)
    until(lambda: "does not have the metadata log" in site.tail(4), READY_S)
    site.launch(1)
    until(lambda: "belongs to another cluster" in site.tail(1), READY_S)
    for node in site.nodes:
        site.kill(node, lose=node in (2, 3))
    assert [site.recover("inspect", node) for node in (1, 4)] == before


def image() -> MetadataImage:
    found = MetadataImage()
    found.apply(TopicCreated(topic_id="id", name="t"))
    found.apply(partition_record("id", 0, [1, 2, 3], isr=[1, 2], leader_epoch=3, partition_epoch=3))
    return found


@pytest.mark.parametrize(
    ("held", "eligible", "finding"),
    [
        ({1: (0, 9, 3), 2: (0, 9, 3), 3: (0, 8, 3)}, [1, 2], None),
        ({1: (0, 9, 3), 3: (0, 7, 5)}, [3], None),
        ({1: (0, 9, 3), 2: (20, 20, -1)}, [2], None),
        ({4: (0, 9, 8)}, [4], "out_of_sync"),
        ({1: (0, 9, 3, True), 2: (0, 8, 3)}, [2], "damaged"),
        ({}, [1, 2], "without_copy"),
    ],
)
def test_the_newest_copy_leads_whatever_the_metadata_says(
    held: dict[int, tuple[int, ...]], eligible: list[int], finding: str | None
) -> None:
    reports = [SurvivorReport(node, "c", 0, None, [Copy("t", "id", 0, *log)]) for node, log in held.items()]
    recovered = image()
    findings = rewrite_image_for_recovery(recovered, [*reports, SurvivorReport(9, "c", 0, (1, 1), [])])
    [state] = recovered.partitions()
    assert state.elr == eligible and state.leader_epoch > 8 and held.keys() <= set(state.replicas)
    assert [kind for kind, found in findings._asdict().items() if found] == ([finding] if finding else [])


@pytest.mark.parametrize(
    ("gap", "second_epoch", "committed", "leader"),
    [
        pytest.param((0, 3), (2, 30), 10, 1, id="in the epoch gap"),
        pytest.param(None, (2, 10), 10, 1, id="parts from the member"),
        pytest.param(None, (2, 30), 10, 3, id="continues the member"),
        pytest.param(None, (2, 10), 11, 3, id="the member lacks committed records"),
        pytest.param((0, 3), (4, 10), 10, 3, id="newer than the metadata"),
    ],
)
def test_a_newer_epoch_outside_the_isr_wins_only_if_it_may_be_acknowledged(
    gap: tuple[int, int] | None, second_epoch: tuple[int, int], committed: int, leader: int
) -> None:
    recovered, (epoch, start) = image(), second_epoch
    recovered.apply(replace(recovered.partition("id", 0), epoch_gap=gap))
    member = Copy("t", "id", 0, 0, 30, 0)
    other = Copy("t", "id", 0, 0, start + 1, epoch, committed=committed, epochs=[(0, 0), second_epoch])
    rewrite_image_for_recovery(
        recovered, [SurvivorReport(1, "c", 0, (1, 1), [member]), SurvivorReport(3, "c", 0, None, [other])]
    )
    [state] = recovered.partitions()
    assert (state.elr, state.epoch_gap) == ([leader], gap)


def test_no_unclean_election_lets_an_empty_host_lead() -> None:
    recovered = MetadataImage({"unclean.leader.election.enable": "true"}).build_from_snapshot(
        image().snapshot_records()
    )
    assert rewrite_image_for_recovery(recovered, [SurvivorReport(1, "c", 0, (1, 1), [])]).unclean == ["t"]
    assert not recovered.allows_unclean_election("t")


def test_added_partitions_are_kept_and_a_second_topic_of_a_name_is_reported() -> None:
    recovered = image()
    copies = [Copy("t", "id", 2, 0, 1, 0), Copy("t", "other", 0, 0, 1, 0)]
    assert rewrite_image_for_recovery(recovered, [SurvivorReport(1, "c", 0, (1, 1), copies)]).strays == ["t-0"]
    assert recovered.partition_count == 3


@pytest.mark.parametrize(
    ("known", "newest", "behind", "expected"),
    [("", "a", "", "a"), ("a", "b", "a", "b"), ("a", "a", "b", "a"), ("a", "", "", "a"), ("", "ended", "b", "")],
)
def test_a_tier_id_that_only_the_newest_logs_have_is_kept(known: str, newest: str, behind: str, expected: str) -> None:
    recovered = image()
    recovered.apply(TierEnded(topic_id="id", tier_id="ended", name="t"))
    if known:
        recovered.apply(TierStarted(topic_id="id", tier_id=known))
    copies = {1: Copy("t", "id", 0, 0, 9, 3, tier_id=newest), 2: Copy("t", "id", 0, 0, 8, 3, tier_id=behind)}
    findings = rewrite_image_for_recovery(
        recovered, [SurvivorReport(node, "c", 0, (1, 1), [copy]) for node, copy in copies.items()]
    )
    assert (recovered.tier_id("id"), recovered.tier_removals) == (expected, {})
    adopted = expected != known
    assert findings.adopted == ["t"] * adopted
    assert (recovered.topic_config_value("t", "retention.ms") == "-1") == adopted


def test_the_newest_metadata_wins_and_reports_must_fit_together() -> None:
    longer, newer = SurvivorReport(1, "c", 0, (4, 90), []), SurvivorReport(2, "c", 0, (5, 80), [])
    assert choose_first_voter([replace(newer, node=3), longer, newer]) == 2
    for reports in ([longer, longer], [longer, replace(newer, cluster_id="d")], [replace(newer, metadata=None)]):
        with pytest.raises(ConfigError):
            choose_first_voter(reports)
