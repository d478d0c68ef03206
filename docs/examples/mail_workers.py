"""Workers share the mails of one partition. Some workers are killed in the middle of a mail, and none is lost.

A killed worker's mail goes to another worker. A mail without an address is rejected, and becomes a dead letter.

    python docs/examples/mail_workers.py [--bootstrap HOST:PORT] [--mails 200]
"""

from __future__ import annotations

import argparse
import contextlib
import multiprocessing
import os
import secrets
import signal
import time

import msgspec

import logeion
import logeion.testing

WORKERS, KILLS = 4, 2


class Mail(msgspec.Struct):
    number: int
    address: str
    deadly: bool = False  # the first worker that gets this mail is killed


def work(bootstrap: str, name: str) -> None:
    """Takes mails until SIGTERM. To send a mail, this example writes its number and attempt to a topic."""
    with logeion.connect(bootstrap) as client, client.producer(linger_ms=0) as producer:
        queue = client.queue(logeion.Topic(name, value=Mail), group=name)
        for job in queue:
            with job:
                if not job.value.address:
                    job.reject()
                    continue
                if job.value.deadly and job.delivery_count == 1:
                    os.kill(os.getpid(), signal.SIGKILL)
                time.sleep(0.005)
                producer.send(f"sent-{name}", b"%d %d" % (job.value.number, job.delivery_count)).result()


def main() -> None:
    options = argparse.ArgumentParser(description="Send each mail, although workers are killed.")
    options.add_argument("--bootstrap", help="a Kafka with dead letters; by default one is started for this run")
    options.add_argument("--mails", type=int, default=200, help="how many mails are sent (default: 200)")
    chosen = options.parse_args()
    if chosen.mails <= KILLS:
        options.error(f"--mails must be more than {KILLS}")
    name = f"mails-{secrets.token_hex(4)}"  # of the topic and of the queue
    with contextlib.ExitStack() as stack:
        bootstrap = chosen.bootstrap or stack.enter_context(logeion.testing.broker()).bootstrap
        client = stack.enter_context(logeion.connect(bootstrap))
        for topic in (name, f"sent-{name}"):
            client.admin.create_topic(topic, partitions=1)
            stack.callback(client.admin.delete_topic, topic)

        mails = logeion.Topic(name, value=Mail)
        deadly = {chosen.mails * kill // (KILLS + 1) for kill in range(1, KILLS + 1)}
        with client.producer() as producer:
            producer.send(mails, Mail(-1, ""))
            for number in range(chosen.mails):
                producer.send(mails, Mail(number, f"user{number}@example.org", number in deadly))

        spawn = multiprocessing.get_context("spawn")
        workers = [spawn.Process(target=work, args=(bootstrap, name)) for _ in range(WORKERS)]
        for worker in workers:
            worker.start()
            stack.callback(worker.join)
            stack.callback(worker.terminate)

        attempts = {}
        with client.consume(f"sent-{name}", auto_offset_reset="earliest") as records:
            for record in records:
                number, attempt = map(int, record.value.split())
                attempts[number] = attempt
                if len(attempts) == chosen.mails:
                    break
        letter = next(iter(client.consume(logeion.Topic(f"dlq.{name}", value=Mail), auto_offset_reset="earliest")))

        print(f"{sum(worker.exitcode == -signal.SIGKILL for worker in workers)} of {WORKERS} workers were killed")
        print(f"{len(attempts)} of {chosen.mails} mails were sent")
        print(f"a second attempt sent the mails {sorted(number for number in attempts if attempts[number] > 1)}")
        print(f"a dead letter has {letter.value}")


if __name__ == "__main__":
    main()
