"""``logeion topic copy``: its options, and the connection to the target."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import click

from logeion.cli.kit import profiles
from logeion.cli.kit.common import (
    CliError,
    as_cli_error,
    connection_options,
    create_cluster_client,
    output_option,
    parse_setting_lists,
    print_json,
    run_with_cluster_client,
    yes_option,
)
from logeion.cli.kit.registry import registry_url_option
from logeion.cli.kit.terminal import print_out
from logeion.cli.records.selection_options import from_option, parse_selection, selection_options
from logeion.wording import format_count

if TYPE_CHECKING:
    from logeion.client.net.cluster import Cluster


@click.command("copy")
@click.argument("source")
@click.argument("target")
@from_option("start")
@selection_options
@click.option(
    "--committed/--uncommitted", default=True, show_default=True,
    help="Whether to leave out the records of open and aborted transactions. In the target, all are committed.",
)  # fmt: skip
@click.option("--target-bootstrap", metavar="HOST:PORT,…", help="The target's brokers.  [default: the source's]")
@click.option("--target-profile", metavar="NAME|FILE", help="The target's address and credentials.")
@click.option(
    "--partitioner", type=click.Choice(["murmur2", "crc32"]),
    help="Place each key anew, as Java or as librdkafka does.  [default: murmur2, if the numbers of partitions differ]",
)  # fmt: skip
@click.option("-r", "--replication-factor", type=click.IntRange(1, 32767), help="The replicas of a new target.")
@click.option("-c", "--config", "configs", multiple=True, metavar="KEY=VALUE", help="A setting of a new target.")
@click.option("--allow-gaps", is_flag=True, help="Go on if records or tombstones were deleted before they were copied.")
@click.option(
    "--no-schema-check", is_flag=True,
    help="Copy to another cluster even if its registry may have other schemas under the records' ids.",
)  # fmt: skip
@yes_option
@output_option
@registry_url_option
@connection_options
def copy_topic(
    source: str,
    target: str,
    begin: str | None,
    committed: bool,
    target_bootstrap: str | None,
    target_profile: str | None,
    partitioner: str | None,
    replication_factor: int | None,
    configs: tuple[str, ...],
    allow_gaps: bool,
    no_schema_check: bool,
    yes: bool,
    output: str,
    bootstrap: str,
    timeout_s: float,
    **selecting: Any,
) -> None:
    """Copy records to another topic, also on another cluster. They keep their keys, headers and timestamps.

    A missing target gets the source's partitions and settings. If the target has records, the command asks first.
    After an interruption, run the same command again: readers of committed records then get each record once. After a
    complete copy, the same command adds the records that are new. A copy that cannot be complete fails, and says what
    is missing.
    """
    begin = "start" if begin is None else begin
    wanted = parse_selection(begin, selecting, committed=committed)
    settings = parse_setting_lists(configs, "--config")
    if "" in (target_bootstrap, target_profile):
        raise click.UsageError("--target-bootstrap or --target-profile is empty; leave it out for the source's cluster")
    # Other servers get none of the source's passwords.
    profile = profiles.load_profile(target_profile) if target_profile else profiles.Profile("", {})
    address = target_bootstrap or profile.bootstrap
    if target_profile and not address:
        raise click.UsageError(f"the profile {target_profile} has no bootstrap.servers; add --target-bootstrap")
    # The options as they were typed, so that a relative time names the same copy in each run.
    typed = {**selecting, "partitions": sorted(set(wanted.partitions)), "begin": begin, "uncommitted": not committed}
    identity = json.dumps({name: value for name, value in typed.items() if value or value == ""}, sort_keys=True)

    async def copy_records(cluster: Cluster) -> int:
        from logeion.cli.records.copy_target import open_source_and_target
        from logeion.cli.records.copying import Consent, Copy

        other = (
            create_cluster_client(",".join(address.replace(",", " ").split()), timeout_s, profile) if address else None
        )
        try:
            if other is not None:
                other.settings = profile.client_settings()  # for its registry
                await _connect_to_target(other)
            ends = await open_source_and_target(
                cluster, source, other or cluster, target, wanted, replication_factor, settings
            )
            consent = Consent(yes=yes, gaps=allow_gaps, any_schema_ids=no_schema_check)
            return await Copy(*ends, wanted, identity, partitioner, consent).run()
        finally:
            if other is not None:
                await other.close()

    copied = run_with_cluster_client(bootstrap, timeout_s, copy_records)
    if output == "json":
        print_json({"source": source, "target": target, "records": copied})
    else:
        print_out(f"{format_count(copied, 'record')} -> {target}")


async def _connect_to_target(cluster: Cluster) -> None:
    from logeion.errors import LogeionError

    try:
        await cluster.start()
    except LogeionError as error:
        shown, hint = as_cli_error(error), "check --target-bootstrap; credentials need --target-profile"
        raise CliError(f"the target's cluster: {shown.message}", hint, shown.exit_code) from error
