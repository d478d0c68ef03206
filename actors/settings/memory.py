"""A node's memory budget, and its shares. Pure.

The shares add up to less than half of the budget. The rest is for the processes themselves, their partitions and
groups, and the page cache. Most shares have a ceiling, above which more memory would gain nothing.
"""

from __future__ import annotations

from dataclasses import dataclass

SETTING = "node.memory_bytes"
MIB = 1024 * 1024
# The budget of settings that no command has fitted to a host, as in the simulator.
AMPLE = 2**40


@dataclass(frozen=True)
class MemoryBudget:
    """The ``total`` bytes of a node and all its Gateways. ``in_flight_bytes`` is the setting; 0 if it is not set."""

    total: int = AMPLE
    gateways: int = 1
    in_flight_bytes: int = 0

    @property
    def max_in_flight_request_bytes(self) -> int:
        """The bytes of all requests in flight in one Gateway."""
        return max(min(self._share_per_gateway(8), 512 * MIB), self.in_flight_bytes)

    @property
    def connection_request_bytes(self) -> int:
        """The bytes of one connection's requests in flight. The connection leaves room for others."""
        return self.in_flight_bytes or self.max_in_flight_request_bytes // 4

    @property
    def loaded_fetch_bytes(self) -> int:
        """The bytes that one Gateway has read from the disk for fetches, and has not sent yet."""
        return self._share_per_gateway(8)

    @property
    def fetch_response_bytes(self) -> int:
        """The bytes of records in one response. The ceiling is the default of a Kafka broker's ``fetch.max.bytes``."""
        return min(self.loaded_fetch_bytes // 4, 55 * MIB)

    @property
    def tail_cache_bytes(self) -> int:
        """The bytes of one Gateway's cache of the newest batches."""
        return min(self._share_per_gateway(64), 16 * MIB)

    @property
    def job_batch_cache_bytes(self) -> int:
        """The bytes that one Gateway keeps of the batches from which it cuts jobs."""
        return min(self._share_per_gateway(64), 32 * MIB)

    @property
    def max_groups(self) -> int:
        """How many groups may be in use. A small group takes about 35 KiB, so they fill a seventh of the budget."""
        return max(1_000, min(4 * self.total // MIB, 10_000))

    def free_buffer_bytes(self, workers: int) -> int:
        """The bytes of unused buffers that each Gateway and each of the ``workers`` keeps."""
        return min(self.total // 16 // (self.gateways + workers), 32 * MIB)

    def compaction_map_bytes(self, workers: int) -> int:
        """The bytes of the map of keys in each of the ``workers``."""
        return self.total // 16 // workers

    def _share_per_gateway(self, divisor: int) -> int:
        return max(self.total // divisor // self.gateways, MIB)
