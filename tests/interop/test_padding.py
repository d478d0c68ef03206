"""Other clients read across the empty batches of a copied topic."""

from __future__ import annotations

import os
from contextlib import closing

import pytest

import logeion
from tests.harness.copies import copy, marked_topic
from tests.interop.clients import Client
from tests.interop.conftest import CLIENTS
from tests.log.test_copies import source

pytestmark = [
    pytest.mark.second_tier,
    pytest.mark.skipif("KAFKA_BOOTSTRAP" in os.environ, reason="only Logeion has CopyRecords"),
]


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
