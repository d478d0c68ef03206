"""kafka-python's names on top of this client: ``from logeion.compat.kafka import KafkaProducer, KafkaConsumer``.

These differ from kafka-python 3 in all classes:

- If no broker answers, NoBrokersAvailable is raised at once, and not after ``bootstrap_timeout_ms``.
- Errors have ``error.retriable`` in place of base classes such as ``RetriableError``.
- Kerberos, AWS IAM and proxies raise KafkaConfigurationError. So do certificates or passwords without
  ``security_protocol``, which kafka-python ignores. TLS and the other SASL mechanisms work.
- ``retries`` and the settings of sockets, metadata, metrics and backoff are accepted, but have no effect.
  ``delivery_timeout_ms`` limits the retries.
"""

from __future__ import annotations

from . import errors as errors
from .admin import KafkaAdminClient as KafkaAdminClient
from .consumer import KafkaConsumer as KafkaConsumer
from .producer import KafkaProducer as KafkaProducer
from .structs import ConsumerGroupMetadata as ConsumerGroupMetadata
from .structs import ConsumerRebalanceListener as ConsumerRebalanceListener
from .structs import ConsumerRecord as ConsumerRecord
from .structs import OffsetAndMetadata as OffsetAndMetadata
from .structs import OffsetAndTimestamp as OffsetAndTimestamp
from .structs import RecordMetadata as RecordMetadata
from .structs import TopicPartition as TopicPartition

__all__ = [
    "ConsumerGroupMetadata",
    "ConsumerRebalanceListener",
    "ConsumerRecord",
    "KafkaAdminClient",
    "KafkaConsumer",
    "KafkaProducer",
    "OffsetAndMetadata",
    "OffsetAndTimestamp",
    "RecordMetadata",
    "TopicPartition",
    "errors",
]
