"""Workers that parse each job of a queue, and accept it."""

import contextlib

from msgspec.json import decode

from bench.width.programs.timing import timed


def work(bootstrap: str, topic: str, group: str, count: int) -> None:
    from logeion import Topic, connect

    def handle(_: object) -> None:
        nonlocal count
        count -= 1
        if not count:
            queue.stop()

    with connect(bootstrap) as client:
        queue = client.queue(Topic(topic, value=dict), group=group, safe=True, max_jobs=500)
        with timed():
            queue.run(handle)
    assert not count


def work_with_confluent(bootstrap: str, topic: str, group: str, count: int) -> None:
    """Its default is 500 jobs at a time."""
    from confluent_kafka import AcknowledgeType, ShareConsumer

    settings = {"bootstrap.servers": bootstrap, "group.id": group, "share.acknowledgement.mode": "explicit"}
    with contextlib.ExitStack() as stack, timed():
        worker = stack.enter_context(contextlib.closing(ShareConsumer(settings)))
        worker.subscribe([topic])
        while count:
            for job in worker.poll(0.1):
                decode(job.value())
                worker.acknowledge(job, AcknowledgeType.ACCEPT)
                count -= 1
        worker.commit_sync()
