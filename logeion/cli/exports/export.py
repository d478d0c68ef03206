"""``logeion export``: writes the committed records of a topic into Parquet files."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from logeion.cli.kit.common import (
    TIMEOUT,
    CliError,
    as_cli_error,
    check_arguments_utf8,
    connection_options,
    create_cluster_client,
    output_option,
    print_json,
    translate_file_errors,
)
from logeion.cli.kit.paths import UserPath
from logeion.cli.kit.registry import make_registry_client, registry_url_option
from logeion.cli.kit.terminal import print_err, print_out
from logeion.cli.kit.units import TIME_HELP, parse_time_option
from logeion.cli.kit.user_code import NAMED, import_object
from logeion.wording import format_count

if TYPE_CHECKING:
    from logeion.client.frames.parts import Run
    from logeion.client.frames.scan import Policy
    from logeion.client.net.cluster import Cluster
    from logeion.client.topics import Topic


@click.command()
@click.argument("topic")
@click.argument("folder", type=UserPath(file_okay=False, path_type=Path))
@click.option("--since", "since_text", metavar="TIME", help=f"Only records from this time on, {TIME_HELP}.")
@click.option("--until", "until_text", metavar="TIME", help="Only records before this time.")
@click.option("--type", "named", metavar="MODULE:NAME", help="Decode by this logeion.Topic, or by this class as JSON.")
@click.option(
    "--subject", "subjects", metavar="SUBJECT", multiple=True,
    help="Take the columns from this subject; may be repeated.  [default: TOPIC-value, if there is one]",
)  # fmt: skip
@click.option("--raw", is_flag=True, help="Ask no registry: keys and values stay as they are.")
@click.option("--text", is_flag=True, help="Keys and values without a schema or class are UTF-8 text, not bytes.")
@click.option(
    "--on-decode-error", "policy", type=click.Choice(["raise", "skip", "keep"]),
    help="Stop at a record that cannot be decoded, leave it out, or keep its bytes and the error.  [default: raise]",
)  # fmt: skip
@click.option("--allow-gaps", is_flag=True, help="Go on if records were deleted before they were exported.")
@click.option("--no-wait", is_flag=True, help="End before the first open transaction of each partition.")
@click.option(
    "--file-records", type=click.IntRange(min=1), default=1_000_000, show_default=True, metavar="N",
    help="Begin the next file after about this number of records.",
)  # fmt: skip
@output_option
@registry_url_option
@connection_options
def export(
    topic: str,
    folder: Path,
    since_text: str | None,
    until_text: str | None,
    named: str | None,
    subjects: tuple[str, ...],
    raw: bool,
    text: bool,
    policy: Policy | None,
    allow_gaps: bool,
    no_wait: bool,
    file_records: int,
    output: str,
    bootstrap: str,
    timeout_s: float,
) -> None:
    """Write the committed records of a topic into a folder of Parquet files.

    A second run writes only what the folder lacks: the new records, or the rest after an interruption.
    This command needs the extra 'arrow': pip install 'logeion[arrow]'.
    """
    import msgspec

    from logeion.cli.kit.names import require_topic
    from logeion.client.frames.scan import TopicScan, require_pyarrow
    from logeion.units import is_relative_time

    from .folder import Folder, Plan

    since = None if since_text is None else parse_time_option("--since", since_text)
    until = None if until_text is None else parse_time_option("--until", until_text)
    if bool(named) + bool(subjects) + raw > 1:
        raise click.UsageError("--type, --subject and --raw each say how to decode: give only one of them")
    if since is not None and until is not None and since > until:
        raise click.UsageError("--since is later than --until")
    check_arguments_utf8()
    with _translate_client_errors():
        require_pyarrow()
        from .parquet import write_parquet_files

        typed = _build_typed_topic(topic, named, text) if named or raw else None
        with _open_cluster(bootstrap, timeout_s) as (cluster, run):
            run(require_topic(cluster, topic))
            target = Folder(folder)
            # The lock comes first: another run may write offsets above the ends that this run has seen.
            with translate_file_errors(folder), target.hold_lock():
                # --until gets no such rule: a scheduled export would succeed, and never add a record.
                if since is not None and is_relative_time(since_text or ""):
                    since = target.resolve_moving_since(topic, since)
                scan = TopicScan(
                    cluster, run, typed or topic, since=since, until=until, on_decode_error=policy, subjects=subjects,
                    text=text and typed is None, wait=not no_wait, allow_gaps=allow_gaps,
                )  # fmt: skip
                options = {"--since": since, "--until": until, "--type": named, "--raw": raw, "--text": text}
                skipping = sorted(subjects) if scan.policy == "skip" else None
                plan = Plan(topic, scan.topic_id, options, [span.start for span in scan.spans], scan.columns, skipping)
                missing = target.begin_export(plan, scan.spans, lambda: run(_fetch_source_topic_id(cluster, topic)))
                written = write_parquet_files(scan, missing, target, file_records)
    if written.undecoded:
        fate = "the column _error says why" if scan.policy == "keep" else "no file has them"
        print_err(f"note: {format_count(written.undecoded, 'record')} cannot be decoded; {fate}")
    if output == "json":
        print_json({"topic": topic, "folder": str(folder), **msgspec.structs.asdict(written), "gaps": scan.gaps})
    else:
        print_out(f"{format_count(written.records, 'record')} in {format_count(written.files, 'new file')} -> {folder}")


async def _fetch_source_topic_id(cluster: Cluster, topic: str) -> str | None:
    from logeion.streams.cluster.layout import fetch_mirror_source_id

    if (found := await fetch_mirror_source_id(cluster, topic)) is None:
        print_err(
            f"note: if a mirror has copied {topic}, the export needs the DescribeConfigs permission on it to go on"
        )
    return found


def _build_typed_topic(topic: str, named: str | None, text: bool) -> Topic[Any, Any]:
    """The topic with the types that ``--type`` names, or with those of ``--raw``."""
    import copy

    from logeion.client.topics import Topic

    plain: Any = str if text else bytes
    if named is None:
        return Topic(topic, key=plain, value=plain)
    if (parts := NAMED.fullmatch(named)) is None:
        raise click.UsageError(f"--type {named!r}: write MODULE:NAME, such as shop.events:Order")
    found = import_object(*parts.groups())
    if not isinstance(found, Topic):
        return Topic(topic, key=plain, value=found, codec="protobuf" if hasattr(found, "DESCRIPTOR") else "json")
    if text:
        raise click.UsageError(f"{named} is a Topic, and has its own types: leave out --text")
    found = copy.copy(found)
    found.name = topic
    return found


@contextlib.contextmanager
def _open_cluster(bootstrap: str, timeout_s: float) -> Iterator[tuple[Cluster, Run]]:
    """A cluster whose loop runs only while this thread waits for it. So Ctrl-C also ends the writing of a file."""
    import asyncio

    with asyncio.Runner() as runner:
        cluster = create_cluster_client(bootstrap, timeout_s)
        make_registry_client(cluster)  # gives the cluster the registry's settings
        try:
            runner.run(cluster.start())
            yield cluster, runner.run
        finally:
            runner.run(cluster.close())


@contextlib.contextmanager
def _translate_client_errors() -> Iterator[None]:
    """Turns the client's errors into CliErrors whose hints name this command's options."""
    from logeion.client.errors import GapError, OpenTransactionError, RegistryError
    from logeion.client.topics import DecodeError
    from logeion.errors import LogeionError

    try:
        yield
    except DecodeError as error:
        raise CliError(error.message, "go on with --on-decode-error skip, or keep") from error
    except GapError as error:
        raise CliError(error.message, "--allow-gaps goes on without them; a longer retention prevents this") from error
    except OpenTransactionError as error:
        hint = "--timeout SECONDS waits longer; --no-wait leaves the records behind it to the next run"
        raise CliError(error.message, hint, TIMEOUT) from error
    except LogeionError as error:
        failed = as_cli_error(error)
        if isinstance(error, RegistryError):
            failed.hint = "; ".join(filter(None, (failed.hint, "--raw exports without the registry")))
        raise failed from error
