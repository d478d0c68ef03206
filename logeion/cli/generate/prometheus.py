"""``logeion generate prometheus``: alerting rules, or the configuration that scrapes a cluster."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence

import click

from logeion.cli.generate.reader_alerts import READER_ALERTS
from logeion.findings.kinds import DISK_FREE_SHARE, ERROR_DAYS, KINDS, LABELS, WARNING_DAYS

RULES_FILE = "logeion-rules.yml"
# The labels that tell the targets of one job apart. The Prometheus Operator adds the second.
TARGET_LABELS = "instance, pod"
# After a failover the figures are missing for some scrapes, and a new coordinator times a standstill from zero.
KEEP_FIRING = "5m"
# A new coordinator needs several commits to know a trend again, and three crashes, which may be minutes apart.
_SLOW_ALERTS, _KEEP_SLOW = ("FallingBehind", "AtRisk", "NoProgress", "Stuck"), "20m"
_CLUSTER_JOB = '"logeion-cluster(/.*)?"'
_NODE_UP = f'up{{job=~"logeion.*",job!~{_CLUSTER_JOB}}}'
# Both jobs scrape some of the nodes.
_NODE_DOWN = f"{_NODE_UP} == 0 or ignoring (job) up{{job=~{_CLUSTER_JOB}}} == 0"
_CLUSTER_DOWN = (
    # A deleted pod is no target any more, and has no "up".
    f"max by (job) (max_over_time({_NODE_UP}[1d])) unless on (job) {_NODE_UP} == 1 "
    f'or max by (job) (ALERTS{{alertname="LogeionClusterDown"}}) unless on () {_NODE_UP}'
)
_MANAGER, _CONTROLLER = "kafka_server_replicamanager", "kafka_controller_kafkacontroller"
_NODE, _FILE = "{{ $labels.instance }}", "{{ $labels.file }}"
_DAYS_LEFT = "(logeion_certificate_expiry_timestamp_seconds - time()) / 86400"
_FAILED_LOGINS = "kafka_server_socket_server_metrics_failed_authentication_total"
_MIRROR = "Run: logeion mirror describe {{ $labels.mirror }}"
# The kinds are named that have a rule of their own, or need none. So old rules also alert for a new release's kinds.
_OTHER_KINDS = 'kind!~"' + "|".join(name for name, kind in KINDS.items() if kind.alerts or kind.quiet) + '"'
_FINDINGS = "There are {{ $value }} findings of the kind {{ $labels.kind }}. Run: logeion top"

# By severity: the alert, its condition, how long the condition must hold, and what a person is told.
# An alert whose text names no node is about the cluster: it fires once, however many nodes report its condition.
ALERTS: dict[str, list[tuple[str, str, str, str]]] = {
    "critical": [
        ("ClusterDown", _CLUSTER_DOWN, "1m", "Prometheus reaches no node of {{ $labels.job }}. Start the nodes."),
        (
            "NoController",
            f"sum by (job) ({_CONTROLLER}_activecontrollercount) < 1",
            "1m",
            "The metadata quorum has no leader. Start the voters that are down.",
        ),
        (
            "PartitionsOffline",
            f"{_CONTROLLER}_offlinepartitionscount > 0",
            "1m",
            "{{ $value }} partitions have no leader. Run: logeion cluster health",
        ),
        (
            "PartitionsStalled",
            "logeion_partitions_stalled > 0",
            "1m",
            f"{_NODE} leads {{{{ $value }}}} partitions that take no records. Run: logeion cluster health",
        ),
        (
            "CertificateAlmostExpired",
            f"{_DAYS_LEFT} < {ERROR_DAYS}",
            "5m",
            f"{_FILE} of {_NODE} is unreadable, has expired, or expires within 3 days. Replace the file.",
        ),
        (
            "UnderMinIsr",
            f"sum without ({TARGET_LABELS}) ({_MANAGER}_underminisrpartitioncount) > 0",
            "1m",
            "{{ $value }} partitions refuse writes. Run: logeion cluster health",
        ),
        (
            "DataLost",
            "logeion_unacknowledged_losses > 0",
            "0m",
            "Acknowledged data is lost, or may be. Run: logeion cluster losses",
        ),
        (
            "UncleanElection",
            "increase(kafka_controller_controllerstats_uncleanleaderelections_total[15m]) > 0",
            "0m",
            f"{_NODE} leads a partition that may have lost records. The console's events name it.",
        ),
        (
            "MirrorStopped",
            'logeion_mirror_partitions{state="stopped"} > 0',
            "0m",
            "The copy of {{ $value }} partitions has stopped, and needs an operator. " + _MIRROR,
        ),
        (
            "DiskAlmostFull",
            f"logeion_disk_free_bytes / logeion_disk_size_bytes < {DISK_FREE_SHARE}",
            "5m",
            f"{_NODE} has under 10 % of its disk left. Add space, or shorten the retention.",
        ),
        ("Errors", f'logeion_findings{{level="error",{_OTHER_KINDS}}} > 0', "5m", _FINDINGS),
    ],
    "warning": [
        ("NodeDown", _NODE_DOWN, "1m", f"Prometheus cannot scrape {_NODE}."),
        ("NodeFenced", f"{_CONTROLLER}_fencedbrokercount > 0", "2m", "A node is fenced. Run: logeion cluster health"),
        (
            "UnderReplicated",
            f"sum without ({TARGET_LABELS}) ({_MANAGER}_underreplicatedpartitions) > 0",
            "5m",
            "{{ $value }} partitions lack a copy. Run: logeion cluster health",
        ),
        (
            "TransactionHangs",
            f"{_MANAGER}_partitionswithlatetransactionscount > 0",
            "1m",
            "A hanging transaction blocks read_committed consumers. Run: logeion cluster health",
        ),
        *READER_ALERTS,
        (
            "MirrorFails",
            'sum without (state) (logeion_mirror_partitions{state=~"retrying|starting|unknown"}) '
            "+ logeion_mirror_problems > 0",
            "5m",
            f"A mirror cannot copy some records, topics or offsets of groups. {_MIRROR}",
        ),
        (
            "MirrorLags",
            "count without (topic, partition) "
            "(logeion_mirror_end_offset offset 5m + logeion_mirror_lag offset 5m > logeion_mirror_end_offset)",
            "1m",
            "The copy of {{ $value }} partitions is more than five minutes behind. " + _MIRROR,
        ),
        (
            "TieringFails",
            "logeion_tiering_problems > 0",
            "5m",
            "Tiered storage fails on node {{ $labels.node }}, so its disk may fill. Run: logeion cluster health",
        ),
        (
            "TieringLags",
            "logeion_tiering_lag_bytes > 0 and logeion_tiering_lag_bytes >= logeion_tiering_lag_bytes offset 5m",
            "30m",
            "The uploads of {{ $labels.topic }}-{{ $labels.partition }} do not catch up. "
            "Look for a slow store or an open transaction.",
        ),
        (
            "CertificateExpiresSoon",
            f"{_DAYS_LEFT} >= {ERROR_DAYS} < {WARNING_DAYS}",
            "5m",
            f"{_FILE} of {_NODE} expires within 30 days. Replace the file.",
        ),
        (
            "LoginsFail",
            f"sum without (gateway) (increase({_FAILED_LOGINS}[5m])) > 10",
            "0m",
            f"Logins fail at the listener {{{{ $labels.listener }}}} of {_NODE}. The node's log names the clients.",
        ),
        (
            "ActorKeepsCrashing",
            "increase(logeion_actor_restarts_total[10m]) > 3",
            "0m",
            f"An actor of {_NODE} keeps crashing. Run: logeion actor show {{{{ $labels.actor }}}}",
        ),
        (
            "FilesAlmostUsedUp",
            "process_open_fds / process_max_fds > 0.9 and logeion_memory_bytes",
            "5m",
            f"A process of {_NODE} is near its limit of open files. Raise the limit.",
        ),
        ("Warnings", f'logeion_findings{{level="warning",{_OTHER_KINDS}}} > 0', "30m", _FINDINGS),
    ],
}


@click.command()
@click.option(
    "--scrape",
    "nodes",
    multiple=True,
    metavar="[https://]HOST:PORT",
    help="Print the configuration that scrapes this admin HTTP, in place of the rules. Once for each node.",
)
@click.option(
    "--token-file", default="", metavar="FILE", help="Where Prometheus finds read.token, if nodes are secured."
)
@click.option("--ca-file", default="", metavar="FILE", help="Where Prometheus finds the nodes' authority (for HTTPS).")
def prometheus(nodes: tuple[str, ...], token_file: str, ca_file: str) -> None:
    """Print alerting rules for Prometheus, or its configuration.

    \b
    Examples:
      logeion generate prometheus > logeion-rules.yml
      logeion generate prometheus --scrape kafka1:9644 --scrape kafka2:9644 > prometheus.yml
    """
    if (token_file or ca_file) and not nodes:
        raise click.UsageError("--token-file and --ca-file need --scrape")
    for node in nodes:
        if not re.fullmatch(r"(https?://)?[^/\s,]+:\d{1,5}", node):
            raise click.UsageError(f"--scrape {node!r} is not HOST:PORT, such as 127.0.0.1:9644")
    click.echo(render_scrape_config(nodes, token_file, ca_file) if nodes else render_alert_rules())


def render_alert_rules() -> str:
    """The rules as YAML. A string in JSON is also one in YAML."""
    lines = ["groups:", "  - name: logeion", "    rules:"]
    for severity, alerts in ALERTS.items():
        for name, condition, duration, summary in alerts:
            of_node = _NODE in summary
            expression = condition if of_node else f"max without ({TARGET_LABELS}) ({condition})"
            expression = _unless_muted(expression, name, summary)
            keep = _KEEP_SLOW if name.endswith(_SLOW_ALERTS) else KEEP_FIRING
            lines += (
                f"      - alert: Logeion{name}",
                f"        expr: {json.dumps(expression)}",
                f"        for: {duration}",
                *(() if of_node else (f"        keep_firing_for: {keep}",)),
                f"        labels: {{severity: {severity}}}",
                f"        annotations: {{summary: {json.dumps(summary)}}}",
            )
    return "\n".join(lines)


def _unless_muted(expression: str, alert: str, summary: str) -> str:
    """An alert is about a subject that its text names. One that only counts ends when all its findings are muted."""
    for label in LABELS.values():
        if f"$labels.{label} " in summary:
            return f"{expression} unless on (job, {label}) logeion_muted"
    if _NODE in summary:
        expression = f"({expression}) unless on (job, instance) logeion_node_muted == 1"
    if any(alert in kind.alerts for kind in KINDS.values()):
        expression += f' unless on (job) logeion_muted_alerts{{alert="Logeion{alert}"}}'
    return expression


def count_cluster_targets(nodes: int) -> int:
    """How many nodes are scraped for the cluster's metrics: one more than a quorum of three or five can lose.

    Each such scrape asks all nodes, and Prometheus stores each copy. So the other nodes are left out.
    """
    return 2 if nodes < 5 else 3


def render_scrape_config(nodes: Sequence[str], token_file: str = "", ca_file: str = "") -> str:
    """A whole prometheus.yml. The first nodes also tell the cluster's metrics."""
    lines = ["global:", "  scrape_interval: 15s", f"rule_files: [{RULES_FILE}]", "scrape_configs:"]
    first = nodes[: count_cluster_targets(len(nodes))]
    for job, path, targets in (("logeion", "/metrics", nodes), ("logeion-cluster", "/metrics/cluster", first)):
        lines += (f"  - job_name: {job}", f"    metrics_path: {path}")
        if ca_file or any(node.startswith("https://") for node in nodes):
            lines.append("    scheme: https")
        if ca_file:
            lines.append(f"    tls_config: {{ca_file: {json.dumps(ca_file)}}}")
        if token_file:
            lines.append(f"    authorization: {{credentials_file: {json.dumps(token_file)}}}")
        lines += (
            "    static_configs:",
            f"      - targets: {json.dumps([target.rpartition('/')[2] for target in targets])}",
        )
    return "\n".join(lines)
