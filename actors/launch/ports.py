"""The ports of a command, chosen before it starts anything, so that a restarted tree has the same ports.

Half a second may pass between the choice of a free port and its use. Meanwhile another command (parallel tests start
many), or another node of the same command, could choose the same port. So each chosen port is also marked by a socket
whose name has the port's number. Such a name belongs to the same network namespace as the port. The kernel gives it to
one socket only, and frees it with the last process that has the socket open.
"""

from __future__ import annotations

import os
import random

import msgspec

from logeion.host import first_ephemeral_port, reserve_port
from logeion.wire.errors import ConfigError

from ..lanes.bind import bind
from ..settings.config import Config
from ..settings.listeners import Listener
from ..settings.sections import RegistrySection

# The ports for port 0 ("any") lie below those that the kernel gives to outgoing connections. So no outgoing connection
# can take such a port while its listener restarts.
PORT_MIN, PORT_TRIES = 15_000, 200
# Ports below the first number are for root. Where outgoing connections may have all others, listeners share them.
USERS_MIN, SHARED_MAX = 1_024, 32_768


class Ports:
    """The ports that this process has chosen and marked until it ends. Forked processes do not inherit the marks."""

    def __init__(self, *, node_runs: bool = False) -> None:
        """``node_runs`` is for a check beside the running node: a port that a command has marked may be in use."""
        self._node_runs = node_runs
        # Descriptors, not socket objects. A forked process closes the descriptors; a socket object that is deleted
        # there later would close whatever has its number by then.
        self._marks: dict[int, int] = {}

    def assign_free_ports(self, config: Config, *, flags: bool = True) -> Config:
        """The configuration with ports that have just been proved free, by an exclusive bind of all addresses.

        ``flags``: whether the command has flags for its ports, which errors should name rather than the settings.
        Raises ``ConfigError`` that names the address and what to do.
        """
        listeners, http, cluster = config.listeners, config.http, config.cluster
        (kafka,) = self.reserve_consecutive_ports(
            listeners.bind, listeners.port, 1, set(), "--port" if flags else "listeners.port"
        )
        (admin,) = self.reserve_consecutive_ports(
            http.bind, http.port, 1, {kafka}, "--admin-port" if flags else "http.port"
        )
        if cluster.voters:
            (port,) = self.reserve_consecutive_ports([cluster.bind], cluster.port, 1, {kafka, admin}, "cluster.port")
            cluster = msgspec.structs.replace(cluster, port=port)
        taken = {kafka, admin, cluster.port if cluster.voters else 0}
        (registry,) = self.assign_registry_ports(config, 1, taken, "--registry-port" if flags else "registry.port")
        (more,) = self.assign_extra_listener_ports(listeners.more, 1, {*taken, registry.port or 0})
        return msgspec.structs.replace(
            config,
            listeners=msgspec.structs.replace(listeners, port=kafka, more=more),
            http=msgspec.structs.replace(http, port=admin),
            cluster=cluster,
            registry=registry,
        )

    def check_available(self, config: Config) -> None:
        """Raises as ``assign_free_ports`` does, but keeps no marks: a node may start meanwhile."""
        try:
            self.assign_free_ports(config, flags=False)
        finally:
            while self._marks:
                os.close(self._marks.popitem()[1])

    def assign_extra_listener_ports(self, listeners: list[Listener], nodes: int, but: set[int]) -> list[list[Listener]]:
        """For each node, these further listeners with their ports. Raises ``ConfigError``."""
        settled: list[list[Listener]] = [[] for _ in range(nodes)]
        for listener in listeners:
            row = self.reserve_consecutive_ports(
                listener.bind, listener.port, nodes, but, f"port for the listener {listener.effective_name}"
            )
            but = but | set(row)
            for of_node, port in zip(settled, row, strict=True):
                of_node.append(msgspec.structs.replace(listener, port=port))
        return settled

    def assign_registry_ports(self, config: Config, nodes: int, but: set[int], setting: str) -> list[RegistrySection]:
        """For each node, the registry's settings with its port. Raises ``ConfigError``."""
        if config.registry.port is None:
            return [config.registry] * nodes
        row = self.reserve_consecutive_ports(
            config.registry_bind_addresses(), config.registry.port, nodes, but, setting
        )
        return [msgspec.structs.replace(config.registry, port=port) for port in row]

    def reserve_any_port(self, address: str, setting: str) -> int:
        """Any free port of this address."""
        return self.reserve_consecutive_ports([address], 0, 1, set(), setting)[0]

    def reserve_consecutive_ports(
        self, addresses: list[str], port: int, count: int, but: set[int], setting: str
    ) -> list[int]:
        """``count`` ports in a row from ``port`` on (0: from anywhere), each free on all addresses and not in ``but``.

        A port that is asked for by its number is taken even if another process has marked it: that may be the parent
        command, which chose the port for this node. Raises ``ConfigError``.
        """
        if port:
            for number in range(port, port + count):
                if number > 65_535 or number in but:
                    raise ConfigError(f"port {number} is needed twice or above 65535; choose another {setting}")
                its_own = not self._try_mark_port(number) and self._node_runs
                _check_can_bind(addresses, 0 if its_own else number, setting)
            return list(range(port, port + count))
        top = first_ephemeral_port() - count
        if top < USERS_MIN + 1000:
            top = SHARED_MAX - count
        for _ in range(PORT_TRIES):
            first = random.randrange(min(PORT_MIN, top - 1000), top)
            numbers = list(range(first, first + count))
            if but.isdisjoint(numbers) and self._try_reserve_all(addresses, numbers, setting):
                return numbers
        # Either all ports are taken, or the addresses are not of this machine: in that case this attempt says so.
        _check_can_bind(addresses, 0, setting)
        wanted = "port that is" if count == 1 else f"{count} ports in a row that are"
        raise ConfigError(f"found no {wanted} free on all of {', '.join(addresses)}; choose a port with {setting}")

    def _try_reserve_all(self, addresses: list[str], numbers: list[int], setting: str) -> bool:
        """Mark all of these ports and prove them free. If one is not free, mark none and return False."""
        marked: list[int] = []
        for number in numbers:
            if number in self._marks or not self._try_mark_port(number):
                break
            marked.append(number)
            try:
                _check_can_bind(addresses, number, setting)
            except ConfigError:
                break
        else:
            return True
        for number in marked:
            os.close(self._marks.pop(number))
        return False

    def _try_mark_port(self, number: int) -> bool:
        """Mark this port for this process. Returns False if another process has marked it."""
        if number in self._marks:
            return True
        try:
            self._marks[number] = reserve_port(number)
        except OSError:
            return False
        return True


def _check_can_bind(addresses: list[str], port: int, setting: str) -> None:
    for sock in bind(addresses, port, setting=setting):
        sock.close()
