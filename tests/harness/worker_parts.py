"""What a worker gives to its logs, for tests that run a leader or follower without a worker."""

from __future__ import annotations

from logeion.actors.runtime.system import System
from logeion.actors.storage.open_logs import OpenLogs
from logeion.actors.storage.rounds import Rounds
from logeion.actors.storage.shared_syncs import SharedSyncs
from logeion.actors.storage.shell import Shared
from logeion.actors.tree.worker import OPEN_LOGS


def syncs_of(system: System) -> SharedSyncs:
    """The syncs of a worker whose other actors are idle."""
    return SharedSyncs(system, others_busy=lambda: False)


def shared_of(system: System) -> Shared:
    """All that the logs of such a worker share."""
    return Shared(syncs_of(system), OpenLogs(OPEN_LOGS), Rounds(system.loop))
