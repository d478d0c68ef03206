"""The rows of ``/api/groups`` are built once for each caller's rights."""

from __future__ import annotations

import asyncio
import json
import time
from pathlib import Path

import logeion
from logeion.actors import messages as m
from logeion.actors.metadata.image import MetadataImage
from logeion.actors.metadata.security import Acl, AclChanged
from logeion.actors.node.monitor.groups_api import VIEWS_MAX, Listed, _Gathered
from logeion.actors.node.monitor.verdicts import Offsets
from logeion.actors.runtime.cluster.permissions import DESCRIBE, EVERYTHING, GROUP, Access, Permissions
from logeion.actors.settings.sections import AclsSection
from logeion.console import http_client, tokens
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
