"""``save_event`` leaves SQLAlchemy's Session as it was, and the event shares the fate of its transaction."""

from __future__ import annotations

import gc
import weakref

import pytest
import sqlalchemy
from sqlalchemy.orm import Session

from docs.examples.likes_database import run
from logeion.database import save_event
from tests.database.conftest import on_servers
from tests.database.test_locks import Base, Post, impatient

pytestmark = on_servers


@pytest.fixture
def session(db, engine_with):
    Base.metadata.create_all(engine := engine_with())
    db.ask("INSERT INTO post VALUES (70, 0, 0), (80, 0, 0)")
    with Session(engine) as session:
        yield session


def events(db):
    return [bytes(value) for (value,) in db.ask("SELECT event_value FROM logeion_outbox ORDER BY id")]


def save_without_flush(session, value):
    """Saves an event that waits for a flush which never comes."""
    session.add(post := Post())
    save_event(session, "posts", value, b"k")
    session.expunge(post)


def test_pending_changes_stay_pending_and_events_keep_their_order(db, kind, session):
    changed, deleted = session.get(Post, 70), session.get(Post, 80)
    changed.likes = 1
    session.delete(deleted)
    session.add(new := Post(likes=0))
    save_event(session, "posts", b"1", b"k")
    save_event(session.connection(), "posts", b"2", b"k")
    save_event(session, "posts", b"3")
    assert [*session.new, *session.dirty, *session.deleted] == [new, changed, deleted]
    assert sqlalchemy.inspect(changed).attrs.likes.history.deleted == [0]
    session.flush()
    with pytest.raises(Exception, match=r"(?i)lock.* timeout"):
        save_event(impatient(db, kind), "posts", b"", b"k")
    connection = weakref.ref(session.connection())
    session.commit()
    gc.collect()
    assert events(db) == [b"1", b"2", b"3"] and connection() is None


def test_a_duplicate_fails_at_the_commit_and_leaves_no_event(db, session):
    session.add(Post(id=70, likes=0))
    save_event(session, "posts", b"duplicate", b"k")
    with pytest.raises(sqlalchemy.exc.IntegrityError):
        session.commit()
    session.rollback()
    save_without_flush(session, b"next")
    session.commit()
    assert events(db) == [b"next"]


def test_a_delayed_event_follows_savepoints_and_an_outer_transaction(db, session):
    with session.bind.connect() as connection, Session(connection) as inner:
        for end in (inner.rollback, inner.close):
            save_without_flush(inner, b"undone")
            end()
        with connection.begin():
            save_without_flush(inner, b"before")
            savepoint = inner.begin_nested()
            save_without_flush(inner, b"undone")
            savepoint.rollback()
            with inner.begin_nested():
                save_without_flush(inner, b"released")
            inner.commit()
    assert events(db) == [b"before", b"released"]


def test_each_listener_may_save_an_event(db, session):
    names = ["before_commit", "before_flush", "after_flush", "after_flush_postexec"]
    for name in names:
        with Session(session.bind) as other:

            def announce(its, *_, name=name):
                if name == "after_flush_postexec":
                    its.add(Post(likes=1))
                save_event(its, "posts", name.encode(), b"k")

            sqlalchemy.event.listen(other, name, announce, once=True)
            other.add(Post(likes=0))
            other.commit()
    assert events(db) == [name.encode() for name in names]


def test_no_row_is_committed_if_its_delayed_event_fails(db, session):
    db.ask("DROP TABLE logeion_outbox")
    for pending in ([], [Post(likes=1)]):
        run(session.connection().connection.driver_connection, "UPDATE post SET likes = 1")
        save_without_flush(session, b"")
        session.add_all(pending)
        with pytest.raises(sqlalchemy.exc.ProgrammingError, match="logeion_outbox"):
            session.commit()
        session.close()
        session.get(Post, 70)
        session.commit()
        assert db.ask("SELECT likes FROM post") == [(0,), (0,)]


def test_a_commit_in_two_phases_has_the_delayed_event(db, kind, session):
    with session.bind.connect() as connection, Session(connection) as inner:
        for value in (b"undone", b"kept"):
            transaction = connection.begin_twophase()
            save_without_flush(inner, value)
            inner.commit()
            if kind != "postgresql":  # by default it allows no prepared transactions
                transaction.prepare()
            (transaction.commit if value == b"kept" else transaction.rollback)()
    assert events(db) == [b"kept"]


def run_plain(session, statement):
    """Unlike ``session.execute``, this never flushes."""
    return session.connection().exec_driver_sql(statement)


def test_a_delayed_event_follows_transactions_and_savepoints_in_plain_sql(db, kind, session):
    save_without_flush(session, b"undone")
    with pytest.raises(sqlalchemy.exc.DBAPIError):
        run_plain(session, "SELECT missing")
    run_plain(session, "/* why */ rollback")
    save_without_flush(session, b"before")
    run_plain(session, "SAVEPOINT own")
    save_without_flush(session, b"undone")
    run_plain(session, "ROLLBACK TO SAVEPOINT own")
    commits = ["COMMIT", "-- why\ncommit", "SELECT 1; END" if kind == "postgresql" else "TRUNCATE done"]
    for commit in commits:
        save_without_flush(session, commit.encode())
        run_plain(session, commit)
        session.close()
    assert events(db) == [b"before", *map(str.encode, commits)]


def test_only_a_query_of_the_outbox_writes_a_delayed_event(db, kind, session):
    save_without_flush(session, b"")
    run_plain(session, "/* why */ SELECT * FROM post;")
    save_event(other := impatient(db, kind), "posts", b"", b"k")
    other.rollback()
    assert run_plain(session, "SELECT COUNT(*) FROM logeion_outbox").scalar() == 1


def test_a_listener_of_the_connections_commit_may_save_an_event(db, session):
    for get_target in (session.connection, session.get_bind):
        save_without_flush(session, b"first")
        sqlalchemy.event.listen(get_target(), "commit", lambda _: save_without_flush(session, b"last"))
        session.connection().commit()
        session.close()
    assert events(db) == [b"first", b"last"] * 2
