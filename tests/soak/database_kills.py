"""Likes in a real database server, through kills of the web process, the relay, the consumer and the node.

The programs are those of docs/examples/likes_database.py. Eight web processes share a socket. Two relays and three
consumers run under `logeion run`.

The run ends with 1 if the tally differs from the users' rows, an answered vote is missing, or the first copies of a
user's events are not all in the topic, in order.
"""

from __future__ import annotations

import contextlib
import http.client
import os
import random
import signal
import socket
import subprocess
import sys
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import psutil

import logeion
from docs.examples import likes_database as likes
from logeion.client.database.sql import MYSQL_DELETE
from tests.harness import databases
from tests.harness.broker import Broker, running_broker
from tests.harness.polling import until
from tests.harness.soak import Workload, soak
from tests.soak.kills import Victim, main

VOTES = logeion.Topic("votes", key=int, value=likes.Voted)
# Against the flow of the votes, so that each victim of a round still has work when its turn comes.
VICTIMS: dict[str, Victim] = {
    "counter": (3, "counter", ""),
    "relay": (3, "relay", ""),
    "web": (3, "web", ""),
    "node": (1, "node", ""),
}
# Half of the kills come at the worst moment: a lock on the table's rows stops the victim in this statement.
WORST = {
    "web": ("logeion_outbox_locks", databases.LOCKING),  # the vote is written, and its event is not
    "relay": ("logeion_outbox", "DELETE"),  # the events are published, and still in the outbox
    "counter": ("tally", "UPDATE tally"),  # the event is noted as applied, and is not counted
}
PROCESSES = {"web": 8, "relay": 2, "counter": 3}
WITHIN_S = 180.0


class Likes(Workload):
    """The example's three programs, and voters who compete for few users."""

    def __init__(
        self, folder: Path, node: Broker, server: databases.Server, seed: int, processes: dict[str, int]
    ) -> None:
        self.processes = processes
        self.folder, self.node, self.server, self.url = folder, node, server, server.database()
        self.chance, self.kills = random.Random(seed), Counter[str]()
        self.answered: list[tuple[int, int, int]] = []  # (user, the vote's number, the vote)
        self.runners: dict[str, subprocess.Popen[bytes]] = {}
        self._stack, self._stop = contextlib.ExitStack(), threading.Event()
        self._listener = self._stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        self._log = self._stack.enter_context((folder / "programs.log").open("w"))

    def _program(self, role: str) -> list[str]:
        return [sys.executable, likes.__file__, role, "--database", self.url]

    def _launch(self, command: list[str], stop: int, stdin: int = subprocess.DEVNULL) -> subprocess.Popen[bytes]:
        process = subprocess.Popen(command, stdin=stdin, stdout=self._log, stderr=self._log)
        self._stack.enter_context(process)
        self._stack.callback(process.send_signal, stop)
        return process

    def _start_web(self) -> subprocess.Popen[bytes]:
        return self._launch(self._program("web"), signal.SIGKILL, self._listener.fileno())

    def start(self) -> None:
        likes.set_up(self.url)
        with logeion.connect(self.node.bootstrap) as client:
            client.admin.create_topic(VOTES.name, partitions=4)
        for role in ("relay", "counter"):
            runner = [sys.executable, "-m", "logeion", "run", "--name", role, "-b", self.node.bootstrap]
            runner += ["-n", str(self.processes[role])]
            runner += ["--max-restarts", "1000", "--state-dir", str(self.folder / role), "--"]
            self.runners[role] = self._launch([*runner, *self._program(role)], signal.SIGTERM)
        self.webs = [self._start_web() for _ in range(self.processes["web"])]
        voters = len(self.webs) + 2
        threads = self._stack.enter_context(ThreadPoolExecutor(voters))
        self._stack.callback(self._stop.set)
        self._voters = [threads.submit(self._vote, random.Random(self.chance.random())) for _ in range(voters)]
        self.await_counting()

    def _vote(self, chance: random.Random) -> None:
        while not self._stop.wait(0.03 * len(self.webs)):
            user, vote = chance.randrange(chance.choice([2, likes.USERS])), chance.choice([1, -1])
            with contextlib.suppress(OSError, http.client.HTTPException):
                number = likes.post(self._listener.getsockname()[1], user, "like" if vote == 1 else "dislike")
                self.answered.append((user, number, vote))

    def await_counting(self) -> None:
        """Returns when the tally has as many votes as the users had, and a new one."""
        wanted = likes.totals(self.url)[1][2]
        until(lambda: likes.totals(self.url)[0][2] > wanted, WITHIN_S, "the count of a new vote", pause_s=0.1)

    def faults(self, victims: Sequence[str]) -> Iterator[Callable[[], None]]:
        """The kills come in rounds, so that several programs are down or recover at once."""
        counts = Counter(victims)
        rounds = range(max(counts.values()))
        turns = {victim: self.chance.sample(rounds, counts[victim]) for victim in VICTIMS}
        for number in rounds:
            yield from (partial(self.kill, victim) for victim in VICTIMS if number in turns[victim])
            yield self.await_counting

    def kill(self, victim: str) -> None:
        self.kills[victim] += 1
        if victim not in WORST or self.kills[victim] % 2 == 0:
            self._kill(victim)
        else:
            table, statement = WORST[victim]
            if statement == "DELETE" and self.server.kind != "postgresql":
                statement = MYSQL_DELETE
            with contextlib.closing(likes.connect(self.url)) as locker:
                likes.run(locker, "SET TRANSACTION ISOLATION LEVEL READ COMMITTED")  # MariaDB would lock the gaps

                def is_stopped() -> bool:
                    likes.run(locker, f"SELECT * FROM {table} FOR UPDATE SKIP LOCKED")
                    return bool(self.server.sessions(statement))

                until(is_stopped, WITHIN_S, statement, pause_s=0.02)
                self._kill(victim)
                if victim == "relay":
                    self.server.end_sessions(statement)  # the server would finish the dead relay's statement

    def _kill(self, victim: str) -> None:
        if victim == "web":
            # One that is in a request, if there is any: each request has a thread.
            self.chance.shuffle(self.webs)
            web = max(self.webs, key=lambda web: psutil.Process(web.pid).num_threads())
            web.kill()
            web.wait()
            self.webs[self.webs.index(web)] = self._start_web()
        elif victim == "node":
            self.node.flags = ("--port", self.node.bootstrap.rpartition(":")[2])
            self.node.destroy()
            self.node.start()
        else:
            os.kill(until(partial(self._at_work, victim), WITHIN_S, f"a {victim}"), signal.SIGKILL)

    def _at_work(self, role: str) -> int | None:
        """The pid of the relay that has the lease, or of any consumer."""
        with contextlib.closing(likes.connect(self.url)) as connection:
            (holder,) = likes.run(connection, "SELECT relay FROM logeion_outbox_relay").fetchone()
        found = []
        for process in psutil.Process(self.runners[role].pid).children(recursive=True):
            with contextlib.suppress(psutil.Error):
                is_program = process.cmdline()[1:3] == [likes.__file__, role]
                if is_program and (role == "counter" or process.environ().get("LOGEION_INSTANCE") == holder):
                    found.append(process.pid)
        return self.chance.choice(found) if found else None

    def finish(self) -> None:
        self._stop.set()
        for voter in self._voters:
            voter.result()

        def is_drained() -> bool:
            with contextlib.closing(likes.connect(self.url)) as connection:
                if likes.run(connection, "SELECT COUNT(*) FROM logeion_outbox").fetchone()[0]:
                    return False
                stored = likes.run(connection, "SELECT SUM(next_offset) FROM logeion_offsets").fetchone()[0]
            return bool(stored == sum(reader.end_offsets().values()))

        with logeion.connect(self.node.bootstrap) as client:
            until_end = partial(client.consume, VOTES, until="end")
            reader = until_end()
            until(is_drained, WITHIN_S, "an empty outbox, and offsets at the topic's end", pause_s=0.2)
            self.events = list(until_end(isolation_level="read_committed"))

    def end(self) -> None:
        self._stack.close()

    def judge(self) -> dict[str, Any]:
        tally, rows = likes.totals(self.url)
        anomalies = [] if tally == rows else [f"the tally is {tally}, and the users' rows give {rows}"]
        firsts: dict[int, list[likes.Voted]] = defaultdict(list)
        for event in self.events:
            if event.value.number == len(firsts[event.key]) + 1:
                firsts[event.key].append(event.value)
            elif event.value not in firsts[event.key]:
                anomalies.append(f"user {event.key}: {event.value} is out of order")
        if (published := sum(map(len, firsts.values()))) != rows[2]:
            anomalies.append(f"{published} of {rows[2]} votes are in the topic")
        votes = {(user, voted.number, voted.vote) for user, its in firsts.items() for voted in its}
        anomalies += [f"the answered vote {vote} is lost" for vote in self.answered if vote not in votes]
        figures = {"likes, dislikes, votes": tally, "answered votes": len(self.answered)}
        figures |= {"events published again": len(self.events) - published}
        return {"valid": not anomalies, "anomalies": anomalies[:20], **figures}


def run(
    folder: Path, victims: Sequence[str], seed: int, server: str, processes: dict[str, int] = PROCESSES
) -> dict[str, Any]:
    """The figures and the verdict of one run. The folder gets the node's data and the logs."""
    began = time.monotonic()
    with databases.server(server) as database, running_broker(folder) as node:
        load = Likes(folder, node, database, seed, processes)
        result: dict[str, Any] = soak(load, load.faults(victims))
    return result | {"server": server, "seed": seed, "seconds": round(time.monotonic() - began), "kills": load.kills}


if __name__ == "__main__":
    main(run, VICTIMS, server=databases.SERVERS)
