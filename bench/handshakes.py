"""What half-open handshakes cost an authenticated client, which writes one record at a time over SASL_SSL.

`python -m bench.handshakes` opens 1,000 connections to its own node as fast as it can. Each sends TLS's ClientHello, so
that the node must sign, and then stays silent.
"""

from __future__ import annotations

import argparse
import contextlib
import multiprocessing
import socket
import ssl
import tempfile
import time
from collections.abc import Callable
from multiprocessing.connection import Connection
from pathlib import Path

from bench.harness import report
from bench.harness.processes import pss_bytes
from bench.harness.rounds import medians
from bench.loads.load import quantile
from logeion.actors.settings.config import parse_address
from logeion.host import raise_descriptor_limit
from tests.harness.broker import Broker
from tests.harness.secured import Secrets, SecuredClient, addresses_of, secured_broker

MECHANISM = "SCRAM-SHA-256"
# The handshakes stay open for the whole measurement, also on a slow machine.
SETTINGS = '[storage]\nflush = "os"\n[limits]\nhandshake_ms = 300000\n'
FIGURES = ("ack p50 ms", "ack p99 ms", "ack max ms", "new login ms", "gateway MiB")


def hold_open(address: str, count: int, parent: Connection) -> None:
    """Tells the parent when the node has answered all ClientHellos, and leaves at the parent's word."""
    raise_descriptor_limit()
    outgoing = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(ssl.MemoryBIO(), outgoing, False, "localhost").do_handshake()
    hello, sockets = outgoing.read(), []
    for _ in range(count):
        sockets.append(socket.create_connection(parse_address(address, 0), 30))
        sockets[-1].sendall(hello)
    parent.send(sum(sock.recv(1) == hello[:1] for sock in sockets))
    parent.recv()


def logged_in(broker: Broker, files: Secrets) -> SecuredClient:
    client = SecuredClient(addresses_of(broker)["SASL_SSL"], files.context())
    assert not client.log_in(MECHANISM, files.conversation(MECHANISM)).error_code
    return client


def measure(
    broker: Broker, files: Secrets, client: SecuredClient, over: Callable[[], bool] | None = None
) -> dict[str, float]:
    """Writes until ``over``, or for a second. The login and the memory are measured after that."""
    took, end = [], time.monotonic() + 1
    while not took or not (over() if over else time.monotonic() > end):
        began = time.monotonic()
        client.produce("acks", 0)
        took.append((time.monotonic() - began) * 1000)
    began = time.monotonic()
    with logged_in(broker, files):
        login = (time.monotonic() - began) * 1000
    memory = sum(map(pss_bytes, broker.pids("gateway")))
    figures = quantile(took, 0.5), quantile(took, 0.99), max(took), login, memory / 2**20
    return dict(zip(FIGURES, figures, strict=True))


def one_round(files: Secrets, count: int) -> dict[str, dict[str, float]]:
    with secured_broker(files, SETTINGS, "--fresh") as broker, logged_in(broker, files) as client:
        client.create("acks", 1)
        phases = {"before": measure(broker, files, client)}
        ours, theirs = multiprocessing.Pipe()
        crowd = multiprocessing.Process(
            target=hold_open, args=(addresses_of(broker)["SASL_SSL"], count, theirs), daemon=True
        )
        crowd.start()
        theirs.close()
        phases["while they arrive"] = measure(broker, files, client, ours.poll)
        assert ours.recv() == count, "the node has closed some of the connections"
        phases["while they are open"] = measure(broker, files, client)
        ours.send("leave")
        crowd.join()
    return phases


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--count", type=int, default=1000)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="logeion-bench-") as folder:
        rounds = [one_round(Secrets(Path(folder)), options.count) for _ in range(options.rounds)]
    report.append("handshakes", vars(options), rounds)
    rows = [[phase, *medians([found[phase] for found in rounds], FIGURES)] for phase in rounds[0]]
    print(report.heading(f"{options.count} half-open handshakes"))
    print(report.table(["medians", *FIGURES], rows))


if __name__ == "__main__":
    main()
