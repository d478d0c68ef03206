"""Facts from which the product's own rules make a finding of each kind."""

import asyncio
from functools import cache
from types import SimpleNamespace
from unittest import mock

from logeion.actors import messages as m
from logeion.actors.group_index.actor import IndexShell
from logeion.actors.metadata.image import LOSS, BrokerChanged, ConfigChanged, MetadataImage, TopicCreated
from logeion.actors.node.findings import local
from logeion.actors.node.findings.cluster_rules import find_cluster_problems
from logeion.actors.node.findings.disk_trend import SAMPLE_S, DiskSample
from logeion.actors.node.findings.failure_rules import parse_letter, report_failing_jobs, report_letters
from logeion.actors.node.findings.refusal_rules import report_refusal
from logeion.actors.node.findings.source import Viewer
from logeion.actors.node.machine.figures import build_cluster_summary
from logeion.actors.node.monitor.events.rebalances import find_rebalance_loops
from logeion.actors.node.monitor.figures.cluster_facts import ClusterFacts
from logeion.actors.node.monitor.watches.blocking_limits import BlockingLimits
from logeion.actors.node.monitor.watches.certificate_watch import find_expiring_certificates
from logeion.actors.partition.actor import PartitionShell
from logeion.actors.settings.config import Config
from logeion.actors.tree.log_findings import find_log_problems
from logeion.admin_api import refusals
from logeion.admin_api.shapes import Event, ShownRecord
from logeion.client.letters.headers import Death, iter_letter_forms
from logeion.client.positions import TopicPartition
from logeion.console.search import format_bytes_preview
from logeion.findings.kinds import KINDS
from logeion.findings.mutes import Mutes
from logeion.wire import mirrors
from logeion.wire.apis import DescribeTiersResponse
from logeion.wire.reasons import Reason
from logeion.wire.records import Record
from tests.findings.programs import TROUBLES
from tests.harness.metadata_records import broker_record, partition_record
from tests.progress.stories import STORIES, play

EVERYBODY = Viewer()


def build_image(*records, topics=("orders",)):
    """Three nodes, and topics of one partition with three replicas."""
    image = MetadataImage({"min.insync.replicas": "2"}, 1)
    image.apply_all(map(broker_record, (1, 2, 3)))
    image.apply_all(BrokerChanged(node=node, broker_epoch=node, fenced=False) for node in (1, 2, 3))
    for name in topics:
        image.apply_all([TopicCreated(topic_id=name, name=name), partition_record(name, 0, [1, 2, 3])])
    image.apply_all(records)
    return image


def judge_cluster(*records, topics=("orders",), leader=1, viewer=EVERYBODY, muted=(), **facts):
    image = build_image(*records, topics=topics)
    calm = {"voters": [1, 2, 3], "answers": {}, "tiers": {}, "mirrors": [], "at_ms": 0}
    known = ClusterFacts(image, build_cluster_summary(image, leader), **(calm | facts))
    return list(find_cluster_problems(known, viewer, Mutes(dict.fromkeys(muted, "0"), 0)))


def with_isr(*isr, topic="orders"):
    return partition_record(topic, 0, [1, 2, 3], isr=list(isr), leader=isr[0] if isr else -1, partition_epoch=1)


def _judge_mirror(state):
    definition = mirrors.MirrorDefinition(name="standby", source=mirrors.Source("127.0.0.1:1"))
    row = mirrors.PartitionStatus(topic="orders", partition=0, state=state, error="no answer")
    return judge_cluster(mirrors=[mirrors.MirrorDescription(definition=definition, state="running", partitions=[row])])


def _judge_answer(**fields):
    return judge_cluster(answers={1: m.LogsDescribed(logs=[], **fields)})


def judge_host(*, free=(), sync_s=0.0, blocked=False, cpu=(), open_port=()):
    """``free`` are the last samples of a disk of 1,000 bytes, on which the topic orders has 600."""
    monitor, limits = mock.Mock(), BlockingLimits(1)
    monitor.peers.node, monitor.node_state.image, monitor.loop.time = 1, build_image(), lambda: 0.0
    worker = m.LogsDescribed(logs=[m.LogEnds("orders", 0, 0, 9, 600)])
    monitor.offsets.query_processes = mock.AsyncMock(return_value={"worker/1": worker})
    monitor.offsets.gather_sync_times = mock.AsyncMock(return_value={"worker/1": m.SyncsDescribed(usual_s=sync_s)})
    if blocked:
        limits.on_limit_reached(m.LimitReached(setting="max.connections", cause="all are open", waited_s=60), 0.0)
    certificates = SimpleNamespace(find_expiring=mock.AsyncMock(return_value=[]))
    host = local.LocalFindings(monitor, Config(), certificates, limits, SimpleNamespace(warnings=list(cpu)))
    host.disk.samples += (DiskSample(number * SAMPLE_S, left, left - 20, 1000) for number, left in enumerate(free))
    with mock.patch.object(local, "list_security_warnings", return_value=list(open_port)):
        return asyncio.run(host.gather_findings())


def judge_log(*, stall="", backlog="", idle_ms=0, is_full=False):
    """The findings of a worker that leads one compacted partition."""
    serving = mock.Mock()
    serving.upkeep.stall, serving.upkeep.compaction.backlog_warning = stall, backlog
    serving.upkeep.room.measure_free_space().is_low_on_space = is_full
    serving.log.size, serving.log.last_stable_offset, serving.log.high_watermark = 9, 0, 9
    serving.describe_log().transaction_idle_ms = idle_ms
    shell = mock.Mock(PartitionShell, serving=serving, serves=True)
    shell.spec = SimpleNamespace(topic="orders", partition=0, node=1)
    loop, system = SimpleNamespace(suspended=False), SimpleNamespace(config=Config())
    return find_log_problems([SimpleNamespace(shell=shell, ending=False, loop=loop, system=system)])


def _judge_index():
    shell = mock.Mock(
        IndexShell, serves=False, index=SimpleNamespace(survey=SimpleNamespace(warning="idle groups fill all places"))
    )
    return find_log_problems([SimpleNamespace(shell=shell, ending=False)])


def _judge_rebalances():
    fields = {"group": "g", "client": "app", "host": "h"}
    moves = [fields | {"cause": cause, "member": member} for member in "abc" for cause in ("joined", "left")]
    return find_rebalance_loops([Event(0, 1, "info", "", "", move) for move in moves], 0)


def build_letter(offset, group="billing"):
    """A client's letter, as a search shows it."""
    death = Death(group, "orders[0] offset 7: KeyError: 'vat'", "KeyError")
    letter = next(iter_letter_forms(TopicPartition("orders", 0), Record(offset=7, value=b"x"), death))
    headers = [(name, format_bytes_preview(value, 4096)) for name, value in letter.headers]
    return ShownRecord(partition=0, offset=offset, timestamp=0, headers=headers)


def _judge_letters():
    return [
        report_letters("dlq.billing", [parse_letter("dlq.billing", build_letter(0))], 0, is_cut=False, shows_error=True)
    ]


def _judge_failing_jobs():
    entry = SimpleNamespace(failing=3, reason=Reason("OSError", "no `gateway`"))
    return [report_failing_jobs("mailer", [entry], shows_error=True)]


def _judge_refusal(kind):
    about = {"topic": "orders"} if kind in (refusals.RECORDS, refusals.DENIED, refusals.MISSING_TOPIC) else {}
    about = {"group": "g"} if kind in (refusals.COMMITS, refusals.MEMBER) else about
    times = {"count": 9, "first_s": 90.0, "last_s": 0.0, "occasions_s": []}
    subject, clients = refusals.Subject(kind, "A_CAUSE", "ana", **about), [refusals.RefusedClient("app", "h")]
    return [report_refusal(refusals.Refusal(subject=subject, message="no", clients=clients, **times))]


def _judge_story(kind):
    """The findings of the first story that ends with this kind."""
    ends = (play(name).findings for name, (_, kinds, _) in STORIES.items() if kind in kinds)
    return next((found for found in ends if any(finding.kind == kind for finding in found)), [])


_JUDGES = {
    "data_lost": lambda: judge_cluster(ConfigChanged(resource=LOSS, name="", key="orders-0", value="orders-0 lost")),
    "no_controller": lambda: judge_cluster(leader=-1),
    "offline": lambda: judge_cluster(with_isr()),
    "stalled": lambda: _judge_answer(stalled=[("orders", 0)]),
    "under_min_isr": lambda: judge_cluster(with_isr(1)),
    "under_replicated": lambda: judge_cluster(with_isr(1, 2)),
    "transaction_hangs": lambda: judge_log(idle_ms=21 * 60_000),
    "retention_stalled": lambda: judge_log(stall="a future timestamp stalls it"),
    "compaction_behind": lambda: judge_log(backlog="it cannot keep up"),
    "compaction_lacks_room": lambda: judge_log(is_full=True),
    "idle_groups": _judge_index,
    "mirror_stopped": lambda: _judge_mirror(mirrors.RECREATED),
    "mirror_fails": lambda: _judge_mirror(mirrors.RETRYING),
    "voter_missing": lambda: judge_cluster(voters=[1, 2, 3, 4]),
    "node_fenced": lambda: judge_cluster(BrokerChanged(node=3, broker_epoch=3, fenced=True)),
    "node_silent": lambda: judge_cluster(answers={3: None}),
    "port_closed": lambda: _judge_answer(unreachable=["node 1 cannot connect to node 2"]),
    "tiering_fails": lambda: judge_cluster(tiers={1: DescribeTiersResponse(problems=["the store does not answer"])}),
    "disk_full": lambda: _judge_answer(disk_full=True),
    "disk_almost_full": lambda: judge_host(free=[70]),
    "disk_filling": lambda: judge_host(free=[340, 330, 320, 310, 300]),
    "slow_disk": lambda: judge_host(sync_s=0.3),
    "certificate_expires": lambda: find_expiring_certificates(1, {"node.pem": 86_400}, 0),
    "limit_blocks": lambda: judge_host(blocked=True),
    "cpu_short": lambda: judge_host(cpu=["node 1 is short of CPU"]),
    "open_to_all": lambda: judge_host(open_port=["node 1 admits everybody"]),
    "rebalancing": _judge_rebalances,
    "dead_letters": _judge_letters,
    "jobs_fail": _judge_failing_jobs,
}
_REFUSALS = {value for name, value in vars(refusals).items() if name.isupper() and value in tuple(KINDS)}


@cache
def make_findings(kind):
    """Findings among which one has this kind. A new kind needs a judge above, or a story."""
    if kind in _JUDGES:
        return list(_JUDGES[kind]())
    if kind in TROUBLES:
        return TROUBLES[kind]().judge()
    return _judge_refusal(kind) if kind in _REFUSALS else list(_judge_story(kind))
