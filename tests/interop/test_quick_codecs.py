"""The usual Produce and Fetch of real clients take the quick readers, and their responses the quick writers."""

from __future__ import annotations

import contextlib
import socket
import socketserver
import threading
from collections.abc import Iterator
from select import select

import pytest

import logeion
from logeion.actors.gateway.core.pace import SMALL
from logeion.wire.codec import decode_response, parse_header
from tests.harness.broker import running_broker
from tests.harness.in_process import values
from tests.harness.wire_client import WireClient
from tests.interop.clients import Record
from tests.interop.conftest import CLIENTS
from tests.wire.quick_samples import FETCH, PRODUCE, READERS, quick_response

pytestmark = pytest.mark.second_tier

VALUES = [b"value %d" % number * 20 for number in range(30)]


class Recorder(socketserver.ThreadingTCPServer):
    """A proxy that keeps the requests and the responses of each connection."""

    daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.address = f"127.0.0.1:{self.server_address[1]}"
        self.broker = ("127.0.0.1", 0)
        self.connections: list[tuple[bytearray, bytearray]] = []

    def finish_request(self, request: socket.socket, client_address: object) -> None:
        self.connections.append(kept := (bytearray(), bytearray()))
        with contextlib.suppress(OSError), socket.create_connection(self.broker) as broker:
            ways = {request: (broker, kept[0]), broker: (request, kept[1])}
            while data := (source := select(list(ways), [], [])[0][0]).recv(65_536):
                ways[source][1].extend(data)
                ways[source][0].sendall(data)

    def take_ways(self) -> set[tuple[int, int, bool, bool]]:
        """For each answered Produce and Fetch so far: key, version, and whether it is read and written quickly."""
        connections, self.connections, ways = self.connections, [], set()
        for requests, responses in connections:
            for request, response in zip(frames(bytes(requests)), frames(bytes(responses)), strict=False):
                header = parse_header(request)
                key, version = header.api_key, header.api_version
                if key in READERS:
                    read = READERS[key](request, header.body_at, version, SMALL)
                    quick = quick_response(decode_response(key, version, response)[1], version)
                    written = b"".join(quick.try_encode_frame(version, header.correlation_id) or ())
                    ways.add((key, version, read is not None, written[4:] == response))
        return ways


def frames(data: bytes) -> Iterator[bytes]:
    at = 0
    while (end := at + 4 + int.from_bytes(data[at : at + 4])) <= len(data):
        yield data[at + 4 : end]
        at = end


@pytest.fixture(scope="module")
def recorder(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Recorder]:
    with (
        Recorder() as recorder,
        running_broker(tmp_path_factory.mktemp("quick"), "--advertise", recorder.address) as node,
    ):
        host, _, port = node.bootstrap.rpartition(":")
        recorder.broker = host, int(port)
        threading.Thread(target=recorder.serve_forever).start()
        try:
            yield recorder
        finally:
            recorder.shutdown()


@pytest.mark.parametrize("name", ["logeion", "confluent-kafka", "java"])
def test_a_client_at_its_defaults_takes_the_quick_way(recorder: Recorder, name: str) -> None:
    with WireClient(recorder.address) as wire:
        wire.create(name, 1)
    recorder.take_ways()
    if name == "logeion":
        with logeion.connect(recorder.address) as ours, ours.producer() as producer:
            for value in VALUES:
                producer.send(name, value)
        assert values(recorder.address, name) == VALUES
    else:
        make, need = CLIENTS[name]
        need()
        with contextlib.closing(make(recorder.address)) as client:
            client.produce(name, 0, [Record(key=b"k", value=value) for value in VALUES])
            client.produce_in_flight(name, 0, VALUES)
            with contextlib.closing(client.read(name, 0, "start")) as reader:
                assert [record.value for record in reader.take(2 * len(VALUES))] == 2 * VALUES
    ways = recorder.take_ways()
    assert {way[0] for way in ways} == {PRODUCE, FETCH} and all(read and written for *_, read, written in ways), ways
