"""Likes and dislikes, counted exactly, with the user told at once.

A user may change their mind, and the last vote counts. The processor keeps each user's vote and each partition's tally
in tables. Tables and offsets are committed together, so a crash neither doubles nor loses a vote. A user is told as
soon as the vote is acknowledged: from then on no failure can lose it.

That needs neither Redis nor locks. The key is the user, so one task gets all votes of a user, one after the other. Each
task adds only to its own tally, and a reader adds the tallies up. A web server reads them from a view, in its memory.

    python docs/examples/likes.py [--bootstrap HOST:PORT] [--users 1000000]
"""

from __future__ import annotations

import argparse
import contextlib
import multiprocessing
import os
import random
import secrets
import tempfile
import time

import logeion
import logeion.testing
from logeion import streams


def count(bootstrap: str, name: str, folder: str, deadly_offset: int = -1) -> list[int]:
    """Counts the new votes, and returns the numbers of dislikes and likes. The process dies at ``deadly_offset``."""
    counter = streams.Processor(name)
    last = counter.table("last", key=int, value=bool)
    tallies = counter.table("tallies", key=int, value=list[int])

    @counter.on(logeion.Topic(name, key=int, value=bool))
    def voted(vote: streams.Record[int, bool], task: streams.Task) -> None:
        if vote.offset == deadly_offset:
            os.kill(os.getpid(), 9)
        tally = tallies.get(task.partition, [0, 0])
        if (before := last.get(vote.key)) is not None:
            tally[before] -= 1
        tally[vote.value] += 1
        last[vote.key], tallies[task.partition] = vote.value, tally

    streams.run(counter, bootstrap, until="end", state_dir=folder)
    # Any process can read a table, such as a web server.
    with logeion.connect(bootstrap) as client, streams.view(client, tallies) as view:
        return [sum(tally[likes] for _, tally in view.items()) for likes in (False, True)]


def main() -> None:
    options = argparse.ArgumentParser(description="Count likes and dislikes exactly.")
    options.add_argument("--bootstrap", help="a Kafka; by default one is started for this run")
    options.add_argument("--users", type=int, default=20_000, help="how many users vote (default: 20000)")
    chosen = options.parse_args()
    with contextlib.ExitStack() as stack:
        bootstrap = chosen.bootstrap or stack.enter_context(logeion.testing.broker()).bootstrap
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        client = stack.enter_context(logeion.connect(bootstrap))
        # Each run has votes of its own. The key is the user, so one user's votes are in one partition and in order.
        votes = logeion.Topic(f"votes-{secrets.token_hex(4)}", key=int, value=bool)
        client.admin.create_topic(votes.name, partitions=2)

        arguments, users = (bootstrap, votes.name, folder), range(chosen.users)
        dice, last = random.Random(7), [False] * len(users)
        with client.producer() as producer:
            for number, user in enumerate([*users, *dice.choices(users, k=len(users) // 2)]):
                if number == len(users):  # all have voted once, and now some change their mind
                    producer.flush()
                    count(*arguments)
                last[user] = dice.random() < 0.5
                producer.send(votes, last[user], user)
            producer.flush()
            asked, last[0] = time.monotonic(), True
            producer.send(votes, True, 0).result(10)
            print(f"user 0 was told after {1000 * (time.monotonic() - asked):.1f} ms")

        deadly = len(users) * 5 // 8  # in the middle of a partition's changes of mind
        doomed = multiprocessing.get_context("spawn").Process(target=count, args=(*arguments, deadly))
        doomed.start()
        doomed.join()
        print(f"the counter ended with {doomed.exitcode} at offset {deadly}")
        dislikes, likes = count(*arguments)
        print(f"{likes} like it, {dislikes} do not")
        for topic in client.admin.topics():
            if topic.name.startswith(votes.name):  # the votes, and the changelogs of their processor
                client.admin.delete_topic(topic.name)
        assert (likes, dislikes) == (last.count(True), last.count(False)), "not exact"


if __name__ == "__main__":
    main()
