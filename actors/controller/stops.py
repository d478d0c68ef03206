"""Nodes that are stopped together leave the ISRs together (docs/internals/replication.md, C10). Pure.

One by one, the first node would leave a sufficient ISR and so miss the ELR. At the next start, partitions would wait
for the last two nodes. This is soft state: a node asks again with each heartbeat, and serves on meanwhile.
"""

from __future__ import annotations

from ..metadata.image import MetadataImage

# However many nodes follow, the first one waits at most ``WAITS_MAX`` times ``together_s``.
WAITS_MAX = 4


class Stops:
    """The nodes that have asked to stop. Each waits ``together_s`` for the next one."""

    def __init__(self, together_s: float) -> None:
        self._together_s = together_s
        # When each registration, a node and its broker epoch, has first asked.
        self._asked: dict[tuple[int, int], float] = {}

    def request_stop(self, image: MetadataImage, node: int, now: float) -> list[int]:
        """This eligible node asks to stop. Returns the nodes that leave now: none, or all that have asked."""
        running = {
            (other, broker.broker_epoch) for other, broker in image.brokers.items() if image.is_eligible_for_isr(other)
        }
        asked = self._asked = {key: since for key, since in self._asked.items() if key in running}
        asked.setdefault((node, image.brokers[node].broker_epoch), now)
        due = min(max(asked.values()) + self._together_s, min(asked.values()) + WAITS_MAX * self._together_s)
        if now < due and len(asked) < len(running) and any(len(state.isr) > 1 for state in image.partitions()):
            return []
        self._asked = {}
        return sorted(other for other, _ in asked)

    def withdraw_stop_request(self, node: int, broker_epoch: int) -> None:
        """This node does not ask to stop."""
        self._asked.pop((node, broker_epoch), None)
