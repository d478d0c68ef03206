"""``/api/records`` and ``/api/record``: the leaders' nodes search their logs, and this node merges the results."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping
from itertools import batched
from typing import Annotated, Literal

from msgspec import Meta
from msgspec.structs import asdict, replace

from logeion.admin_api.access import Need
from logeion.admin_api.selection import Selection, Whole
from logeion.admin_api.shapes import Found, Search, ShownRecord
from logeion.console.routes import Call, HttpError, Route
from logeion.wire.records import Record

from .... import messages as m
from ....lanes.lane import LaneError, RefusedError
from ....metadata.image import Topic
from ....runtime.cluster.permissions import READ, TOPIC
from ..service import Monitor
from .queries import Filter, Number, Query, require_topic
from .records_page import Page
from .schemas_api import SchemasApi
from .user_rights import UserRights

# The partitions that are searched at once, and the maximum number of bytes that is shown of one key or value.
AT_ONCE, WHOLE_BYTES = 64, 2 * 2**20
# The maximum number of bytes of one key or value in a list of records.
LISTED_BYTES = 256
# The records that the partitions send together.
GATHERED_MAX = 4_000
SEARCH_S = 5.0
# A search decodes records in rounds, and has this many at most.
ROUNDS_MAX = 8
# After this time, a request begins no further round and no further partition.
BEGIN_S = 3.0
# The cursor of a topic with many partitions is too long for an address.
POSITIONS_BYTES = 2**20

Offsets = Annotated[str, Meta(pattern=r"^([0-9]{1,9}:[0-9]{1,18}(,[0-9]{1,9}:[0-9]{1,18})*)?$")]


class Positions(Query, frozen=True):
    """The ``ends`` and the ``cursor`` of an earlier answer."""

    since: Offsets = ""
    cursor: Offsets = ""


class RecordsQuery(Filter, frozen=True, kw_only=True):
    """``offset``, ``time_ms`` and ``since`` are lower bounds. ``since`` and ``cursor`` come from an earlier answer."""

    order: Literal["newest", "oldest"] = "newest"
    limit: Annotated[int, Meta(ge=1, le=500)] = 50
    since: Offsets = ""
    cursor: Offsets = ""


class RecordQuery(Query, frozen=True):
    """One record."""

    topic: str
    partition: Number
    offset: Number


class RecordsApi:
    """The routes."""

    def __init__(self, monitor: Monitor, schemas: SchemasApi, users: UserRights) -> None:
        self._users = users
        self._schemas = schemas
        self._whole_bytes = WHOLE_BYTES if schemas.on else 0
        self._monitor = monitor
        # Bounds the memory of the results.
        self._requests = asyncio.Semaphore(3)
        self.routes: list[Route] = [
            Route("/api/records", Need.RECORDS, self._list_records, for_users=True),
            Route(
                "/api/records", Need.RECORDS, self._list_records, for_users=True, post=True, body_max=POSITIONS_BYTES
            ),
            Route("/api/record", Need.RECORDS, self._get_record, for_users=True),
        ]

    async def _list_records(self, call: Call) -> object:
        query = call.parse_query(RecordsQuery)
        if call.content:
            query = replace(query, **asdict(call.parse_body(Positions)))
        self._users.require_permission(call, READ, TOPIC, query.topic)
        topic = require_topic(self._monitor.node_state.image, query.topic, query.partition)
        numbers = sorted(topic.partitions) if query.partition is None else [query.partition]
        page = Page(numbers, query.limit, query.cursor, query.since, backward=query.order == "newest")
        loop, silent = asyncio.get_running_loop(), dict[int, str]()
        deadline = loop.time() + BEGIN_S
        for some in batched(page.list_partitions(), AT_ONCE, strict=False):
            await self._search_into_page(call, topic, query, page, some, silent, deadline)
            if page.has_advanced and loop.time() >= deadline:
                break
        return {
            **page.describe(),
            "records": await self._schemas.decode_records(call, topic.name, page.records, LISTED_BYTES),
            "partitions": len(topic.partitions),
            "may": self._users.allowed_topic_actions(call, topic.name),
            "consume_options": query.consume_options(decodes=self._schemas.on),
        }

    async def _search_into_page(
        self,
        call: Call,
        topic: Topic,
        query: RecordsQuery,
        page: Page,
        numbers: tuple[int, ...],
        silent: dict[int, str],
        deadline: float,
    ) -> None:
        """Search these partitions, and search on where records that did not match have filled the answers."""
        searches = _build_searches(query, page, numbers, self._whole_bytes)
        answers = dict[int, m.LogSearched]()
        for _ in range(ROUNDS_MAX):
            latest = dict[int, Found]()
            for number, result in (await self._search_partitions(topic, searches, query.time_ms, silent)).items():
                if isinstance(result, str):
                    page.add_problem(f"partition {number}: {result}")
                    continue
                latest[number] = result.found
                answers.setdefault(number, result)
            await self._filter_by_schemas(call, query.selection, latest, page)
            for number, further in latest.items():
                if (found := answers[number].found) is not further:
                    found.low, found.high = further.low, further.high
                    found.records += further.records
                    found.searched += further.searched
            searches = [
                replace(wanted, low=last.low, high=last.high)
                for wanted in searches
                if (last := latest.get(wanted.partition))
                and (last.unsure or last.undecided)
                and _can_search_further(answers[wanted.partition].found, wanted)
            ]
            if not searches or asyncio.get_running_loop().time() >= deadline:
                break
        page.add_results(numbers, answers, query.end_offset if query.committed else 0)

    async def _filter_by_schemas(self, call: Call, wanted: Selection, results: dict[int, Found], page: Page) -> None:
        """Remove the records that do not match once they are decoded. The leaders cannot decode them."""
        keys, values = wanted.reads_key_schema, wanted.reads_value_schema
        if not (keys or values):
            return
        for number, found in results.items():
            for problem in _list_gaps(wanted, found, alone=len(results) == 1, decodes=self._schemas.on):
                page.add_problem(f"partition {number}: {problem}")
        parts = [
            part.whole
            for found in results.values()
            for record in found.records
            for part in (record.key if keys else None, record.value if values else None)
            if part and part.whole
        ]
        if not parts:
            return
        try:
            decoded = await self._schemas.decode_in_full(call, parts)
        except HttpError as error:
            if wanted.field:
                raise
            decoded = {}
            page.add_problem(f"{error}, so some records were searched only as raw bytes")

        def keep_matches() -> None:
            for found in results.values():
                undecided = set(found.undecided)
                found.records = [each for each in found.records if _matches(wanted, each, undecided, decoded)]

        await asyncio.to_thread(keep_matches)

    async def _get_record(self, call: Call) -> object:
        query = call.parse_query(RecordQuery)
        self._users.require_permission(call, READ, TOPIC, query.topic)
        topic = require_topic(self._monitor.node_state.image, query.topic, query.partition)
        wanted = Search(
            partition=query.partition,
            low=query.offset,
            high=query.offset + 1,
            limit=1,
            cut=WHOLE_BYTES,
            whole_bytes=self._whole_bytes,
        )
        (result,) = (await self._search_partitions(topic, [wanted], None, {})).values()
        if isinstance(result, str):
            raise HttpError(503, result, "try again")
        if not result.found.records:
            raise HttpError(404, f"{topic.name}-{query.partition} has no record at offset {query.offset}")
        return (await self._schemas.decode_records(call, topic.name, result.found.records, WHOLE_BYTES))[0]

    async def _search_partitions(
        self, topic: Topic, searches: list[Search], time_ms: int | None, silent: dict[int, str]
    ) -> dict[int, m.LogSearched | str]:
        """The result of each partition, or why there is none. A node in ``silent`` has not answered before."""
        monitor = self._monitor

        async def ask_leader(leader: int, wanted: Search, since_ms: int | None) -> m.LogSearched:
            message = m.SearchLog(topic_id=topic.topic_id, search=wanted, time_ms=since_ms)
            if leader == monitor.peers.node:
                return await monitor.search_local_log(message)
            return await monitor.peers.request(leader, m.MONITOR, message, m.LogSearched, SEARCH_S)

        async def search_partition(wanted: Search) -> tuple[int, m.LogSearched | str]:
            number = wanted.partition
            if (leader := topic.partitions[number].leader) in silent:
                return number, silent[leader]
            try:
                answer = await ask_leader(leader, wanted, time_ms)
                if wanted.committed and answer.open_from is None:
                    # A node of 0.6.0 shows an open transaction only by its two ends. It may have grown meanwhile, so
                    # the stable end is asked for last.
                    end = (await ask_leader(leader, Search(partition=number, high=0), None)).end
                    stable = (await ask_leader(leader, Search(partition=number, high=0, committed=True), None)).end
                    answer = replace(answer, open_from=stable if stable < end else -1)
                return number, answer
            except LaneError as error:
                if leader != monitor.peers.node and not isinstance(error, RefusedError):
                    silent[leader] = str(error)
                return number, str(error)

        try:
            async with asyncio.timeout(2 * SEARCH_S), self._requests:
                return dict(await asyncio.gather(*map(search_partition, searches)))
        except TimeoutError as error:
            raise HttpError(503, "the node is busy with other searches", "try again") from error


def _build_searches(query: RecordsQuery, page: Page, numbers: tuple[int, ...], whole_bytes: int) -> list[Search]:
    selection, share = query.selection, GATHERED_MAX // len(numbers)
    decodes = bool(whole_bytes) and (selection.reads_key_schema or selection.reads_value_schema)
    return [
        Search(
            partition=number,
            low=max(query.offset, low),
            high=min(query.end_offset, high),
            backward=page.backward,
            **asdict(selection),
            limit=min(query.limit, share),
            undecided_max=share if decodes else 0,
            decodes_key=decodes,
            cut=LISTED_BYTES,
            share=1 / len(numbers),
            whole_bytes=whole_bytes // len(numbers),
        )
        for number in numbers
        for low, high in [page.offsets_left(number)]
    ]


def _matches(
    wanted: Selection, record: ShownRecord, undecided: set[int], decoded: Mapping[Whole, m.DecodedPart]
) -> bool:
    """Whether the record passes the filters that its leader has left to the schemas."""
    key, value = (part.whole if part else None for part in (record.key, record.value))
    rest = Selection(
        key=wanted.key if key else None,
        contains=wanted.contains if record.offset in undecided else "",
        field=wanted.field if value else "",
        equals=wanted.equals,
    )
    texts = {
        name: decoded[part].text.encode() for name, part in (("key", key), ("value", value)) if part and part in decoded
    }
    return rest.matches(Record(key=key[0] if key else None, value=value[0] if value else None), texts)


def _list_gaps(wanted: Selection, found: Found, *, alone: bool, decodes: bool) -> Iterator[str]:
    """Why the leader may have left out records that match."""
    if found.too_large:
        cure = "use `logeion consume`" if alone else "choose this partition"
        yield f"some records are too large to be decoded for the search; {cure}"
    if found.searched and decodes and wanted.key is not None and not found.by_decoded_key:
        yield "its leader runs an older release, which finds no key with a schema"


def _can_search_further(found: Found, wanted: Search) -> bool:
    """Whether offsets are left, and the matches so far are within the limits of one search."""
    size = sum(part.size for record in found.records for part in (record.key, record.value) if part and part.whole)
    return found.low < found.high and len(found.records) < wanted.limit and size < wanted.whole_bytes // 2
