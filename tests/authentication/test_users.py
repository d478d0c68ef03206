"""From a certificate or a password to a user."""

from __future__ import annotations

import ssl
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from logeion.actors.gateway.port.passwords import Passwords, parse_users
from logeion.actors.gateway.port.subjects import certificate_subject, map_subject_to_user, parse_principal_rules
from logeion.wire import scram
from logeion.wire.errors import ConfigError
from tests.harness.secured import PASSWORDS, Secrets

# A subject, the rules, and the user that Apache Kafka 4.3.1 makes of them.
USERS = [
    ("CN=ann,OU=shop,O=Acme,C=DE", "DEFAULT", "CN=ann,OU=shop,O=Acme,C=DE"),
    ("CN=Ann,OU=shop", "RULE:^CN=(.*?),OU=(.*)$/$1@$2/L", "ann@shop"),
    ("CN=ann,OU=shop", "RULE:^CN=(.*),OU=bank$/$1/, RULE:^CN=(?<name>[a-z]{1,9}),.*$/${name}/U, DEFAULT", "ANN"),
    ("CN=ann,OU=shop", "RULE:CN=ann/x/", None),
    ("CN=a/b", r"RULE:^CN=(.)\/(.)$/$2\/$10$7/", "b/a0$7"),
    (r"CN=ann\,OU\=shop", "RULE:^CN=(.*),OU=shop$/$1/,DEFAULT", r"CN=ann\,OU\=shop"),
    (r"CN=\ Zoë #1\ ,DC=x", "DEFAULT", r"CN=\ Zoë \#1\ ,DC=x"),
    ("CN=a+UID=7", "DEFAULT", "CN=a+UID=7"),
    ("1.2.840.113549.1.9.1=a@b,CN=a", "DEFAULT", "1.2.840.113549.1.9.1=#1603614062,CN=a"),
    ("2.5.4.12=" + "a" * 130, "DEFAULT", "2.5.4.12=#0c8182" + "61" * 130),
]


@pytest.mark.parametrize(("subject", "rules", "user"), USERS, ids=range(len(USERS)))
def test_a_certificate_gives_the_user_that_kafka_gives(
    files: Secrets, subject: str, rules: str, user: str | None
) -> None:
    certificate = ssl.PEM_cert_to_DER_cert(
        files.authority.issue_certificate("any", subject=subject).cert_file.read_text()
    )
    assert map_subject_to_user(parse_principal_rules(rules), certificate_subject(certificate)) == user


parts = st.lists(st.sampled_from([*"/\\$(){},19L", "(.*)", "(x)?", "${a}", "DEFAULT"]), max_size=4).map("".join)


@given(parts, parts, st.sampled_from(["", "U", ",DEFAULT", "x"]))
def test_rules_are_refused_at_the_start_or_work(pattern: str, replacement: str, end: str) -> None:
    try:
        rules = parse_principal_rules(f"RULE:(.*){pattern}/{replacement}/{end}")
    except ConfigError:
        return
    assert map_subject_to_user(rules, "CN=a") is not None or end != ",DEFAULT"


@given(st.lists(st.sampled_from([b"=", b"\n", b"#", b" ", b"hidden"]) | st.binary(max_size=2)).map(b"".join))
def test_a_users_file_gives_no_empty_password_and_is_never_quoted(data: bytes) -> None:
    try:
        assert all(user and password for user, password in parse_users(data, "users").items())
    except ConfigError as error:
        assert "hidden" not in str(error)


@pytest.mark.parametrize(
    "password",
    [
        *('"hidden"', "'hidden'", '"hidden";', "hidden # old", '"hidden"# old', "hidden ;old", "# hidden"),
        *("hid#den", 'hid"den"', "#hid", "hid;den"),
    ],
)
def test_quotes_or_a_comment_stay_in_the_password_with_a_warning(password: str, caplog: Any) -> None:
    assert parse_users(f"# users\nann = {password}".encode(), "users") == {"ann": password}
    assert ("line 2" in caplog.text) == ("hidden" in password) and "hid" not in caplog.text


def test_a_credential_in_the_log_ends_the_password_of_the_file(files: Secrets) -> None:
    stored: dict[tuple[str, ...], scram.Credential] = {}
    image: Any = SimpleNamespace(security=SimpleNamespace(credential=lambda *key: stored.get(key)))
    passwords, ways = Passwords(f"{files.folder}/users"), (None, *scram.HASHES)
    assert all(passwords.find_account(image, "alice", way).verify_password(PASSWORDS["alice"]) for way in ways)
    salted = scram.salted_password(scram.SHA_512, "new", b"salt", 4096)
    stored["alice", scram.SHA_512] = scram.derive_credential(scram.SHA_512, salted, b"salt", 4096)
    assert not any(passwords.find_account(image, "alice", way).verify_password(PASSWORDS["alice"]) for way in ways)
    assert passwords.find_account(image, "alice").verify_password("new")
