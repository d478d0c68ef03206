"""The table of logins, the pauses after failures, and the ways on which a password may come."""

from __future__ import annotations

import json
from typing import Any

import pytest

from logeion.actors.node.http.logins import password_mechanisms
from logeion.actors.settings.loading import load_config
from logeion.admin_api.access import Guard
from logeion.console import logins
from logeion.console.logins import Attempts, Login, Logins


def test_a_login_lasts_until_its_time_or_its_end() -> None:
    table = Logins()
    for token in "ab":
        table.add(token, Login("ada", b"", 10), 0)
    table.remove("b")
    assert table.find("a", 9.9) == Login("ada", b"", 10)
    assert table.find("a", 10) is table.find("b", 0) is table.find("c", 0) is None


def test_at_a_limit_the_user_with_the_most_logins_loses_the_oldest(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(logins, "LOGINS_MAX", 22)
    table, tokens = Logins(), ["first", *(f"ada {number}" for number in range(25)), "second", "third"]
    for token in tokens:
        table.add(token, Login(token.split()[0], b"", 10), 0)
    assert [token for token in tokens if not table.find(token, 0)] == [f"ada {number}" for number in range(6)]


def test_failures_of_a_user_bring_pauses_that_double_and_hold_only_at_that_address() -> None:
    attempts, now, pauses = Attempts(), 0.0, []
    for _ in range(13):
        pauses.append(attempts.admit_or_delay("here", "ada", now))
        now += pauses[-1]
        assert not pauses[-1] or not attempts.admit_or_delay("here", "ada", now)
    assert pauses == [0, 0, 0, 0, 0, 1, 2, 4, 8, 16, 32, 60, 60]
    assert not attempts.admit_or_delay("there", "ada", now) and not attempts.admit_or_delay("here", "bob", now)
    assert [attempts.admit_or_delay("here", "ada", now + logins.FORGET_S) for _ in range(6)] == [0, 0, 0, 0, 0, 1]


def test_an_address_that_guesses_at_many_users_pauses_although_it_logs_in_between() -> None:
    attempts = Attempts()
    for number in range(20):
        assert not attempts.admit_or_delay("here", "own", 0)
        attempts.on_login_succeeded("here", "own")
        assert not attempts.admit_or_delay("here", f"user {number}", 0)
    assert attempts.admit_or_delay("here", "another", 0) == 1
    assert not attempts.admit_or_delay("here", "own", logins.FORGET_S - 1)
    attempts.on_login_succeeded("here", "own")
    assert [attempts.admit_or_delay("here", name, logins.FORGET_S) for name in "ab"] == [0, 0], (
        "a login renews no failure"
    )


@pytest.mark.parametrize(
    ("peer", "tls", "headers", "reason"),
    [
        ("127.0.0.1", False, {}, ""),
        ("::ffff:127.0.0.1", False, {"host": "[::1]:9644", "sec-fetch-site": "same-origin"}, ""),
        ("192.0.2.1", True, {"host": "any.test"}, ""),
        ("192.0.2.1", False, {}, "http.cert_file"),
        ("192.0.2.1", False, {"x-forwarded-proto": "https"}, "http.cert_file"),
        ("127.0.0.1", False, {"host": "kafka1"}, "localhost"),
        ("127.0.0.1", False, {"host": "kafka1", "x-forwarded-proto": "https"}, ""),
        ("127.0.0.1", False, {"host": "rebound.test", "x-forwarded-proto": "https"}, "http.hosts"),
        ("127.0.0.1", False, {"x-forwarded-for": "192.0.2.1"}, "proxy"),
        ("192.0.2.1", True, {"x-forwarded-proto": "http"}, "proxy"),
        ("127.0.0.1", True, {"sec-fetch-site": "same-site"}, "another site"),
    ],
)
def test_the_ways_of_a_password(peer: str, tls: bool, headers: dict[str, str], reason: str) -> None:
    found = Guard(hosts=frozenset({"kafka1"})).why_password_unsafe({"host": "localhost:9644", **headers}, peer, tls=tls)
    assert reason in found and bool(reason) == bool(found)


@pytest.mark.parametrize(
    ("listener", "mechanisms"),
    [
        ({"protocol": "SSL"}, []),
        ({"protocol": "SASL_SSL"}, ["SCRAM-SHA-256", "SCRAM-SHA-512"]),
        ({"protocol": "SASL_SSL", "mechanisms": ["OAUTHBEARER"]}, []),
        ({"protocol": "SASL_SSL", "client_auth": "required"}, []),
    ],
)
def test_a_password_counts_only_where_a_listener_takes_it_alone(
    listener: dict[str, Any], mechanisms: list[str]
) -> None:
    environment = {"LOGEION_LISTENERS__MORE": json.dumps([listener | {"port": 9093}])}
    assert password_mechanisms(load_config(environment=environment).config) == mechanisms
