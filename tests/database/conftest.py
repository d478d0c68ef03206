"""Each test gets a database of its own: SQLite in the first tier, and both servers in the second."""

from __future__ import annotations

import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from docs.examples.likes_database import connect, run
from logeion.database import create_tables
from tests.harness import databases, tools

ALL = ["sqlite", *databases.SERVERS]
KINDS = tools.marked(pytest.mark.second_tier, ALL, but=["sqlite"])
on_servers = pytest.mark.parametrize("kind", KINDS[1:])
on_all = pytest.mark.parametrize("kind", KINDS)
# CI runs these only on SQLite.
on_all_at_release = pytest.mark.parametrize("kind", tools.marked(pytest.mark.release, ALL, but=["sqlite"]))


class Database:
    def __init__(self, server, stack):
        self.server, self.url, self._stack = server, server.database(), stack
        with self.transaction() as connection:
            create_tables(connection)
            run(connection, "CREATE TABLE done (what VARCHAR(100))")

    def __call__(self):
        return connect(self.url)

    def open(self):
        return self._stack.enter_context(contextlib.closing(self()))

    @contextlib.contextmanager
    def transaction(self):
        with contextlib.closing(self()) as connection:
            yield connection
            connection.commit()

    def ask(self, statement, *values):
        with self.transaction() as connection:
            cursor = run(connection, statement, *values)
            return [tuple(row) for row in cursor.fetchall()] if cursor.description else []

    def count(self, table):
        return self.ask(f"SELECT COUNT(*) FROM {table}")[0][0]

    def done(self):
        return sorted(what for (what,) in self.ask("SELECT what FROM done"))


@pytest.fixture(scope="session")
def servers():
    with contextlib.ExitStack() as stack:
        started = {}
        yield lambda kind: started.get(kind) or started.setdefault(kind, stack.enter_context(databases.server(kind)))


@pytest.fixture
def kind():
    return "sqlite"


@pytest.fixture
def db(servers, kind):
    with contextlib.ExitStack() as stack:
        yield Database(servers(kind), stack)


@pytest.fixture
def background(db, logeion_client, logeion_topic):
    """Runs a relay or a consumer in a thread. The result is a future, whose ``stop()`` ends the thread."""
    stops = []

    def start(function, *arguments, **named):
        stops.append(stop := threading.Event())
        future = pool.submit(function, logeion_client, *arguments, stop=stop, **named)
        future.stop = lambda: (stop.set(), future.result(60))
        return future

    with ThreadPoolExecutor(8) as pool:
        yield start
        for stop in stops:
            stop.set()
