"""``logeion produce``: publishes lines, JSON records or rows of CSV from files or stdin to a topic."""

from __future__ import annotations

import os
import sys
from functools import partial
from typing import IO, TYPE_CHECKING, Any

import click

from logeion.cli.kit.common import (
    FAILED,
    CliError,
    as_cli_error,
    connection_options,
    output_option,
    print_json,
    run_with_cluster_client,
)
from logeion.cli.kit.hints import format_cli_command
from logeion.cli.kit.paths import UserFile
from logeion.cli.kit.registry import registry_url_option, run_with_registry
from logeion.cli.kit.terminal import print_err, stdin_is_terminal, stdout_is_terminal
from logeion.cli.kit.units import Duration
from logeion.cli.records.csv_options import build_reader_options, csv_options
from logeion.wording import format_count

if TYPE_CHECKING:
    from collections.abc import Sequence

    from logeion.cli.records.encoding import Subject
    from logeion.cli.records.outcome import Outcome
    from logeion.client.net.cluster import Cluster
    from logeion.client.registry.api import Registry

# The exit code that shells use for a command ended by SIGTERM.
TERMINATED = 143


def _parse_separator(context: click.Context, option: click.Parameter, text: str | None) -> bytes | None:
    from logeion.cli.records.lines import unescape_separator

    if text is None:
        return None
    if not text:
        raise click.BadParameter("the separator is empty; write the text between key and value, such as ':'")
    return unescape_separator(text)


def _check_encoding(context: click.Context, option: click.Parameter, name: str | None) -> str | None:
    if not name:
        return None
    from logeion.transcoding import check_encoding

    try:
        check_encoding(name)
    except ValueError as cause:
        raise click.BadParameter(str(cause)) from None
    return name


def _argument_to_bytes(context: click.Context, option: click.Parameter, text: str | None) -> bytes | None:
    """The bytes of the argument as they were typed: a key may be no valid text."""
    return None if text is None else os.fsencode(text)


def _parse_headers(
    context: click.Context, option: click.Parameter, texts: tuple[str, ...]
) -> list[tuple[str, bytes | None]]:
    headers = []
    for text in texts:
        name, equals, value = text.partition("=")
        if not name or (":" in name and not equals):
            raise click.BadParameter(f"{text!r}: write NAME=VALUE")
        headers.append((name, os.fsencode(value) if equals else None))
    return headers


@click.command()
@click.argument("topic")
@click.argument("files", nargs=-1, type=UserFile("rb"), metavar="[FILE…]")
@click.option(
    "--input", "form", type=click.Choice(["lines", "json", "csv"]), default="lines", show_default=True,
    help="Each line is a value; json: each object is a record, as consume -o json, kcat -J or rpk write it; "
    "csv: each row becomes a JSON object.",
)  # fmt: skip
@click.option(
    "--encoding", metavar="NAME", callback=_check_encoding,
    help="The encoding of input without a byte-order mark, such as cp1250 or shift_jis. It is published as UTF-8.",
)  # fmt: skip
@click.option("-k", "--key", callback=_argument_to_bytes, help="The key of every record.")
@click.option(
    "-K",
    "--key-separator",
    metavar="TEXT",
    callback=_parse_separator,
    help=r"Each line is a key, TEXT and a value; '\t' is a tab.",
)
@click.option(
    "-H", "--header", "headers", multiple=True, metavar="NAME=VALUE", callback=_parse_headers,
    help="Add this header to every record; may be repeated. NAME alone has no value.",
)  # fmt: skip
@click.option("-p", "--partition", type=click.IntRange(min=0), help="Publish to this partition.  [default: by key]")
@click.option(
    "--partitioner", type=click.Choice(["murmur2", "crc32"]),
    help="How a key chooses its partition: as Java and Logeion do, or as confluent-kafka, kcat and other users of "
    "librdkafka do (crc32).  [default: murmur2]",
)  # fmt: skip
@click.option(
    "--tombstone", "tombstones", multiple=True, metavar="KEY",
    help="Publish this key without a value to each partition that has it, so that compaction deletes it; may be "
    "repeated. - reads a key from each line of stdin. It reads the whole topic once, unless -p names the partition.",
)  # fmt: skip
@click.option("-Z", "--empty-as-null", is_flag=True, help="With -K: a line without a value is a tombstone.")
@click.option(
    "-z",
    "--compression",
    type=click.Choice(["none", "gzip", "snappy", "lz4", "zstd"]),
    default="none",
    help="Compress each batch with this codec.",
)
@click.option(
    "--acks",
    type=click.Choice(["all", "1", "0"]),
    default="all",
    show_default=True,
    help="Wait for all in-sync replicas, or for nobody (0). With 1, Apache Kafka waits only for the leader.",
)
@click.option("--subject", help="Each value is JSON: encode it by the latest schema of this subject.")
@click.option("--schema-version", type=click.IntRange(min=1), metavar="N", help="Take this version of --subject.")
@click.option("--message", metavar="NAME", help="Take this Protobuf message of --subject.  [default: the first]")
@click.option("--key-subject", metavar="SUBJECT", help="Each key is JSON: encode it by this subject.")
@click.option(
    "--transaction", is_flag=True,
    help="Publish all of the input or nothing, and each file only once: a second try adds nothing.",
)  # fmt: skip
@click.option(
    "--transaction-timeout", type=Duration(1, 2_000_000), metavar="SECONDS",
    help="Abort the --transaction after this time.  [default: 60 to 900, by the input's size]",
)  # fmt: skip
@click.option("--dry-run", is_flag=True, help="Publish nothing: show what was guessed, and the first records.")
@csv_options
@output_option
@registry_url_option
@connection_options
def produce(
    topic: str,
    files: tuple[IO[bytes], ...],
    form: str,
    encoding: str | None,
    key: bytes | None,
    key_separator: bytes | None,
    headers: list[tuple[str, bytes | None]],
    partition: int | None,
    partitioner: str | None,
    tombstones: tuple[str, ...],
    empty_as_null: bool,
    compression: str,
    acks: str,
    subject: str | None,
    schema_version: int | None,
    message: str | None,
    key_subject: str | None,
    transaction: bool,
    transaction_timeout: float | None,
    dry_run: bool,
    output: str,
    bootstrap: str,
    timeout_s: float,
    **of_csv: Any,
) -> None:
    """Publish a record for each line of the FILEs (default: stdin) to TOPIC.

    Each line is sent as soon as it is read. Ctrl-C ends the command, which says how many records are published.
    With --input csv, files are checked first, so that a bad row stops the command before anything is published.

    Files may end their lines in LF or CR LF, and begin with a byte-order mark. UTF-16 and UTF-32 with a mark are
    published as UTF-8. So are CSV and JSON in another encoding, which is guessed with a note. Other bytes are published
    unchanged. An empty line is an empty record; with -K and with --input json it is skipped. In -K, \\x1f is the byte
    of that number and \\\\ a backslash. With --subject, the JSON null is a record without a value.
    """
    from asyncio import CancelledError

    from logeion.cli.records.feed import total_bytes
    from logeion.cli.records.inputs import Inputs
    from logeion.cli.records.items import BadLineError, Form
    from logeion.cli.records.publishing import Publishing

    if form != "lines" and key_separator is not None:
        instead = "each object has its own key" if form == "json" else "--key-column names the key"
        raise click.UsageError(f"-K is for lines of text; with --input {form}, {instead}")
    if tombstones and (files or form != "lines" or key is not None or key_separator is not None):
        raise click.UsageError(
            "--tombstone KEY reads no input: leave out files, --input, -k and -K; --tombstone - reads keys from stdin"
        )
    if empty_as_null and key_separator is None:
        raise click.UsageError("-Z is for lines with -K; --tombstone KEY deletes one key")
    if tombstones:
        form = "json"
    if subject is None and (schema_version or message):
        raise click.UsageError("--schema-version and --message need --subject")
    if transaction_timeout and not transaction:
        raise click.UsageError("--transaction-timeout needs --transaction")
    if transaction and acks != "all":
        raise click.UsageError("--transaction needs --acks all")
    options = build_reader_options(form == "csv", encoding, of_csv)
    if key is not None and of_csv["key_column"] is not None:
        raise click.UsageError("-k and --key-column both give the key: leave one out")
    if key_subject and key is None and key_separator is None and form != "json" and of_csv["key_column"] is None:
        raise click.UsageError("--key-subject needs keys: add -k, -K, --key-column or --input json")
    subjects: tuple[Subject | None, Subject | None] = None, None
    if subject is not None or key_subject is not None:
        subjects = run_with_registry(
            bootstrap, timeout_s, partial(_load_value_and_key_subjects, subject, schema_version, message, key_subject)
        )
    if not files and not tombstones and stdin_is_terminal():
        print_err("type a record on each line; end with Ctrl-D")
    # A service may run with stdin closed. That counts as empty input.
    sources: Sequence[IO[bytes]] = files or ((sys.stdin.buffer,) if sys.stdin is not None else ())
    if tombstones:
        from logeion.cli.records.tombstones import Tombstones, read_keys

        erasure = Tombstones(read_keys(tombstones, encoding), subjects[1])
        if partition is None:
            erasure.find_partitions(topic, bootstrap, timeout_s)
        sources, encoding = [erasure.as_input(scanned=partition is None)], None
    names = [file.name if files else "" for file in sources]
    of_lines = Form(form == "json", key_separator, key, partition, headers=headers, topic=topic)
    inputs = Inputs(names, of_lines._replace(empty_is_null=empty_as_null, encoding=encoding), options, *subjects)
    if dry_run:
        from logeion.cli.records.dry_run import print_preview

        print_preview(topic, sources, inputs.make_reader(), output == "json")
        return
    rows, once, largest = None, None, 0
    if transaction or (options is not None and total_bytes(sources) is not None):
        from logeion.cli.records.first_pass import Fingerprint, check_input

        fingerprint = Fingerprint(joins=True) if transaction else None
        sources, rows, largest = check_input(sources, inputs.begin_spool(), fingerprint)
        if fingerprint is not None:
            from logeion.cli.records.once import Once

            once = Once(topic, fingerprint, round(transaction_timeout or 0) or None)
    # The place of each record is only printed for input that is typed or piped, not for files.
    each = stdout_is_terminal() and total_bytes(sources) is None and output != "json" and "-" not in tombstones
    publishing = Publishing(topic, sources, names, inputs.make_reader, each)
    publishing.names_partitions = form == "json" and partition is None
    outcome = publishing.outcome
    partitions = 0

    async def publish_input(cluster: Cluster) -> None:
        from logeion.cli.kit.names import auto_create_topic, resolve_partitions
        from logeion.client.admin.retention import DueRecords
        from logeion.client.producer.producer import Producer

        nonlocal partitions
        publishing.due_records = DueRecords(cluster)
        publishing.is_topic_new = await auto_create_topic(cluster, topic)
        partitions = len((await cluster.topic(topic)).partitions)
        if partition is not None:
            await resolve_partitions(cluster, [f"{topic}:{partition}"])
        settings: dict[str, Any] = {
            "acks": acks if acks == "all" else int(acks),
            "compression_type": compression,
            "partitioner": partitioner or "murmur2",
            "delivery_timeout_ms": int(timeout_s * 1000),
        }
        if once is not None:
            await once.publish_unpublished_files(cluster, publishing, settings)
            return
        if rows:
            from logeion.cli.records.first_pass import check_record_sizes, may_exceed_batch_limit
            from logeion.client.producer.record_bytes import record_size_upper_bound
            from logeion.client.producer.too_large import fetch_max_message_bytes

            limit = await fetch_max_message_bytes(cluster, topic)
            if limit is not None and may_exceed_batch_limit(
                largest + record_size_upper_bound(inputs.form.key, None, headers), limit
            ):
                check_record_sizes(sources, inputs.make_reader(), limit, compression)
        async with Producer(cluster, **settings) as producer:
            await producer.prepare(topic)
            await publishing.run(cluster, producer)

    def format_summary() -> str:
        if rows is not None:
            outcome.set_total_records(rows)
        return outcome.format_summary() if once is None else once.format_commit_status()

    try:
        run_with_cluster_client(bootstrap, timeout_s, publish_input)
    except KeyboardInterrupt:
        print_err(f"interrupted: {format_summary()}")
        raise
    except CancelledError:
        print_err(f"terminated: {format_summary()}")
        sys.exit(TERMINATED)
    except BadLineError as error:
        raise CliError(f"{error}; {format_summary()}", error.hint) from error
    finally:
        for text in publishing.items.notes:
            print_err(f"note: {text}")
        if publishing.grown_to:
            print_err(
                f"note: {topic} has grown to {publishing.grown_to} partitions, because the records name them. "
                f"If their source has more, add the others with `{format_cli_command('topic grow', topic, 'N')}`"
            )
        if publishing.has_tombstone_by_key and not tombstones and partitioner is None and partitions > 1:
            print_err(
                "note: a tombstone deletes a key only in its own partition, which murmur2 has chosen; "
                "--tombstone KEY finds each partition that has the key, and --tombstone - takes keys from stdin"
            )
        if output == "json":
            published = outcome.published if once is None or once.committed else 0
            print_json({"topic": topic, "records": published, "failed": outcome.failed})
    if output != "json" and not each:
        print_err(f"{format_count(outcome.published, 'tombstone' if tombstones else 'record')} -> {topic}")
    _raise_if_records_failed(outcome)


async def _load_value_and_key_subjects(
    subject: str | None, version: int | None, message: str | None, key_subject: str | None, registry: Registry
) -> tuple[Subject | None, Subject | None]:
    """The subjects of values and of keys."""
    from logeion.cli.records.encoding import load_subject_encoder

    return (
        None if subject is None else await load_subject_encoder(registry, subject, version, message),
        None if key_subject is None else await load_subject_encoder(registry, key_subject),
    )


def _raise_if_records_failed(outcome: Outcome) -> None:
    if outcome.first_error is None:
        return
    shown = as_cli_error(outcome.first_error)
    raise CliError(
        f"not published: {outcome.failed} of {outcome.failed + outcome.published} records; the first: {shown.message}",
        shown.hint,
        FAILED,
    )
