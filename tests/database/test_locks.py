"""Which saves wait for each other, on new tables and on released ones."""

from __future__ import annotations

import contextlib
import itertools
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
import sqlalchemy
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, scoped_session, sessionmaker

from docs.examples.likes_database import run
from logeion.client.database import locks
from logeion.client.database.sql import hash_parts
from logeion.database import create_tables, run_relay, save_event
from tests.database.conftest import on, on_servers
from tests.database.test_outbox import published, save
from tests.harness.databases import LOCKING
from tests.harness.polling import until
from tests.harness.served import check_out
from tests.harness.tools import ROOT, require_commit

RELEASE = "302745f6"


def keys_of_one_shared_lock(topic):
    seen = {}
    for key in map(str, itertools.count()):
        if (other := seen.setdefault(int(hash_parts(topic, key.encode()), 16) % locks.SHARED, key)) != key:
            return other.encode(), key.encode()


def impatient(db, kind):
    """A connection that fails if it has to wait for a lock."""
    connection = db.open()
    run(connection, "SET lock_timeout = 1000" if kind == "postgresql" else "SET innodb_lock_wait_timeout = 1")
    connection.commit()
    return connection


def widening(kind):
    page = (ROOT / "docs/operate/upgrading.md").read_text()
    postgres, mysql = re.findall(r"ALTER TABLE logeion_outbox_locks[^`]*", page)
    return postgres if kind == "postgresql" else mysql


@contextlib.contextmanager
def waiting(db, statement, function, *arguments):
    """The block runs while the function waits in this statement."""
    pool = ThreadPoolExecutor()
    future = pool.submit(function, *arguments)
    pool.shutdown(wait=False)
    until(lambda: future.done() or db.server.sessions(statement), 60)
    assert not future.done(), future.result()
    yield
    future.result(60)


@on_servers
def test_another_key_and_an_unordered_event_do_not_wait(db, kind):
    key, other_key = keys_of_one_shared_lock("likes")
    save_event(db.open(), "likes", b"open", key)
    second = impatient(db, kind)
    save_event(second, "likes", b"", other_key)
    save_event(second, "likes", b"", key, ordered=False)
    second.commit()
    assert db.ask("SELECT event_key FROM logeion_outbox ORDER BY id") == [(other_key,), (key,)]


@pytest.mark.second_tier
@on("postgresql")
def test_the_relay_deletes_unused_locks_and_leaves_those_in_use(db, topic, logeion_client, monkeypatch, caplog):
    monkeypatch.setattr(locks, "KEPT", 5)
    monkeypatch.setattr(locks, "SWEEP_ROWS", 20)
    save(db, topic, *(f"{number}:x" for number in range(100)))
    first = db.open()
    for key in (b"7", b"new"):
        save_event(first, topic, b"", key)
    run_relay(logeion_client, db, until="end")
    assert 1 <= db.count(locks.TABLE) <= 5 and "cannot delete" not in caplog.text
    with waiting(db, LOCKING, save, db, topic, "7:later"):
        first.commit()


@on_servers
def test_different_keys_do_not_wait_after_the_relay_has_published_their_events(db, topic, logeion_client, monkeypatch):
    monkeypatch.setattr(locks, "KEPT", 5)
    save(db, topic, *(f"{number}:x" for number in range(40)))
    run_relay(logeion_client, db, until="end")
    assert db.count(locks.TABLE) <= 5 if db.server.kind == "postgresql" else db.count(locks.TABLE) == 40
    savers = [impatient(db, db.server.kind) for _ in range(2)]
    for number in range(80):
        save_event(savers[number % 2], topic, b"", b"%d" % number)
    for saver in savers:
        saver.commit()
    assert db.count("logeion_outbox") == 80


@on_servers
def test_a_rollback_fails_none_of_the_waiters_for_a_key_that_was_used_before(db, topic, logeion_client, monkeypatch):
    monkeypatch.setattr(locks, "KEPT", 5)
    save(db, topic, *(f"{number}:x" for number in range(40)))
    run_relay(logeion_client, db, until="end")
    save_event(first := db.open(), topic, b"", b"7")
    with waiting(db, LOCKING, save, db, topic, "7:second"), waiting(db, LOCKING, save, db, topic, "7:third"):
        until(lambda: len(db.server.sessions(LOCKING)) == 2, 60)
        first.rollback()
    assert db.count("logeion_outbox") == 2


@pytest.mark.second_tier
@on("postgresql")
def test_a_relay_that_cannot_delete_locks_still_publishes(db, topic, logeion_client, caplog):
    save(db, topic, "a:1")
    db.ask(f"DROP TABLE {locks.TABLE}")
    run_relay(logeion_client, db, until="end")
    assert db.count("logeion_outbox") == 0 and "cannot delete unused rows" in caplog.text


@pytest.mark.second_tier
@on("postgresql")
@pytest.mark.parametrize("level", ["REPEATABLE READ", "SERIALIZABLE"])
def test_a_busy_key_causes_no_serialization_failure(db, level):
    save(db, "likes", "a:0")
    first, second = db.open(), db.open()
    for connection in (first, second):
        run(connection, f"SET TRANSACTION ISOLATION LEVEL {level}")
    save_event(first, "likes", b"", b"a")
    with waiting(db, LOCKING, save_event, second, "likes", b"", b"a"):
        first.commit()
    second.commit()
    assert db.count("logeion_outbox") == 3


@pytest.mark.second_tier
@on("postgresql")
@pytest.mark.parametrize("level", ["REPEATABLE READ", "SERIALIZABLE"])
def test_a_save_keeps_its_key_locked_although_a_sweep_deletes_the_row(db, level):
    save(db, "likes", "a:0")
    sweeper, saver = db.open(), db.open()
    run(sweeper, f"SELECT id FROM {locks.TABLE} FOR UPDATE")
    run(saver, f"SET TRANSACTION ISOLATION LEVEL {level}")
    with waiting(db, LOCKING, save_event, saver, "likes", b"", b"a"):
        until(lambda: db.ask("SELECT 1 FROM pg_locks WHERE NOT granted"), 60)
        run(sweeper, f"DELETE FROM {locks.TABLE}")
        sweeper.commit()
    with pytest.raises(Exception, match="lock timeout"):
        save_event(impatient(db, "postgresql"), "likes", b"", b"a")
    saver.commit()
    assert db.count("logeion_outbox") == 2


@pytest.mark.second_tier
@on("postgresql")
def test_a_role_without_plpgsql_saves_and_locks_under_repeatable_read(db):
    db.ask("REVOKE USAGE ON LANGUAGE plpgsql FROM PUBLIC")
    db.ask("GRANT ALL ON ALL TABLES IN SCHEMA public TO pg_monitor")
    db.ask("GRANT ALL ON ALL SEQUENCES IN SCHEMA public TO pg_monitor")
    saver = db.open()
    run(saver, "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
    run(saver, "SET ROLE pg_monitor")  # any role that is no superuser
    save_event(saver, "likes", b"", b"a")
    with pytest.raises(Exception, match="lock timeout"):
        save_event(impatient(db, "postgresql"), "likes", b"", b"a")
    saver.commit()
    assert db.count("logeion_outbox") == 1


@pytest.mark.release
@on("postgresql", "mariadb", "mysql")
def test_writers_of_different_keys_never_fail_beside_the_relay(db, background, topic, monkeypatch, caplog):
    def write(writer):
        with contextlib.closing(db()) as connection:
            for number in range(450):
                save_event(connection, topic, b"", b"%d-%d" % (writer, number % 20))
                if number % 3 == 2:
                    (connection.commit if number % 5 else connection.rollback)()

    monkeypatch.setattr(locks, "KEPT", 5)
    background(run_relay, db)
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(write, range(8)))
    kept = 5 if db.server.kind == "postgresql" else 8 * 20
    until(lambda: db.count("logeion_outbox") == 0 and db.count(locks.TABLE) <= kept, 60)
    assert "tries again" not in caplog.text


class Base(DeclarativeBase):
    pass


class Post(Base):
    __tablename__ = "post"
    id: Mapped[int] = mapped_column(primary_key=True)
    likes: Mapped[int]
    views: Mapped[int] = mapped_column(default=0)


@on_servers
def test_a_session_locks_its_rows_before_the_key(db, kind, engine_with):
    Base.metadata.create_all(engine := engine_with())
    db.ask("INSERT INTO post VALUES (7, 0, 0)")
    run(first := impatient(db, kind), "UPDATE post SET likes = 1 WHERE id = 7")
    with contextlib.closing(scoped_session(sessionmaker(engine))) as session:

        def second():
            session.get(Post, 7).likes = 2
            session.add(Post(likes=0))
            save_event(session, "posts", b"second", b"7")
            session.commit()

        with waiting(db, "UPDATE post", second):
            save_event(first, "posts", b"first", b"7")
            first.commit()
    assert db.ask("SELECT event_value FROM logeion_outbox ORDER BY id") == [(b"first",), (b"second",)]


@on_servers
def test_a_session_that_cannot_be_flushed_yet_still_saves(db, engine_with):
    Base.metadata.create_all(engine := engine_with())
    with Session(engine) as session, session.begin():
        session.add(post := Post())
        save_event(session, "posts", b"with an incomplete object", b"1")
        post.likes = 1
        with session.no_autoflush:
            save_event(session, "posts", b"without autoflush", b"1")
        assert post in session.new
        sqlalchemy.event.listen(session, "before_flush", lambda *_: save_event(session, "posts", b"in a flush", b"1"))
    assert db.count("logeion_outbox") == 3


@on_servers
def test_the_manuals_step_waits_for_open_saves_and_gives_each_key_its_lock(db, kind):
    db.ask(f"DROP TABLE {locks.TABLE}")
    db.ask(f"CREATE TABLE {locks.TABLE} (id INTEGER PRIMARY KEY)")
    (key, other_key), first = keys_of_one_shared_lock("likes"), db.open()
    create_tables(first)
    for _ in range(12):  # psycopg prepares the statement, and the server keeps its plan
        first.commit()
        save_event(first, "likes", b"", key)
    assert db.ask(f"SELECT id FROM {locks.TABLE}") == [(int(hash_parts("likes", key), 16) % 65_536,)]
    with waiting(db, "ALTER", db.ask, widening(kind)):
        save_event(first, "likes", b"", key)
        first.commit()
    save_event(first, "likes", b"", key)
    save_event(impatient(db, kind), "likes", b"", other_key)
    with waiting(db, LOCKING, save_event, db.open(), "likes", b"", key):
        first.commit()


@pytest.fixture
def released(db, topic, logeion_broker, tmp_path):
    """Runs a line of Python in a process with the released package."""
    require_commit(RELEASE)
    folder = check_out(RELEASE, tmp_path / "release")
    command = [sys.executable, "-c", "import sys\nfor line in sys.stdin: exec(line); print(flush=True)"]
    with subprocess.Popen(command, cwd=folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:

        def do(line):
            print(line, file=process.stdin, flush=True)
            assert process.stdout.readline() == "\n"

        do(f"sys.path.append({str(ROOT / 'docs/examples')!r}); from likes_database import *")
        do(f"db, topic = lambda: connect({db.url!r}), {topic!r}")
        do(f"connection, client = db(), logeion.connect({logeion_broker.bootstrap!r})")
        yield do
        process.kill()


@pytest.mark.release
@on("postgresql", "mariadb", "mysql")
def test_a_key_keeps_its_order_beside_the_released_code(
    db, kind, released, topic, consume, logeion_broker, logeion_client
):
    for name in ("outbox", "outbox_locks", "outbox_relay", "offsets", "applied"):
        db.ask(f"DROP TABLE logeion_{name}")
    released("create_tables(connection); connection.commit()")
    released("save_event(connection, topic, b'a:1', b'a')")
    with waiting(db, LOCKING, save_event, new := db.open(), topic, b"a:3", b"a"):
        released("save_event(connection, topic, b'a:2', b'a'); connection.commit()")
    with waiting(db, LOCKING, released, "save_event(connection, topic, b'a:5', b'a')"):
        save_event(new, topic, b"a:4", b"a")
        new.commit()
    db.ask("CREATE TABLE repeats AS SELECT * FROM logeion_outbox WHERE 1 = 0")
    released("connection.commit()")
    db.ask("INSERT INTO repeats SELECT * FROM logeion_outbox")
    released("run_relay(client, db, until='end')")
    released("note = lambda record, its: run(its, 'INSERT INTO done VALUES (?)', record.value.decode())")
    released(apply := "run_consumer(client, db, topic, group=topic, handler=note, until='end')")
    db.ask(f"INSERT INTO logeion_outbox {'OVERRIDING SYSTEM VALUE' * (kind == 'postgresql')} SELECT * FROM repeats")
    run_relay(logeion_client, db, until="end")
    consume(until="end").result(60)
    db.ask(widening(kind))
    save(db, topic, "a:6")
    save(db, topic, "a:7", ordered=False)
    released("run_relay(client, db, until='end')")
    released(apply)
    events = [f"a:{number}" for number in range(1, 8)]
    assert (published(logeion_broker, topic), db.done()) == (events[:5] + events, events)
