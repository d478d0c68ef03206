"""``/api/subjects`` and ``/api/subject``, and the encoding and decoding of records. The registry does the work."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from logeion.admin_api.access import Need
from logeion.admin_api.selection import Whole
from logeion.admin_api.shapes import Shown, ShownRecord
from logeion.console.routes import Call, HttpError, Reply, Route

from .... import messages as m
from ....lanes.lane import LaneError, RefusedError
from ....settings.config import Config
from ..peers import Peers
from .queries import Listing, Number, Query, Text

ASK_S = 8.0
DECODE_S = 5.0


class SubjectQuery(Query, frozen=True):
    """One version, compared with the version ``against``. 0 stands for the latest one, and for the one before."""

    name: Text
    version: Number = 0
    against: Number = 0


class SchemasApi:
    """The two routes. ``on`` says whether this node runs a registry."""

    def __init__(self, peers: Peers, config: Config) -> None:
        self._peers = peers
        self.on: bool = config.registry.is_enabled
        # Bounds the work that the console gives to the registry's checkers.
        self._turn = asyncio.Lock()
        # With ACLs, a schema is not for everybody who may see the names of topics.
        need = Need.RECORDS if config.acls.enabled else Need.READ
        self.routes: list[Route] = [
            Route("/api/subjects", Need.READ, self._list_subjects, for_users=True),
            Route("/api/subject", need, self._get_subject, for_users=True),
        ]

    async def _list_subjects(self, call: Call) -> object:
        query = call.parse_query(Listing).without_order()
        return await self._query_registry(call, m.ListSubjects(match=query.match, skip=query.skip, limit=query.limit))

    async def _get_subject(self, call: Call) -> object:
        query = call.parse_query(SubjectQuery)
        try:
            async with asyncio.timeout(ASK_S), self._turn:
                return await self._query_registry(
                    call, m.ShowSubject(subject=query.name, version=query.version, against=query.against)
                )
        except TimeoutError as error:
            raise HttpError(503, "the schema registry is busy", "try again") from error

    async def _query_registry(self, call: Call, question: m.ForUser) -> object:
        if not self.on:
            return {"off": True}
        try:
            answer = await self._peers.request(
                self._peers.node, m.REGISTRY, _with_caller_identity(call, question), m.RegistryAnswered, ASK_S
            )
        except LaneError as error:
            raise HttpError(503, "this node's schema registry does not answer", "try again") from error
        if answer.status != 200:
            raise HttpError(answer.status, answer.body.decode())
        return Reply(answer.body)

    async def _decode_via_registry(self, call: Call, question: m.DecodeParts) -> dict[int, m.DecodedPart]:
        peers = self._peers
        try:
            async with asyncio.timeout(DECODE_S), self._turn:
                return (
                    await peers.request(
                        peers.node, m.REGISTRY, _with_caller_identity(call, question), m.PartsDecoded, DECODE_S
                    )
                ).parts
        except (LaneError, TimeoutError) as error:
            problem = f"cannot decode the values: {error}" if isinstance(error, RefusedError) else "does not answer"
            raise HttpError(503, f"this node's schema registry {problem}", "try again") from error

    async def encode_key_or_value(self, call: Call, question: m.EncodePart) -> m.PartEncoded:
        """The registry's answer, or the reason why there is none."""
        peers = self._peers
        if not self.on:
            return m.PartEncoded(status=404, problem="this node runs no schema registry")
        try:
            async with asyncio.timeout(ASK_S), self._turn:
                return await peers.request(
                    peers.node, m.REGISTRY, _with_caller_identity(call, question), m.PartEncoded, ASK_S
                )
        except LaneError, TimeoutError:
            return m.PartEncoded(status=503, problem="the schema registry does not answer, so nothing was published")

    async def decode_in_full(self, call: Call, parts: Iterable[Whole | None]) -> dict[Whole, m.DecodedPart]:
        """Those of the keys and values that a schema decodes. Raises ``HttpError``."""
        if not (distinct := [part for part in dict.fromkeys(parts) if part is not None]):
            return {}
        found = await self._decode_via_registry(call, m.DecodeParts(parts=distinct, subjects=[], cut=None))
        return {distinct[place]: decoded for place, decoded in found.items() if decoded.text}

    async def decode_records(
        self, call: Call, topic: str, records: Sequence[ShownRecord], cut: int
    ) -> list[ShownRecord]:
        """The records with JSON in place of the keys and values that name a schema, and without their whole bytes."""
        parts = [part for record in records for part in (record.key, record.value) if part and part.whole is not None]
        if not parts:
            return list(records)
        question = m.DecodeParts(
            parts=[part.whole for part in parts if part.whole], subjects=[f"{topic}-key", f"{topic}-value"], cut=cut
        )
        problem, found = "", {}
        try:
            found = await self._decode_via_registry(call, question)
        except HttpError as error:
            problem = str(error)
        shown = iter([_with_decoded_text(part, found.get(place), cut, problem) for place, part in enumerate(parts)])

        def decoded_or_original(part: Shown | None) -> Shown | None:
            return next(shown) if part and part.whole is not None else part

        return [
            replace(record, key=decoded_or_original(record.key), value=decoded_or_original(record.value))
            for record in records
        ]


def _with_caller_identity(call: Call, question: m.ForUser) -> m.ForUser:
    user, host = call.caller.user, call.caller.host
    return replace(question, principal=f"User:{user}", host=host) if user else question


def _with_decoded_text(part: Shown, decoded: m.DecodedPart | None, cut: int, problem: str) -> Shown:
    if decoded is None:
        return replace(part, whole=None, problem=problem)
    part = replace(part, whole=None, subject=decoded.subject, version=decoded.version)
    if decoded.problem and not decoded.text:
        return replace(part, problem=decoded.problem)
    return replace(part, warning=decoded.problem, text=decoded.text[:cut], hex=False, cut=len(decoded.text) > cut)
