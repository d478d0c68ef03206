"""``logeion backup``: saves topics or a whole cluster into a folder, and restores them."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import click

from logeion.actors.rules.schemas_topic import SCHEMAS_TOPIC
from logeion.cli.kit.common import (
    NOT_FOUND,
    CliError,
    connection_options,
    format_size,
    parse_setting_lists,
    print_table,
    print_target_cluster,
    run_with_cluster_client,
    translate_file_errors,
    yes_option,
)
from logeion.cli.kit.deletions import confirm_deletions
from logeion.cli.kit.names import expand_topic_patterns, require_topic
from logeion.cli.kit.paths import UserPath
from logeion.cli.kit.terminal import print_err, print_out
from logeion.wording import format_count

if TYPE_CHECKING:
    from logeion.cli.backups.archive import Manifest, SavedTopic, Shared
    from logeion.client.net.cluster import Cluster

SHARED = ("settings", "acls", "quotas", "users")
NOT_KEPT = "not kept: passwords, open and aborted transactions, producer ids, the nodes' own files and settings"

_folder = click.argument("folder", type=UserPath(file_okay=False, path_type=Path))


@click.group()
def backup() -> None:
    """Save topics or a whole cluster into a folder, and restore them."""


@backup.command()
@_folder
@click.argument("topics", nargs=-1)
@connection_options
def create(folder: Path, topics: tuple[str, ...], bootstrap: str, timeout_s: float) -> None:
    """Save records, settings, group offsets and queues into a new folder.

    TOPICS are names or patterns. Without TOPICS, all topics are saved, and also the cluster's settings, ACLs, quotas
    and user names. Clients may keep running. --timeout counts for each request.

    Memory holds a few batches of eight partitions, and the manifest. During a reassignment, the target's number of
    replicas is saved, if the user may describe the cluster and the controller answers.
    """

    from logeion.cli.backups.create import create as save
    from logeion.cli.backups.shared import list_non_internal_topics
    from logeion.client.admin.admin import Admin

    async def save_backup(cluster: Cluster) -> Manifest:
        if not topics:
            return await save(cluster, folder, await list_non_internal_topics(cluster), whole=True)
        found = [
            await require_topic(cluster, name) for name in sorted(set(await expand_topic_patterns(cluster, topics)))
        ]
        for topic in found:
            if topic.internal:
                raise CliError(f"{topic.name} is internal", "leave it out: group offsets are saved with their topics")
        if SCHEMAS_TOPIC in {topic.name for topic in await Admin(cluster).topics()} - {topic.name for topic in found}:
            print_err(
                f"warning: the registry's schemas are not saved; records that have a schema need {SCHEMAS_TOPIC} too"
            )
        return await save(cluster, folder, found, whole=False)

    with translate_file_errors(folder):
        manifest = run_with_cluster_client(bootstrap, timeout_s, save_backup)
    print_out(f"saved {_format_summary(manifest.topics, manifest.shared)} in {folder}")
    print_out(NOT_KEPT)
    _print_warnings(manifest)


@backup.command()
@_folder
def verify(folder: Path) -> None:
    """Check every byte and record of a backup and list its topics, without a broker."""
    from logeion.cli.backups import archive, contents

    with translate_file_errors(folder):
        manifest = archive.read_manifest(folder)
        contents.verify_records(folder, manifest.topics)
    rows = [(topic.name, len(topic.partitions), topic.replicas, format_size(topic.size)) for topic in manifest.topics]
    print_table(["topic", "partitions", "replicas", "size"], rows)
    print_out(f"intact: {_format_summary(manifest.topics, manifest.shared)}, saved at {manifest.created}")
    _print_warnings(manifest)


@backup.command()
@_folder
@click.argument("topics", nargs=-1, metavar="[TOPIC[=NEW_NAME]]...")
@click.option(
    "-r",
    "--replicas",
    type=click.IntRange(1, 32767),
    help="Copies of each partition.  [default: as saved, and at least the cluster's default]",
)
@click.option(
    "-c", "--config", "configs", multiple=True, metavar="KEY=VALUE", help="A setting for all restored topics."
)
@click.option(
    "--skip", multiple=True, type=click.Choice(("existing", "groups", "unreadable", *SHARED)),
    help="Leave out existing topics, groups and queues, unreadable batches, or a part of the cluster. Can be repeated.",
)  # fmt: skip
@click.option(
    "--passwords",
    type=UserPath(dir_okay=False, path_type=Path),
    help="A file with a line NAME=PASSWORD for each user.",
)
@click.option("--dry-run", is_flag=True, help="Only check the backup and the cluster.")
@yes_option
@connection_options
def restore(
    folder: Path,
    topics: tuple[str, ...],
    replicas: int | None,
    configs: tuple[str, ...],
    skip: tuple[str, ...],
    passwords: Path | None,
    dry_run: bool,
    yes: bool,
    bootstrap: str,
    timeout_s: float,
) -> None:
    """Restore a whole backup, or some of its topics.

    The topics must not exist. Records keep their offsets if the cluster allows that, and are otherwise numbered from 0.
    Each group goes on with the record that was its next. --timeout counts for each request.

    An inherited setting becomes the topic's own where this cluster has another default, but a retention that nobody
    has chosen stays unchosen. Asks if restored records would be deleted at once; a script then needs --yes.
    """
    from msgspec.structs import replace

    from logeion.cli.backups import archive, contents
    from logeion.cli.backups.processors import Processors
    from logeion.cli.backups.restore import Restore, existing_topic_names, with_enough_replicas
    from logeion.cli.backups.shared import find_missing_users
    from logeion.client.admin.admin import Admin

    print_target_cluster()

    async def restore_backup(cluster: Cluster) -> None:
        there = await existing_topic_names(cluster, chosen) if "existing" in skip else set()
        for name in sorted(there):
            print_out(f"skipped {name}: it exists")
        if SCHEMAS_TOPIC in there:
            print_err(
                "warning: unless the backup is of this registry, the ids in restored records mean other schemas here"
            )
        wanted = [
            replace(
                topic,
                replicas=replicas or topic.replicas,
                settings=topic.settings | settings,
                offsets=[] if "groups" in skip else topic.offsets,
                queues=[] if "groups" in skip else topic.queues,
            )
            for topic in chosen
            if topic.name not in there
        ]
        wanted = wanted if replicas else await with_enough_replicas(cluster, wanted)
        shared = replace(manifest.shared, **{part: [] for part in SHARED if topics or part in skip})
        job = Restore(cluster, folder, wanted, shared, processors)
        await job.check_preconditions()
        users = [user for user in await find_missing_users(Admin(cluster), shared) if user.name in known]
        compacted = {
            topic.number
            for topic in chosen
            if "compact" in (topic.inherited | topic.settings).get("cleanup.policy", "")
        }
        confirm_deletions(await job.predict_deletions(compacted), "Restore nevertheless?", yes or dry_run)
        if not dry_run:
            await job.run(known, largest)
        print_out(
            f"{'would restore' if dry_run else 'restored'} "
            f"{_format_summary(wanted, replace(shared, users=users), 'user')}"
        )

    settings = parse_setting_lists(configs, "--config")
    with translate_file_errors(folder):
        known = _read_password_file(passwords) if passwords else {}
        manifest = archive.read_manifest(folder)
        chosen = _select_and_rename_topics(manifest, topics) if topics else manifest.topics
        largest = contents.verify_records(folder, chosen, skip_unreadable="unreadable" in skip)
        processors = Processors(folder, manifest, chosen)
        _print_warnings(manifest)
        run_with_cluster_client(bootstrap, timeout_s, restore_backup)


def _select_and_rename_topics(manifest: Manifest, arguments: tuple[str, ...]) -> list[SavedTopic]:
    """The named topics, under their new names."""
    from msgspec.structs import replace

    saved = {topic.name: topic for topic in manifest.topics}
    chosen = {}
    for argument in arguments:
        name, _, new = argument.partition("=")
        new = new or name
        if name not in saved:
            raise CliError(f"the backup has no topic {name}", "`logeion backup verify FOLDER` lists them", NOT_FOUND)
        if new in chosen:
            raise click.UsageError(f"{new} is named twice")
        chosen[new] = replace(saved[name], name=new)
    return list(chosen.values())


def _read_password_file(file: Path) -> dict[str, str]:
    found = {}
    for number, line in enumerate(file.read_text("utf-8-sig", "replace").splitlines(), 1):
        name, _, password = (part.strip() for part in line.partition("="))
        if line.strip() and not name.startswith("#"):
            if not password or "\ufffd" in line:
                raise CliError(f"{file}: line {number} is not NAME=PASSWORD in UTF-8")
            found[name] = password
    return found


def _format_summary(topics: list[SavedTopic], shared: Shared, user: str = "user name") -> str:
    numbers = {
        "group": len({offset.group for topic in topics for offset in topic.offsets}),
        "queue": len({saved.group for topic in topics for saved in topic.queues}),
        "cluster setting": sum(len(setting.values) for setting in shared.settings),
        "ACL": len(shared.acls),
        "quota": len(shared.quotas),
        user: len(shared.users),
    }
    first = f"{format_count(len(topics), 'topic')} ({format_size(sum(topic.size for topic in topics))})"
    return ", ".join([first, *(format_count(number, noun) for noun, number in numbers.items() if number)])


def _print_warnings(manifest: Manifest) -> None:
    for warning in manifest.warnings:
        print_err(f"warning: {warning}")
