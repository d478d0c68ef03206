"""Loops that make a dead letter of each order that does not decode, and one that copies letters."""

import msgspec

from bench.width.programs.timing import timed


class Order(msgspec.Struct):
    id: int


def set_aside(bootstrap: str, source: str, group: str, good: int) -> None:
    import logging

    from logeion import Topic, connect

    # The other loop logs nothing either.
    logging.disable(logging.ERROR)
    topic = Topic(source, value=Order, on_decode_error=f"dead-letter:dlq.{group}")
    with connect(bootstrap) as client, timed(), client.consume(topic, group=group, until="end") as consumer:
        assert sum(1 for _ in consumer) == good


def set_aside_by_hand(bootstrap: str, source: str, letters: str, count: int) -> None:
    """Waits for the letters of each batch, as it would have to before a commit."""
    from bench.width.programs.confluent import new_producer, read_batches

    producer, decode = new_producer(bootstrap), msgspec.json.Decoder(Order).decode
    producer.list_topics(letters)
    with timed():
        for batch in read_batches(bootstrap, source, count):
            for record in batch:
                try:
                    decode(record.value())
                except msgspec.ValidationError as error:
                    partition, offset = str(record.partition()), str(record.offset())
                    headers = {"topic": source, "partition": partition, "offset": offset, "error": str(error)}
                    producer.produce(letters, record.value(), record.key(), headers=headers)
            producer.flush()


def copy_by_hand(bootstrap: str, source: str, target: str, count: int) -> None:
    from bench.width.programs.confluent import new_producer, read_batches

    producer = new_producer(bootstrap)
    for batch in read_batches(bootstrap, source, count):
        for record in batch:
            producer.produce(target, record.value(), record.key(), headers=record.headers())
        producer.flush()
