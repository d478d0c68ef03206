"""The timestamps and transactions that a look at groups and the console's list get."""

import asyncio
from unittest.mock import Mock

from logeion.actors import messages as m
from logeion.actors.node.monitor.lag import lag_details
from logeion.actors.node.monitor.lag.verdicts import Offsets
from logeion.actors.transactions.machine import PAGE
from tests.actors.gateway import gateway_world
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


def test_all_records_are_dated_although_a_leader_answers_few_at_a_time_and_one_never(monkeypatch):
    monkeypatch.setattr(lag_details, "DATING_S", 3600)
    monkeypatch.setattr(lag_details, "ASKED_MAX", 20)
    topic, image = gateway_world.ORDERS, gateway_world.World().image
    groups = [m.GroupPositions(f"g{offset}", 1, {topic: [(0, offset)]}) for offset in range(50)]

    async def ask_node(node, request):
        return m.LogsDescribed(logs=[], timestamps=[(place, 5) for place in request.times_of if place[2] != 9][:3])

    offsets = Offsets(logs={(topic, 0): m.LogEnds(topic, 0, 0, 100)}, groups=groups)
    asyncio.run(lag_details.LagDetails(Mock(image=lambda: image), ask_node).add_timestamps_and_transactions(offsets))
    assert {place[2] for place in offsets.timestamps} == set(range(50)) - {9}
