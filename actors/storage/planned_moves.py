"""Which changes of a leader are planned, and who waits for whom (docs/internals/replication.md, H1 to H4). Pure.

``slice`` is the partition's state in the new leader epoch.
"""

from __future__ import annotations

from typing import Final

from ..messages import Slice

# How long an actor stays in the old leader epoch. A node that fails in that time is fenced about as soon.
HANDOVER_S: Final = 1.0
# The state that an actor reports to Node when its part of the handover is done.
HANDED_OVER: Final = "handed-over"


def handover_followers(old_leader: int, slice: Slice) -> list[int]:
    """The replicas that get the rest of the old leader's log. None do if that leader has failed."""
    is_healthy = old_leader in slice.isr or old_leader in slice.stopping or old_leader not in slice.replicas
    if old_leader < 0 or not is_healthy:
        return []
    return [node for node in slice.isr or slice.elr if node != old_leader]
