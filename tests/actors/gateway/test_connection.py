"""A client's connection over a real socket."""

import asyncio
import socket
import struct
from unittest.mock import Mock

import pytest

from logeion.actors.gateway.port.authentication import Authentication
from logeion.actors.gateway.port.connection import Connection
from logeion.actors.gateway.state import GatewayState
from logeion.actors.settings.config import Config

PRODUCE, API_VERSIONS = 0, 18


def request(key, version, correlation, body=b""):
    frame = struct.pack(">hhih", key, version, correlation, 0) + body
    return len(frame).to_bytes(4) + frame


@pytest.mark.anyio
async def test_a_gateway_that_closes_hangs_up_on_a_client_that_has_not_authenticated_itself():
    refused = asyncio.Queue()
    clients = Mock(cluster=Mock(config=Config(), loop=asyncio.get_running_loop()))
    authentication = Authentication(clients, pytest.fail, refused.put_nowait)
    ours, theirs = socket.socketpair()
    with theirs:
        authentication.start_handshakes(Mock(), ours, ("127.0.0.1", 1))
        authentication.close()
        assert not (await refused.get()).complaint and theirs.recv(1) == b""


def test_requests_that_the_end_of_the_client_follows_at_once_are_started_and_answered(tmp_path):
    async def serve(ours, peer):
        gateway = GatewayState(node=1, config=Config(), data_dir=tmp_path, loop=asyncio.get_running_loop())
        closed = asyncio.Event()
        Connection(gateway.clients, ours, peer, lambda _: closed.set())
        await asyncio.wait_for(closed.wait(), 30)
        gateway.close()

    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        # The Produce has no topics. It waits for the answer to the request before it.
        client.sendall(request(API_VERSIONS, 0, 1) + request(PRODUCE, 3, 2, struct.pack(">hhii", -1, 1, 1000, 0)))
        client.shutdown(socket.SHUT_WR)
        asyncio.run(serve(*server.accept()))
        with client.makefile("rb") as answers:
            assert [answers.read(int.from_bytes(answers.read(4)))[:4] for _ in range(2)] == [b"\0\0\0\1", b"\0\0\0\2"]


def test_a_bug_in_a_handler_is_logged_and_closes_the_connection(tmp_path, caplog):
    async def broken(exchange, request):
        raise KeyError("a bug")

    async def serve(ours, peer):
        gateway = GatewayState(node=1, config=Config(), data_dir=tmp_path, loop=asyncio.get_running_loop())
        gateway.clients.handlers[API_VERSIONS], closed = broken, asyncio.Event()
        Connection(gateway.clients, ours, peer, lambda _: closed.set())
        await asyncio.wait_for(closed.wait(), 30)
        gateway.close()

    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        client.sendall(request(API_VERSIONS, 0, 1))
        asyncio.run(serve(*server.accept()))
        assert client.recv(1) == b"" and "KeyError: 'a bug'" in caplog.text
