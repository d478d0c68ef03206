"""A database for each test: SQLite in the first tier, Debian's servers in the second, MySQL at a release."""

from __future__ import annotations

import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import sqlalchemy

from docs.examples.likes_database import connect, run
from logeion.database import create_tables, run_consumer
from tests.harness import databases, tools

DRIVERS = {"postgresql:": "postgresql+psycopg:", "mysql:": "mysql+pymysql:"}
ALL = ["sqlite", *databases.SERVERS]
KINDS = tools.marked(pytest.mark.second_tier, ALL, but=["sqlite"])
KINDS += [pytest.param("mysql", marks=pytest.mark.release)]
on_servers = pytest.mark.parametrize("kind", KINDS[1:])
on_all = pytest.mark.parametrize("kind", KINDS)
# CI runs these only on SQLite.
on_all_at_release = pytest.mark.parametrize("kind", tools.marked(pytest.mark.release, [*ALL, "mysql"], but=["sqlite"]))


def on(*kinds):
    """Runs the test on these databases. Its own marker chooses the tier."""
    return pytest.mark.parametrize("kind", kinds)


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


@pytest.fixture
def engine_with(db):
    with contextlib.ExitStack() as stack:

        def make(**options):
            scheme, _, rest = db.url.partition("//")
            engine = sqlalchemy.create_engine(f"{DRIVERS.get(scheme, scheme)}//{rest}", **options)
            stack.callback(engine.dispose)
            return engine

        yield make


def note(record, connection):
    run(connection, "INSERT INTO done VALUES (?)", record.value.decode())


@pytest.fixture
def topic(logeion_topic):
    return logeion_topic()


@pytest.fixture
def consume(background, db, topic):
    def start(handler=note, **settings):
        return background(run_consumer, db, topic, group=topic, handler=handler, fetch_max_wait_ms=50, **settings)

    return start


@pytest.fixture
def send(logeion_broker, topic):
    return lambda *values: [logeion_broker.produce(topic, value) for value in values]
