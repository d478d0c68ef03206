"""The socket at which Node opens connections for the console's users."""

import asyncio

import msgspec
import pytest

from logeion.actors import messages as m
from logeion.actors.gateway.port.console_port import ConsolePort
from logeion.actors.gateway.state import GatewayState
from logeion.actors.lanes.lane import socket_path
from logeion.actors.settings.config import Config
from logeion.host import short_socket_path

GOOD = msgspec.msgpack.encode(m.ConsoleClient(principal="User:ann", host="here"))


@pytest.mark.parametrize(
    "greeting",
    [b"\xc1", GOOD.replace(b"ann", b"\xff\xff\xff"), b"\x81\xa1x" + b"\x91" * 8_000],
    ids=["no MessagePack", "no UTF-8", "nested too deeply"],
)
def test_a_bad_greeting_ends_only_its_connection(tmp_path, greeting):
    async def run():
        loop, failures, clients = asyncio.get_running_loop(), [], []
        loop.set_exception_handler(lambda _, context: failures.append(context))
        (tmp_path / "run").mkdir()
        gateway = GatewayState(node=1, config=Config(), data_dir=tmp_path, loop=loop)
        port = ConsolePort(gateway.cluster, lambda sock, client: (clients.append(client.principal), sock.close()))
        for data in (greeting, GOOD):
            with short_socket_path(socket_path(tmp_path / "run", m.CONSOLE)) as name:
                reader, writer = await asyncio.open_unix_connection(name)
            writer.write(len(data).to_bytes(4) + data)
            assert await asyncio.wait_for(reader.read(), 5) == b"", failures
            writer.close()
        port.close()
        gateway.close()
        assert (failures, clients) == ([], ["User:ann"])

    asyncio.run(run())
