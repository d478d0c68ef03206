"""A gateway with many links: they hold few files, and those of deleted topics end in turns."""

from __future__ import annotations

import asyncio
from pathlib import Path
from unittest.mock import Mock

from logeion.actors.gateway.records.links import Link
from logeion.actors.gateway.records.verification import Verification
from logeion.actors.gateway.state import GatewayState
from logeion.actors.metadata.image import TopicCreated, TopicDeleted
from logeion.actors.settings.config import Config
from logeion.actors.storage.leader_state import StateFile
from logeion.log.disk.files import Files
from logeion.wire.errors import CoordinatorLoadInProgressError, NotEnoughReplicasError
from tests.actors.gateway.gateway_world import ORDERS, RECORDS, partition
from tests.harness.fetch_fakes import open_below, state


def linked(tmp_path: Path) -> tuple[GatewayState, list[Link]]:
    """Three links, each with a leader whose state file names the partition's number as the end."""
    gateway = GatewayState(node=1, config=Config(), data_dir=tmp_path, loop=asyncio.get_running_loop())
    gateway.apply_metadata(0, len(RECORDS), RECORDS, False)
    gateway.cluster.leaders.update({(ORDERS, number): 3 for number in range(3)})
    links = [gateway.partitions.get_or_create_link(gateway.cluster.image.topics[ORDERS], number) for number in range(3)]
    for number, link in enumerate(links):
        Path(link.source.view.directory).mkdir()
        tell(link, number)
    return gateway, links


def tell(link: Link, end: int) -> None:
    file = StateFile(Files(), link.source.view.directory)
    file.write(state(end))
    file.close()


def test_few_state_files_are_open_and_a_closed_one_is_read_anew(tmp_path: Path) -> None:
    async def run() -> None:
        gateway, links = linked(tmp_path)
        gateway.partitions.sources.open_states_max = 2
        assert all(link.source.refresh_from_state_file() for link in links) and open_below(tmp_path) == 2
        tell(links[0], 7)
        assert (
            links[0].source.refresh_from_state_file()
            and links[0].source.state == state(7)
            and open_below(tmp_path) == 2
        )
        gateway.close()

    asyncio.run(run())


def test_a_producer_is_told_to_send_again_while_its_coordinator_loads() -> None:
    loop, transactions, lane, partition = Mock(), Mock(), Mock(), ("orders", 0)
    Verification(loop, transactions, "t", 11).verify_for_leader(Mock(marked_by=-1), lane, 7, partition)
    send, producer = loop.call_soon.call_args.args
    send(producer)
    transactions.add_or_verify_partitions.call_args.kwargs["done"]({partition: CoordinatorLoadInProgressError("loads")})
    assert lane.reply.call_args.args[1].code == NotEnoughReplicasError.code


def test_links_of_a_deleted_topic_end_in_turns_but_before_its_name_is_used_again(tmp_path: Path) -> None:
    async def run() -> None:
        gateway, links = linked(tmp_path)
        assert all(link.source.refresh_from_state_file() for link in links)
        gateway.cluster.system.pacer.turn_s, again = 0.0, "c" * 32
        records = [TopicDeleted(topic_id=ORDERS), TopicCreated(topic_id=again, name="orders"), partition(again, 2)]
        gateway.apply_metadata(gateway.cluster.applied, gateway.cluster.applied + len(records), records, False)
        assert open_below(tmp_path) == 3
        new = gateway.partitions.get_or_create_link(gateway.cluster.image.topics[again], 2)
        assert links[2].offline is not None and open_below(tmp_path) == 2
        async with asyncio.timeout(60):
            while list(gateway.partitions.links.values()) != [new]:
                await asyncio.sleep(0)
        assert all(link.offline is not None for link in links) and open_below(tmp_path) == 0
        gateway.close()

    asyncio.run(run())


def test_a_request_behind_one_for_a_deleted_topic_gets_the_only_new_link_and_no_old_file(tmp_path: Path) -> None:
    async def run() -> None:
        gateway, links = linked(tmp_path)
        assert links[2].source.refresh_from_state_file()
        gateway.cluster.system.pacer.turn_s, again = 0.0, "c" * 32
        records = [TopicDeleted(topic_id=ORDERS), TopicCreated(topic_id=again, name="orders"), partition(again, 2)]
        gateway.apply_metadata(gateway.cluster.applied, gateway.cluster.applied + len(records), records, False)
        topic, seen = gateway.cluster.image.topics[again], []
        # An answer starts the next request of its connection at once.
        links[2].source._asking.append(
            lambda _: seen.append((open_below(tmp_path), gateway.partitions.get_or_create_link(topic, 2)))
        )
        new = gateway.partitions.get_or_create_link(topic, 2)
        assert seen == [(0, new)]
        gateway.close()

    asyncio.run(run())
