"""What the web console shows of the registry: subjects, versions, and decoded records."""

from __future__ import annotations

import msgspec

from logeion.schemas import PayloadError
from logeion.schemas.framing import Framed, unframe

from .. import messages as m
from .checkers import Checkers
from .errors import RegistryError
from .jobs import Decode, Lay
from .store import LATEST, LEVEL, Store

# How many schemas the parts of one request are decoded by.
SCHEMAS_MAX = 50


def subjects(store: Store, question: m.ListSubjects) -> object:
    """A page of the subjects, each with its latest version."""
    names = sorted(
        name
        for name, versions in store.subjects.items()
        if question.match in name and not all(version.deleted for version in versions.values())
    )
    rows = []
    for name in names[question.skip : question.skip + question.limit]:
        versions = store.versions(name)
        latest = versions[-1]
        facts = {"type": latest.content.type, "version": latest.number, "id": latest.id}
        rows.append({"subject": name, "versions": len(versions), "level": store.config(name)[LEVEL], **facts})
    return {"total": len(names), "rows": rows}


async def subject(store: Store, checkers: Checkers, question: m.ShowSubject) -> object:
    """One version in lines, and its difference from another version: by default the one before it."""
    name = question.subject
    # A record may name a version that is soft-deleted.
    version = store.version(name, question.version or LATEST, deleted=bool(question.version))
    numbers = sorted({version.number, *(each.number for each in store.versions(name))})
    against = question.against or max((number for number in numbers if number < version.number), default=0)
    old = store.version(name, against, deleted=True).content if against else None
    content = version.content
    lines, difference = await checkers.run(Lay((content.type, content.text), (old.type, old.text) if old else None))
    return {
        "version": version.number,
        "against": against,
        "versions": numbers,
        "id": version.id,
        "type": content.type,
        "level": store.config(name)[LEVEL],
        "references": content.references,
        "lines": lines,
        "difference": difference,
    }


async def answer(store: Store, checkers: Checkers, question: m.ListSubjects | m.ShowSubject) -> m.RegistryAnswered:
    """The JSON for a page of the console, or the reason why there is none."""
    try:
        page = (
            subjects(store, question)
            if isinstance(question, m.ListSubjects)
            else await subject(store, checkers, question)
        )
    except RegistryError as error:
        return m.RegistryAnswered(status=error.status, body=str(error).encode())
    return m.RegistryAnswered(status=200, body=msgspec.json.encode(page))


async def decoded(store: Store, checkers: Checkers, question: m.DecodeParts) -> m.PartsDecoded:
    """The parts whose schemas this node knows. Other bytes may look as if they named a schema, and are left out."""
    by_schema: dict[int | str, dict[int, Framed]] = {}
    for place, (data, header) in enumerate(question.parts):
        try:
            framed = unframe(data, header)
        except PayloadError:
            continue
        if store.having(framed.schema_id):
            by_schema.setdefault(framed.schema_id, {})[place] = framed
    parts = {}
    for schema_id, frames in list(by_schema.items())[:SCHEMAS_MAX]:
        if not (versions := store.having(schema_id)):  # it was deleted during an earlier job
            continue
        version = next(
            (each for each in versions if not each.deleted and each.subject in question.subjects), versions[0]
        )
        try:
            results = await checkers.run(Decode(store.sources(version.content), list(frames.values()), question.cut))
        except RegistryError as error:
            results = [("", str(error))] * len(frames)
        for place, (text, problem) in zip(frames, results, strict=True):
            parts[place] = m.DecodedPart(subject=version.subject, version=version.number, text=text, problem=problem)
    return m.PartsDecoded(parts=parts)
