"""What the cluster knows of a reader, before any judgement. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import msgspec

COMMAND_CLIENT = "logeion-cli"

# A topic and the number of a partition.
Key = tuple[str, int]
# Rising offsets, each with the milliseconds until a disk that fills up will lose the records before it.
Schedule = tuple[tuple[int, int], ...]


class Member(msgspec.Struct, frozen=True, gc=False):
    """A member of a group. A static member has an ``instance``, as each consumer under ``logeion run`` does."""

    id: str
    client_id: str
    host: str
    instance: str | None = None

    @property
    def is_cli_consumer(self) -> bool:
        """Whether this is ``logeion consume``. Nobody waits for the group of a finished command."""
        return self.client_id == COMMAND_CLIENT


class Bounds(msgspec.Struct, frozen=True, gc=False):
    """A log's first offset and its high watermark. The last ``trailing`` offsets are markers or aborted records."""

    start: int
    end: int
    trailing: int = 0
    # The retention time, and about how many offsets the retention size holds; -1 for no limit.
    retention_ms: int = -1
    capacity: int = -1
    compacted: bool = False
    # None if somebody has chosen ``retention_ms``. Else that time is a minimum, and older records go only by this.
    schedule: Schedule | None = None

    def scheduled_ms(self, offset: int) -> int | None:
        """The time until the disk needs this record's space; None if that is not in sight."""
        return next((left_ms for end, left_ms in self.schedule or () if offset < end), None)

    def lag(self, committed: int | None) -> int:
        """The existing records from this offset on; all records if nothing is committed."""
        return max(0, self.end - self.trailing - max(committed or 0, self.start))


class Fetch(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One connection's fetches of a partition: the first and the last offset, and the seconds since each."""

    client_id: str
    host: str
    first: int
    last: int
    first_s: float = 0.0
    last_s: float = 0.0


class Gap(msgspec.Struct, frozen=True, gc=False):
    """A client has asked for ``offset``, but the log began at ``start``. It went on at ``resumed``, if known."""

    client_id: str
    offset: int
    start: int
    resumed: int = -1
    age_s: float = 0.0


class Jobs(msgspec.Struct, frozen=True, gc=False):
    """A queue's totals in a partition: the jobs that are finished in any way, and the dead and deleted among them."""

    finished: int
    dead: int
    deleted: int


class Reading(msgspec.Struct, frozen=True):
    """One partition in a sample. ``log`` is None while its leader does not answer.

    A queue's ``committed`` is the log's end less the jobs that wait or are locked.
    """

    log: Bounds | None
    committed: int | None
    # The member that has had the partition since the last sample, and its ``max.poll.interval.ms`` in seconds.
    member: Member | None = None
    poll_s: float = 300.0
    # Whether a member has the partition now, or may have: during a rebalance that is not known.
    assigned: bool = False
    # Whether the next record belongs to an open transaction.
    at_transaction: bool = False
    # Those of all clients. They are needed only while the partition's watch ``wants_fetches``.
    fetches: Sequence[Fetch] = ()
    gaps: Sequence[Gap] = ()
    jobs: Jobs | None = None
    # The first record that came after the group's last commit. It is needed only while the watch ``lacks_origin``.
    origin: int | None = None


class Sample(msgspec.Struct, frozen=True):
    """A reader at one moment. ``awaited`` are the members that a rebalance waits for."""

    partitions: Mapping[Key, Reading]
    members: int = 0
    awaited: Sequence[Member] = ()


class Past(msgspec.Struct, frozen=True, kw_only=True):
    """What the stored records tell of a reader when its watch begins. A *run* is a time with members."""

    # Whether it has run more than once, or has committed without members.
    is_regular: bool = False
    by_command: bool = False
    # Whether it is older than the watch, and nothing is stored of its runs but the time of its last commit.
    hides_runs: bool = False
    # The last run (None if unknown), the pause before it (None for the first run), and the time since its end.
    run_s: float | None = 0.0
    pause_s: float | None = None
    absent_s: float = 0.0
    # The time from the last commit to the end of that run.
    silent_s: float = 0.0

    @property
    def has_just_committed(self) -> bool:
        """Whether a consumer without membership may still run, if it commits each minute and a restart took two."""
        return self.hides_runs and self.run_s == 0 and self.absent_s < 180
