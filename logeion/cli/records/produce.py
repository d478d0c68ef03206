"""``logeion produce``: publishes lines or JSON records from files or stdin to a topic."""

from __future__ import annotations

import os
import sys
from functools import partial
from typing import IO, TYPE_CHECKING

import click

from logeion.cli.kit.common import (
    FAILED,
    CliError,
    as_cli_error,
    connection_options,
    count,
    output_option,
    print_json,
    run_client,
)
from logeion.cli.kit.paths import UserFile
from logeion.cli.kit.registry import registry_option, run_registry
from logeion.cli.kit.terminal import note, on_terminal, person_at_stdin

if TYPE_CHECKING:
    from logeion.cli.records.items import Form
    from logeion.cli.records.outcome import Outcome
    from logeion.client.net.cluster import Cluster
    from logeion.client.registry.api import Registry

# The exit code that shells use for a command ended by SIGTERM.
TERMINATED = 143


def _separator(context: click.Context, option: click.Parameter, text: str | None) -> bytes | None:
    from logeion.cli.records.lines import separator

    if text is None:
        return None
    if not text:
        raise click.BadParameter("the separator is empty; write the text between key and value, such as ':'")
    return separator(text)


def _bytes(context: click.Context, option: click.Parameter, text: str | None) -> bytes | None:
    """The bytes of the argument as they were typed: a key may be no valid text."""
    return None if text is None else os.fsencode(text)


def _headers(context: click.Context, option: click.Parameter, texts: tuple[str, ...]) -> list[tuple[str, bytes | None]]:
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
    "--input", "form", type=click.Choice(["lines", "json"]), default="lines", show_default=True,
    help="Each line is a value; json: each object is a record, as consume -o json, kcat -J or rpk write it.",
)  # fmt: skip
@click.option("-k", "--key", callback=_bytes, help="The key of every record.")
@click.option(
    "-K",
    "--key-separator",
    metavar="TEXT",
    callback=_separator,
    help=r"Each line is a key, TEXT and a value; '\t' is a tab.",
)
@click.option(
    "-H", "--header", "headers", multiple=True, metavar="NAME=VALUE", callback=_headers,
    help="Add this header to every record; may be repeated. NAME alone has no value.",
)  # fmt: skip
@click.option("-p", "--partition", type=click.IntRange(min=0), help="Publish to this partition.  [default: by key]")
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
    help="Wait for all in-sync replicas, for the leader (1), or for nobody (0).",
)
@click.option("--subject", help="Each value is JSON: encode it by the latest schema of this subject.")
@click.option("--schema-version", type=click.IntRange(min=1), metavar="N", help="Take this version of --subject.")
@click.option("--message", metavar="NAME", help="Take this Protobuf message of --subject.  [default: the first]")
@click.option("--key-subject", metavar="SUBJECT", help="Each key is JSON: encode it by this subject.")
@output_option
@registry_option
@connection_options
def produce(
    topic: str,
    files: tuple[IO[bytes], ...],
    form: str,
    key: bytes | None,
    key_separator: bytes | None,
    headers: list[tuple[str, bytes | None]],
    partition: int | None,
    compression: str,
    acks: str,
    subject: str | None,
    schema_version: int | None,
    message: str | None,
    key_subject: str | None,
    output: str,
    bootstrap: str,
    timeout_s: float,
) -> None:
    """Publish a record for each line of the FILEs (default: stdin) to TOPIC.

    Each line is sent as soon as it is read. Ctrl-C ends the command, which says how many records are published.
    """
    from asyncio import CancelledError

    from logeion.cli.records.feed import total_bytes
    from logeion.cli.records.items import BadLineError, Form
    from logeion.cli.records.publishing import Publishing

    if form == "json" and key_separator is not None:
        raise click.UsageError("-K is for lines of text; with --input json, each object has its own key")
    if subject is None and (schema_version or message):
        raise click.UsageError("--schema-version and --message need --subject")
    shape = Form(form == "json", key_separator, key, partition, headers=headers)
    if subject is not None or key_subject is not None:
        encoding = partial(_with_schemas, shape, subject, schema_version, message, key_subject)
        shape = run_registry(bootstrap, timeout_s, encoding)
    if not files and person_at_stdin():
        note("type a record on each line; end with Ctrl-D")
    # A service may run with stdin closed. That counts as empty input.
    sources = files or ((sys.stdin.buffer,) if sys.stdin is not None else ())
    total = total_bytes(sources)
    # The place of each record is only printed for input that is typed or piped, not for files.
    each = on_terminal() and total is None and output != "json"
    publishing = Publishing(topic, sources, [file.name if files else "" for file in sources], shape, each, total)
    outcome = publishing.outcome

    async def work(cluster: Cluster) -> None:
        from logeion.cli.kit.names import named, topic_to_write
        from logeion.client.producer.producer import Producer

        await topic_to_write(cluster, topic)
        if partition is not None:
            await named(cluster, [f"{topic}:{partition}"])
        settings = {"acks": acks if acks == "all" else int(acks), "compression_type": compression}
        async with Producer(cluster, delivery_timeout_ms=int(timeout_s * 1000), **settings) as producer:  # type: ignore[arg-type]
            await producer.prepare(topic)
            await publishing.run(producer)

    try:
        run_client(bootstrap, timeout_s, work)
    except KeyboardInterrupt:
        note(f"interrupted: {outcome.summary()}")
        raise
    except CancelledError:
        note(f"terminated: {outcome.summary()}")
        sys.exit(TERMINATED)
    except BadLineError as error:
        raise CliError(f"{error}; {outcome.summary()}", error.hint) from error
    finally:
        if output == "json":
            print_json({"topic": topic, "records": outcome.published, "failed": outcome.failed})
    for text in publishing.items.notes:
        note(f"note: {text}")
    if output != "json" and not each:
        note(f"{count(outcome.published, 'record')} -> {topic}")
    _raise_refused(outcome)


async def _with_schemas(
    form: Form,
    subject: str | None,
    version: int | None,
    message: str | None,
    key_subject: str | None,
    registry: Registry,
) -> Form:
    from logeion.cli.records.encoding import encoder

    if subject is not None:
        form = form._replace(encode_value=await encoder(registry, subject, version, message))
    if key_subject is None:
        return form
    if form.key is None and form.separator is None and not form.json:
        raise click.UsageError("--key-subject needs keys: add -k, -K or --input json")
    encode = await encoder(registry, key_subject)
    try:
        return form._replace(encode_key=encode, key=None if form.key is None else encode(form.key))
    except ValueError as cause:
        raise click.UsageError(f"--key: {cause}") from None


def _raise_refused(outcome: Outcome) -> None:
    if outcome.first_error is None:
        return
    shown = as_cli_error(outcome.first_error)
    raise CliError(
        f"not published: {outcome.failed} of {outcome.failed + outcome.published} records; the first: {shown.message}",
        shown.hint,
        FAILED,
    )
