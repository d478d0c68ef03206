"""``logeion mirror``: copies of another cluster's topics, at the same offsets."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from logeion.cli.kit import profiles
from logeion.cli.kit.common import (
    NOT_AUTHORISED,
    NOT_FOUND,
    UNHEALTHY,
    CliError,
    as_cli_error,
    confirm_or_abort,
    connection_options,
    format_size,
    output_option,
    print_json,
    print_table,
    print_target_cluster,
    run_with_admin_client,
    run_with_cluster_client,
    show_errors_raise_last,
    yes_option,
)
from logeion.cli.kit.deletions import confirm_deletions
from logeion.cli.kit.hints import format_cli_command
from logeion.cli.kit.terminal import print_err, print_out
from logeion.cli.kit.units import parse_byte_rate
from logeion.wording import format_count

if TYPE_CHECKING:
    from logeion.client.admin.admin import Admin
    from logeion.client.admin.mirror_plan import Plan
    from logeion.client.net.cluster import Cluster
    from logeion.wire.mirrors import MirrorDefinition, PartitionStatus, Secrets, Source

FROM_HELP = "The source: HOST:PORT, a profile, or a client.properties file."
FOLLOW_START_HELP = "Delete here what the source deletes, by its retention or by request."
PROMOTION_S = 120.0

_name = click.argument("name")
_throttle = click.option("--throttle", metavar="RATE", help="The limit for all nodes together, such as 50MB/s, or off.")


@click.group()
def mirror() -> None:
    """Copy topics from Kafka or another cluster, with every offset kept."""


@mirror.command()
@_name
@click.argument("topics", nargs=-1)
@click.option("--from", "origin", required=True, metavar="ADDRESS|PROFILE", help=FROM_HELP)
@click.option("--exclude", multiple=True, metavar="PATTERN", help="Do not copy these topics. May be repeated.")
@click.option("--follow-start", is_flag=True, help=FOLLOW_START_HELP)
@click.option("--acls", is_flag=True, help="Also copy the ACLs of these topics, of groups and of transactional ids.")
@_throttle
@click.option("--dry-run", is_flag=True, help="Only say what would be copied, and what would not.")
@output_option
@connection_options
def create(
    name: str,
    topics: tuple[str, ...],
    origin: str,
    exclude: tuple[str, ...],
    follow_start: bool,
    acls: bool,
    throttle: str | None,
    dry_run: bool,
    output: str,
    bootstrap: str,
    timeout_s: float,
) -> None:
    """Begin to copy records, topic settings, group offsets and queues into this cluster.

    TOPICS are names, or patterns such as 'shop-*'; the default is all topics. New topics that match follow too. The
    copies are read-only until `promote`. Both this host and the nodes must reach the source.
    """
    from msgspec.structs import replace

    from logeion.client.admin.admin import Admin
    from logeion.wire.mirrors import MirrorDefinition

    source, secrets = _parse_source_option(origin)
    wanted = MirrorDefinition(
        name=name,
        source=source,
        topics=_split_topic_patterns(topics),
        exclude=_split_topic_patterns(exclude),
        follow_start=follow_start,
        acls=acls,
        bytes_per_second=_parse_throttle(throttle) or 0,
    )
    print_target_cluster()

    async def plan_and_create_mirror(cluster: Cluster) -> Plan:
        if any(other.definition.name == name for other in await Admin(cluster).mirrors()):
            raise CliError(
                f"the mirror {name} exists already", f"`{format_cli_command('mirror describe', name)}` shows it"
            )
        plan = await _build_mirror_plan(wanted, secrets, cluster)
        if not dry_run and not plan.obstacles:
            await Admin(cluster).create_mirror(replace(wanted, source_cluster_id=plan.source_cluster_id), secrets)
        return plan

    plan = run_with_cluster_client(bootstrap, timeout_s, plan_and_create_mirror)
    if output == "json":
        print_json(_to_jsonable(plan))
    else:
        _print_mirror_plan(name, plan, dry_run=dry_run)
    show_errors_raise_last([CliError(obstacle) for obstacle in plan.obstacles])


def _split_topic_patterns(words: tuple[str, ...]) -> tuple[str, ...]:
    """MirrorMaker's lists have commas, which no topic's name has."""
    return tuple(part.strip() for word in words for part in word.strip(",").split(","))


def _parse_source_option(origin: str) -> tuple[Source, Secrets]:
    """This command's own profile is not used: its password must not go to the source."""
    from logeion.client.admin.mirror_source import source_from_settings
    from logeion.errors import ConfigError

    is_address = ":" in origin and not profiles.profile_path(origin).exists()
    try:
        return source_from_settings(
            {"bootstrap_servers": ",".join(origin.replace(",", " ").split())} if is_address else {"profile": origin}
        )
    except ConfigError as error:
        raise click.UsageError(f"--from takes HOST:PORT or a profile: {error}") from None


def _parse_throttle(throttle: str | None) -> int | None:
    if throttle is None:
        return None
    return 0 if throttle == "off" else parse_byte_rate(throttle)


async def _build_mirror_plan(definition: MirrorDefinition, secrets: Secrets, target: Cluster) -> Plan:
    from logeion.client.admin.mirror_plan import plan_mirror
    from logeion.client.admin.mirror_source import build_source_cluster
    from logeion.errors import LogeionError

    limits = {name: getattr(target, name) for name in ("request_timeout_s", "connect_timeout_s", "deadline_s")}
    source = build_source_cluster(definition.source, secrets, client_id=target.client_id, **limits)
    try:
        return await plan_mirror(definition, source, target)
    except LogeionError as error:
        failure = as_cli_error(error)
        if failure.message.startswith("the source "):
            failure.hint = _source_error_hint(error, failure.exit_code, definition.source)
        raise failure from error
    finally:
        await source.close()


def _source_error_hint(error: Exception, exit_code: int, source: Source) -> str:
    """The usual hints name commands and options for this cluster."""
    from logeion.client.net.connection import CHECK_THE_BROKER, START_A_BROKER
    from logeion.errors import SaslAuthenticationFailedError, SecurityDisabledError

    user = f"the user {source.sasl_plain_username}" if source.sasl_plain_username else "the mirror's user"
    if isinstance(error, SaslAuthenticationFailedError):
        return f"check the password of {user} in the profile of --from"
    if isinstance(error, SecurityDisabledError):
        return "leave out --acls"
    if exit_code == NOT_AUTHORISED:
        return f"grant this to {user} at the source"
    if exit_code == NOT_FOUND:
        return "check the name; a pattern also covers topics that come later"
    hint: str = getattr(error, "hint", "")
    is_down = START_A_BROKER in hint or CHECK_THE_BROKER in hint
    return "check the address in --from, and that the source runs" if is_down else hint


def _print_mirror_plan(name: str, plan: Plan, *, dry_run: bool) -> None:
    if dry_run:
        print_table(
            ["topic", "partitions", "offsets", "settings"],
            [
                (topic.name, topic.partitions, topic.offsets, " ".join(map("=".join, topic.settings.items())) or None)
                for topic in plan.topics
            ],
        )
        print_out(f"groups: {', '.join(plan.groups) or 'none'}")
    for warning in plan.warnings:
        print_err(f"warning: {warning}")
    if not plan.obstacles:
        acls = f", {format_count(plan.acls, 'ACL')}" if plan.acls else ""
        done = "would create" if dry_run else "created"
        print_out(
            f"{done} the mirror {name}: {format_count(len(plan.topics), 'topic')}, "
            f"{format_count(len(plan.groups), 'group')}{acls}"
        )


@mirror.command()
@_name
@click.option("--from", "origin", metavar="ADDRESS|PROFILE", help=FROM_HELP)
@_throttle
@click.option("--follow-start/--no-follow-start", default=None, help=FOLLOW_START_HELP)
@yes_option
@connection_options
def alter(
    name: str,
    origin: str | None,
    throttle: str | None,
    follow_start: bool | None,
    yes: bool,
    bootstrap: str,
    timeout_s: float,
) -> None:
    """Change a mirror's limit, whether deletions follow, or the address and credentials of its source.

    --follow-start asks if the copies have records that the source has deleted; a script then needs --yes.
    """
    from msgspec.structs import replace

    from logeion.client.admin.admin import Admin
    from logeion.client.admin.deletions import predict_mirror_deletions

    if origin is None and throttle is None and follow_start is None:
        raise click.UsageError("nothing to change: add --from, --throttle or --follow-start")
    source, secrets = (None, None) if origin is None else _parse_source_option(origin)
    rate = _parse_throttle(throttle)
    print_target_cluster()
    if follow_start and not yes:
        losses = run_with_cluster_client(bootstrap, timeout_s, lambda cluster: predict_mirror_deletions(cluster, name))
        confirm_deletions(losses, f"Change {name}, and delete these records?", yes)

    async def alter_mirror(cluster: Cluster) -> None:
        admin = Admin(cluster)
        old = next((each.definition for each in await admin.mirrors() if each.definition.name == name), None)
        if old is not None and source is not None and secrets is not None:
            await _build_mirror_plan(replace(old, source=source), secrets, cluster)
        await admin.alter_mirror(name, source=source, secrets=secrets, bytes_per_second=rate, follow_start=follow_start)

    run_with_cluster_client(bootstrap, timeout_s, alter_mirror)
    print_out(f"changed {name}")


@mirror.command()
@output_option
@connection_options
def ls(output: str, bootstrap: str, timeout_s: float) -> None:
    """List the mirrors.

    The state is "stopped" if a partition needs an operator, and "failing" while anything else does not follow.
    """
    from logeion.client.admin.mirrors import describe_all_mirrors

    mirrors = run_with_admin_client(bootstrap, timeout_s, describe_all_mirrors)
    rows = [
        (each.definition.name, each.condition, each.definition.source.bootstrap_servers, each.topics)
        for each in mirrors
    ]
    if output == "json":
        print_json([dict(zip(("name", "state", "source", "topics"), row, strict=True)) for row in rows])
    else:
        print_table(["mirror", "state", "source", "topics"], [(*row, len(topics)) for *row, topics in rows])


@mirror.command()
@_name
@output_option
@connection_options
def describe(name: str, output: str, bootstrap: str, timeout_s: float) -> int:
    """Show each partition's lag, and what does not follow.

    The exit code is 10 if the mirror has stopped or fails.
    """
    found = run_with_admin_client(bootstrap, timeout_s, lambda admin: admin.describe_mirror(name))
    code = UNHEALTHY if found.problem else 0
    if output == "json":
        print_json(_to_jsonable(found))
        return code
    definition = found.definition
    limit = f", at most {format_size(definition.bytes_per_second)}/s" if definition.bytes_per_second else ""
    but = f" except {' '.join(definition.exclude)}" if definition.exclude else ""
    limit += ", following its deletions" if definition.follow_start else ""
    what = (" ".join(definition.topics) or "all topics") + but + (" with ACLs" if definition.acls else "")
    print_out(f"{name} is {found.condition}: {what} from {definition.source.bootstrap_servers}{limit}")
    _print_mirror_progress(found.partitions, found.problems, found.notes)
    return code


def _print_mirror_progress(partitions: list[PartitionStatus], problems: list[str], notes: list[str]) -> None:
    from logeion.client.admin.mirror_rules import format_first_names

    rows, failing = [], dict[str, list[str]]()
    for status in partitions:
        ends = [end if end >= 0 else None for end in (status.end, status.source_end)]
        rows.append((status.topic, status.partition, status.state, *ends, status.lag))
        if status.error:
            failing.setdefault(status.error, []).append(f"{status.topic}-{status.partition}")
    if rows:
        print_table(["topic", "partition", "state", "end", "source-end", "lag"], rows)
    for problem in [f"{format_first_names(names)}: {error}" for error, names in failing.items()] + problems:
        print_out(f"problem: {problem}")
    for text in notes:
        print_out(f"note: {text}")


@mirror.command()
@_name
@connection_options
def pause(name: str, bootstrap: str, timeout_s: float) -> None:
    """Stop copying for now. The topics stay read-only."""
    print_target_cluster()
    run_with_admin_client(bootstrap, timeout_s, lambda admin: admin.pause_mirror(name))
    print_out(f"paused {name}")


@mirror.command()
@_name
@connection_options
def resume(name: str, bootstrap: str, timeout_s: float) -> None:
    """Copy again, and check stopped partitions again."""
    print_target_cluster()
    run_with_admin_client(bootstrap, timeout_s, lambda admin: admin.resume_mirror(name))
    print_out(f"resumed {name}")


@mirror.command()
@_name
@click.option("--force", is_flag=True, help="Also without the source. Records may be missing; open transactions abort.")
@yes_option
@output_option
@connection_options
def promote(name: str, force: bool, yes: bool, output: str, bootstrap: str, timeout_s: float) -> None:
    """End a mirror, and make its topics writable. This cannot be undone.

    Stop the source's producers and consumers first. The command refuses until all is copied, the source's ends stand
    still, no transaction is open, and each group and queue can go on where it was. Without --force and
    --timeout it may take 120 seconds, in which the last commits of thousands of groups follow.
    """
    if not force and click.get_current_context().get_parameter_source("timeout_s") is ParameterSource.DEFAULT:
        timeout_s = PROMOTION_S
    risk = ", and give up what is not copied yet" if force else ""
    confirm_or_abort(f"End the mirror {name}{risk}?", yes, unattended=True)
    report = run_with_admin_client(bootstrap, timeout_s, lambda admin: admin.promote_mirror(name, force=force))
    if output == "json":
        print_json(_to_jsonable(report))
        return
    _print_mirror_progress(report.partitions if force else [], report.problems, report.notes)
    if report.aborted:
        print_out("aborted these open transactions, which may be committed in other partitions:")
        print_table(
            ["topic", "partition", "producer", "first-offset"],
            [(each.topic, each.partition, each.producer_id, each.first_offset) for each in report.aborted],
        )
    if force:
        print_out(
            "note: start readers that store their own offsets, such as processors and exports, before the producers"
        )
    print_out(
        f"promoted {name}"
        + (f": clients can write to {format_count(len(report.topics), 'topic')}" if report.topics else "")
    )


@mirror.command()
@_name
@yes_option
@connection_options
def delete(name: str, yes: bool, bootstrap: str, timeout_s: float) -> None:
    """Forget a mirror. Its topics stay, and are read-only unless it was promoted."""
    confirm_or_abort(f"Delete the mirror {name}?", yes, unattended=True)

    async def delete_mirror(admin: Admin) -> list[str]:
        topics = [topic for each in await admin.mirrors() if each.definition.name == name for topic in each.topics]
        await admin.delete_mirror(name)
        return topics

    topics = run_with_admin_client(bootstrap, timeout_s, delete_mirror)
    print_out(f"deleted {name}")
    if topics:
        print_err(f"still read-only: {format_count(len(topics), 'topic')}; a new mirror named {name} goes on with them")


def _to_jsonable(value: Any) -> Any:
    """For JSON, with the fields that the protocol omits because they have their defaults."""
    if isinstance(value, list | tuple):
        return [_to_jsonable(item) for item in value]
    if hasattr(value, "__struct_fields__"):
        return {
            name: _to_jsonable(getattr(value, name))
            for name in (*value.__struct_fields__, "lag")
            if hasattr(value, name)
        }
    return value
