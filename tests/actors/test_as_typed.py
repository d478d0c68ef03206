"""Settings as Kafka's users type them mean the same in the file, in a flag and in the environment."""

import json
from operator import attrgetter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from logeion.actors.settings.loading import all_setting_keys, load_config
from logeion.errors import ConfigError
from logeion.spelling import parse_key_value_pairs
from tests.harness.in_process import run


def variable(name):
    return "LOGEION_" + name.upper().replace(".", "__")


@pytest.fixture(params=["file", "flag", "environment"])
def read(request, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", "/home/ada")
    monkeypatch.chdir(tmp_path)

    def value(name, text):
        (file := tmp_path / "node.toml").write_text(f"{name} = {json.dumps(text)}")
        layers = {"file": [file], "environment": [None, {variable(name): text}], "flag": [None, {}, {name: text}]}
        return attrgetter(name)(load_config(*layers[request.param]).config)

    return value


@pytest.mark.parametrize(
    ("name", "text", "meant"),
    [
        ("acls.super_users", "User:a;User:b", ["User:a", "User:b"]),
        ("acls.super_users", "User:a, User:b", ["User:a", "User:b"]),
        ("acls.super_users", "User:CN=a,O=b\\, Inc,User:c", ["User:CN=a,O=b\\, Inc", "User:c"]),
        ("acls.super_users", "User:Doe, Jo;", ["User:Doe, Jo"]),
        ("acls.super_users", "", []),
        ("cluster.voters", "1@a:5; 2@b:5,3@c:5", ["1@a:5", "2@b:5", "3@c:5"]),
        ("http.hosts", "https://a.example/console, b:443", ["a.example", "b"]),
        ("listeners.advertise", "PLAINTEXT://a:1", "a:1"),
        ("listeners.bind", "[::1],127.0.0.1", ["::1", "127.0.0.1"]),
        ("listeners.protocol", "sasl_ssl", "SASL_SSL"),
        ("node.data_dir", "~/data", "/home/ada/data"),
        ("sasl.audience", "our app, b", ["our app", "b"]),
        ("tls.min_version", "TLSv1.3", "1.3"),
        ("topics.configs", "cleanup.policy=compact,delete", {"cleanup.policy": "compact,delete"}),
    ],
)
def test_a_value_is_read_as_it_is_meant(read, name, text, meant):
    assert read(name, text) == meant


@pytest.mark.parametrize(
    ("name", "text", "said"),
    [
        ("acls.super_users", "User:a,b", "'b' is not User:NAME"),
        ("cluster.advertise", "a:1:2", "no host name"),
        ("cluster.voters", "1@CONTROLLER://a:5", "without CONTROLLER://"),
        ("listeners.advertise", "SSL://a:1", "the listener is PLAINTEXT"),
        ("listeners.advertise", "PLAINTEXT://a:1,SSL://a:2", "listeners.more"),
        ("listeners.advertise", "${HOST}:1", "no host name"),
        ("listeners.bind", "PLAINTEXT://:9092", "an address alone"),
        ("listeners.protocol", "TLS", "not one of PLAINTEXT, SSL"),
        ("node.data_dir", "~no-such-user/data", "home folder"),
    ],
)
def test_a_refusal_names_the_setting_and_the_cause(read, name, text, said):
    with pytest.raises(ConfigError, match=f"{name}: .*{said}"):
        read(name, text)


def test_data_in_a_folder_named_tilde_is_still_found(read, tmp_path):
    (tmp_path / "~/data").mkdir(parents=True)
    assert read("node.data_dir", "~/data") == "~/data"


def test_tomls_own_types_and_further_listeners_are_read(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / "node.toml").write_text(
        'acls.super_users = ["User:Doe, Jo", "User:a;User:b"]\n'
        '[topics.configs]\nmin.insync.replicas = 2\n"cleanup.policy" = ["compact", "delete"]\npreallocate = true\n'
        '[[listeners.more]]\nname = "out"\nadvertise = "OUT://a:1"\ncert_file = "~/a.pem"\n'
    )
    config = load_config(tmp_path / "node.toml", {variable("sasl.audience"): '["a,b"]'}).config
    assert (config.acls.super_users, config.sasl.audience) == (["User:Doe, Jo", "User:a", "User:b"], ["a,b"])
    assert (config.listeners.more[0].advertise, config.listeners.more[0].cert_file) == ("a:1", f"{tmp_path}/a.pem")
    shown = run("config", "show", "--config=~/node.toml")
    assert "min.insync.replicas=2,cleanup.policy=compact,delete,preallocate=true" in shown


WORD = st.text("ab.1-", min_size=1)


@pytest.mark.second_tier
@given(st.dictionaries(WORD, st.lists(WORD).map(",".join), min_size=1), st.sampled_from(["{}={}", " {} = [{}] "]))
def test_any_table_of_lists_is_read_back(values, form):
    assert parse_key_value_pairs(",".join(form.format(*pair) for pair in values.items())) == values


@given(st.sampled_from(all_setting_keys()), st.text('a1:/,;=[]"~@ \\'))
def test_any_text_is_read_or_refused(key, text):
    try:
        load_config(None, {variable(".".join(key)): text})
    except ConfigError as error:
        assert key[0] in str(error).lower()
