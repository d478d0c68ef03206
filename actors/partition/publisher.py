"""How a leader tells its host's gateways what is committed: by file, by message and by the bell.

The *bell* is a file that the host's leaders share. A leader *rings* it to make gateways read the state file again.
See docs/design/reads.md#watches-and-the-bell.
"""

from __future__ import annotations

import logging
from pathlib import Path
from typing import final

from ..lanes.lane import Lane
from ..messages import WATCH_NOTICES, Advanced, Hello, WatchEnded
from ..runtime.system import System
from ..storage.bell import Ringer, leader_state_hash, partition_salt, partition_slot
from ..storage.leader_state import StateFile

log: logging.Logger = logging.getLogger(__name__)

NOTICES = WATCH_NOTICES


@final
class Publisher:
    """A leader's state, for the gateways. ``publish_log_state`` precedes any answer that follows from the state."""

    def __init__(self, system: System, hello: Hello, directory: str, run_dir: Path) -> None:
        self._node = hello.node
        self._directory = directory
        self._file = StateFile(system.files, directory)
        self._bell = Ringer(
            system.files, run_dir, partition_slot(hello.topic_id or "", hello.partition or 0), system.chance
        )
        self._salt = partition_salt(hello.topic_id or "", hello.partition or 0)
        self._unwritten = False
        # The lanes of all who may pass the leader's answers on to clients: all but followers.
        self._client_lanes: dict[Lane, None] = {}
        # The lanes with a standing watch, and how many notices each still gets.
        self._watchers: dict[Lane, int] = {}
        self._one_gateway = system.config.node.gateways <= 1
        # Whether the state file is marked as outdated. ``write_deferred_state`` must then follow each lane change.
        self.deferred: bool = False
        # Whether a watch has ended since the last ring for a state. Its gateway may not know that yet.
        self._watch_ended = False

    @property
    def gateway_lanes(self) -> list[Lane]:
        """The lanes of this host's gateways."""
        return [
            asker
            for asker in self._client_lanes
            if asker.peer and (asker.peer.kind, asker.peer.node) == ("gateway", self._node)
        ]

    @property
    def can_skip_publish(self) -> bool:
        """Whether ``publish_log_state`` of a busy leader would do nothing."""
        return self.deferred and not self._watchers and not self._watch_ended

    def publish_first_state(self, state: Advanced) -> None:
        """Publish the first state. A gateway may still believe that it watches the old leader."""
        self.publish_log_state(state)
        self._signal_gateways()

    def on_lane_opened(self, lane: Lane) -> None:
        """A lane has opened. Its answers may overtake a notice that is on its way."""
        if lane.peer is None or lane.peer.kind != "replica":
            self._client_lanes[lane] = None
            if self._watchers or self._watch_ended:
                self._signal_gateways()

    def on_lane_closed(self, lane: Lane) -> None:
        """A lane has closed, which its gateway may not know yet."""
        self._client_lanes.pop(lane, None)
        if self._watchers.pop(lane, None) is not None:
            self._watch_ended = True

    def add_watcher(self, lane: Lane) -> None:
        """Tell this gateway each new state."""
        self._watchers[lane] = NOTICES

    def publish_log_state(self, state: Advanced, *, to_all: bool = False, busy: bool = False) -> None:
        """Let every gateway know this state. ``to_all``: also those that do not watch get a message.

        ``busy``: further states will follow soon, and then ``write_deferred_state``.
        """
        # If one lane carries all answers and all notices, no answer can overtake a notice.
        one_lane = self._one_gateway and len(self._client_lanes) == 1
        was_deferred = self.deferred
        if not (busy and was_deferred):
            to_all |= not self._write_state_file(state, busy and one_lane and bool(self.gateway_lanes))
        watchers = self._watchers
        for lane in list(watchers):
            if notices := watchers.get(lane, 0):
                watchers[lane] = notices - 1
                lane.tell(state)
            else:
                watchers.pop(lane, None)
                self._watch_ended = True
                lane.tell(WatchEnded())
        if self._watch_ended or (was_deferred and not self.deferred):
            # One ring is enough: a gateway goes on reading the file as long as that is ahead of its notices. A deferred
            # file is not, so the end of a watch may have gone unnoticed.
            self._watch_ended = False
            self._signal_gateways()
        elif watchers and not one_lane and not self._bell.notify_gateways(leader_state_hash(self._salt, state)):
            self._signal_gateways()
        if to_all:
            self._notify_non_watchers(state)

    def write_deferred_state(self, state: Advanced) -> None:
        """Write the deferred file. The state is not new, so no watch ends, and ``_watch_ended`` stays as it is."""
        written = self._write_state_file(state, False)
        self._signal_gateways()
        if not written:
            self._notify_non_watchers(state)

    def _notify_non_watchers(self, state: Advanced) -> None:
        for lane in self.gateway_lanes:
            if lane not in self._watchers:
                lane.tell(state)

    def _write_state_file(self, state: Advanced, deferred: bool) -> bool:
        try:
            self._file.write(state, deferred)
        except OSError as error:
            if not self._unwritten:
                log.warning("%s: gateways are told by message: %s", self._directory, error)
            self._unwritten, self.deferred = True, False
        else:
            self._unwritten, self.deferred = False, deferred
        return not self._unwritten

    def close(self) -> None:
        """Close the files until the next state."""
        self._file.close()
        self._bell.close()

    def _signal_gateways(self) -> None:
        """Ring without keeping the file open: the log may rest."""
        if not self._bell.notify_gateways():
            # The state file lends its descriptor.
            self._file.close()
            self._bell.notify_gateways()
        self._bell.close()
