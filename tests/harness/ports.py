"""Ports for servers that must be told their port before they start."""

from __future__ import annotations

from logeion.actors.launch.ports import Ports

_CHOSEN = Ports()


def free_ports(count: int) -> list[int]:
    """Ports of 127.0.0.1 that stay free until this process ends, also while their server is down.

    A port from ``bind`` to port 0 does not stay free: the kernel may give that port to the next socket of any test.
    """
    return [_CHOSEN.reserve_any_port("127.0.0.1", "port") for _ in range(count)]
