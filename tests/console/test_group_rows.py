"""The rows of ``/api/groups`` are built once for each caller's rights."""

from __future__ import annotations

import asyncio
import json
import time
from itertools import product
from pathlib import Path
from typing import get_args

import logeion
from logeion.actors import messages as m
from logeion.actors.metadata.image import MetadataImage, Topic
from logeion.actors.metadata.security import Acl, AclChanged
from logeion.actors.node.monitor.lag.verdicts import Offsets
from logeion.actors.node.monitor.routes.groups_api import (
    VIEWS_MAX,
    Listed,
    _Gathered,
    _group_row,
    _list_with_row,
    _make_list_entry,
)
from logeion.actors.runtime.cluster.permissions import DESCRIBE, EVERYTHING, GROUP, Access, Permissions
from logeion.actors.settings.sections import AclsSection
from logeion.console import http_client, tokens
from logeion.progress.states import Activity
from logeion.progress.verdict import History
from logeion.wire.acls import PatternType, Permission
from logeion.wire.receipts import receipt_group_name
from tests.harness.polling import until


def test_rows_are_kept_for_some_callers_until_the_image_changes() -> None:
    image = MetadataImage()
    gathered = _Gathered(Offsets(groups=[m.GroupPositions("billing", 0, {}, False)], all_groups=True, logs={}))
    access = Access(AclsSection(enabled=True), image.security, time.monotonic)
    acl = Acl(GROUP, PatternType.LITERAL, "billing", "User:ada", "*", DESCRIBE, Permission.ALLOW)

    async def rows_of(user: str) -> list[Listed]:
        access.update_acls(image.security)
        return await gathered.visible_rows(image, Permissions(access, f"User:{user}", "127.0.0.1"))

    async def run() -> None:
        image.apply(AclChanged(acl=acl))
        first, second = await asyncio.gather(rows_of("ada"), rows_of("ada"))
        assert first is second and [row.name for row in first] == ["billing"]
        assert await rows_of("bob") == []
        image.apply(AclChanged(acl=acl, removed=True))
        assert await rows_of("ada") == []
        whole = await gathered.visible_rows(image, EVERYTHING)
        for number in range(VIEWS_MAX):
            await rows_of(f"user-{number}")
        again = await gathered.visible_rows(image, EVERYTHING)
        assert again == whole == first and again is not whole

    asyncio.run(run())


def test_a_group_has_the_same_place_in_the_list_with_and_without_its_verdict() -> None:
    image = MetadataImage()
    image.topics["id"] = Topic(topic_id="id", name="orders", partitions=dict.fromkeys((0, 1)))
    logs = {("id", number): m.LogEnds("id", number, 0, 10, retention_ms=1000) for number in (0, 1)}
    offsets, quick = Offsets(logs=logs, at_ms=2000, timestamps={("id", 0, 3): 1000}), 0
    choices = {
        "activity": get_args(Activity),
        "behind": (False, True),
        "standalone": (False, True),
        "is_regular": (False, True),
        "standstill_ms": (0, 100_000),
        "silent_ms": (0, 100_000),
    }
    for values, first, offset in product(product(*choices.values()), (1, 2), (-1, 3)):
        history = History(pace=0.0, **dict(zip(choices, values, strict=True)))
        histories = [("id", 0, history)] if offset >= 0 else []
        group = m.GroupPositions("g", 0, {"id": [(0, offset)]}, histories=histories, first_partitions={"id": first})
        entry = _make_list_entry(image, offsets, group, EVERYTHING)
        whole = _list_with_row(group, _group_row(image, offsets, group, EVERYTHING))
        assert (entry.order, entry.lag, entry.topics) == (whole.order, whole.lag, whole.topics), group
        quick += entry.row is None and offset >= 0
    assert quick


def test_the_receipt_of_an_import_has_no_lag(logeion_broker, logeion_topic) -> None:
    topic = logeion_topic()
    groups = [topic, receipt_group_name(b"", topic, "")]
    with logeion.connect(logeion_broker.bootstrap) as client:
        client.producer().send(topic, b"row", partition=0).result()
        for group in groups:
            client.admin.commit_group_offsets(group, {logeion.TopicPartition(topic, 0): 0})
    node = logeion_broker.details["nodes"][0]

    def lags() -> dict[str, int]:
        token = tokens.read_token_file(Path(node["token_file"]))
        answer = http_client.send_http_request(str(node["admin"][0]), f"/api/groups?topic={topic}", 30, token=token)
        return {row["name"]: row["lag"] for row in json.loads(answer.body)["rows"]}

    until(lambda: lags() == {groups[0]: 1, groups[1]: 0}, 60, lags)
