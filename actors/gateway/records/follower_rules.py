"""Which replica serves a consumer that names its rack (KIP-392, docs/design/reads.md#reads-from-followers). Pure."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Hashable

from ...messages import Advanced
from ...metadata.image import Key, MetadataImage

NO_REPLICA = -1

# A consumer that comes back from a follower is served by the leader for this long.
STAY_S = 10.0
# A consumer that was away for longer was served there. Clients ask the leader again after five minutes.
SERVED_S = 120.0
# The most pairs of a connection and a partition that are remembered. The oldest is forgotten first.
REMEMBERED_MAX = 100_000


def follower_in_rack(image: MetadataImage, key: Key, rack: str, listener: str) -> int:
    """An in-sync follower in this rack that has the client's listener; ``NO_REPLICA`` if the leader shall serve."""
    partition = image.partition(*key)
    if partition is None:
        return NO_REPLICA
    near = [
        node
        for node in sorted(partition.isr)
        if (broker := image.brokers.get(node)) is not None
        and broker.rack == rack
        and broker.listener_address(listener) is not None
    ]
    return NO_REPLICA if not near or partition.leader in near else near[key[1] % len(near)]


def is_offset_in_local_log(state: Advanced, offset: int) -> bool:
    """Whether the offset is in the local log. Above the high watermark, a consumer waits."""
    return max(state.log_start, state.local_start) <= offset <= state.end


class Redirects:
    """The consumers that a leader's gateway has sent to followers.

    The leader cannot know whether the consumer reaches the follower, or whether that follower still has the offset.
    Without this memory the two nodes could send a consumer back and forth for ever.
    """

    def __init__(self) -> None:
        # When each consumer was sent away, and when it came back.
        self._times: OrderedDict[Hashable, tuple[float, float | None]] = OrderedDict()

    def allow_redirect(self, reader: Hashable, began: float) -> bool:
        """Whether to redirect the fetch that began at this time. Each attempt of a fetch gets the same answer."""
        sent_at, back_at = self._times.get(reader, (began, None))
        if back_at is None and sent_at < began < sent_at + SERVED_S:
            self._times[reader] = (sent_at, began)
            return False
        if back_at is not None and began < back_at + STAY_S:
            return False
        self._times[reader] = (began, None)
        self._times.move_to_end(reader)
        if len(self._times) > REMEMBERED_MAX:
            self._times.popitem(last=False)
        return True
