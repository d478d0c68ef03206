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
import sys
from types import ModuleType
from typing import TYPE_CHECKING

if __name__ == "client":
    raise ImportError("import logeion.client: a second copy of every class would be loaded under the name client")

if TYPE_CHECKING:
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
        if name not in _HOMES:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        value = globals()[name] = getattr(importlib.import_module(f"{__name__}.{_HOMES[name]}"), name)
        return value

    def __dir__() -> list[str]:
        return sorted({*globals(), *_HOMES})


class _MovedModule(ModuleType):
    """A pickle names the module of each class. Up to release 0.2.0 the modules of some values had no folder."""

    def __init__(self, folder: str, name: str) -> None:
        super().__init__(f"{__name__}.{name}")
        self._home = f"{__name__}.{folder}.{name}"

    def __getattr__(self, name: str) -> object:
        if not name[:1].isupper():  # no class: tools such as freezegun ask each module for their own names
            raise AttributeError(f"module {self.__name__!r} has no attribute {name!r}")
        return getattr(importlib.import_module(self._home), name)


for _folder, _name in (
    ("admin", "access"),
    ("admin", "groups"),
    ("admin", "transaction_info"),
    ("net", "addresses"),
    ("net", "metadata"),
    ("producer", "deliveries"),
    ("producer", "transaction_offsets"),
):
    sys.modules[f"{__name__}.{_name}"] = _MovedModule(_folder, _name)
