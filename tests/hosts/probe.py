"""A service for test hosts that tells what a process feels there. It answers one question in each UDP datagram."""

from __future__ import annotations

import errno
import json
import os
import socket
import threading
import time
from pathlib import Path
from typing import Any

PORT, NOTE_PORT, TCP_PORT = 7000, 7001, 7002


class Probe:
    def __init__(self) -> None:
        self._notes = socket.socket(type=socket.SOCK_DGRAM)
        self._notes.bind(("", NOTE_PORT))
        self._server = socket.create_server(("", TCP_PORT))
        self._heard: list[tuple[str, float]] = []
        threading.Thread(target=self._listen, daemon=True).start()

    def _listen(self) -> None:
        while True:
            sent, (source, _) = self._notes.recvfrom(100)
            self._heard.append((source, time.monotonic() - float(sent)))

    def send(self, targets: list[str]) -> None:
        for target in targets:
            self._notes.sendto(str(time.monotonic()).encode(), (target, NOTE_PORT))

    def heard(self) -> list[tuple[str, float]]:
        """The source and the travel time of each note since the last call."""
        return [self._heard.pop() for _ in range(len(self._heard))]

    def connect(self, target: str, seconds: float) -> str:
        try:
            socket.create_connection((target, TCP_PORT), seconds).close()
        except TimeoutError:
            return "silence"
        return "done"

    def identity(self) -> list[str]:
        namespaces = [str(Path("/proc/self/ns", kind).readlink()) for kind in ("net", "pid", "mnt")]
        return [Path("/proc/sys/kernel/random/boot_id").read_text(), *namespaces]

    def append(self, path: str, size: int, sync: bool) -> str:
        with open(path, "ab", buffering=0) as file:
            file.write(b"x" * size)
            if sync:
                os.fsync(file.fileno())
        return "done"

    def clocks_apart(self) -> float:
        return time.time() - time.monotonic()

    def share(self, seconds: float) -> float:
        """The part of this time in which it computed, or waited only for a free core."""
        began, before = time.monotonic(), _runnable_s()
        while time.monotonic() < began + seconds:
            pass
        return (_runnable_s() - before) / (time.monotonic() - began)


def _runnable_s() -> float:
    return sum(map(int, Path("/proc/self/schedstat").read_text().split()[:2])) / 1e9


def ask(address: str, *question: object, seconds: float = 20.0) -> Any:
    """The answer of a host's probe, or the name of its error number. Raises ``OSError`` without an answer."""
    with socket.socket(type=socket.SOCK_DGRAM) as line:
        line.settimeout(seconds)
        line.connect((address, PORT))
        line.send(json.dumps(question).encode())
        return json.loads(line.recv(1 << 16))


def main() -> None:
    probe = Probe()
    line = socket.socket(type=socket.SOCK_DGRAM)
    line.bind(("", PORT))
    while True:
        question, asker = line.recvfrom(1 << 16)
        name, *arguments = json.loads(question)
        try:
            answer = getattr(probe, name)(*arguments)
        except OSError as error:
            answer = errno.errorcode[error.errno]
        line.sendto(json.dumps(answer).encode(), asker)


if __name__ == "__main__":
    main()
