"""``logeion doctor``: looks at this host and at a running cluster. The rules are in ``diagnosis``."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from itertools import groupby
from pathlib import Path

import click
import msgspec

from logeion.actors.runtime.object_store import probe_object_store
from logeion.actors.settings.config import Config
from logeion.actors.settings.loading import load_config
from logeion.cli.admin.group_progress import Attention, NodeHistory
from logeion.cli.admin.judgement import print_findings
from logeion.cli.kit.admin_http import AdminNode, discover_admin_nodes
from logeion.cli.kit.common import (
    OK,
    UNHEALTHY,
    CliError,
    as_cli_error,
    connection_options,
    output_option,
    print_json,
    run_with_cluster_client,
)
from logeion.cli.kit.copies import find_too_few_copies
from logeion.cli.kit.paths import UserPath
from logeion.cli.kit.terminal import escape_to_single_line, print_err, print_out, translate_stdout_errors
from logeion.cli.lifecycle.health import check_health
from logeion.cli.node import diagnosis, differences
from logeion.cli.node.diagnosis import Finding
from logeion.client.admin.admin import Admin
from logeion.client.admin.operations import Feature, Operations
from logeion.client.net.cluster import Cluster
from logeion.console.host_facts import HostFacts, collect_host_facts
from logeion.errors import ClusterAuthorizationFailedError, ConfigError, LogeionError, TopicAuthorizationFailedError
from logeion.wording import format_count

HERE = "this host"
COLOURS = {"ok": "green", "warning": "yellow", "problem": "red"}


@click.command()
@click.option(
    "--config", "file", metavar="FILE", type=UserPath(dir_okay=False, path_type=Path),
    help="The settings of this host's node.",
)  # fmt: skip
@click.option("--host-only", is_flag=True, help="Ask no cluster, for a host whose node does not run yet.")
@output_option
@connection_options
def doctor(file: Path | None, host_only: bool, output: str, bootstrap: str, timeout_s: float) -> int:
    """Check this host and the cluster, and say what to do.

    The checks: settings, open files, disk space, fsync times, stray directories, object store, load, build,
    certificates, clocks, health, topics with too few copies, addresses, versions, and differences between the nodes'
    files. The exit code is 10 if there is a problem, and 0 if there are only warnings. The findings of
    `logeion top`, such as stuck consumers, follow the checks, and do not change the exit code.
    """
    found = run_checks(file, "" if host_only else bootstrap, timeout_s)
    verdicts = [finding.verdict for finding in found]
    has_cluster = any(finding.check == "health" for finding in found)
    attention = NodeHistory(bootstrap, timeout_s).fetch_attention() if has_cluster else Attention()
    findings, muted = attention or Attention()
    if output == "json":
        # Only a check is a "problem", as for the exit code.
        listed = (Finding("findings", each.kind, "warning", each.title, each.detail) for each in findings)
        print_json([finding._asdict() for finding in (*found, *listed)])
    else:
        _print_findings(found)
        print_findings(findings, muted)
        print_out(
            f"{format_count(verdicts.count('problem'), 'problem')}, "
            f"{format_count(verdicts.count('warning'), 'warning')}"
            + (f", and {format_count(len(findings), 'finding')} of the nodes" if findings else "")
        )
        if attention is None:
            print_err("Consumers are not checked: no admin port has told the nodes' findings")
    return UNHEALTHY if "problem" in verdicts else OK


def run_checks(file: Path | None, bootstrap: str, timeout_s: float) -> list[Finding]:
    """The results of all checks, by host. Without ``bootstrap`` only this host is checked."""
    found = []
    try:
        config = load_config(file, os.environ).config
    except ConfigError as error:
        config = Config()
        found.append(Finding(HERE, "settings", "problem", str(error), "correct this; no node starts with it"))
    here = collect_host_facts(config.node.data_dir, config.cert_files())
    # The nodes of a cluster tell of their own disks. The default directory depends on where this command runs.
    is_default = config.node.data_dir == Config().node.data_dir and not os.path.exists(here.data_dir)
    found += diagnosis.check_host(HERE, here, has_data=not (bootstrap and is_default))
    if config.tiering.is_enabled:
        found.append(_check_object_store(config))
    if bootstrap:
        found += _check_cluster(bootstrap, timeout_s, {HERE: here.version})
    order = list(dict.fromkeys(finding.where for finding in found))
    return sorted(found, key=lambda finding: order.index(finding.where))


def _check_object_store(config: Config) -> Finding:
    try:
        probe_object_store(config.tiering)
    except ConfigError as error:
        return Finding(
            HERE, "store", "problem", str(error), "correct this; without the store, tiered topics fill the disk"
        )
    return Finding(HERE, "store", "ok", f"{config.tiering.url} can be written and read")


def _check_cluster(bootstrap: str, timeout_s: float, versions: dict[str, str]) -> Iterator[Finding]:
    async def collect_cluster_findings(cluster: Cluster) -> tuple[list[Finding], list[Feature] | None]:
        operations = Operations(cluster)
        nodes = [node for node in (await operations.describe_cluster()).nodes if not node.fenced]
        silent = await operations.find_unresponsive_nodes(nodes)
        found = list(
            diagnosis.check_advertised_addresses(nodes, silent, [address.host for address in cluster.bootstrap])
        )
        if nodes and len(silent) == len(nodes):
            return found, None  # the other checks would wait for these addresses
        found += await _compare_node_settings(cluster, [node.node for node in nodes if node.node not in silent])
        found += await _check_copies(cluster)
        return [*await _check_cluster_health(cluster), *found], await operations.describe_features()

    try:
        found, features = run_with_cluster_client(bootstrap, timeout_s, collect_cluster_findings)
    except CliError as error:
        found, features = [Finding("cluster", "connection", "problem", error.message, error.hint)], None
    yield from found
    if features is None:
        return
    try:
        for node in discover_admin_nodes(bootstrap, min(timeout_s, 5.0)):
            yield from _check_node(node, versions)
    except CliError as error:
        yield Finding("cluster", "hosts", "warning", f"not checked: {error.message}", error.hint)
    yield from diagnosis.check_versions(versions, features)


async def _check_cluster_health(cluster: Cluster) -> list[Finding]:
    try:
        health = await check_health(cluster)
    except (ClusterAuthorizationFailedError, TopicAuthorizationFailedError) as error:
        refusal = as_cli_error(error)
        return [Finding("cluster", "health", "warning", f"not checked: {refusal.message}", refusal.hint)]
    return [
        diagnosis.health_finding(health),
        *diagnosis.warning_findings(health),
        *diagnosis.check_fsync_latency(health),
    ]


async def _check_copies(cluster: Cluster) -> list[Finding]:
    try:
        topics = [topic for topic in await Admin(cluster).topics() if topic.partitions]
        copies = {topic.name: min(len(partition.replicas) for partition in topic.partitions) for topic in topics}
        few = await find_too_few_copies(cluster, copies)
    except LogeionError as error:
        failure = as_cli_error(error)
        return [Finding("cluster", "copies", "warning", f"not checked: {failure.message}", failure.hint)]
    return [Finding("cluster", "copies", "warning", few.found, few.cure)] if few else []


async def _compare_node_settings(cluster: Cluster, nodes: list[int]) -> list[Finding]:
    found, described = [], {}
    for node in nodes:
        try:
            described[node] = {row.name: row.value or "" for row in await Admin(cluster).broker_configs(node)}
        except LogeionError as error:
            failure = as_cli_error(error)
            found.append(
                Finding(f"node {node}", "settings", "warning", f"not checked: {failure.message}", failure.hint)
            )
    return [*found, *differences.find_setting_differences(described)]


def _check_node(node: AdminNode, versions: dict[str, str]) -> Iterator[Finding]:
    """Also adds the node's release to ``versions``."""
    where, asked = f"node {node.node}", time.time()
    try:
        host = msgspec.convert(node.request_json("/api/host"), HostFacts)
    except (CliError, msgspec.ValidationError) as error:
        yield Finding(where, "host", "warning", f"not checked: {error}", "run `logeion doctor` on that host")
        return
    yield diagnosis.check_clock_skew(where, host.now, asked, time.time())
    yield from diagnosis.check_host(where, host)
    versions[where] = host.version


def _print_findings(found: list[Finding]) -> None:
    colour = False if "NO_COLOR" in os.environ else None
    with translate_stdout_errors():
        for where, some in groupby(found, lambda finding: finding.where):
            click.secho(where, bold=True, color=colour)
            for finding in some:
                verdict = click.style(f"{finding.verdict:8}", fg=COLOURS[finding.verdict])
                click.echo(f"  {verdict} {finding.check:12} {escape_to_single_line(finding.found)}", color=colour)
                if finding.advice:
                    click.echo(f"{'':24}try: {escape_to_single_line(finding.advice)}")
