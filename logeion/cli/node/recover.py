"""``logeion recover``: the way back after most voters of the metadata quorum are lost for good."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from logeion.cli.kit.common import (
    CliError,
    check_platform_supported,
    confirm_or_abort,
    connection_options,
    run_with_cluster_client,
    translate_file_errors,
    yes_option,
)
from logeion.cli.kit.paths import UserPath
from logeion.cli.kit.terminal import print_out
from logeion.wording import format_count

if TYPE_CHECKING:
    from logeion.actors.controller.recovery import SurvivorReport
    from logeion.actors.launch.survivor import Survivor

FINDINGS = {
    "without_copy": "no survivor has a copy",
    "out_of_sync": "no survivor is known to have been in sync, so records may be missing",
    "adopted": "newer than the metadata, and kept without retention; check settings, partitions and replicas",
    "strays": "unknown to the metadata, and will be set aside as *.stray",
    "damaged": "torn or damaged on the node after the @; see `logeion log verify` there before you go on",
    "unclean": "unclean.leader.election.enable is turned off; turn it on again when the cluster is healthy",
}
_FILE = UserPath(dir_okay=False, path_type=Path)


@click.group()
def recover() -> None:
    """Bring a cluster back after most voters are lost.

    \b
    1. Stop all surviving nodes, and run `inspect` on each.
    2. Raise cluster.generation by one in the settings of every node.
    3. Run `apply` on each survivor, with the reports of all survivors.
    4. Start the nodes, and add voters with `logeion cluster voters --add`.
    """


def _node_options[F: Callable[..., Any]](command: F) -> F:
    folder = UserPath(file_okay=False, path_type=Path)
    command = click.option("--data", type=folder, help="The data directory, instead of node.data_dir.")(command)
    return click.option("--config", "config_file", required=True, type=_FILE, help="The node's settings.")(command)


@contextlib.contextmanager
def _open_stopped_node(config_file: Path, data: Path | None) -> Iterator[Survivor]:
    check_platform_supported()
    from logeion.actors.launch.options import Options, load_settings, resolve_paths
    from logeion.actors.launch.survivor import Survivor
    from logeion.errors import LogeionError

    try:
        config, directory = resolve_paths(
            load_settings(Options(data=data, config_file=config_file, guarded=True)).config
        )
        if not config.cluster.voters:
            raise CliError(f"{config_file} has no cluster.voters", "name the file of `logeion serve`")
        with translate_file_errors(directory), contextlib.closing(Survivor(config, directory)) as survivor:
            yield survivor
    except LogeionError as error:
        raise CliError(str(error), getattr(error, "hint", "")) from error


@recover.command()
@_node_options
def inspect(config_file: Path, data: Path | None) -> None:
    """Print the report of a stopped node, as JSON."""
    import msgspec

    with _open_stopped_node(config_file, data) as survivor:
        print_out(msgspec.json.encode(survivor.build_report()).decode())


@recover.command()
@click.argument("files", nargs=-1, required=True, type=_FILE, metavar="REPORT...")
@click.option(
    "--lost",
    multiple=True,
    type=click.IntRange(0),
    metavar="NODE",
    help="A node without a report. Repeat it for each such node.",
)
@_node_options
@yes_option
def apply(files: tuple[Path, ...], lost: tuple[int, ...], config_file: Path, data: Path | None, yes: bool) -> None:
    """Prepare a stopped survivor for the recovered cluster.

    Give every survivor the same reports. The survivor with the newest metadata becomes the only voter. The newest
    surviving copy of each partition will lead.
    """
    from logeion.actors.controller.recovery import choose_first_voter

    with _open_stopped_node(config_file, data) as survivor:
        reports = [_read_survivor_report(file) for file in files]
        node, voter = survivor.config.node.id, choose_first_voter(reports)
        _check_generation_increased(survivor, max(survivor.generation, *(report.generation for report in reports)))
        if survivor.build_report() not in reports:
            raise CliError(f"the report of node {node} is missing or out of date", "run `logeion recover inspect` here")
        if both := {report.node for report in reports}.intersection(lost):
            raise click.UsageError(f"node {min(both)} has a report, so it is not lost")
        if voter not in survivor.config.voter_addresses():
            raise CliError(f"cluster.voters lacks node {voter}, the only voter from now on", "add it on every node")
        print_out(f"node {voter} has the newest metadata, and becomes the only voter")
        if node == voter:
            _prepare_as_first_voter(survivor, reports, set(lost), yes)
        else:
            _prepare_as_follower(survivor, yes)


@recover.command()
@_node_options
@click.option("--discard", is_flag=True, help="Do not ask the cluster, and set aside the records that it lacks.")
@yes_option
@connection_options
def rejoin(config_file: Path, data: Path | None, discard: bool, yes: bool, bootstrap: str, timeout_s: float) -> None:
    """Let a lost node join the recovered cluster with its old disk.

    The command refuses if the disk has records that the cluster lacks.
    """
    with _open_stopped_node(config_file, data) as survivor:
        _check_generation_increased(survivor, survivor.generation)
        if not discard:
            _check_rejoin_loses_no_records(survivor.build_report(), bootstrap, timeout_s)
        _prepare_as_follower(survivor, yes, uncompared=discard)


def _check_rejoin_loses_no_records(report: SurvivorReport, bootstrap: str, timeout_s: float) -> None:
    from logeion.cli.node.rejoining import find_records_only_on_node

    if found := run_with_cluster_client(
        bootstrap, timeout_s, lambda cluster: find_records_only_on_node(cluster, report)
    ):
        for line in found:
            print_out(line)
        raise CliError(
            f"this disk may have the only copy of records in {format_count(len(found), 'partition')}",
            "copy the data directory, which `logeion log dump --records` reads; then add --discard",
        )
    print_out("the cluster has all records of this disk, or will get them from it")


def _read_survivor_report(file: Path) -> SurvivorReport:
    import msgspec

    from logeion.actors.controller.recovery import SurvivorReport

    try:
        return msgspec.json.decode(file.read_bytes(), type=SurvivorReport)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise CliError(f"{file} is no report: {error}", "`logeion recover inspect` prints a report") from error


def _check_generation_increased(survivor: Survivor, old: int) -> None:
    wanted = survivor.config.cluster.generation
    if wanted <= old:
        hint = f"set cluster.generation = {old + 1} on every node, which keeps the lost nodes out"
        raise CliError(
            f"cluster.generation is {wanted}, and the data has generation {old} already",
            f"if this node is prepared, start it; for a further recovery, {hint}" if old else hint,
        )


def _prepare_as_first_voter(survivor: Survivor, reports: list[SurvivorReport], lost: set[int], yes: bool) -> None:
    from logeion.actors.controller.recovery import rewrite_image_for_recovery

    image = survivor.load_metadata_image()
    # Two survivors that each saw only their own report would become two clusters.
    if forgotten := image.brokers.keys() - lost - {report.node for report in reports}:
        raise CliError(f"node {min(forgotten)} has no report", f"add its report, or --lost {min(forgotten)}")
    findings = rewrite_image_for_recovery(image, reports)
    for kind, names in findings._asdict().items():
        if names:
            print_out(f"{FINDINGS[kind]}: {' '.join(names)}")
    confirm_or_abort("Give up the records and settings that only the lost nodes have?", yes, unattended=False)
    survivor.become_only_voter(image)
    print_out(f"prepared: start this node. The old metadata log is in {survivor.old_metadata}")


def _prepare_as_follower(survivor: Survivor, yes: bool, *, uncompared: bool = False) -> None:
    confirm_or_abort("Give up this node's vote, and its records that the new leaders lack?", yes, unattended=False)
    if uncompared:
        survivor.mark_logs_to_set_aside()
    survivor.set_aside_metadata_log()
    print_out("prepared: start this node")
