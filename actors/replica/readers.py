"""How a follower tells its host's gateways what consumers may read of its log.

See docs/design/reads.md#reads-from-followers.
"""

from __future__ import annotations

from logeion.log.log import Log
from logeion.wire.errors import NotLeaderOrFollowerError, StorageError

from ..lanes.lane import Lane
from ..messages import Advanced, Refused, Watch
from .machine import ReplicaMachine


class Readers:
    """The gateways that watch this follower. Each has at most one ``Watch`` outstanding, so no states queue up."""

    def __init__(self, log: Log, machine: ReplicaMachine) -> None:
        self._log = log
        self._machine = machine
        self._waiting: dict[Lane, tuple[int, Watch]] = {}
        # The log's offsets as each gateway last heard them.
        self._told: dict[Lane, tuple[int, int, int]] = {}

    def on_watch_request(self, lane: Lane, request: int, message: Watch) -> None:
        """Answer as soon as the log differs from the last answer on this lane; at once for the offset -1."""
        lane.on_closed = self._on_lane_closed
        if message.offset < 0:
            self._told.pop(lane, None)
        self._waiting[lane] = (request, message)
        self.answer_pending_watches()

    def answer_pending_watches(self) -> None:
        """Answer the watches for which there is news."""
        log, machine = self._log, self._machine
        # Retention may delete segments unannounced. A gateway that misses a segment sends its reader back.
        offsets = (log.start_offset, log.high_watermark, log.end_offset)
        follows = machine.connected_now and machine.node in machine.slice.isr
        for lane, (request, watch) in list(self._waiting.items()):
            if not follows or watch.epoch != machine.slice.leader_epoch:
                self._reply_to_watch(
                    lane, request, _not_leader_response(f"not in sync with the leader of epoch {watch.epoch}")
                )
            elif self._told.get(lane) != offsets:
                self._told[lane] = offsets
                try:
                    self._reply_to_watch(lane, request, follower_log_state(log, watch.epoch))
                except StorageError as error:
                    self._reply_to_watch(lane, request, _not_leader_response(str(error)))

    def disconnect_all(self) -> None:
        """End all watches, because the log was truncated. What the gateways know of its files is void."""
        for lane in list(self._told):
            lane.close("the follower has truncated its log")

    def _reply_to_watch(self, lane: Lane, request: int, answer: Advanced | Refused) -> None:
        self._waiting.pop(lane, None)
        lane.reply(request, answer)

    def _on_lane_closed(self, lane: Lane, reason: str) -> None:
        self._waiting.pop(lane, None)
        self._told.pop(lane, None)


def follower_log_state(log: Log, epoch: int) -> Advanced:
    """The state of a follower's log. Raises ``StorageError``."""
    # ``Watermark.file_position`` would make the log remember the end of each batch, even without readers.
    segment, position = log.segment_and_position_of(log.high_watermark)
    unstable = log.last_stable_offset < log.high_watermark
    stable_segment, stable_position = log.watermark.last_stable_file_position() if unstable else (-1, -1)
    return Advanced(
        epoch=epoch,
        epoch_start=-1,
        log_start=log.start_offset,
        local_start=log.local_start_offset if log.local_start_offset > log.start_offset else -1,
        high_watermark=log.high_watermark,
        end=log.end_offset,
        segment=segment,
        position=position,
        unstable_from=log.last_stable_offset if unstable else -1,
        stable_segment=stable_segment,
        stable_position=stable_position,
        last_abort=log.aborted_transactions.last_offset,
    )


def _not_leader_response(reason: str) -> Refused:
    return Refused(code=NotLeaderOrFollowerError.code, reason=reason)
