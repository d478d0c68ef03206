"""The topic of transactions' states, and what Gateway and TransactionCoordinator both know about it. Pure."""

from __future__ import annotations

TRANSACTIONS_TOPIC = "__transaction_state"
# A transaction hangs once it has had no batch for this much longer than the longest timeout, as in Kafka.
LATE_PADDING_MS = 300_000

# Kafka's names of the states, in the order of their numbers in the log. No record has the last two.
STATE_NAMES = (
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
)

# The highest epoch that a producer gets. The one epoch above it is kept for the marker that fences the producer.
LAST_EPOCH = 32_766


def transactions_socket_name(topic_id: str, partition: int) -> str:
    """The name of the socket of this partition's TransactionCoordinator."""
    return f"transactions-{topic_id}-{partition}"
