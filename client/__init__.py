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

import sys

if __name__ == "client":
    raise ImportError("import logeion.client: a second copy of every class would be loaded under the name client")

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

# A pickle names the module of each class. Up to release 0.2.0 the modules of these values had no folder.
for _folder, _name in (
    ("admin", "access"),
    ("admin", "groups"),
    ("admin", "transaction_info"),
    ("net", "addresses"),
    ("net", "metadata"),
    ("producer", "deliveries"),
    ("producer", "transaction_offsets"),
):
    sys.modules[f"{__name__}.{_name}"] = sys.modules[f"{__name__}.{_folder}.{_name}"]
