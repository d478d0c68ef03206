"""``logeion tiering``: lists the topics in an object store, and restores them from it."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from logeion.cli.kit.common import (
    NOT_FOUND,
    CliError,
    confirm_or_abort,
    connection_options,
    format_size,
    output_option,
    parse_setting_lists,
    print_json,
    print_table,
    print_target_cluster,
    run_with_cluster_client,
    yes_option,
)
from logeion.cli.kit.paths import UserPath
from logeion.cli.kit.terminal import print_err, print_out

if TYPE_CHECKING:
    from logeion.cli.tiering.catalog import StoredTopic
    from logeion.tiering.stores import ObjectStore

OTHERS_MAX = 10_000
STORE_HINT = "name the store with --node-config, with --url and --endpoint, or with LOGEION_TIERING__* variables"


def _store_options[F: Callable[..., Any]](command: F) -> F:
    file = UserPath(dir_okay=False, path_type=Path)
    for option in (
        click.option("--endpoint", metavar="URL", help="The S3-compatible server, instead of tiering.endpoint."),
        click.option("--url", metavar="URL", help="The store, instead of tiering.url."),
        click.option("--node-config", type=file, metavar="FILE", help="A node's settings, which name store and keys."),
    ):
        command = option(command)
    return command


@click.group()
def tiering() -> None:
    """List the topics in an object store, and restore them from it.

    These commands use the store themselves. Only `rebuild` writes to it. The keys of a bucket come from
    tiering.keys_file, or from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
    """


@tiering.command("list")
@click.argument("topic", default="")
@click.option("--other", is_flag=True, help="List the objects that no manifest names. This goes through all objects.")
@_store_options
@output_option
def list_(topic: str, other: bool, output: str, **where: Any) -> None:
    """List the stored topics of all clusters, or the partitions of TOPIC. This needs no broker."""
    if other and topic:
        raise click.UsageError("--other takes no TOPIC")
    store = _open_configured_store(**where)
    if other:
        columns, rows = ["key", "size", "written", "reason"], _run_store_operation(_unreferenced_object_rows(store))
    elif topic:
        columns = ["id", "partition", "start", "end", "size", "newest"]
        rows = [
            [
                stored.id,
                index,
                found.log_start,
                found.remote_end_offset,
                found.size,
                _format_utc_time(found.retention_timestamp_ms),
            ]
            for stored in _load_stored_topics(store, topic)
            for index, found in sorted(stored.manifests.items())
        ]
    else:
        columns = ["topic", "id", "cluster", "partitions", "size", "newest", "state"]
        rows = [_topic_row(stored) for stored in _load_stored_topics(store, "")]
    found = [dict(zip(columns, row, strict=True)) for row in rows]
    if output == "json":
        print_json(found)
    else:
        print_table(columns, [list((row | {"size": format_size(row["size"])}).values()) for row in found])


@tiering.command()
@click.argument("topic", metavar="TOPIC[=NEW_NAME]")
@click.option("--id", "chosen", metavar="ID", help="One of several stored topics of this name, as `list` shows them.")
@click.option(
    "-r", "--replicas", type=click.IntRange(1, 32767), help="Copies of each partition.  [default: the cluster's]"
)
@click.option("-c", "--config", "configs", multiple=True, metavar="KEY=VALUE", help="A setting for the new topic.")
@click.option("--partial", is_flag=True, help="End each partition before its first missing or damaged object.")
@yes_option
@_store_options
@connection_options
def restore(
    topic: str,
    chosen: str | None,
    replicas: int | None,
    configs: tuple[str, ...],
    partial: bool,
    yes: bool,
    bootstrap: str,
    timeout_s: float,
    **where: Any,
) -> None:
    """Create a topic from the store alone, at the same offsets.

    The new topic uploads its own copy, and never deletes the original's objects. After an interruption, the same
    command resumes. --timeout counts for each request.

    Asks if restored records would be deleted at once; a script then needs --yes.
    """
    from logeion.cli.tiering.restore import Restore

    print_target_cluster()
    name, _, new = topic.partition("=")
    if not name:
        raise click.UsageError("TOPIC is empty")
    new, settings, store = new or name, parse_setting_lists(configs, "--config"), _open_configured_store(**where)
    stored = _select_stored_topic(_load_stored_topics(store, name), name, chosen)
    restored = run_with_cluster_client(
        bootstrap,
        timeout_s,
        lambda cluster: Restore(cluster, store, stored, new, partly=partial).run(replicas or -1, settings, yes=yes),
    )
    print_table(["partition", "start", "end"], [(part.partition, part.start, part.end) for part in restored])
    for index in stored.missing_partitions:
        print_err(f"warning: {new}-{index} is empty, because it has no readable manifest")
    for part in restored:
        if part.stable_end < part.end:
            print_err(
                f"warning: {new}-{part.partition}: transactions whose ends are not in the store count as aborted; "
                f"the first begins at offset {part.stable_end}"
            )
    print_out(f"restored {new} at the same offsets, up to these ends; group offsets are not in the store")


@tiering.command()
@click.argument("topic", metavar="TOPIC[:PARTITION]")
@click.option("--id", "chosen", metavar="ID", help="One of several stored topics of this name.")
@click.option("--start", type=click.IntRange(0, 2**63 - 1), default=0, metavar="OFFSET", help="Give up older records.")
@yes_option
@_store_options
def rebuild(topic: str, chosen: str | None, start: int, yes: bool, **where: Any) -> None:
    """Build missing or damaged manifests again from the chunks and indexes.

    This needs no broker. A running cluster goes on by itself. --start asks first; a script then needs --yes.
    """
    from logeion.cli.tiering.rebuild import rebuild_topic_manifests

    name, colon, number = topic.partition(":")
    if not name or (colon and not number.isdecimal()):
        raise click.UsageError("write TOPIC, or TOPIC:PARTITION with a number")
    if start and not colon:
        raise click.UsageError("--start needs TOPIC:PARTITION")
    if start:
        confirm_or_abort(f"Delete the stored records of {topic} before offset {start}?", yes, unattended=False)
    built = _run_store_operation(
        rebuild_topic_manifests(_open_configured_store(**where), name, int(number) if colon else None, chosen, start)
    )
    rows = [
        (found.source.partition, found.log_start, found.remote_end_offset, format_size(found.size)) for found in built
    ]
    print_table(["partition", "start", "end", "size"], rows)
    print_err(
        "note: it is not known whether a trim had passed the first records, nor whether objects are missing at either "
        "end. Only a few chunks were read. A running cluster compares the manifest with its log"
    )
    print_out(f"rebuilt these manifests of {name}")


def _open_configured_store(node_config: Path | None, url: str | None, endpoint: str | None) -> ObjectStore:
    from logeion.actors.runtime.object_store import create_object_store
    from logeion.actors.settings.loading import load_config
    from logeion.errors import ConfigError

    try:
        settings = load_config(
            node_config, os.environ, {"tiering.url": url, "tiering.endpoint": endpoint}
        ).config.tiering
    except ConfigError as error:
        raise CliError(str(error), STORE_HINT) from error
    if not settings.is_enabled:
        raise CliError("tiering.url is not set", STORE_HINT)
    return create_object_store(settings)


def _run_store_operation[T](work: Coroutine[Any, Any, T]) -> T:
    import asyncio

    from logeion.tiering.stores import StoreError

    try:
        return asyncio.run(work)
    except StoreError as error:
        raise CliError(str(error), STORE_HINT) from error


def _load_stored_topics(store: ObjectStore, name: str) -> list[StoredTopic]:
    from logeion.cli.tiering.catalog import list_stored_topics

    topics, errors = _run_store_operation(list_stored_topics(store, name))
    for error in errors:
        print_err(f"warning: {error}")
    if name and not topics:
        raise CliError(f"{store.url} has no topic {name}", "`logeion tiering list` shows its topics", NOT_FOUND)
    return topics


def _select_stored_topic(topics: list[StoredTopic], name: str, chosen: str | None) -> StoredTopic:
    found = [
        topic for topic in topics if not topic.is_removed and (topic.id == chosen if chosen else not topic.set_aside)
    ]
    hint = "`logeion tiering list` shows the ids and states; choose with --id"
    if not found:
        raise CliError(f"the store has no such topic {name}, or it is being deleted", hint, NOT_FOUND)
    # An interrupted restore has uploaded a copy under the same name.
    found = [topic for topic in found if not topic.is_being_restored] or found
    if len(found) > 1:
        raise CliError(f"the store has {len(found)} topics named {name}", hint)
    return found[0]


def _topic_row(stored: StoredTopic) -> list[Any]:
    source, newest = (
        stored.latest_topic_metadata,
        max(manifest.retention_timestamp_ms for manifest in stored.manifests.values()),
    )
    states = {
        "being deleted": stored.is_removed,
        "set aside": stored.set_aside,
        "lacks manifests": bool(stored.missing_partitions),
    }
    states["unfinished restore"] = stored.is_being_restored
    state = next((name for name, holds in states.items() if holds), "stored")
    return [source.topic, stored.id, source.cluster_id, source.partitions, stored.size, _format_utc_time(newest), state]


async def _unreferenced_object_rows(store: ObjectStore) -> list[list[Any]]:
    from logeion.cli.tiering.catalog import unreferenced_objects

    rows: list[list[Any]] = []
    more = more_bytes = 0
    async for listed, reason in unreferenced_objects(store):
        if len(rows) < OTHERS_MAX:
            key = listed.key if listed.key.isprintable() else ascii(listed.key)
            rows.append([key, listed.size, _format_utc_time(listed.modified_ms), reason])
        else:
            more, more_bytes = more + 1, more_bytes + listed.size
    if more:
        print_err(f"note: {more} more with {format_size(more_bytes)} are not shown")
    return rows


def _format_utc_time(ms: int) -> str | None:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(ms // 1000)) if ms >= 0 else None
