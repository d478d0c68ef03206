"""A Kafka client: it speaks only the wire protocol, so it works against any Kafka.

This package is the asyncio core. Most programs use ``logeion`` (blocking) or ``logeion.aio`` instead.

    async with connect("localhost:9092") as client:
        async with client.producer() as producer:
            print(await producer.send("orders", b"9.50", b"ada"))
        async with client.consumer() as consumer:
            await consumer.assign("orders", Start("start"), to_end=True)
            async for partition, record in consumer:
                print(partition, record.offset, record.value)
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING

if __name__ == "client":
    raise ImportError("import logeion.client: a second copy of every class would be loaded under the name client")

if TYPE_CHECKING:
    from . import instance as instance
    from .aio.connecting import Client as Client
    from .aio.connecting import connect as connect
    from .consumer.consumer import Consumer as Consumer
    from .letters.admin import Admin as Admin
    from .net.cluster import Cluster as Cluster
    from .positions import Start as Start
    from .positions import TopicPartition as TopicPartition
    from .producer.producer import Delivery as Delivery
    from .producer.producer import Producer as Producer
    from .producer.producer import RecordMetadata as RecordMetadata

# Names are loaded at their first use, because each command imports a module of this package, and few need all of them.
_HOMES = {
    "Admin": "letters.admin",
    "Client": "aio.connecting",
    "Cluster": "net.cluster",
    "Consumer": "consumer.consumer",
    "Delivery": "producer.producer",
    "Producer": "producer.producer",
    "RecordMetadata": "producer.producer",
    "Start": "positions",
    "TopicPartition": "positions",
    "connect": "aio.connecting",
}

# Type checkers follow the imports above. They would take any other name for valid if they saw ``__getattr__``.
if not TYPE_CHECKING:
    __all__ = sorted(_HOMES)

    def __getattr__(name: str) -> object:
        if name == "instance":  # the manual uses this module as an attribute
            return importlib.import_module(f"{__name__}.instance")
        if name not in _HOMES:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        value = globals()[name] = getattr(importlib.import_module(f"{__name__}.{_HOMES[name]}"), name)
        return value

    def __dir__() -> list[str]:
        return sorted({*globals(), *_HOMES})
