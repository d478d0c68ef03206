"""The settings of a share group that its Queues obey. Pure. ``settings/resources.py`` has their ranges."""

from __future__ import annotations

import itertools
import re
from collections.abc import Mapping

import msgspec

EARLIEST, LATEST = "earliest", "latest"

_BY_DURATION = re.compile(
    r"by_duration:P(?=.)(?:(\d{1,6})D)?(?:T(?=.)(?:(\d{1,7})H)?(?:(\d{1,9})M)?(?:(\d{1,10}(?:\.\d{1,9})?)S)?)?",
    re.IGNORECASE | re.ASCII,
)


def parse_reset_duration_ms(offset_reset: str) -> int | None:
    """The duration in a value such as ``by_duration:PT1H`` (ISO 8601); None for any other text."""
    found = _BY_DURATION.fullmatch(offset_reset)
    if found is None:
        return None
    days, hours, minutes, seconds = (float(number or 0) for number in found.groups())
    return round((((days * 24 + hours) * 60 + minutes) * 60 + seconds) * 1000)


# The key of each field of ``QueueSettings``.
KEYS = {
    "offset_reset": "share.auto.offset.reset",
    "isolation_level": "share.isolation.level",
    "lock_ms": "share.record.lock.duration.ms",
    "delivery_limit": "share.delivery.count.limit",
    "locks_max": "share.partition.max.record.locks",
    "may_renew": "share.renew.acknowledge.enable",
    "dead_letter_topic": "errors.deadletterqueue.topic.name",
    "copies_records": "errors.deadletterqueue.copy.record.enable",
    "retry_delay_ms": "share.retry.delay.ms",
    "retry_delay_max_ms": "share.retry.delay.max.ms",
    "overtake": "share.overtake.enable",
}


# The factor between two delays. By default they grow slowly, so that a backlog of retries is soon done.
GROWTH, OWN_LIMIT_GROWTH = 1.2, 2.0
# The delays stop growing at this share of the longest one, which leaves room for jitter.
LAST_SHARE = 0.8
# The multiples of this number lie evenly between two whole numbers, however many of them are taken.
GOLDEN_RATIO = 0.6180339887498949


class QueueSettings(msgspec.Struct, frozen=True, kw_only=True, rename=KEYS):
    """Kafka lacks the last three settings. The defaults of dead letters depend on the cluster: see ``queue_letters``.

    The default attempts last for at least four hours.
    """

    offset_reset: str = EARLIEST
    isolation_level: str = "read_committed"
    lock_ms: int = 30_000
    delivery_limit: int = 60
    locks_max: int = 2_000
    may_renew: bool = True
    dead_letter_topic: str = ""
    copies_records: bool = False
    retry_delay_ms: int = 1_000
    retry_delay_max_ms: int = 900_000
    overtake: bool = False
    # Whether the queue has set these. They are no settings themselves.
    has_own_limit: bool = False
    has_own_delay: bool = False

    @classmethod
    def from_configs(cls, configs: Mapping[str, str]) -> QueueSettings:
        """The settings of a group on which these keys were set. The Controller has checked the values."""
        values: dict[str, str | int | bool] = {
            "has_own_limit": KEYS["delivery_limit"] in configs,
            "has_own_delay": KEYS["retry_delay_ms"] in configs,
        }
        for key, kind in _TYPES.items():
            if (text := configs.get(key)) is not None:
                values[key] = text.strip().lower() == "true" if kind is bool else kind(text.strip())
        return msgspec.convert(values, cls)

    @property
    def is_read_committed(self) -> bool:
        """Whether records of open and aborted transactions are left out."""
        return self.isolation_level.lower() == "read_committed"

    @property
    def limits_by_lock_count(self) -> bool:
        """Whether ``locks_max`` counts locked records. Otherwise it is Kafka's span of offsets from the start on."""
        return self.overtake or self.retry_delay_ms > 0

    def redelivery_delays_ms(self, deliveries: int) -> tuple[int, int]:
        """The shortest and the longest wait of a record after this number of failed deliveries."""
        earlier_waits = deliveries - (1 if self.has_own_delay else 2)
        if earlier_waits < 0:
            return 0, 0
        first = self.retry_delay_ms if self.has_own_delay else min(self.retry_delay_ms, self.retry_delay_max_ms)
        most = max(self.retry_delay_max_ms, first)
        grown = first * (OWN_LIMIT_GROWTH if self.has_own_limit else GROWTH) ** min(earlier_waits, 100)
        shortest = max(first, min(grown, most * LAST_SHARE))
        return round(shortest), min(round(2 * shortest), most)

    def count_lasting_attempts(self, least: int, waited_ms: int) -> int:
        """The failed deliveries, at least so many, after which a record's waits add up to this time."""
        waits = itertools.accumulate(self.redelivery_delays_ms(count)[0] for count in range(1, self.delivery_limit))
        return max(least, 1 + sum(1 for _ in itertools.takewhile(waited_ms.__gt__, waits)))

    def redelivery_delay_ms(self, deliveries: int, offset: int) -> int:
        """The wait of one record. Its offset chooses the jitter, so records that have failed together drift apart."""
        shortest, longest = self.redelivery_delays_ms(deliveries)
        return shortest + round((longest - shortest) * (offset * GOLDEN_RATIO % 1))


_TYPES = {
    field.encode_name: type(field.default) for field in msgspec.structs.fields(QueueSettings) if field.name in KEYS
}
