"""``logeion schema``: list, show, register, check, compare, delete and import the schemas of a registry."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import click

from logeion.cli.kit.common import (
    NOT_FOUND,
    UNHEALTHY,
    CliError,
    confirm_or_abort,
    connection_options,
    output_option,
    print_json,
    print_table,
    yes_option,
)
from logeion.cli.kit.registry import (
    format_registry_command,
    print_target_registry,
    registry_url_option,
    require_schema_version,
    run_with_registry,
    subject_not_found_error,
    suggest_similar_subject,
)
from logeion.cli.kit.terminal import (
    escape_to_single_line,
    print_err,
    print_out,
    stdout_is_terminal,
    translate_stdout_errors,
)
from logeion.schemas.compatibility import LEVELS
from logeion.wording import format_count

if TYPE_CHECKING:
    from logeion.client.codecs import SchemaDefinition
    from logeion.client.registry.api import Reference, Registry, Stored

ASKED_AT_ONCE = 8
# The registry's codes for a subject or a version that is deleted already, but not for good.
_DELETED_SOFTLY = (40404, 40406)


def _validate_subject(context: click.Context, argument: click.Parameter, subject: str | None) -> str | None:
    if subject == "" and not context.resilient_parsing:  # in a path, that would stand for all subjects
        raise click.BadParameter("it is empty; name a subject, such as orders-value")
    return subject


def _shared_options[F: Callable[..., Any]](command: F) -> F:
    return output_option(registry_url_option(connection_options(command)))


def _type_option[F: Callable[..., Any]](command: F) -> F:
    return click.option(
        "--type", "codec", type=click.Choice(["avro", "json-schema", "protobuf"]),
        help="The schema's format.  [default: by the file; avro for a class]",
    )(command)  # fmt: skip


def _source_options[F: Callable[..., Any]](command: F) -> F:
    command = click.option(
        "--reference", "references", multiple=True, metavar="NAME=SUBJECT[:VERSION]",
        help="A registered schema that the file knows by NAME; may be repeated.",
    )(_type_option(command))  # fmt: skip
    return click.argument("subject", callback=_validate_subject)(
        click.argument("source", metavar="FILE|MODULE:CLASS")(command)
    )


def _version_option[F: Callable[..., Any]](text: str) -> Callable[[F], F]:
    return click.option("-v", "--version", type=click.IntRange(min=1), help=text)


@click.group()
def schema() -> None:
    """List, show, register, check, compare, delete and import the schemas of a registry.

    A schema's FILE may be - for stdin. MODULE may also be a path, and the command imports it. With --registry, no
    broker is needed.
    """


@schema.command()
@click.argument("pattern", default="*", metavar="[PATTERN]")
@_shared_options
def ls(pattern: str, output: str, bootstrap: str, timeout_s: float) -> None:
    """List the subjects with their latest versions. A PATTERN such as 'orders*' chooses some."""
    found = run_with_registry(bootstrap, timeout_s, lambda registry: _fetch_latest_versions(registry, pattern))
    columns = ["subject", "type", "version", "id"]
    rows = [(stored.subject, stored.format, stored.version, stored.id) for stored in found]
    if output == "json":
        print_json([dict(zip(columns, row, strict=True)) for row in rows])
    else:
        print_table(columns, rows)


async def _fetch_latest_versions(registry: Registry, pattern: str) -> list[Stored]:
    import asyncio
    import contextlib
    from fnmatch import fnmatchcase

    from logeion.client.errors import RegistryError
    from logeion.client.registry.api import NO_SUBJECT, Stored

    subjects = sorted(
        name
        for name in await registry.request_with_retries("GET", "/subjects", list[str])
        if fnmatchcase(name, pattern)
    )
    latest: dict[str, Stored] = {}
    if len(subjects) > ASKED_AT_ONCE:
        # Some registries lack this route, and others cut its answer short.
        with contextlib.suppress(RegistryError):
            listed = await registry.request_with_retries("GET", "/schemas?latestOnly=true", list[Stored])
            latest = {stored.subject: stored for stored in sorted(listed, key=lambda stored: stored.version)}
    missing = [subject for subject in subjects if subject not in latest]

    async def fetch_missing_subjects() -> None:
        while missing:
            subject = missing.pop()
            try:
                latest[subject] = await registry.fetch_version(subject)
            except RegistryError as error:
                if error.code != NO_SUBJECT:  # it may have been deleted meanwhile
                    raise

    await asyncio.gather(*(fetch_missing_subjects() for _ in range(ASKED_AT_ONCE)))
    return [latest[subject] for subject in subjects if subject in latest]


@schema.command()
@click.argument("subject", callback=_validate_subject, required=False)
@_version_option("This version.  [default: the latest]")
@click.option(
    "--id", "schema_id", type=click.IntRange(1, 2**31 - 1), help="The schema of this id, as a record names it."
)
@_shared_options
def show(
    subject: str | None, version: int | None, schema_id: int | None, output: str, bootstrap: str, timeout_s: float
) -> None:
    """Print a schema of SUBJECT. The facts about it go to stderr, so the output can be saved as a schema's file."""
    from msgspec import to_builtins

    from logeion.client.registry.api import Stored, subject_path
    from logeion.schemas.showing import format_schema_lines

    if (subject is None) == (schema_id is None) or (version and subject is None):
        raise click.UsageError("give either a subject, with or without --version, or --id")

    async def fetch_schema_details(registry: Registry) -> tuple[Stored, dict[str, Any]]:
        if subject is None:
            return await registry.request_with_retries("GET", f"/schemas/ids/{schema_id}", Stored), {"id": schema_id}
        stored = await require_schema_version(registry, subject, version)
        versions = await registry.request_with_retries("GET", f"{subject_path(subject)}/versions", list[int])
        facts = {"subject": subject, "version": stored.version, "versions": versions, "id": stored.id}
        return stored, facts | {"compatibility": await _fetch_compatibility_level(registry, subject)}

    stored, facts = run_with_registry(bootstrap, timeout_s, fetch_schema_details)
    if output == "json":
        references = to_builtins(stored.references or [])
        print_json(facts | {"type": stored.format, "references": references, "schema": stored.text})
        return
    if subject is not None:
        versions = ", ".join(map(str, facts["versions"]))
        level = facts["compatibility"]
        print_err(f"{subject}: version {stored.version} of {versions}; id {stored.id}; {stored.format}; {level}")
    for reference in stored.references or ():
        print_err(f"refers to {reference.name}={reference.subject}:{reference.version}")
    for line in format_schema_lines(stored.format, stored.text):
        print_out(line)


async def _fetch_compatibility_level(registry: Registry, subject: str) -> str:
    from logeion.client.registry.api import config_path

    config = await registry.request_with_retries("GET", f"{config_path(subject)}?defaultToGlobal=true", dict[str, Any])
    return str(config.get("compatibilityLevel"))


async def _build_request_body(
    registry: Registry, source: SchemaDefinition, references: tuple[str, ...], register: bool
) -> dict[str, Any]:
    from logeion.client.errors import RegistryError
    from logeion.client.registry.api import NO_SCHEMA, NO_SUBJECT

    given = [await _resolve_reference(registry, text) for text in references]
    try:
        body = await registry.build_schema_body(source, register=register)
    except RegistryError as error:
        if error.code not in (NO_SUBJECT, NO_SCHEMA):
            raise
        names = ", ".join(name for name, _ in source.imports)
        hint = "check and register each imported file first, with its own name as the subject"
        raise CliError(f"the class imports {names}, and not all of that is registered", hint, NOT_FOUND) from None
    return body | {"references": [*body["references"], *given]}


async def _resolve_reference(registry: Registry, text: str) -> Reference:
    from logeion.client.registry.api import Reference

    if (parts := re.fullmatch(r"([^=]+)=(.+?)(?::([1-9][0-9]{0,8}))?", text)) is None:
        raise click.UsageError(f"--reference {text!r}: write NAME=SUBJECT or NAME=SUBJECT:VERSION")
    name, subject, version = parts.groups()
    return Reference(name, subject, (await require_schema_version(registry, subject, int(version or 0))).version)


@schema.command()
@_source_options
@click.option(
    "--compatibility", "level", type=click.Choice(list(LEVELS)), metavar="LEVEL",
    help=f"First set the subject's level, for this and all later versions: {', '.join(LEVELS)}.",
)  # fmt: skip
@_shared_options
def register(
    subject: str,
    source: str,
    codec: str | None,
    references: tuple[str, ...],
    level: str | None,
    output: str,
    bootstrap: str,
    timeout_s: float,
) -> None:
    """Add a schema as the next version of SUBJECT.

    The schema is a file, or that of a Python class or Topic. A schema that the subject has already keeps its version.
    """
    from logeion.cli.schemas.sources import load_schema
    from logeion.client.registry.api import config_path

    found = load_schema(source, codec, subject)

    async def register_schema(registry: Registry) -> Stored:
        await _warn_of_unit_changes(registry, subject, source, found)
        body = await _build_request_body(registry, found, references, register=True)
        if level is not None:
            await registry.request_with_retries("PUT", config_path(subject), object, {"compatibility": level})
            print_err(f"the compatibility of {subject} is now {level}")
        await registry.register_schema(subject, body)
        return await registry.find_version(subject, body)

    stored = run_with_registry(bootstrap, timeout_s, register_schema)
    if output == "json":
        print_json({"subject": subject, "version": stored.version, "id": stored.id})
    else:
        print_out(f"registered as version {stored.version} of {subject}, with id {stored.id}")


@schema.command()
@_source_options
@_shared_options
def check(
    subject: str,
    source: str,
    codec: str | None,
    references: tuple[str, ...],
    output: str,
    bootstrap: str,
    timeout_s: float,
) -> None:
    """Say whether SUBJECT would take a schema, and exit with 10 if not.

    The schema is a file, or that of a Python class or Topic. Nothing is changed.
    """
    from logeion.cli.schemas.sources import load_schema

    found = load_schema(source, codec, subject)

    async def check_schema_compatibility(registry: Registry) -> tuple[list[str], str]:
        await _warn_of_unit_changes(registry, subject, source, found)
        return await _check_compatibility(
            registry, subject, await _build_request_body(registry, found, references, register=False)
        )

    reasons, verdict = run_with_registry(bootstrap, timeout_s, check_schema_compatibility)
    if output == "json":
        print_json({"subject": subject, "compatible": not reasons, "reasons": reasons})
    else:
        for line in (verdict, *(f"- {reason}" for reason in reasons)):
            print_out(line)
    if reasons:
        sys.exit(UNHEALTHY)


async def _warn_of_unit_changes(registry: Registry, subject: str, source: str, found: SchemaDefinition) -> None:
    """A file shows its scales and units. A class gets them by default, so its author may not know them."""
    from logeion.cli.kit.user_code import NAMED
    from logeion.client.registry.registered import describe_unit_changes

    if NAMED.fullmatch(source) and (change := await describe_unit_changes(registry, subject, found)):
        print_err(f"warning: {change}")


async def _check_compatibility(registry: Registry, subject: str, body: dict[str, Any]) -> tuple[list[str], str]:
    """The reasons against a schema, and one line for people."""
    from logeion.client.errors import RegistryError
    from logeion.client.registry.api import NO_SCHEMA, NO_SUBJECT, subject_path

    try:
        # A registry takes a version that it has without a check.
        return [], f"compatible: this is version {(await registry.find_version(subject, body)).version} of {subject}"
    except RegistryError as error:
        if error.code not in (NO_SUBJECT, NO_SCHEMA):
            raise
        is_new = error.code == NO_SUBJECT
    path = f"/compatibility{subject_path(subject)}/versions?verbose=true"
    try:
        answer = await registry.request_with_retries("POST", path, dict[str, Any], body)
    except RegistryError as error:
        if error.code != NO_SUBJECT:
            raise
        answer = {"is_compatible": True}
    if answer.get("is_compatible") is not True:
        reasons = [str(message) for message in answer.get("messages") or ["the registry gives no reason"]]
        return reasons, f"not compatible with {subject} ({await _fetch_compatibility_level(registry, subject)}):"
    if is_new:
        print_err(f"note: there is no subject {subject!r} yet{await suggest_similar_subject(registry, subject)}")
    return [], f"compatible: this would be {'the first' if is_new else 'a new'} version of {subject}"


@schema.command()
@click.argument("subject", callback=_validate_subject)
@click.argument("sides", nargs=-1, metavar="[[OLD] NEW]")
@_type_option
@click.option("--exit-code", is_flag=True, help="Exit with 10 if the schemas differ.")
@_shared_options
def diff(
    subject: str,
    sides: tuple[str, ...],
    codec: str | None,
    exit_code: bool,
    output: str,
    bootstrap: str,
    timeout_s: float,
) -> None:
    """Show what has changed between two schemas. OLD and NEW are versions of SUBJECT, files or MODULE:CLASS.

    NEW is the latest version by default. OLD is the version before NEW, and for a file or class the latest version.
    """
    from logeion.cli.schemas.sources import load_schema
    from logeion.schemas.showing import diff_lines

    if len(sides) > 2:
        raise click.UsageError("give at most two schemas: OLD NEW")
    if "0" in sides:
        raise click.UsageError("versions count from 1")
    given = [int(side) if side.isdecimal() else (side, load_schema(side, codec, subject)) for side in sides]
    (old_name, old), (new_name, new) = run_with_registry(
        bootstrap, timeout_s, lambda registry: _load_schemas_to_diff(registry, subject, given)
    )
    lines = diff_lines(old, new)
    if output == "json":
        print_json({"subject": subject, "old": old_name, "new": new_name, "difference": lines})
    elif not lines:
        print_err(f"{old_name} and {new_name} are the same")
    else:
        colours = {"-": "red", "+": "green", "@": "cyan"}
        for line in (f"--- {old_name}", f"+++ {new_name}", *lines):
            _print_coloured(line, colours.get(line[0]))
    if lines and exit_code:
        sys.exit(UNHEALTHY)


def _print_coloured(line: str, colour: str | None) -> None:
    import os

    if colour is None or not stdout_is_terminal() or "NO_COLOR" in os.environ:
        print_out(line)
        return
    with translate_stdout_errors():
        click.secho(escape_to_single_line(line), fg=colour)


async def _load_schemas_to_diff(
    registry: Registry, subject: str, given: list[int | tuple[str, SchemaDefinition]]
) -> list[tuple[str, list[str]]]:
    """The name and the lines of the old and of the new schema."""
    from logeion.client.codecs import parse_registry_schema
    from logeion.client.registry.api import subject_path
    from logeion.schemas.showing import format_schema_lines

    latest = await require_schema_version(registry, subject, None, serialized=True)
    sides = given or [latest.version]
    if len(sides) == 1:
        versions = await registry.request_with_retries("GET", f"{subject_path(subject)}/versions", list[int])
        new = sides[0]
        before = [version for version in versions if not isinstance(new, int) or version < new]
        if not before:
            raise CliError(
                f"{subject} has no version before {new}", "name a file or a class to compare with", NOT_FOUND
            )
        sides = [max(before), new]
    shown = []
    for side in sides:
        if isinstance(side, int):
            stored = (
                latest
                if side == latest.version
                else await require_schema_version(registry, subject, side, serialized=True)
            )
            name, source = f"{subject} version {side}", await registry.resolve_references(stored)
        else:
            name, source = side
            if not source.imports and source.format == latest.format:
                source = source._replace(imports=(await registry.resolve_references(latest)).imports)
        # Both sides are printed in one way, so that no difference of spelling shows.
        shown.append((name, format_schema_lines(source.format, parse_registry_schema(source).with_maps_last().text)))
    return shown


@schema.command()
@click.argument("subject", callback=_validate_subject)
@_version_option("Only this version.")
@click.option("--permanent", is_flag=True, help="Also drop the schemas: records that name them become unreadable.")
@yes_option
@_shared_options
def delete(
    subject: str, version: int | None, permanent: bool, yes: bool, output: str, bootstrap: str, timeout_s: float
) -> None:
    """Delete SUBJECT, or one version of it. Without --permanent, the records of its schemas stay readable."""
    from logeion.client.errors import RegistryError
    from logeion.client.registry.api import NO_SUBJECT, subject_path

    what = subject if version is None else f"version {version} of {subject}"
    question = f"Delete {what} for good, so that its records cannot be read?" if permanent else f"Delete {what}?"
    print_target_registry()
    confirm_or_abort(question, yes, unattended=not permanent)
    path = subject_path(subject) + ("" if version is None else f"/versions/{version}")

    async def delete_subject_or_version(registry: Registry) -> Any:
        try:
            deleted = await registry.request_with_retries("DELETE", path, object)
        except RegistryError as error:
            if error.code == NO_SUBJECT:
                raise await subject_not_found_error(registry, subject) from None
            if error.code not in _DELETED_SOFTLY:
                raise
            if not permanent:
                hint = f"`{format_registry_command('schema delete', subject, '--permanent')}` also drops the schemas"
                raise CliError(f"{what} is deleted already", "" if version else hint, NOT_FOUND) from None
        return await registry.request_with_retries("DELETE", f"{path}?permanent=true", object) if permanent else deleted

    answer = run_with_registry(bootstrap, timeout_s, delete_subject_or_version)
    versions = answer if isinstance(answer, list) else [answer]
    if output == "json":
        print_json({"subject": subject, "versions": versions, "permanent": permanent})
    else:
        print_out(f"deleted {what}" + ("" if version else f" with {format_count(len(versions), 'version')}"))


@schema.command("import")
@click.argument("source_url")
@click.option(
    "--source-token", metavar="TOKEN", envvar="LOGEION_SOURCE_TOKEN", show_envvar=True,
    help="A bearer token for the source registry.",
)  # fmt: skip
@_shared_options
def import_(source_url: str, source_token: str | None, output: str, bootstrap: str, timeout_s: float) -> None:
    """Copy all schemas from another registry into this empty one.

    Ids, versions and compatibility levels are kept. SOURCE_URL may hold USER:PASSWORD@ before its host. The source is
    only read, and gets none of the profile's credentials.
    """
    from logeion.cli.schemas.importing import import_registry_contents, read_registry_contents
    from logeion.client.net.cluster import Cluster
    from logeion.client.registry.api import Registry
    from logeion.errors import ConfigError

    if not source_url.strip(", "):
        raise click.UsageError("SOURCE_URL is empty; write http://HOST:PORT or https://HOST:PORT")
    print_target_registry()

    async def copy_schemas(target: Registry) -> int:
        settings = {"schema_registry_url": source_url, "bearer_auth_token": source_token}
        try:
            source = Registry(Cluster(bootstrap, settings=settings), timeout_s, patient=False)  # asks no broker
        except ConfigError as error:
            raise click.UsageError(str(error)) from None
        contents = await read_registry_contents(source)
        await import_registry_contents(target, contents)
        return len(contents.schemas)

    versions = run_with_registry(bootstrap, timeout_s, copy_schemas)
    if output == "json":
        print_json({"versions": versions})
    else:
        print_out(f"imported {format_count(versions, 'version')}")
