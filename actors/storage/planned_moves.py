"""Which changes of a leader are planned, and who takes part (docs/internals/replication.md, H1 to H4). Pure."""

from __future__ import annotations

from typing import Final

from ..messages import Slice

# How long an actor stays in the old leader epoch. A node that fails in that time is fenced about as soon.
HANDOVER_S: Final = 1.0
# The state that an actor reports to Node when its part of the handover is done.
HANDED_OVER: Final = "handed-over"


def handover_followers(old: Slice, new: Slice) -> list[int]:
    """The replicas that get the rest of the old epoch's log. None do if its leader has failed.

    That leader acknowledges only what its own ISR has, so the members that leave as planned are among them.
    """

    def leaves_as_planned(node: int) -> bool:
        return node in new.stopping or node not in new.replicas

    if old.leader < 0 or not (old.leader in new.isr or leaves_as_planned(old.leader)):
        return []
    return sorted({*(new.isr or new.elr), *filter(leaves_as_planned, old.isr)} - {old.leader})
