"""Profiles and Kafka's ``client.properties``."""

import io
import json
import os

import pytest
from hypothesis import given
from hypothesis import strategies as st

from logeion.cli import profiles
from logeion.client.kafka_names import translated
from tests.cli.test_usage import run

JAVA = """# for Kafka's tools
security.protocol = SASL_PLAINTEXT\x20
sasl.mechanism: SCRAM-SHA-512
acks=all
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \\
    username="ada" \\
    password="thé; username='x'";
"""


@pytest.fixture(autouse=True)
def _own_folder(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "latin-1"])
@pytest.mark.parametrize("newline", ["\n", "\r\n"])
def test_a_file_for_kafkas_tools_is_read_however_it_was_saved(tmp_path, encoding, newline):
    path = tmp_path / "client.properties"
    path.write_text(JAVA, encoding=encoding, newline=newline)
    login = profiles.load(str(path)).security().login
    assert (login.mechanism, login.user, login.password) == ("SCRAM-SHA-512", "ada", "thé; username='x'")


@given(st.text())
def test_any_quoted_password_of_a_jaas_entry_is_read(password):
    quoted = password.replace("\\", "\\\\").replace('"', '\\"')
    found = translated({"sasl.jaas.config": f'a.Module required username=ada password="{quoted}";'})
    assert found == {"sasl.plain.username": "ada", "sasl.plain.password": password}


def test_a_typed_address_beats_the_profile_and_the_profile_beats_the_environment(capsys, monkeypatch):
    monkeypatch.setenv("LOGEION_BOOTSTRAP", "127.0.0.1:1")
    run("profile", "set", "prod", "bootstrap.servers=127.0.0.2:1", capsys=capsys)
    assert "127.0.0.1:1" in run("topic", "ls", capsys=capsys)[2]
    assert "127.0.0.2:1" in run("topic", "ls", "--profile", "prod", capsys=capsys)[2]
    assert "127.0.0.2:1" in run("--profile", "prod", "topic", "ls", capsys=capsys)[2]
    monkeypatch.setenv("LOGEION_PROFILE", "prod")
    assert "127.0.0.2:1" in run("topic", "ls", capsys=capsys)[2]
    assert "127.0.0.3:1" in run("topic", "ls", "-b", "127.0.0.3:1", capsys=capsys)[2]


def test_a_profile_keeps_its_secrets_to_its_owner(capsys):
    run("profile", "set", "prod", "sasl.username=ada", "sasl.password=tea", "client.id=x", capsys=capsys)
    run("profile", "set", "prod", "admin.token=cup", "--unset", "client.id", capsys=capsys)
    shown = json.loads(run("profile", "show", "prod", "-o", "json", capsys=capsys)[1])
    assert shown == {"sasl.username": "ada", "sasl.password": "(hidden)", "admin.token": "(hidden)"}
    assert profiles.path_of("prod").stat().st_mode & 0o777 == 0o600
    assert [run("profile", "delete", "prod", capsys=capsys)[0] for _ in range(2)] == [0, 3]


@pytest.mark.parametrize(
    ("command", "said"),
    [
        ("topic ls --profile prod", "there is no profile 'prod'"),
        ("topic ls --command-config gone.properties", "No such file"),
        ("topic ls --profile /dev/zero", "has more than"),
        ("profile set ../prod", "write letters"),
        ("profile set prod securty.protocol=SSL", "did you mean security"),
        ("profile set prod ssl.truststore.type=JKS", "only PEM"),
        ("profile set prod ssl.keystore.key=x", "only from a PEM file"),
    ],
)
def test_a_mistake_is_named(command, said, capsys):
    code, _, err = run(*command.split(), capsys=capsys)
    assert code == 2 and said in err


def test_the_password_that_was_set_last_counts_under_any_of_its_names(capsys):
    for pair in ("sasl.password=first", "sasl.jaas.config=a.Module required password=second;", "sasl.password=third"):
        run("profile", "set", "prod", pair, capsys=capsys)
    assert profiles.load("prod").settings()["sasl_plain_password"] == "third"


def test_a_shell_keeps_a_profile_that_came_through_a_pipe(capsys, monkeypatch):
    for name in ("LOGEION_PROFILE", "LOGEION_BOOTSTRAP"):
        monkeypatch.setenv(name, "")
    monkeypatch.setattr("sys.stdin", io.StringIO("topic ls\n"))
    reader, writer = os.pipe()
    os.write(writer, b"bootstrap.servers=127.0.0.1:1\nsecurity.protocol=SASL_SSL\n")
    os.close(writer)
    with open(reader):
        assert "SASL needs sasl_mechanism" in run("shell", "--profile", f"/dev/fd/{reader}", capsys=capsys)[2]
