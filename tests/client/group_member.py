"""A member of a group that prints "partition offset" for each record, until its input ends.

The arguments: the client ("logeion", which may be an earlier release, or "confluent"), a broker, and a name for both
topic and group. Further ones are confluent-kafka's assignors.
"""

import os
import sys
import threading


def note(partition, offset):
    os.write(1, b"%d %d\n" % (partition, offset))


def with_logeion(bootstrap, name):
    import logeion

    with (
        logeion.connect(bootstrap) as client,
        client.consume(name, group=name, auto_offset_reset="earliest", heartbeat_interval_ms=100) as records,
    ):
        threading.Thread(target=lambda: (sys.stdin.read(), records.stop()), daemon=True).start()
        records.run(lambda record: note(record.partition, record.offset), concurrency=4)


def with_confluent(bootstrap, name, assignors="range,roundrobin"):
    from confluent_kafka import Consumer

    settings = {"bootstrap.servers": bootstrap, "group.id": name, "auto.offset.reset": "earliest"}
    consumer = Consumer(settings | {"heartbeat.interval.ms": 100, "partition.assignment.strategy": assignors})
    consumer.subscribe([name])
    (waiting := threading.Thread(target=sys.stdin.read, daemon=True)).start()
    while waiting.is_alive():
        if (message := consumer.poll(0.05)) is not None:
            assert not message.error(), message.error()
            note(message.partition(), message.offset())
    consumer.close()


if __name__ == "__main__":
    {"logeion": with_logeion, "confluent": with_confluent}[sys.argv[1]](*sys.argv[2:])
