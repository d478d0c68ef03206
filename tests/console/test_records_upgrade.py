"""The search and the download beside a node of the last release, and when a node is lost."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import httpx
import pytest

import logeion
from logeion.schemas import parse_schema
from logeion.schemas.framing import encode_schema_prefix
from tests.harness.polling import until
from tests.harness.served import served

RELEASE = "fb8e8aed"
SCHEMA = json.dumps({"type": "record", "name": "Id", "fields": [{"name": "id", "type": "int"}]})


@pytest.mark.release
def test_both_releases_search_each_other_and_say_what_they_miss(tmp_path: Path) -> None:
    def get(node: int, path: str, **query: Any) -> httpx.Response:
        admin = cluster.commands[node].read_node_details()["nodes"][0]["admin"][0]
        return httpx.get(f"http://{admin}/api/{path}", params={"topic": "t", **query}, trust_env=False, timeout=120)

    def search(node: int, **query: Any) -> tuple[list[tuple[int, int]], Any]:
        page = get(node, "records", **query).raise_for_status().json()
        return sorted((each["partition"], each["offset"]) for each in page["records"]), page

    with served(tmp_path, "ab", "[registry]\nport = 0\n", commit=RELEASE) as cluster:
        cluster.stop(1)
        del cluster.sources[1]
        cluster.start(1)
        cluster.wait_healthy()
        cluster.ask("topic", "create", "t", "-p", "2", "-r", "1")
        new, old = sorted(range(2), key=lambda number: cluster.partition("t", number).leader)
        assert cluster.partition("t", old).leader == 2 and cluster.partition("t", new).leader == 1
        (tmp_path / "id.avsc").write_text(SCHEMA)
        cluster.ask("schema", "register", "t-key", str(tmp_path / "id.avsc"))
        with logeion.connect(cluster.bootstrap) as client, client.producer(transactional_id="open") as producer:
            with client.producer() as plain:
                for number in range(6):
                    framed = encode_schema_prefix(1) + parse_schema("AVRO", SCHEMA).encode({"id": number // 2})
                    plain.send("t", framed, framed, partition=number % 2)
            for node in cluster.nodes:
                for wanted in ({"field": "id", "equals": 1}, {"contains": '"id": 1'}):
                    until(lambda: search(node, **wanted)[0] == [(0, 1), (1, 1)], 60, "both leaders")  # noqa: B023
            # The older node would not compare the keys that a leader leaves to it.
            assert search(2, key='{"id": 1}', contains="id")[0] == []
            found, page = search(1, key='{"id": 1}')
            assert found == [(new, 1)] and "older release, which finds no key with a schema" in page["problems"][0]

            producer.begin_transaction()
            producer.send("t", b"open", partition=old).result(30)
            assert search(1, committed=True)[1]["open_transactions"] == [{"partition": old, "offset": 3}]
            producer.abort_transaction()
        *lines, summary = map(
            json.loads, get(1, "download", key='{"id": 1}', committed=True, summary=True).iter_lines()
        )
        assert [line["value"] for line in lines] == [{"id": 1}] * 2 and not summary["problems"]

        cluster.kill(2)
        found, page = search(1)
        assert len(found) == 3 and page["problems"][0].startswith(f"partition {old}: ")
        assert get(1, "download", summary=True).status_code == 503
