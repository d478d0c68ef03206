"""The transactions that a look at groups and the console's list get."""

import asyncio
from unittest.mock import Mock

from logeion.actors.node.monitor import lag_details
from logeion.actors.transactions.machine import PAGE
from tests.actors.transactions.test_machine import A, World, enlist, init


def test_the_open_transaction_is_first_however_many_finished_ids_there_are(monkeypatch):
    monkeypatch.setattr(lag_details, "IDS_MAX", PAGE)
    world = World()
    world.ask(enlist(0, A), *(init(name=f"{number:04}") for number in range(PAGE)))

    async def ask_coordinator(node, name, question, kind, timeout_s):
        world.effects += world.machine.describe_transactions(None, question)
        return world.commit()[-1]

    peers = Mock(try_request=ask_coordinator)
    peers.image().topic().partitions = {0: Mock(topic_id="0" * 32, partition=0)}
    entries, whole = asyncio.run(lag_details.LagDetails(peers, Mock()).transactions.get_or_refresh())
    assert (entries[0].transactional_id, entries[0].state, len(entries), whole) == ("x", "Ongoing", PAGE + 1, False)
