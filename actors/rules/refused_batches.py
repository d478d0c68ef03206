"""The rule that no batch of an idempotent producer passes a refused one. Pure.

A client sends up to five batches without waiting. Suppose the first is refused, because no leader serves or too few
replicas are in sync, and the next could be appended. It must not reach the log: that would answer
OUT_OF_ORDER_SEQUENCE_NUMBER, which some clients (librdkafka) take for a loss and send everything again under a new
producer epoch. Or the log does not know the producer, and accepts any sequence as its first. So after a refusal all
later batches of the producer are refused, until it sends a refused batch again. Then the client has seen the refusal,
and begins with the oldest batch that it has.

Each gateway keeps this rule for what it refuses itself, and each leader for its own refusals. A producer whose refused
batches went through another broker meanwhile is refused once more than needed. Gateways forget refusals after a while
(``AGES``).
"""

from __future__ import annotations

from collections.abc import Hashable

# Seconds between calls of ``age_and_expire``, and the number of calls after which a producer's refusals are forgotten.
# Calls are counted, not time: while this process is paused, nothing is forgotten.
AGE_S = 1.0
AGES = 5
# The most producers, and the most sequences of one producer; a client has five batches on the way.
PRODUCERS_MAX = 10_000
SEQUENCES_MAX = 64
# After the highest sequence comes 0.
SEQUENCES = 2**31

Producer = tuple[Hashable, int, int]
"""A partition as its client names it (None: there is only one), the producer's id and its epoch."""


class _Refused:
    __slots__ = ("age", "sequences")

    def __init__(self) -> None:
        self.age = 0
        self.sequences: set[int] = set()


def _is_later_sequence(sequence: int, other: int) -> bool:
    """Whether a producer sends ``sequence`` after ``other``."""
    return 0 < (sequence - other) % SEQUENCES < SEQUENCES // 2


class Refusals:
    """The refusals of one gateway or one leader."""

    def __init__(self) -> None:
        self._refused: dict[Producer, _Refused] = {}

    def __len__(self) -> int:
        return len(self._refused)

    def record_refusal(self, producer: Producer, sequence: int) -> None:
        """The batch of this producer that begins with this sequence was refused.

        Refused batches that follow it are forgotten. They were refused earlier, so when the client sends them again,
        that does not show that it has seen the refusal of this one.
        """
        entry = self._refused.setdefault(producer, _Refused())
        entry.age = 0
        entry.sequences = {refused for refused in entry.sequences if not _is_later_sequence(refused, sequence)}
        if len(entry.sequences) < SEQUENCES_MAX:
            entry.sequences.add(sequence)
        if len(self._refused) > PRODUCERS_MAX:
            del self._refused[next(iter(self._refused))]

    def must_refuse(self, producer: Producer, sequence: int) -> bool:
        """Whether this batch must be refused: the client sent it after a refused one, before it could know of that.

        The caller notes that refusal, too.
        """
        entry = self._refused.get(producer)
        if entry is None:
            return False
        if sequence in entry.sequences or len(entry.sequences) >= SEQUENCES_MAX:
            del self._refused[producer]
            return False
        # If only later batches were refused, on a connection that the client has given up, this is the oldest it has.
        return self.has_earlier_refusal(producer, sequence)

    def has_earlier_refusal(self, producer: Producer, sequence: int) -> bool:
        """Whether an earlier batch of this producer was refused; asked for a batch that was accepted and held."""
        entry = self._refused.get(producer)
        if entry is None:
            return False
        return any(_is_later_sequence(sequence, refused) for refused in entry.sequences)

    def age_and_expire(self) -> None:
        """Count one more ``AGE_S`` without a new refusal, and forget producers that have reached ``AGES``."""
        for producer, entry in list(self._refused.items()):
            entry.age += 1
            if entry.age >= AGES:
                del self._refused[producer]
