"""The network of the test hosts: the sandbox is the router between them, and the place of the clients.

The kernel forwards the packets. A routing rule drops those of a link that is cut. Another sends those of a bad link
through a relay, which delays and loses them, so the kernel needs no netem.
"""

from __future__ import annotations

import fcntl
import heapq
import os
import random
import select
import struct
import threading
import time
from collections.abc import Iterable
from pathlib import Path

from tests.harness.hosts.sandbox import inside, run

PREFIX = "10.79.62"
ROUTER = f"{PREFIX}.254"
TUNSETIFF, TUN_WITHOUT_HEADER = 0x400454CA, 0x1001
RELAY_TABLE, HELD_MAX = 100, 10_000
# By keepalive a client learns that a host has lost a request which may take minutes, such as JoinGroup.
SYSCTL = {
    "ip_forward": "1",
    "conf/all/rp_filter": "0",
    "conf/default/rp_filter": "0",
    "tcp_keepalive_time": "2",
    "tcp_keepalive_intvl": "1",
}
# From one host to another.
Link = tuple[int, int]


def address(number: int) -> str:
    return f"{PREFIX}.{number}"


def between(some: Iterable[int], others: Iterable[int]) -> set[Link]:
    """The links between two groups of hosts, in both directions."""
    return {link for host in some for other in others if host != other for link in ((host, other), (other, host))}


def _ip(*lines: str, within: tuple[str, ...] = ()) -> None:
    run(*within, "ip", "-batch", "-", text="".join(f"{line}\n" for line in lines))


class Relay(threading.Thread):
    """Loses the share ``loss`` of its packets. It delays the others by ``delay_s`` to 1.2 times that: some overtake."""

    def __init__(self, seed: int) -> None:
        super().__init__(daemon=True, name="relay")
        self.delay_s = self.loss = 0.0
        self._chance = random.Random(seed)
        self._device = os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(self._device, TUNSETIFF, struct.pack("16sH22x", b"relay", TUN_WITHOUT_HEADER))

    def run(self) -> None:
        held: list[tuple[float, bytes]] = []
        while True:
            if select.select([self._device], [], [], max(0.0, held[0][0] - time.monotonic()) if held else None)[0]:
                packet = os.read(self._device, 1 << 16)
                if self._chance.random() >= self.loss and len(held) < HELD_MAX:
                    heapq.heappush(held, (time.monotonic() + self.delay_s * self._chance.uniform(1.0, 1.2), packet))
            while held and held[0][0] <= time.monotonic():
                os.write(self._device, heapq.heappop(held)[1])


class Network:
    def __init__(self) -> None:
        assert inside(), "the machine's own network must not change"
        for name, value in SYSCTL.items():
            Path("/proc/sys/net/ipv4", name).write_text(value)
        self._rules: list[str] = []
        # When a host last lost its cable or its power.
        self.unplugged_at = 0.0
        _ip("link set lo up", f"addr add {ROUTER}/32 dev lo")
        # Packets for a host without power vanish. An "unreachable" would tell the sender at once.
        _ip("link add void up arp off type veth peer name sink", "link set sink up")
        _ip(f"route add {PREFIX}.0/24 dev void")

    def add_relay(self, seed: int) -> None:
        """Only ``worsen`` needs the relay, and only the relay needs TUN."""
        self._relay = Relay(seed)
        _ip("link set relay up", f"route add default dev relay table {RELAY_TABLE}")
        self._relay.start()

    def connect(self, number: int, pid: int) -> None:
        """Give a cable and an address to the network namespace of this process."""
        _ip(f"link add host{number} up type veth peer name eth0 netns {pid}")
        _ip(
            *("link set lo up", f"addr add {address(number)} peer {ROUTER} dev eth0", "link set eth0 up"),
            f"route add {PREFIX}.0/24 via {ROUTER}",
            within=("nsenter", "--net", f"--target={pid}"),
        )
        self.plug(number)

    def disconnect(self, number: int) -> None:
        _ip(f"link del host{number}")

    def plug(self, number: int) -> None:
        _ip(f"link set host{number} up", f"route replace {address(number)} dev host{number}")

    def unplug(self, *numbers: int) -> None:
        """These hosts hear nothing and are not heard, not by clients either."""
        _ip(*(f"link set host{number} down" for number in numbers))
        self.unplugged_at = time.monotonic()

    def cut(self, links: Iterable[Link]) -> None:
        """These links drop every packet. Clients still reach all hosts."""
        self._add(links, "blackhole")

    def close_port(self, links: Iterable[Link], port: int, *, silent: bool) -> None:
        """These links reject or drop what is sent to this TCP port. Connections in the other direction still work."""
        self._add(links, f"ipproto tcp dport {port} {'blackhole' if silent else 'prohibit'}")

    def worsen(self, links: Iterable[Link], *, delay_s: float = 0.0, loss: float = 0.0) -> None:
        self._relay.delay_s, self._relay.loss = delay_s, loss
        self._add(links, f"lookup {RELAY_TABLE}")

    def _add(self, links: Iterable[Link], action: str) -> None:
        rules = [f"iif host{source} to {address(target)} {action}" for source, target in links]
        _ip(*(f"rule add {rule}" for rule in rules))
        self._rules += rules

    def heal(self) -> None:
        _ip(*(f"rule del {rule}" for rule in self._rules))
        self._rules.clear()
