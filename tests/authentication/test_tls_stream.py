"""Frames over TLS arrive whole and in order, however they are cut, and however small the socket's buffers are."""

from __future__ import annotations

import asyncio
import os
import random
import select
import socket
import ssl
import struct
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest

from logeion.actors.lanes.new_connection import NewConnection
from logeion.actors.lanes.stream import PEER_CLOSED, Frame
from logeion.actors.lanes.tls import cluster_ssl_context
from logeion.actors.lanes.tls_stream import make_frame_stream
from logeion.actors.settings.config import Config
from logeion.actors.settings.sections import ClusterSection
from logeion.certificates import cert_and_key_paths
from logeion.wire.buffers import Buffer, FileRange
from tests.actors.lanes.lane_table_world import until
from tests.harness.secured import Secrets
from tests.matrix.kernel import OPENSSL

ASKS_FOR_KERNEL_TLS = """
import ssl, sys
from logeion.actors.lanes.tls import cluster_ssl_context
from logeion.actors.settings.config import Config
from logeion.actors.settings.sections import ClusterSection
config = Config(cluster=ClusterSection(cert_file=sys.argv[1], key_file=sys.argv[2], ca_file=sys.argv[3]))
ours = [cluster_ssl_context(config, dials=dials) for dials in (False, True)]
print(*(bool(context.options & ssl.OP_ENABLE_KTLS) for context in [ssl.create_default_context(), *ours]))
"""


async def secured_pair(port_context: ssl.SSLContext, peer_context: ssl.SSLContext) -> list[socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as port:
        ends = socket.create_connection(port.getsockname()), port.accept()[0]
    server, client = (NewConnection(asyncio.get_running_loop(), sock) for sock in ends)
    await asyncio.gather(
        server.run_tls_handshake(port_context), client.run_tls_handshake(peer_context, host="localhost")
    )
    return [server.sock, client.sock]


@pytest.mark.asyncio
@pytest.mark.parametrize("method", ["write", "send", "sendall", "unwrap"])
async def test_a_failed_write_is_no_error_of_another_socket(files: Secrets, method: str) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*cert_and_key_paths(files.folder, "node"))
    (broken, gone), (healthy, peer) = [await secured_pair(context, files.context()) for _ in range(2)]
    with broken, healthy, peer:
        gone.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        gone.close()
        assert select.select([broken], [], [], 30)[0]
        with pytest.raises((ConnectionError, ssl.SSLError)):
            getattr(broken, method)(*[b"lost"] * (method != "unwrap"))
        with pytest.raises(ssl.SSLWantReadError):
            healthy.recv(1)


@pytest.mark.second_tier
@pytest.mark.asyncio
@pytest.mark.parametrize("seed", range(12))
async def test_bytes_and_file_ranges_arrive_as_they_were_written(files: Secrets, tmp_path: Path, seed: int) -> None:
    chance, loop = random.Random(seed), asyncio.get_running_loop()
    cert, key = map(str, cert_and_key_paths(files.folder, "node"))
    config = Config(cluster=ClusterSection(cert_file=cert, key_file=key, ca_file=str(files.authority.cert_file)))
    content = chance.randbytes(400_000)
    (tmp_path / "segment").write_bytes(content)
    written, arrived, sent, closed = [], [], [], []

    def on_frame(frame: Frame) -> None:
        arrived.append(bytes(frame.view[4:]))
        if chance.random() < 0.3:
            reader.pause_reading()
            loop.call_later(0.001, reader.resume_reading)

    writer, reader = (
        make_frame_stream(
            loop,
            sock,
            header_size=4,
            measure=lambda head: 4 + int.from_bytes(head[:4]),
            on_frame=on_frame,
            on_closed=closed.append,
            trusted=bool(seed % 2),
            socket_buffer=(70_000, 200_000, 1 << 20)[seed % 3],
        )
        for sock in await secured_pair(
            cluster_ssl_context(config, dials=False), cluster_ssl_context(config, dials=True)
        )
    )
    with (tmp_path / "segment").open("rb") as file:
        for number in range(60):
            sizes = chance.choices([0, 1, 100, 5000, 16_380, 16_384, 300_000], k=chance.randrange(4))
            pieces = [(chance.randrange(100_000), size) for size in sizes]
            written.append(b"".join(content[at : at + size] for at, size in pieces))
            parts: list[Buffer] = [
                chance.choice([FileRange(file.fileno(), at, size), content[at : at + size]]) for at, size in pieces
            ]
            writer.write([sum(sizes).to_bytes(4), *parts], partial(sent.append, number))
            if chance.random() < 0.2:
                await until(lambda: len(arrived) == len(written))
        await until(lambda: len(arrived) == len(written))
        assert arrived == written and sent == list(range(60)) and not writer.waiting and not closed
        writer.write([FileRange(file.fileno(), len(content) - 1, 2)])
        await until(lambda: len(closed) == 2)
    assert closed == ["the file ended before the end of a range", "the peer closed the connection"]


@pytest.mark.asyncio
@pytest.mark.parametrize("trusted", [True, False])
async def test_small_frames_that_fill_the_socket_all_arrive(files: Secrets, trusted: bool) -> None:
    """The write that finds the socket full is tried again with further bytes. The reader has many records waiting."""
    chance, loop = random.Random(1), asyncio.get_running_loop()
    cert, key = map(str, cert_and_key_paths(files.folder, "node"))
    config = Config(cluster=ClusterSection(cert_file=cert, key_file=key, ca_file=str(files.authority.cert_file)))
    written, arrived, closed = [], [], []
    writer, reader = (
        make_frame_stream(
            loop,
            sock,
            header_size=4,
            measure=lambda head: 4 + int.from_bytes(head[:4]),
            on_frame=lambda frame: arrived.append(bytes(frame.view[4:])),
            on_closed=closed.append,
            trusted=trusted,
            socket_buffer=70_000,
        )
        for sock in await secured_pair(
            cluster_ssl_context(config, dials=False), cluster_ssl_context(config, dials=True)
        )
    )
    for _ in range(3):
        while writer.waiting < 50_000:
            written.append(chance.randbytes(chance.choice([0, 100, 100, 4_091, 4_092, 4_093, 16_380])))
            writer.write([len(written[-1]).to_bytes(4), memoryview(written[-1])])
        await until(lambda: len(arrived) == len(written))
    assert arrived == written and not closed
    writer.close("done")
    reader.close("done")


@pytest.mark.asyncio
@pytest.mark.parametrize(("reset", "writes"), [(False, False), (True, False), (True, True)])
async def test_a_reset_is_not_taken_for_the_exit_of_the_peer(files: Secrets, reset: bool, writes: bool) -> None:
    cert, key = map(str, cert_and_key_paths(files.folder, "node"))
    config = Config(cluster=ClusterSection(cert_file=cert, key_file=key, ca_file=str(files.authority.cert_file)))
    theirs, ours = await secured_pair(cluster_ssl_context(config, dials=False), cluster_ssl_context(config, dials=True))
    loop, reasons = asyncio.get_running_loop(), []
    stream = make_frame_stream(
        loop, ours, header_size=4, measure=len, on_frame=id, on_closed=reasons.append, trusted=True
    )
    theirs.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", reset, 0))
    theirs.close()
    if writes:
        stream.write([b"late"])
    await until(lambda: reasons)
    assert (reasons == [PEER_CLOSED]) != reset


def test_a_node_refuses_the_kernel_tls_that_openssl_cnf_asks_for(files: Secrets, tmp_path: Path) -> None:
    (settings := tmp_path / "openssl.cnf").write_text(OPENSSL)
    paths = *cert_and_key_paths(files.folder, "node"), files.authority.cert_file
    command = [sys.executable, "-c", ASKS_FOR_KERNEL_TLS, *paths]
    said = subprocess.check_output(command, env=os.environ | {"OPENSSL_CONF": str(settings)}, text=True)
    assert said == "True False False\n"
