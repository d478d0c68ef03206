"""Other clients read across the empty batches of a copied or compacted topic."""

from __future__ import annotations

import os
from contextlib import closing

import pytest

import logeion
from logeion.wire.records import build_batch
from tests.harness.copies import copy, marked_topic
from tests.interop.clients import Client
from tests.interop.conftest import CLIENTS
from tests.log.test_copies import source

pytestmark = [
    pytest.mark.second_tier,
    pytest.mark.skipif("KAFKA_BOOTSTRAP" in os.environ, reason="only Logeion has CopyRecords"),
]


@pytest.mark.parametrize("client", CLIENTS, indirect=True)
def test_a_client_reads_across_a_segment_of_emptied_batches(bootstrap: str, client: Client, topic_name: str) -> None:
    """Compaction leaves such batches of producers. Each long gap begins a new segment."""
    producer = {"producer_id": 7, "producer_epoch": 0}
    emptied = [
        build_batch([], base_offset=2**33 + at, last_offset=2**33 + at, base_sequence=at, **producer) for at in range(5)
    ]
    with logeion.Admin(bootstrap_servers=bootstrap) as admin:
        assert copy(bootstrap, marked_topic(admin, topic_name), 0, source(0), *emptied, source(2**34)).matched
        with closing(client.read(topic_name, 0, "start")) as reader:
            assert [record.offset for record in reader.take(2)] == [0, 2**34]
        admin.delete_topic(topic_name)


@pytest.mark.parametrize("client", CLIENTS, indirect=True)
def test_a_client_reads_across_padding(bootstrap: str, client: Client, topic_name: str) -> None:
    """The long gap has segments of its own, which hold nothing but padding."""
    offsets = [10, 20, 2**33, 2**33 + 5]
    with logeion.Admin(bootstrap_servers=bootstrap) as admin:
        assert copy(bootstrap, marked_topic(admin, topic_name), 0, *map(source, offsets), trim_to=4).matched
        with closing(client.read(topic_name, 0, "start")) as reader:
            found = [(record.offset, record.value) for record in reader.take(len(offsets))]
        admin.delete_topic(topic_name)
    assert found == [(offset, b"%d" % offset) for offset in offsets]
