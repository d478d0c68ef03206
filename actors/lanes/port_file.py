"""The file that remembers the Kafka port, so that a restarted gateway listens where its clients expect it."""

from __future__ import annotations

import asyncio
import logging
import os
from pathlib import Path

from logeion.wire.errors import ConfigError

from .bind import bind

log: logging.Logger = logging.getLogger(__name__)

# How long another gateway waits for the first one to prove the port free.
FIRST_S = 10.0


class PortFile:
    """``<run>/kafka-port``: the port in use, and the Supervisor under which it was taken.

    ``shared``: several gateways listen on the port (SO_REUSEPORT). Then only the first gateway of a Supervisor's life
    proves by an exclusive bind that no other program has the port; the others, and all restarts, believe the file.
    The others cannot start without the file, and a full disk has no block for its content. So a shared port's file is
    empty, and is named ``kafka-port.<supervisor>.<port>``.
    """

    def __init__(self, path: Path, *, shared: bool) -> None:
        self._path = path
        self._supervisor = os.getppid()
        self.shared = shared

    async def choose_port(self, addresses: list[str], port: int, *, first: bool) -> int:
        """The port to bind; raises ConfigError if it is taken."""
        kept, supervisor = self._read_port_and_supervisor()
        if kept and supervisor == self._supervisor:
            return kept
        if not first:
            for _ in range(int(FIRST_S * 100)):
                await asyncio.sleep(0.01)
                kept, supervisor = self._read_port_and_supervisor()
                if kept and supervisor == self._supervisor:
                    return kept
            raise ConfigError(f"the first gateway did not take its port within {FIRST_S:.0f} s; see its log")
        if not self.shared:
            return port
        sockets = bind(addresses, port)
        chosen: int = sockets[0].getsockname()[1]
        for sock in sockets:
            sock.close()
        return chosen

    def save_port(self, port: int) -> None:
        """Write down the bound port. A port that is not shared can do without the file: the command chose it."""
        if self._read_port_and_supervisor() == (port, self._supervisor):
            return
        if self.shared:
            self._path.with_suffix(f".{self._supervisor}.{port}").touch()
            return
        new = self._path.with_suffix(f".{os.getpid()}")
        try:
            new.write_text(f"{port} {self._supervisor}\n", encoding="ascii")
            new.rename(self._path)
        except OSError as error:
            log.warning("%s: cannot be written: %s", self._path, error.strerror)

    def _read_port_and_supervisor(self) -> tuple[int, int]:
        try:
            if self.shared:
                (file,) = self._path.parent.glob(f"{self._path.name}.{self._supervisor}.*")
                return int(file.suffix[1:]), self._supervisor
            port, supervisor = self._path.read_text(encoding="ascii").split()
            return int(port), int(supervisor)
        except OSError, ValueError:
            return 0, 0
