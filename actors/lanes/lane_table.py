"""The lanes of one process, whatever number of actors it runs.

The process listens at one pair of sockets, and has one connection with each other process, whichever of the two has
dialled it. An actor that listens is found by a link from its own name to the process; ``Hello`` says which actor is
meant. A peer that cannot share connections has one for each lane. The actors of one process talk over a pair of
sockets, and their bundles pass without it.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import socket
from functools import partial
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from ..messages import Hello
from .acceptor import Acceptor
from .cluster_tls import ClusterTls
from .errors import LaneClosed, LaneError
from .lane import Lane, LaneListener, OnClosed, OnLane, OnMessage, Opening, connect_unix_socket, current_actor_hello
from .multiplexer import Dialled, Multiplexer


class LaneTable:
    """Listens and dials for all actors of a process. An actor is known by its loop, which may be the process's."""

    def __init__(self, loop: asyncio.AbstractEventLoop, path: Path, tls: ClusterTls | None = None) -> None:
        """``loop`` is the process's; ``path`` is that of the process's own socket, which is bound here."""
        self.loop = loop
        self.path = path
        self._listeners: dict[str, SharedListener] = {}
        # What each actor has: listeners, lanes that it has dialled, and attempts to dial.
        self._owned: dict[asyncio.AbstractEventLoop, set[Any]] = {}
        self._multiplexers: set[Multiplexer] = set()
        # The connection to each process, by the path of its socket, and the dials that wait until a connection is known
        # to be shared.
        self._shared: dict[str, Multiplexer] = {}
        self._waiting: dict[Multiplexer, list[asyncio.Future[None]]] = {}
        self._acceptor = Acceptor(loop, path, self._on_connection, self._listeners.__contains__, tls)
        # A link to the process's socket. The links of its actors are further names of this one.
        self._pattern = str(path.with_suffix(".link"))

    def listen(
        self,
        path: Path,
        on_lane: OnLane,
        *,
        hello: Hello | None = None,
        loop: asyncio.AbstractEventLoop | None = None,
    ) -> LaneListener:
        """Accept lanes to the actor that others dial at ``path``; ``hello`` is how it introduces itself."""
        loop = loop or self.loop
        hello = replace(hello or current_actor_hello(), to=path.stem, process=self.path.name)
        listener = SharedListener(self, loop, path, on_lane, hello)
        self._listeners[path.stem] = listener
        self._resources_owned_by(loop).add(listener)
        return listener

    async def dial(
        self,
        path: Path,
        *,
        hello: Hello | None = None,
        loop: asyncio.AbstractEventLoop | None = None,
        on_message: OnMessage | None = None,
        on_closed: OnClosed | None = None,
    ) -> Lane:
        """A lane to the actor that listens at ``path``, on the connection to its process. Raises as ``lane.dial``
        does, and ``ConnectionRefusedError`` if that process has no such actor."""
        loop = loop or self.loop
        hello = replace(hello or current_actor_hello(), to=path.stem, process=self.path.name)
        process = str(path) if str(path) in self._shared else _process_socket_path(path)
        multiplexer = self._shared.get(process)
        if multiplexer is not None:
            await self._wait_for_first_frame(multiplexer, loop, process)
        opening = Opening(loop, on_message, on_closed, self._resources_owned_by(loop))
        if multiplexer is not None and multiplexer.shared and not multiplexer.is_out_of_lane_numbers:
            return await opening.wait_until_open(multiplexer, multiplexer.open_lane(hello, opening))
        if process == str(self.path):
            near, far = socket.socketpair()
            own, other = self._add_multiplexer(near, dialled=opening), self._add_multiplexer(far)
            own.other_end, other.other_end = other, own
        else:
            own = self._add_multiplexer(connect_unix_socket(Path(process)), dialled=opening)
        if multiplexer is None or multiplexer.shared:
            self._shared[process] = own
        return await opening.open_first_lane(own, hello)

    async def _wait_for_first_frame(
        self, multiplexer: Multiplexer, loop: asyncio.AbstractEventLoop, process: str
    ) -> None:
        """Wait until the peer has said whether it can share the connection."""
        while multiplexer.shared is None:
            if multiplexer.closed:
                raise LaneClosed(f"the connection to {process} has ended")
            begun = loop.create_future()
            self._waiting.setdefault(multiplexer, []).append(begun)
            await begun

    async def open_lane_on_socket(
        self,
        sock: socket.socket,
        *,
        hello: Hello | None = None,
        loop: asyncio.AbstractEventLoop | None = None,
        on_message: OnMessage | None = None,
        on_closed: OnClosed | None = None,
    ) -> Lane:
        """A lane over this fresh connection to an actor of another host. Raises as ``open_lane_on_socket`` does.

        Only that host's Node knows in which process the actor runs, so this dial goes by its port. If there is a
        connection with that process already, the lane is opened there, and the new connection is closed.
        """
        loop = loop or self.loop
        hello = hello or current_actor_hello()
        opening = Opening(loop, on_message, on_closed, self._resources_owned_by(loop))
        address = sock.getpeername()
        greeting = Greeting(loop)
        multiplexer = self._add_multiplexer(sock, dialled=greeting)
        theirs = await greeting.wait_for_hello(multiplexer)
        if multiplexer.closed:
            raise LaneClosed(f"the connection to {theirs.actor} has ended")
        hello = replace(hello, to=theirs.to, process=self.path.name)
        if multiplexer.shared:
            # The key has the pid: the old connection may still look open after the process has started again.
            known = self._shared.setdefault(f"{address}/{theirs.process}/{theirs.pid}", multiplexer)
            if known is not multiplexer and not known.is_out_of_lane_numbers:
                multiplexer.close("there is a connection already")
                return await opening.wait_until_open(known, known.open_lane(hello, opening))
        opening.on_hello(multiplexer, 0, theirs)
        return await opening.open_first_lane(multiplexer, hello)

    async def open_lane_on_connection(
        self,
        multiplexer: Multiplexer,
        name: str,
        *,
        loop: asyncio.AbstractEventLoop,
        on_message: OnMessage,
        on_closed: OnClosed,
    ) -> Lane:
        """A lane to the actor of this name, in the process to which this connection leads. Raises as ``dial`` does."""
        if multiplexer.closed or multiplexer.is_out_of_lane_numbers or not multiplexer.shared:
            raise LaneClosed(f"the connection to {name} takes no further lane")
        opening = Opening(loop, on_message, on_closed, self._resources_owned_by(loop))
        hello = replace(current_actor_hello(), to=name, process=self.path.name)
        return await opening.wait_until_open(multiplexer, multiplexer.open_lane(hello, opening))

    def all_open_lanes(self) -> list[Lane]:
        """The open lanes of all actors of the process."""
        dialled = [item for owned in self._owned.values() for item in owned if isinstance(item, Lane)]
        return dialled + [lane for listener in self._listeners.values() for lane in listener.lanes]

    def close_actor_lanes(self, loop: asyncio.AbstractEventLoop, reason: str = "the actor has ended") -> None:
        """Close all that the actor with this loop has opened, and listen for it no more."""
        for item in list(self._owned.pop(loop, ())):
            item.close(reason)

    def close(self) -> None:
        """End every lane of the process, and remove its sockets."""
        self._acceptor.close()
        Path(self._pattern).unlink(missing_ok=True)
        for loop in list(self._owned):
            self.close_actor_lanes(loop, "the process ends")
        for multiplexer in list(self._multiplexers):
            multiplexer.close("the process ends")

    def link_to_process_socket(self, path: str) -> None:
        """Let this path lead to the process's socket, in place of what an earlier actor has left there."""
        # A new worker has the name of the dead one, and often its actors.
        with contextlib.suppress(OSError):
            if os.readlink(path) == self.path.name:
                return
        try:
            self._symlink_to_process_socket(path)
        except FileExistsError:
            Path(path).unlink(missing_ok=True)
            self._symlink_to_process_socket(path)

    def _symlink_to_process_socket(self, path: str) -> None:
        # A further name needs no inode. After thousands were freed, ext4 searches long for each new one.
        try:
            try:
                os.link(self._pattern, path, follow_symlinks=False)
            except FileNotFoundError:
                os.symlink(self.path.name, self._pattern)
                os.link(self._pattern, path, follow_symlinks=False)
        except OSError, NotImplementedError:
            # The file system may have no hard links, or no further one for this file.
            os.symlink(self.path.name, path)

    # Connections

    def _resources_owned_by(self, loop: asyncio.AbstractEventLoop) -> set[Any]:
        return self._owned.setdefault(loop, set())

    def _add_multiplexer(
        self,
        sock: socket.socket,
        *,
        target: str = "",
        dialled: Dialled | None = None,
    ) -> Multiplexer:
        multiplexer = Multiplexer(
            self.loop,
            sock,
            dialled=dialled,
            receive=partial(self._accept_lane, target),
            process=self.path.name,
            on_begun=self._wake_waiting_dials,
            on_closed=self._on_connection_closed,
        )
        self._multiplexers.add(multiplexer)
        return multiplexer

    def _on_connection(self, sock: socket.socket, target: str) -> None:
        multiplexer = self._add_multiplexer(sock, target=target)
        if target:
            # Another host has asked for this actor, and its Hello need not be awaited.
            multiplexer.send_control_message(0, self._listeners[target].hello)

    def _accept_lane(self, target: str, multiplexer: Multiplexer, number: int, hello: Hello) -> bool:
        """Accept a new lane. ``target`` is the actor that Node has named for the first lane of the connection."""
        named = not number and target
        listener = self._listeners.get(named or hello.to or self.path.stem)
        if listener is None:
            return False
        if not named:
            multiplexer.send_control_message(number, listener.hello)
        if not number and not target and multiplexer.shared:
            self._shared.setdefault(f"{self.path.parent}/{hello.process}", multiplexer)
        return listener.accept_lane(multiplexer, number, hello)

    def _wake_waiting_dials(self, multiplexer: Multiplexer) -> None:
        """Wake the dials that wait for this connection: the peer has said whether it can share, or has gone."""
        if not multiplexer.shared or multiplexer.closed:
            for process in [process for process, known in self._shared.items() if known is multiplexer]:
                del self._shared[process]
        for waiting in self._waiting.pop(multiplexer, ()):
            if not waiting.done():
                waiting.set_result(None)

    def _on_connection_closed(self, multiplexer: Multiplexer) -> None:
        self._multiplexers.discard(multiplexer)
        self._wake_waiting_dials(multiplexer)

    def remove_listener(self, listener: SharedListener) -> bool:
        """Forget a closed listener. False if another listener has taken its name."""
        self._owned.get(listener.loop, set()).discard(listener)
        if self._listeners.get(listener.path.stem) is not listener:
            return False
        del self._listeners[listener.path.stem]
        return True


class Greeting:
    """The first frame of a connection with another host, before anything is said there."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._hello: asyncio.Future[Hello] = loop.create_future()

    async def wait_for_hello(self, multiplexer: Multiplexer) -> Hello:
        """The actor's introduction; raises ``LaneError``."""
        try:
            return await self._hello
        except asyncio.CancelledError:
            multiplexer.close("given up")
            raise

    def on_hello(self, multiplexer: Multiplexer, number: int, hello: Hello) -> None:
        """The actor has introduced itself."""
        if not self._hello.done():
            self._hello.set_result(hello)

    def on_open_failed(self, error: OSError | LaneError) -> None:
        """The connection has failed before the actor's introduction."""
        if not self._hello.done():
            self._hello.set_exception(error)


class SharedListener(LaneListener):
    """Where lanes to one actor arrive. Its path is a link to the socket of the actor's process."""

    def __init__(
        self, lane_table: LaneTable, loop: asyncio.AbstractEventLoop, path: Path, on_lane: OnLane, hello: Hello
    ) -> None:
        self.loop = loop
        self.path = path
        self.lanes: set[Lane] = set()
        self.hello = hello
        self._on_lane = on_lane
        self._lane_table = lane_table
        if path.name != lane_table.path.name:
            lane_table.link_to_process_socket(str(path))

    def close(self, reason: str = "closed here") -> None:
        """Listen no more, and end every lane."""
        # The actor's callback would form a cycle with the actor.
        self._on_lane = Lane.close
        if self._lane_table.remove_listener(self) and self.path.name != self._lane_table.path.name:
            # An actor of the same name may have started in another process.
            with contextlib.suppress(OSError):
                if os.readlink(self.path) == self._lane_table.path.name:
                    self.path.unlink()
        for lane in list(self.lanes):
            lane.close(reason)


def _process_socket_path(path: Path) -> str:
    """The socket of the process where the actor of this path runs; raises ``OSError``."""
    try:
        return str(path).removesuffix(path.name) + os.readlink(path)
    except OSError as error:
        if error.errno == errno.EINVAL:
            # No link: the path is that of a process.
            return str(path)
        raise
