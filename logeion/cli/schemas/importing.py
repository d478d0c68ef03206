"""Copies the schemas of one registry into another, with their ids and versions."""

from __future__ import annotations

from graphlib import CycleError, TopologicalSorter
from typing import Any, NamedTuple

import msgspec

from logeion.cli.kit.common import CliError
from logeion.cli.kit.terminal import print_err
from logeion.client.errors import RegistryError
from logeion.client.registry.api import Registry, Stored, config_path, subject_path

Version = tuple[str, int]


class Contents(NamedTuple):
    schemas: dict[Version, dict[str, Any]]  # each comes after those that it refers to
    deleted: set[Version]
    levels: dict[str, str]  # compatibility levels, by their path in the API


async def read_registry_contents(source: Registry) -> Contents:
    try:
        subjects = await source.request_with_retries("GET", "/subjects?deleted=true", list[str])
    except RegistryError:
        print_err(
            "the source takes no profile's settings: use USER:PASSWORD@ in its URL, --source-token or SSL_CERT_FILE"
        )
        raise
    schemas, deleted, levels = {}, set(), {}
    for subject in subjects:
        path = f"{subject_path(subject)}/versions"
        live = await _get_or_empty(source, path, set[int])
        for number in await source.request_with_retries("GET", f"{path}?deleted=true", list[int]):
            schemas[subject, number] = await source.request_with_retries(
                "GET", f"{path}/{number}?deleted=true", dict[str, Any]
            )
            if number not in live:
                deleted.add((subject, number))
    for path in ("/config", *map(config_path, subjects)):
        if level := (await _get_or_empty(source, path, dict[str, Any])).get("compatibilityLevel"):
            levels[path] = level
    return Contents(sort_by_references(schemas), deleted, levels)


async def _get_or_empty[T](source: Registry, path: str, shape: type[T]) -> T:
    try:
        return await source.request_with_retries("GET", path, shape)
    except RegistryError as error:
        if error.status != 404:
            raise
        return shape()


def sort_by_references(schemas: dict[Version, dict[str, Any]]) -> dict[Version, dict[str, Any]]:
    try:
        needs = {
            version: [(other.subject, other.version) for other in msgspec.convert(schema, Stored).references or ()]
            for version, schema in schemas.items()
        }
        return {version: schemas[version] for version in TopologicalSorter(needs).static_order()}
    except msgspec.ValidationError as error:
        problem = f"an invalid answer ({error})"
    except CycleError as error:
        problem = f"a cycle of references through subject {error.args[1][0][0]!r}"
    except KeyError as error:
        problem = "a reference to the missing version {1} of {0!r}".format(*error.args[0])
    raise CliError(f"the source registry has {problem}", "nothing was imported; repair the source first")


async def import_registry_contents(target: Registry, contents: Contents) -> None:
    """The mode stays IMPORT after a failure. So no producer takes an id, and a second run can continue."""
    is_resumed = (await target.request_with_retries("GET", "/mode", dict[str, Any])).get("mode") == "IMPORT"
    subjects = await target.request_with_retries(
        "GET", "/subjects?deleted=true", set[str]
    )  # a soft-deleted version keeps its id
    if is_resumed:
        subjects -= {subject for subject, _ in contents.schemas}
    if subjects:
        raise CliError(
            f"the target registry already has subjects, such as {min(subjects)!r}",
            "name an empty registry by --registry URL; a deleted subject counts until it is deleted with --permanent",
        )
    await target.request_with_retries("PUT", "/mode", object, {"mode": "IMPORT"})
    try:
        for (subject, number), schema in contents.schemas.items():
            step = f"version {number} of {subject}"
            await target.register_schema(subject, schema)
        # Old records may name a soft-deleted version, so it is imported and then deleted again.
        for subject, number in filter(contents.deleted.__contains__, reversed(contents.schemas)):
            step = f"the deletion of version {number} of {subject}"
            await target.request_with_retries("DELETE", f"{subject_path(subject)}/versions/{number}", object)
        step = "the compatibility levels"
        for path, level in contents.levels.items():
            await target.request_with_retries("PUT", path, object, {"compatibility": level})
    except RegistryError:
        print_err(f"stopped at {step}; the target stays in the mode IMPORT until a new run of this command succeeds")
        raise
    await target.request_with_retries("PUT", "/mode", object, {"mode": "READWRITE"})
