"""The rules of ``logeion doctor``: what the facts mean, and what to do. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Literal, NamedTuple

from logeion.actors.metadata.features import ON_DEMAND
from logeion.addresses import is_loopback
from logeion.cli.kit.common import format_size
from logeion.client.admin.health import SLOW_SYNC_MS, Health
from logeion.client.admin.operations import Feature, NodeState
from logeion.console.host_facts import HostFacts
from logeion.wording import format_count

# A gateway takes 10,000 connections by default, and needs files beside them.
OPEN_FILES = 16_384
# A node needs room for a new segment, and compaction for a copy of one.
FREE_BYTES, FREE_SHARE = 2 * 10**9, 0.1
LOAD_A_CORE = 4
CLOCK_S = 1.0
CERTIFICATE_DAYS = 30
STRAYS_NAMED = 20

Verdict = Literal["ok", "warning", "problem"]


class Finding(NamedTuple):
    """The result of one check. With the verdict "ok", only a plain build has ``advice``."""

    where: str
    check: str
    verdict: Verdict
    found: str
    advice: str = ""


def _make_finding(
    where: str, check: str, found: str, advice: str, *, warning: bool = False, problem: bool = False
) -> Finding:
    if not (warning or problem):
        return Finding(where, check, "ok", found)
    return Finding(where, check, "problem" if problem else "warning", found, advice)


def check_host(where: str, host: HostFacts, *, has_data: bool = True) -> Iterator[Finding]:
    """Limits, load, build and certificates; with ``has_data`` also the disk."""
    advice = f"raise the hard limit to {OPEN_FILES} or more: LimitNOFILE in systemd, --ulimit in Docker, or limits.conf"
    yield _make_finding(
        where, "open files", f"at most {host.open_files}", advice, warning=0 <= host.open_files < OPEN_FILES
    )
    if has_data:
        yield from _check_disk(where, host)
    found = f"{host.load:.1f} on {format_count(host.cores, 'core')}"
    if host.allowed_cores not in (None, host.cores):
        found += f", of which Logeion may use {host.allowed_cores}"
    advice = "answers are late at this load: stop other work, or add cores"
    yield _make_finding(where, "load", found, advice, warning=host.load > LOAD_A_CORE * host.cores)
    if host.build.startswith("none"):
        advice = f"no node starts here: {host.build_advice or 'unset LOGEION_BUILD'}"
        yield Finding(where, "build", "problem", host.build, advice)
    else:
        yield Finding(where, "build", "ok", host.build, host.build_advice)
    for file, until in host.certificates.items():
        days = -1 if until is None else (until - host.now) / 86_400
        state = "cannot be read" if until is None else "has expired" if days < 0 else f"lasts {days:.0f} more days"
        advice = "replace the file; the node reads it again without a restart"
        yield _make_finding(
            where, "certificate", f"{file} {state}", advice, warning=days < CERTIFICATE_DAYS, problem=days < 0
        )


def _check_disk(where: str, host: HostFacts) -> Iterator[Finding]:
    if not host.writable:
        advice = "give the folder to the node's user, or choose another with node.data_dir"
        yield Finding(where, "disk", "problem", f"{host.data_dir} cannot be written", advice)
    yield _make_finding(
        where,
        "disk",
        f"{format_size(host.free_bytes)} of {format_size(host.disk_bytes)} free at {host.data_dir}",
        "free some space: `logeion topic ls` shows the sizes, and retention.bytes bounds a partition",
        warning=host.free_bytes < FREE_SHARE * host.disk_bytes,
        problem=host.free_bytes < FREE_BYTES,
    )
    largest = sorted(host.strays, key=host.strays.__getitem__, reverse=True)
    advice = "the node does not use these records: read them with `logeion log dump`, or delete the directory"
    for name in largest[:STRAYS_NAMED]:
        yield Finding(
            where, "stray", "warning", f"{host.data_dir}/{name} holds {format_size(host.strays[name])}", advice
        )
    if rest := [host.strays[name] for name in largest[STRAYS_NAMED:]]:
        found = f"{len(rest)} more with {format_size(sum(rest))}"
        yield Finding(where, "stray", "warning", found, f"see *.stray, *.failed and *.cut in {host.data_dir}")


def check_clock_skew(where: str, theirs: float, asked: float, answered: float) -> Finding:
    """A node read ``theirs`` between two readings of this host's clock. So a slow answer is no difference."""
    off = theirs - min(max(theirs, asked), answered)
    found = f"{abs(off):.1f} s {'ahead of' if off > 0 else 'behind'} this host" if off else "agrees with this host"
    advice = "run NTP on both hosts: retention, certificates and tokens go by the clock"
    return _make_finding(where, "clock", found, advice, warning=abs(off) > CLOCK_S)


def health_finding(health: Health) -> Finding:
    """The worst problems of the cluster."""
    found = "; ".join(health.problems[:3]) or f"{format_count(len(health.nodes), 'node')}, all partitions in sync"
    return _make_finding(
        "cluster", "health", found, "`logeion cluster health` lists all problems", problem=not health.healthy
    )


def warning_findings(health: Health) -> Iterator[Finding]:
    """The limits that block clients, and the tombstones that are kept. Each text names its setting or its node."""
    for text in health.warnings:
        yield Finding("cluster", "nodes", "warning", text)


def check_fsync_latency(health: Health) -> Iterator[Finding]:
    """The speed of the disks that have lately synced records."""
    advice = "producers wait for this slow disk: give it more IOPS and throughput, or move other work off it"
    for node, ms in health.sync_ms:
        yield _make_finding(
            f"node {node}", "disk syncs", f"an fsync takes {ms:,.1f} ms", advice, warning=ms > SLOW_SYNC_MS
        )


def check_advertised_addresses(
    nodes: Sequence[NodeState], silent_nodes: Sequence[int], bootstrap_hosts: Sequence[str]
) -> Iterator[Finding]:
    """The addresses that these running nodes tell their clients."""
    on_a_network = not all(map(is_loopback, [*bootstrap_hosts, *(node.host for node in nodes)]))
    advice = "set listeners.advertise to an address that clients can reach, and check listeners.bind and the firewall"
    for node in nodes:
        silent, private = node.node in silent_nodes, on_a_network and is_loopback(node.host)
        which = "does not answer" if silent else "other hosts cannot reach" if private else "answers"
        found = f"clients are sent to {node.host}:{node.port}, which {which}"
        yield _make_finding(f"node {node.node}", "address", found, advice, warning=private, problem=silent)


def check_versions(versions: Mapping[str, str], features: Sequence[Feature]) -> Iterator[Finding]:
    """``versions`` has the release of this host and of each node."""
    distinct = set(versions.values())
    found = ", ".join(
        [f"{where} has {version}" for where, version in versions.items()] if len(distinct) > 1 else distinct
    )
    yield _make_finding(
        "cluster", "versions", found, "install the same release on all hosts", warning=len(distinct) > 1
    )
    behind = [feature for feature in features if feature.level < feature.highest and feature.name not in ON_DEMAND]
    found = (
        ", ".join(f"{feature.name} is {feature.level} of {feature.highest}" for feature in behind)
        or "nothing to finalise"
    )
    flags = " ".join(f"--set {feature.name}={feature.highest}" for feature in behind)
    advice = f"once all nodes are upgraded: `logeion cluster features {flags}`"
    yield _make_finding("cluster", "features", found, advice, warning=bool(behind))
