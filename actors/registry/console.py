"""What the web console asks of the registry: subjects, versions, and records to decode or encode."""

from __future__ import annotations

import msgspec

from logeion.schemas import PayloadError
from logeion.schemas.framing import parse_wire_format

from .. import messages as m
from ..runtime.cluster.permissions import Permissions
from .calls import permits_reading_subject
from .checkers import Checkers
from .errors import RegistryError
from .jobs import Decode, Encode, Lay
from .registry import Registry
from .store import LATEST, LEVEL, Store

# How many schemas the previews of one request are decoded by.
SCHEMAS_MAX = 50


def list_subjects(store: Store, question: m.ListSubjects, rights: Permissions) -> object:
    """A page of the subjects, each with its latest version."""
    names = sorted(
        name
        for name, versions in store.subjects.items()
        if question.match in name
        and permits_reading_subject(rights, name)
        and not all(version.deleted for version in versions.values())
    )
    rows = []
    for name in names[question.skip : question.skip + question.limit]:
        versions = store.list_versions(name)
        latest = versions[-1]
        facts = {"type": latest.content.type, "version": latest.number, "id": latest.id}
        rows.append({"subject": name, "versions": len(versions), "level": store.effective_config(name)[LEVEL], **facts})
    return {"total": len(names), "rows": rows}


async def describe_subject(store: Store, checkers: Checkers, question: m.ShowSubject) -> object:
    """One version in lines, and its difference from another version: by default the one before it."""
    name = question.subject
    # A record may name a version that is soft-deleted.
    version = store.require_version(name, question.version or LATEST, deleted=bool(question.version))
    numbers = sorted({version.number, *(each.number for each in store.list_versions(name))})
    against = question.against or max((number for number in numbers if number < version.number), default=0)
    old = store.require_version(name, against, deleted=True).content if against else None
    content = version.content
    lines, difference = await checkers.run_job(Lay((content.type, content.text), (old.type, old.text) if old else None))
    return {
        "version": version.number,
        "against": against,
        "versions": numbers,
        "id": version.id,
        "type": content.type,
        "level": store.effective_config(name)[LEVEL],
        "references": content.references,
        "lines": lines,
        "difference": difference,
    }


async def handle_page_request(
    store: Store, checkers: Checkers, question: m.ListSubjects | m.ShowSubject, rights: Permissions
) -> m.RegistryAnswered:
    """The JSON for a page of the console, or the reason why there is none."""
    if isinstance(question, m.ShowSubject) and not permits_reading_subject(rights, question.subject):
        return m.RegistryAnswered(status=403, body=f"{rights.principal} may not describe this subject's topic".encode())
    try:
        page = (
            list_subjects(store, question, rights)
            if isinstance(question, m.ListSubjects)
            else await describe_subject(store, checkers, question)
        )
    except RegistryError as error:
        return m.RegistryAnswered(status=error.http_status, body=str(error).encode())
    return m.RegistryAnswered(status=200, body=msgspec.json.encode(page))


async def decode_keys_and_values(
    store: Store, checkers: Checkers, question: m.DecodeParts, rights: Permissions
) -> m.PartsDecoded:
    """The parts whose schemas this node knows and the user may read. Other bytes may only seem to name a schema."""
    by_schema: dict[int | str, dict[int, bytes]] = {}
    for place, (data, header) in enumerate(question.parts):
        try:
            framed = parse_wire_format(data, header)
        except PayloadError:
            continue
        by_schema.setdefault(framed.schema_id, {})[place] = framed.rest
    known = [(schema_id, frames) for schema_id, frames in by_schema.items() if store.versions_by_identity(schema_id)]
    parts = {}
    for schema_id, frames in known[: None if question.cut is None else SCHEMAS_MAX]:
        # The schema may also have been deleted during an earlier job.
        if not (
            versions := [
                each for each in store.versions_by_identity(schema_id) if permits_reading_subject(rights, each.subject)
            ]
        ):
            continue
        version = next(
            (each for each in versions if not each.deleted and each.subject in question.subjects), versions[0]
        )
        try:
            sources = store.collect_schema_sources(version.content)
            results = await checkers.run_job(Decode(sources, schema_id, list(frames.values()), question.cut))
        except RegistryError as error:
            if question.cut is None:
                raise  # a search would miss these records, and a download would have them in another form
            results = [("", str(error))] * len(frames)
        for place, (text, problem) in zip(frames, results, strict=True):
            parts[place] = m.DecodedPart(
                subject=version.subject, version=version.number, schema_id=schema_id, text=text, problem=problem
            )
    return m.PartsDecoded(parts=parts)


async def encode_key_or_value(registry: Registry, question: m.EncodePart, rights: Permissions) -> m.PartEncoded:
    """The right comes first, so that a refusal does not tell whether the subject exists."""
    if not permits_reading_subject(rights, question.subject):
        return m.PartEncoded(status=403, problem=f"{rights.principal} may not describe this subject's topic")

    async def make_encode_job(store: Store) -> Encode | None:
        # No error, so that the node's copy answers while there is no writer: most topics have no schema.
        if not store.list_versions(question.subject):
            return None
        version = store.require_version(question.subject, LATEST)
        return Encode(store.collect_schema_sources(version.content), version.id, question.text, question.message)

    try:
        if (encode := await registry.replica.query_latest_store(make_encode_job)) is None:
            return m.PartEncoded(status=404, problem="there is no such subject")
        return m.PartEncoded(status=200, data=await registry.checkers.run_job(encode))
    except RegistryError as error:
        return m.PartEncoded(status=400 if error.http_status < 500 else 503, problem=str(error))
