"""``max_request_size`` limits each Produce request, unless one record is larger by itself."""

from __future__ import annotations

import random
from pathlib import Path
from typing import Any

import pytest

from logeion.cli.kit import common, profiles
from logeion.client.aio.connecting import build_cluster
from logeion.errors import ConfigError
from logeion.wire import apis
from logeion.wire.codec import encode_request
from tests.client.test_producer import FakeBroker, run

LIMIT = 3000


class MeasuringBroker(FakeBroker):
    def __init__(self, partitions: int) -> None:
        super().__init__(partitions)
        self.client_id = "c" * 500
        self.requests: list[tuple[int, int]] = []  # bytes in the larger of two versions, records

    def _taken(self, request: apis.ProduceRequest) -> apis.ProduceResponse:
        before, response = len(self.values()), super()._taken(request)
        size = max(sum(map(len, encode_request(0, version, 1, self.client_id, request))) for version in (3, 12))
        self.requests.append((size, len(self.values()) - before))
        return response

    def send_all(self, records: list[tuple[bytes, int]], **settings: Any) -> None:
        """Sends each value to its partition, and checks that each partition has its values in order."""

        async def work() -> None:
            async with self.started(raise_on_failure=True, **settings) as producer:
                await producer.prepare("t")
                for value, partition in records:
                    producer.send_nowait("t", value, partition=partition)

        run(work)
        stored = [(record.value, partition) for partition, batch in self.batches for record in batch]
        assert sorted(stored, key=lambda each: each[1]) == sorted(records, key=lambda each: each[1])


@pytest.mark.parametrize("settings", [{}, {"acks": 0}, {"compression_type": "gzip"}, {"batch_size": 1}], ids=str)
@pytest.mark.parametrize("partitions", [1, 40])
def test_no_request_exceeds_the_limit(partitions: int, settings: dict[str, Any]) -> None:
    broker, chance = MeasuringBroker(partitions), random.Random(1)
    sizes = chance.choices([0, 10, 300, 1050], k=200)
    broker.send_all(
        [(chance.randbytes(size), chance.randrange(partitions)) for size in sizes], max_request_size=LIMIT, **settings
    )
    assert LIMIT // 3 < max(broker.requests)[0] <= LIMIT


@pytest.mark.parametrize("limit", [1, LIMIT])
def test_a_record_above_the_limit_is_sent_in_a_request_of_its_own(limit: int) -> None:
    broker = MeasuringBroker(2)
    broker.send_all(
        [(bytes(size), index % 2) for index, size in enumerate([1, 2, LIMIT, 3, 4])], max_request_size=limit
    )
    assert {records for size, records in broker.requests if size > limit} == {1}


def test_a_small_limit_starves_no_partition() -> None:
    broker = MeasuringBroker(8)
    broker.send_all([(bytes(2000), index % 8) for index in range(80)], max_request_size=LIMIT)
    assert {partition for partition, _ in broker.batches[:16]} == set(range(8))


def test_a_producer_has_the_limit_of_its_connection_unless_it_has_its_own() -> None:
    for own, is_limited in ({}, True), ({"max_request_size": 100 * LIMIT}, False):
        broker = MeasuringBroker(1)
        broker.settings = {"max_request_size": LIMIT}
        broker.send_all([(bytes(100), 0)] * 100, **own)
        assert (max(broker.requests)[0] <= LIMIT) is is_limited


def test_a_profile_gives_its_limit_to_programs_and_commands(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (path := tmp_path / "client.properties").write_text("max.request.size=3000\n")
    assert build_cluster("127.0.0.1:1", None, {"profile": path}).settings.get("max_request_size") == LIMIT
    monkeypatch.setattr(profiles, "current_profile", lambda: profiles.Profile(str(path), {"max.request.size": "3000"}))
    assert common.create_cluster_client("127.0.0.1:1", 1.0).settings.get("max_request_size") == LIMIT


def test_a_profile_with_a_limit_that_is_no_number_is_refused(tmp_path: Path) -> None:
    (path := tmp_path / "client.properties").write_text("max.request.size=1MB\n")
    with pytest.raises(ConfigError, match=r"client\.properties.*max.request.size"):
        build_cluster("127.0.0.1:1", None, {"profile": path})
