"""``/api/records`` and ``/api/record``: the leaders' nodes search their logs, and this node merges the results."""

from __future__ import annotations

import asyncio
import heapq
from itertools import chain, islice
from typing import Annotated, Any, Literal

from msgspec import Meta
from msgspec.structs import asdict, replace

from logeion.admin_api.access import Need
from logeion.admin_api.selection import Whole
from logeion.admin_api.shapes import Found, Search
from logeion.console.routes import Call, HttpError, Route

from ... import messages as m
from ...lanes.lane import LaneError
from ...metadata.image import Topic
from ...runtime.cluster.permissions import READ, TOPIC
from .queries import LAST, Filter, Number, Query, require_topic
from .schemas_api import SchemasApi
from .service import Monitor
from .user_rights import UserRights

# The maximum number of partitions that one request searches, and of bytes that it shows of one key or value.
PARTITIONS_MAX, WHOLE_BYTES = 64, 2 * 2**20
# The maximum number of bytes of one key or value in a list of records.
LISTED_BYTES = 256
# The records that all partitions together send for one request.
GATHERED_MAX = 4_000
SEARCH_S = 5.0
# A text search decodes records in rounds. One request has this many at most, and begins none after this time.
ROUNDS_MAX, ROUNDS_S = 8, 3.0

Offsets = Annotated[str, Meta(pattern=r"^([0-9]{1,9}:[0-9]{1,18}(,[0-9]{1,9}:[0-9]{1,18})*)?$", max_length=4096)]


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
    """The two routes."""

    def __init__(self, monitor: Monitor, schemas: SchemasApi, users: UserRights) -> None:
        self._users = users
        self._schemas = schemas
        self._whole_bytes = WHOLE_BYTES if schemas.on else 0
        self._monitor = monitor
        # Bounds the memory of the results.
        self._requests = asyncio.Semaphore(3)
        self.routes: list[Route] = [
            Route("/api/records", Need.RECORDS, self._list_records, for_users=True),
            Route("/api/record", Need.RECORDS, self._get_record, for_users=True),
        ]

    async def _list_records(self, call: Call) -> object:
        query = call.parse_query(RecordsQuery)
        self._users.require_permission(call, READ, TOPIC, query.topic)
        topic = require_topic(self._monitor.node_state.image, query.topic, query.partition)
        numbers = sorted(topic.partitions) if query.partition is None else [query.partition]
        searches = _build_searches(query, numbers[:PARTITIONS_MAX], self._whole_bytes)
        results = await self._search_partitions(topic, searches, query.time_ms)
        problems = [f"partition {number}: {result}" for number, result in results.items() if isinstance(result, str)]
        if len(numbers) > PARTITIONS_MAX:
            problems.append(f"only the first {PARTITIONS_MAX} partitions are searched; choose a partition")
        answers = {number: result for number, result in results.items() if not isinstance(result, str)}
        if query.contains:
            problems += await self._filter_and_continue_search(call, topic, query, searches, answers)
        if query.field:
            await self._filter_by_field(call, query, [answer.found for answer in answers.values()])
        page = merge_results(query, answers)
        page["records"] = await self._schemas.decode_records(call, topic.name, page["records"], LISTED_BYTES)
        may = self._users.allowed_topic_actions(call, topic.name)
        return {**page, "partitions": len(topic.partitions), "problems": problems, "may": may}

    async def _filter_and_continue_search(
        self, call: Call, topic: Topic, query: RecordsQuery, searches: list[Search], answers: dict[int, m.LogSearched]
    ) -> list[str]:
        """Filter the answers by the text, and search on where undecided records have filled them. Returns problems."""
        loop, latest = asyncio.get_running_loop(), answers
        deadline = loop.time() + ROUNDS_S
        problems = await self._filter_by_text(call, query.contains, answers)
        for _ in range(ROUNDS_MAX - 1):
            rests = [
                replace(wanted, low=answer.found.low, high=answer.found.high)
                for wanted in searches
                if (answer := latest.get(wanted.partition))
                and answer.found.undecided
                and _can_search_further(answers[wanted.partition].found, wanted)
            ]
            if not rests or loop.time() >= deadline:
                break
            # The cursor of a partition that fails stays, so the next request names the error.
            results = await self._search_partitions(topic, rests, query.time_ms)
            latest = {number: result for number, result in results.items() if not isinstance(result, str)}
            problems += await self._filter_by_text(call, query.contains, latest)
            for number, further in latest.items():
                found = answers[number].found
                found.low, found.high = further.found.low, further.found.high
                found.records += further.found.records
                found.searched += further.found.searched
        return list(dict.fromkeys(problems))

    async def _filter_by_text(self, call: Call, text: str, answers: dict[int, m.LogSearched]) -> list[str]:
        """Remove the undecided records that lack the text once they are decoded. Returns what was not searched."""
        problems, undecided = list[str](), dict[tuple[int, int], list[Whole]]()
        for number, answer in answers.items():
            found, offsets = answer.found, set(answer.found.undecided)
            for record in found.records:
                if record.offset in offsets:
                    parts = record.key, record.value
                    undecided[number, record.offset] = [part.whole for part in parts if part and part.whole]
            if found.too_large:
                cure = "choose this partition" if len(answers) > 1 else "use `logeion consume`"
                problems.append(f"partition {number}: some records are too large to be decoded for the search; {cure}")
            if found.searched and not found.by_text:
                problems.append(f"partition {number}: its leader runs an older release, which searches only raw bytes")
        try:
            having = await self._schemas.parts_containing_text(
                call, list(chain.from_iterable(undecided.values())), text
            )
        except HttpError as error:
            having = set()
            problems.append(f"{error}, so some records were searched only as raw bytes")
        lacking = {place for place, wholes in undecided.items() if having.isdisjoint(wholes)}
        for number, answer in answers.items():
            answer.found.records = [record for record in answer.found.records if (number, record.offset) not in lacking]
        return problems

    async def _filter_by_field(self, call: Call, query: RecordsQuery, results: list[Found]) -> None:
        """Remove the records whose values name a schema and lack the field. The leaders cannot decode such values."""
        values = [
            record.value.whole for found in results for record in found.records if record.value and record.value.whole
        ]
        lacking = await self._schemas.find_values_without_field(call, values, query.field, query.equals)
        for found in results:
            found.records = [
                record for record in found.records if not record.value or record.value.whole not in lacking
            ]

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
        (result,) = (await self._search_partitions(topic, [wanted], None)).values()
        if isinstance(result, str):
            raise HttpError(503, result, "try again")
        if not result.found.records:
            raise HttpError(404, f"{topic.name}-{query.partition} has no record at offset {query.offset}")
        return (await self._schemas.decode_records(call, topic.name, result.found.records, WHOLE_BYTES))[0]

    async def _search_partitions(
        self, topic: Topic, searches: list[Search], time_ms: int | None
    ) -> dict[int, m.LogSearched | str]:
        """The result of each partition, or why there is none."""
        monitor = self._monitor

        async def search_partition(wanted: Search) -> tuple[int, m.LogSearched | str]:
            number, message = wanted.partition, m.SearchLog(topic_id=topic.topic_id, search=wanted, time_ms=time_ms)
            leader = topic.partitions[number].leader
            try:
                if leader == monitor.peers.node:
                    return number, await monitor.search_local_log(message)
                answer = await monitor.peers.request(leader, m.MONITOR, message, m.LogSearched, SEARCH_S)
                if wanted.field and answer.found.records and not answer.found.by_field:
                    return number, f"node {leader} runs an older release, which cannot filter by a field"
                needs_selection = wanted.committed or wanted.key is not None or wanted.until_ms is not None
                if needs_selection and answer.found.records and not answer.found.by_selection:
                    return number, f"node {leader} runs an older release, which lacks one of these filters"
                return number, answer
            except LaneError as error:
                return number, str(error)

        try:
            async with asyncio.timeout(2 * SEARCH_S), self._requests:
                return dict(await asyncio.gather(*map(search_partition, searches)))
        except TimeoutError as error:
            raise HttpError(503, "the node is busy with other searches", "try again") from error


def _build_searches(query: RecordsQuery, numbers: list[int], whole_bytes: int) -> list[Search]:
    since, cursor, backward = _parse_cursor(query.since), _parse_cursor(query.cursor), query.order == "newest"
    return [
        Search(
            partition=number,
            low=max(query.offset, since.get(number, 0), 0 if backward else cursor.get(number, 0)),
            high=min(query.end_offset, cursor.get(number, LAST) if backward else LAST),
            backward=backward,
            **asdict(query.selection),
            # Most values that name a schema will lack the field.
            limit=min(GATHERED_MAX if query.field and whole_bytes else query.limit, GATHERED_MAX // len(numbers)),
            undecided_max=GATHERED_MAX // len(numbers) if query.contains and whole_bytes else 0,
            cut=LISTED_BYTES,
            share=1 / len(numbers),
            whole_bytes=whole_bytes // len(numbers),
        )
        for number in numbers
    ]


def _can_search_further(found: Found, wanted: Search) -> bool:
    """Whether offsets are left, and the matches so far are within the limits of one search."""
    size = sum(part.size for record in found.records for part in (record.key, record.value) if part and part.whole)
    return found.low < found.high and len(found.records) < wanted.limit and size < wanted.whole_bytes // 2


def merge_results(query: RecordsQuery, answers: dict[int, m.LogSearched]) -> dict[str, Any]:
    """The first records of all partitions by their time, and the cursor from which the next page loses no record."""
    backward = query.order == "newest"
    lists = [answer.found.records for answer in answers.values()]
    records = list(islice(heapq.merge(*lists, key=lambda record: record.timestamp, reverse=backward), query.limit))
    cursor, more = _parse_cursor(query.cursor), False
    for number, answer in answers.items():
        found = answer.found
        rest = found.records[sum(record.partition == number for record in records) :]
        cursor[number] = rest[0].offset + backward if rest else found.high if backward else found.low
        more = more or bool(rest) or found.low < found.high
    since = _parse_cursor(query.since)
    return {
        "records": records,
        "searched": sum(answer.found.searched for answer in answers.values()),
        "more": more,
        "cursor": _format_cursor(cursor),
        # A new leader's high watermark may be lower for a moment.
        "ends": _format_cursor(
            since | {number: max(answer.end, since.get(number, 0)) for number, answer in answers.items()}
        ),
    }


def _parse_cursor(text: str) -> dict[int, int]:
    return {
        int(number): int(offset) for number, offset in (pair.split(":") for pair in text.strip().split(",") if pair)
    }


def _format_cursor(offsets: dict[int, int]) -> str:
    return ",".join(f"{number}:{offset}" for number, offset in offsets.items())
