"""Letters and logs leave out the user, password and query of addresses."""

from __future__ import annotations

import logging
import string
import time

import pytest
from hypothesis import given, seed
from hypothesis import strategies as st

from logeion.client.address_secrets import remove_address_secrets
from logeion.client.handlers.failure_log import TEXT_MAX, FailureLog
from logeion.client.letters.reasons import acknowledgement_reason

ADDRESS = "https://shop:SECRET@prices.example/cup?key=SECRET"


@pytest.mark.parametrize(
    ("text", "left"),
    [
        (f"404 for url '{ADDRESS}'\nSee", "404 for url 'https://prices.example/cup'\nSee"),
        ("exceeded with url: /cup?key=SECRET (Caused by", "exceeded with url: /cup (Caused by"),
        ("jdbc:sqlserver://db:1433;user=shop;password=SECRET", "jdbc:sqlserver://db:1433"),
        ("https://a.example/back#access_token=SECRET", "https://a.example/back"),
        ("GET /cup?SECRET failed", "GET /cup failed"),
        ("prices.example?key=SECRET", "prices.example"),
        ("redis://:SECRET@[::1]:6379/0", "redis://[::1]:6379/0"),
        ("mongodb://shop:SECRET@a:1,b:2/db?x=SECRET", "mongodb://a:1,b:2/db"),
        ("postgresql+psycopg://shop:SEC/R#E@T@db/shop", "postgresql+psycopg://db/shop"),
        ("amqp://shop:SEC?RET@queue/", "amqp://"),
        ("https://a.example/?to=ada@b.example&key=SECRET", "https://a.example/"),
        ("https://a.example:None/?to=ada@b.example&key=SECRET", "https://"),
        ("https://a.example/?next=https://b.example/SECRET", "https://a.example/"),
        ("['ftp://SECRET@a','ftp://shop:SECRET@b']", "['ftp://a','ftp://b']"),
        (r'{"url":"https:\/\/shop:SECRET@a\/b?key=SECRET"}', r'{"url":"https:\/\/a\/b"}'),
        ("no adapter for 'shop:SECRET@a.example/b'", "no adapter for 'a.example/b'"),
        ("shop:SECRET@tcp(db:3306)/shop", "tcp(db:3306)/shop"),
    ],
)
def test_an_address_loses_its_secrets(text, left):
    assert remove_address_secrets(text) == left


@pytest.mark.parametrize(
    "text",
    [
        "is the server running? Ask ada@example.org, or User:ada@example.org.",
        "UPDATE orders SET a=?,b=? WHERE c IN (?,?)",
        "https://a.example:8080/users/@ada#top and/or?",
        '{"mail":"ada@example.org"}',
    ],
)
def test_other_text_stays(text):
    assert remove_address_secrets(text) == text


def secrets(punctuation):
    """Only these have capitals."""
    return st.text(string.ascii_uppercase + punctuation, max_size=8).map(lambda middle: f"S{middle}T")


@st.composite
def addresses(draw):
    """An address in a sentence, and what must be left of it."""
    scheme = draw(st.sampled_from(["http://", "postgresql+asyncpg://", "jdbc:mysql://"]))
    user, password = draw(secrets("%.-_")), draw(secrets("%!$&'()*+,;=:@\""))
    login = draw(st.sampled_from(["", f"{user}@", f"{user}:{password}@", f":{password}@"]))
    place = draw(st.sampled_from(["db", "a.example:8080", "[::1]:1"])) + draw(st.sampled_from(["", "/", "/a/b.c"]))
    query = draw(st.just("") | secrets(string.punctuation).map("?{}".format))
    before, after = draw(st.sampled_from([("", ""), ("url='", "',"), ("(", ")."), ("<", ">"), ("why? ", " so")]))
    return f"{before}{scheme}{login}{place}{query}{after}", f"{before}{scheme}{place}{after}"


@seed(1)
@given(st.lists(addresses(), max_size=4), st.sampled_from([" ", "\n"]))
def test_exactly_the_user_password_and_query_of_any_address_go(pairs, space):
    assert remove_address_secrets(space.join(text for text, _ in pairs)) == space.join(left for _, left in pairs)


@seed(1)
@given(st.lists(st.sampled_from(["://", *":/@?=[],\\ a1"]) | st.text(max_size=2), max_size=20).map("".join))
def test_any_text_only_loses_characters(text):
    characters = iter(text)
    assert all(character in characters for character in remove_address_secrets(text))


@pytest.mark.second_tier
@pytest.mark.parametrize("piece", ["a", "a:", "@", "@a", "?", "?a", "://", "://a:@", "/", "[", "a,", ":1", ".", "a@ "])
def test_a_long_text_takes_linear_time(piece):
    began = time.process_time()
    for start in ("", "http://"):
        remove_address_secrets(f"{start}{piece * 100_000}/@a/?")
    assert time.process_time() - began < 10  # quadratic time would be minutes


def test_a_reason_is_cut_only_after_it_has_lost_its_secrets():
    assert (
        "SECR" not in acknowledgement_reason(OSError("x" * 1000 + f" {ADDRESS.replace('SECRET', 'SECRET' * 9)}")).text
    )


def make_chained_error():
    try:
        raise ExceptionGroup("both", [OSError(ADDRESS)])
    except ExceptionGroup as cause:
        error = KeyError("x" * (TEXT_MAX - 30) + f" {ADDRESS}")
        error.__cause__ = cause
        error.add_note(ADDRESS)
        return error


def test_the_log_has_the_whole_traceback_but_neither_its_secrets_nor_the_exception(caplog):
    FailureLog(logging.ERROR, "calls have failed").add("a call has failed", make_chained_error())
    assert "OSError: https://prices.example/cup\n" in caplog.text and "shop" not in caplog.text
    assert "SECRET" not in repr(vars(caplog.records[0])) and caplog.records[0].exc_info is None


@pytest.mark.parametrize("name", ["logeion.client", "logeion.database", "logeion.streams"])
def test_each_logger_that_gets_errors_of_handlers_does_that(name, caplog):
    logging.getLogger(name).error("after %s", OSError(ADDRESS), exc_info=make_chained_error())
    assert caplog.messages == ["after https://prices.example/cup"] and "SECRET" not in caplog.text
