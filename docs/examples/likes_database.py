"""Likes and dislikes in a SQL database, counted exactly through crashes.

A web process stores a user's vote, and saves an event in the same transaction. A relay publishes the events. A counter
adds them to a tally, in the transaction that stores its offsets. A lost or a repeated event would spoil the tally.

    python docs/examples/likes_database.py [--database URL] [--bootstrap HOST:PORT]

That starts all three, votes, and kills each of them once. Use an empty database. A role runs one part alone:

    logeion run --name relay -- python docs/examples/likes_database.py relay --database postgresql:///likes
"""

from __future__ import annotations

import argparse
import contextlib
import functools
import http.client
import http.server
import json
import os
import random
import secrets
import socket
import sqlite3
import subprocess
import sys
import tempfile
import time
import urllib.parse
from dataclasses import dataclass
from typing import Any

import logeion
from logeion.database import create_tables, run_consumer, run_relay, save_event

USERS = 50


@dataclass
class Voted:
    vote: int  # 1 is a like, -1 a dislike
    before: int  # the user's earlier vote, or 0
    number: int  # counts this user's votes


def connect(url: str) -> Any:
    parts = urllib.parse.urlsplit(url)
    if parts.scheme == "postgresql":
        import psycopg

        return psycopg.connect(url)
    if parts.scheme == "mysql":
        import pymysql

        login = {"user": parts.username, "password": urllib.parse.unquote(parts.password or "")}
        options = dict(urllib.parse.parse_qsl(parts.query))
        return pymysql.connect(host=parts.hostname, port=parts.port, database=parts.path[1:], **login, **options)
    return sqlite3.connect(url.removeprefix("sqlite:///"), timeout=30)


def run(connection: Any, statement: str, *values: object) -> Any:
    cursor = connection.cursor()
    cursor.execute(statement if isinstance(connection, sqlite3.Connection) else statement.replace("?", "%s"), values)
    return cursor


def set_up(url: str) -> None:
    with contextlib.closing(connect(url)) as connection:
        create_tables(connection)
        run(connection, "CREATE TABLE users (id INTEGER PRIMARY KEY, vote INTEGER, votes INTEGER)")
        run(connection, "CREATE TABLE tally (likes INTEGER, dislikes INTEGER, votes INTEGER)")
        run(connection, "INSERT INTO tally VALUES (0, 0, 0)")
        for user in range(USERS):
            run(connection, "INSERT INTO users VALUES (?, 0, 0)", user)
        connection.commit()


def serve(url: str, votes: logeion.Topic[int, Voted], listener: socket.socket) -> None:
    """Takes POST /USER/like and POST /USER/dislike. It needs no broker."""

    class Votes(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            _, user, word = self.path.split("/")
            vote = 1 if word == "like" else -1
            with contextlib.closing(connect(url)) as connection:
                run(connection, "UPDATE users SET votes = votes + 1 WHERE id = ?", int(user))  # locks the row
                before, number = run(connection, "SELECT vote, votes FROM users WHERE id = ?", int(user)).fetchone()
                run(connection, "UPDATE users SET vote = ? WHERE id = ?", vote, int(user))
                save_event(connection, votes, Voted(vote, before, number), key=int(user))
                connection.commit()
            answer = json.dumps({"number": number}).encode()
            self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(answer), answer))

    server = http.server.ThreadingHTTPServer(listener.getsockname(), Votes, bind_and_activate=False)
    server.socket = listener
    server.serve_forever()


def count(record: logeion.Record[int, Voted], connection: Any) -> None:
    likes, dislikes = ((record.value.vote == side) - (record.value.before == side) for side in (1, -1))
    run(connection, "UPDATE tally SET likes = likes + ?, dislikes = dislikes + ?, votes = votes + 1", likes, dislikes)


def post(port: int, user: int, word: str) -> int:
    """Votes, and returns the vote's number."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as web:
        web.request("POST", f"/{user}/{word}")
        return int(json.load(web.getresponse())["number"])


def totals(url: str) -> tuple[tuple[int, ...], tuple[int, ...]]:
    """(likes, dislikes, votes) by the tally, and by the users' rows."""
    with contextlib.closing(connect(url)) as connection:
        tally = tuple(run(connection, "SELECT likes, dislikes, votes FROM tally").fetchone())
        users = run(connection, "SELECT vote, votes FROM users").fetchall()
    sides = [vote for vote, _ in users]
    return tally, (sides.count(1), sides.count(-1), sum(votes for _, votes in users))


def show(url: str | None, bootstrap: str | None) -> None:
    import logeion.testing

    with contextlib.ExitStack() as stack:
        url = url or f"sqlite:///{stack.enter_context(tempfile.TemporaryDirectory())}/likes.db"
        bootstrap = bootstrap or stack.enter_context(logeion.testing.broker()).bootstrap
        client, topic = stack.enter_context(logeion.connect(bootstrap)), f"votes-{secrets.token_hex(4)}"
        client.admin.create_topic(topic, partitions=2)
        stack.callback(client.admin.delete_topic, topic)
        set_up(url)
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))

        def start(role: str) -> subprocess.Popen[bytes]:
            line = [sys.executable, __file__, role, "--database", url, "--bootstrap", bootstrap, "--topic", topic]
            # With the same instance id, as under `logeion run`, a new process takes over from a dead one at once.
            environment = os.environ | {"LOGEION_INSTANCE": f"{role}.0"}
            process = stack.enter_context(subprocess.Popen(line, stdin=listener.fileno(), env=environment))
            stack.callback(process.kill)
            return process

        running, dice = {role: start(role) for role in ("web", "relay", "counter")}, random.Random(7)
        for role, process in running.items():
            counted = totals(url)[0][2]
            while totals(url)[0][2] < counted + 30:
                post(listener.getsockname()[1], dice.randrange(USERS), dice.choice(["like", "dislike"]))
                time.sleep(0.01)
            process.kill()
            print(f"the {role} process ended with {process.wait()}")
            start(role)
        deadline = time.monotonic() + 60
        while len(set(found := totals(url))) > 1 and time.monotonic() < deadline:
            time.sleep(0.1)
        print("{} like it, {} do not, after {} votes".format(*found[0]))
        assert found[0] == found[1], f"not exact: {found}"


def main() -> None:
    options = argparse.ArgumentParser(description="Count likes and dislikes exactly, in a SQL database.")
    roles = ["web", "relay", "counter"]
    options.add_argument("role", nargs="?", choices=roles, help="web takes a listening socket as its standard input")
    options.add_argument("--database", help="sqlite:///FILE, postgresql://… or mysql://…; by default a temporary file")
    options.add_argument("--bootstrap", help="a Kafka; by default one is started for this run")
    options.add_argument("--topic", default="votes", help="the topic of a role (default: votes)")
    chosen = options.parse_args()
    votes, database = logeion.Topic(chosen.topic, key=int, value=Voted), functools.partial(connect, chosen.database)
    if chosen.role is None:
        show(chosen.database, chosen.bootstrap)
    elif chosen.database is None:
        options.error("a role needs --database")
    elif chosen.role == "web":
        serve(chosen.database, votes, socket.socket(fileno=0))
    elif chosen.role == "relay":
        with logeion.connect(chosen.bootstrap) as client:
            run_relay(client, database)
    else:
        with logeion.connect(chosen.bootstrap) as client:
            run_consumer(client, database, votes, group=f"{chosen.topic}-tally", handler=count)


if __name__ == "__main__":
    main()
