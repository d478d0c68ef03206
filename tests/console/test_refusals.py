"""Refused clients and authors of changes on real nodes, and the commands of a user who has only a password."""

import contextlib
import itertools
import json
import os
import socket
import struct
import subprocess
import sys

import pytest

from logeion.actors.settings import resources
from logeion.certificates import LOOPBACK, Authority
from logeion.cli.kit import admin_http, profiles
from logeion.cli.kit.common import NOT_AUTHORISED, CliError
from logeion.console import http_client
from logeion.log import config
from logeion.wire import apis, sasl
from tests.console.users import PASSWORD, WITHIN_S, whole, with_users
from tests.harness.polling import until
from tests.harness.raw_client import batch
from tests.harness.secured import SecuredClient


@pytest.fixture(scope="module")
def users(tmp_path_factory):
    folder = tmp_path_factory.mktemp("refusals")
    authority = Authority(folder / "http")
    cert_file, key_file = authority.issue_certificate("http", hosts=LOOPBACK)
    settings = {"http.cert_file": str(cert_file), "http.key_file": str(key_file), "node.gateways": "2"}
    with with_users(folder, settings=settings) as users:
        users.add("ana", ("all", "topic", "ours"), ("all", "topic", "misspelt"), ("all", "group", "billing"))
        users.add("bob", ("all", "topic", "secret"), ("describe", "topic", "ours"))
        for topic in ("ours", "secret"):
            users.admin.create_topic(topic, partitions=1, configs={"max.message.bytes": "1000"})
        users.profile = folder / "ana.properties"
        users.profile.write_text(
            f"bootstrap.servers={users.listener(1)},{users.listener(2)}\nsecurity.protocol=SASL_PLAINTEXT\n"
            f"sasl.mechanism=PLAIN\nsasl.username=ana\nsasl.password={PASSWORD}\n"
            f"ssl.ca.location={authority.cert_file}\n"
        )
        yield users


def run_as_ana(users, *arguments):
    command = [sys.executable, "-m", "logeion", *arguments, "--profile", str(users.profile)]
    return subprocess.run(command, capture_output=True, text=True, env=os.environ | {"COLUMNS": "250"}, timeout=120)


def produce_too_much(users, user, topic):
    data = apis.TopicProduceData(name=topic, partition_data=[apis.PartitionProduceData(0, batch(1, bytes(2_000)))])
    for node in (1, 2):
        with SecuredClient(users.listener(node)) as wire:
            wire.log_in("PLAIN", sasl.plain_client_exchange(user, PASSWORD))
            wire.ask(0, 9, apis.ProduceRequest(acks=1, timeout_ms=10_000, topic_data=[data]))


@pytest.mark.release
def test_lasting_refusals_of_each_kind_are_findings_at_every_node_until_they_end(users):
    http, admin = users.with_token(2), users.admin
    admin.set_quota({"producer_byte_rate": 1_000}, user="bob")
    partitions = [apis.OffsetCommitRequestPartition(partition_index=0, committed_metadata="x" * 10_000)]
    commit = apis.OffsetCommitRequest(
        group_id="billing", topics=[apis.OffsetCommitRequestTopic("ours", partitions=partitions)]
    )
    protocols = [apis.JoinGroupRequestProtocol(name="range", metadata=b"")]
    join = apis.JoinGroupRequest(
        group_id="billing", session_timeout_ms=1, protocol_type="consumer", protocols=protocols
    )
    host, _, port = users.nodes.address(1).rpartition(":")
    expected = {
        ("refused_records", "ours"),
        ("refused_records", "secret"),
        ("denied", "ours"),
        ("refused_login", "wire"),
        ("refused_version", "Telegraf"),
        ("refused_commits", "billing"),
        ("refused_member", "billing"),
        ("refused_connection", "127.0.0.1"),
        ("missing_topic", "billing"),
        ("throttled", "wire"),
    }

    def list_findings(viewer):
        rows = whole(viewer, "/api/attention").json()["rows"]
        return [row for row in rows if row["kind"] in {kind for kind, _ in expected}]

    def refuse_and_look():
        for user, topic in (("ana", "ours"), ("bob", "secret"), ("bob", "ours")):
            produce_too_much(users, user, topic)
        users.ask("ana", 8, 8, commit), users.ask("ana", 11, 5, join)
        with SecuredClient(users.listener(2)) as wire:
            wire.log_in("PLAIN", sasl.plain_client_exchange("bob", "wrong"))
        for request in (struct.pack(">ihhih8s", 18, 1, 3, 1, 8, b"Telegraf"), b"GET / HTTP/1.1\r\n\r\n"):
            with socket.create_connection((host, int(port))) as sock, contextlib.suppress(ConnectionError):
                sock.sendall(request)
                sock.recv(1)
        return {(row["kind"], row["name"]) for row in list_findings(http)} >= expected

    with users.client("ana") as client, client.consume("misspelt", group="billing") as consumer:
        until(lambda: not consumer.poll(0.1) and refuse_and_look(), 150, "a finding of each kind")
        assert {(row["kind"], row["name"]) for row in list_findings(http)} == expected
        own = json.dumps(list_findings(users.log_in("ana")))
        assert "max.message.bytes" in own and "denied WRITE" in own and "misspelt" in own
        assert not any(word in own for word in ("secret", "bob", "Telegraf"))
        top = run_as_ana(users, "top", "--once").stdout
        assert "Topic ours refuses records" in top and "secret" not in top
    until(lambda: not list_findings(http), 120, "the end of the findings")


@pytest.mark.second_tier
def test_a_user_with_a_password_sees_its_part_of_the_cluster_in_a_terminal(users):
    users.nodes.produce("ours", b"a record")
    with users.client("ana") as client, client.consume("ours", group="billing", auto_offset_reset="earliest") as reader:
        assert reader.poll(WITHIN_S)
        for command in ("top --once", "group describe billing", "group ls", "queue ls"):
            done = run_as_ana(users, *command.split())
            assert (done.returncode, "secret" in done.stdout, "unknown" in done.stdout) == (0, False, False), done
            assert command == "queue ls" or "billing" in done.stdout
    logins = whole(users.with_token(), "/api/events?match=console.login").json()["events"]
    assert sum(event["fields"]["user"] == "ana" for event in logins) >= 3
    refused = run_as_ana(users, "actors")
    assert refused.returncode == NOT_AUTHORISED and "admin.token" in refused.stderr


@pytest.mark.second_tier
def test_events_name_the_client_that_has_created_a_topic_or_changed_a_setting(users):
    users.add("cy", ("all", "topic", "made"))
    with users.client("cy") as client:
        client.admin.create_topic("made", configs={"retention.ms": "5000"})
        client.admin.alter_topic("made", set_values={"retention.ms": "6000", "segment.ms": "7000"})

    def list_acts(http):
        return [
            event["text"].partition(" of user ")[2] for event in whole(http, "/api/events?match='cy'").json()["events"]
        ]

    expected = [
        "'cy' at 127.0.0.1 changed retention.ms of topic 'made' from '5000' to '6000'",
        "'cy' at 127.0.0.1 changed segment.ms of topic 'made' from its default to '7000'",
        "'cy' at 127.0.0.1 created topic made",
    ]
    until(lambda: sorted(list_acts(users.with_token(2))) == expected, WITHIN_S, "the events")
    assert not list_acts(users.log_in("bob"))
    http = users.log_in("cy")
    assert http.post("/api/topic/configure", json={"name": "made", "unset": ["segment.ms"]}).status_code == 200
    (event,) = whole(http, "/api/events?match='7000' to").json()["events"]
    assert event["text"] == "user 'cy' at 127.0.0.1 has changed topic 'made': 'segment.ms' from '7000' to its default"


def test_no_setting_that_clients_change_is_a_secret_because_events_show_the_values():
    tables = [table for module in (resources, config) for table in vars(module).values() if isinstance(table, dict)]
    keys = {key for table in tables for key, row in table.items() if isinstance(row, config.TopicConfig)}
    assert {"retention.ms", "max.connections", "share.isolation.level"} <= keys
    assert not [key for key in keys for word in ("password", "secret", "token", "jaas", "ssl", "url") if word in key]


@pytest.mark.second_tier
@pytest.mark.parametrize(
    ("url", "properties", "is_sent"),
    [
        ("https://127.0.0.2:1", {"security.protocol": "SASL_SSL"}, True),
        ("https://127.0.0.1:1", {"security.protocol": "SASL_PLAINTEXT"}, True),
        ("https://127.0.0.2:1", {"security.protocol": "SASL_PLAINTEXT"}, False),
        ("http://127.0.0.1:1", {"security.protocol": "SASL_SSL"}, False),
        ("http://127.0.0.1:1", {"security.protocol": "SASL_PLAINTEXT"}, False),
        (
            "https://127.0.0.1:1",
            {"security.protocol": "SASL_SSL", "enable.ssl.certificate.verification": "false"},
            False,
        ),
        (
            "https://127.0.0.1:1",
            {"security.protocol": "SASL_SSL", "ssl.endpoint.identification.algorithm": "none"},
            False,
        ),
    ],
)
def test_a_password_goes_only_by_checked_https_and_a_refused_one_only_once(url, properties, is_sent, monkeypatch):
    login = {"sasl.mechanism": "SCRAM-SHA-256", "sasl.username": "ana", "sasl.password": "hers"}
    profile, bodies = profiles.Profile("p", {"bootstrap.servers": "127.0.0.1:9092", **login, **properties}), []

    def answer(address, path, timeout_s, *, body, token, tls):
        bodies.append(body)
        return http_client.Response(401, "Unauthorized", b"{}")

    monkeypatch.delenv("LOGEION_ADMIN_TOKEN", raising=False)
    monkeypatch.setattr(profiles, "current_profile", lambda: profile)
    monkeypatch.setattr(http_client, "send_http_request", answer)
    node = admin_http.AdminNode(url, 1.0)
    for _ in range(2):
        with pytest.raises(CliError) as refused:
            node.request("/api/attention")
        assert refused.value.exit_code == NOT_AUTHORISED and ("HTTPS" in refused.value.hint) != is_sent
    assert list(filter(None, bodies)) == [{"user": "ana", "password": "hers"}] * is_sent


def test_a_command_renews_a_login_that_has_ended_and_logs_out_at_its_end(monkeypatch):
    login = {
        "security.protocol": "SASL_SSL",
        "sasl.mechanism": "PLAIN",
        "sasl.username": "ana",
        "sasl.password": "hers",
    }
    valid, numbers, at_exit = set(), itertools.count(), []

    def answer(address, path, timeout_s, *, body, token, tls):
        if path == "/api/login":
            valid.add(token := f"login.{next(numbers)}")
        elif path == "/api/logout":
            valid.remove(token)
        return http_client.Response(200 if token in valid else 401, "", json.dumps({"token": token}).encode())

    monkeypatch.delenv("LOGEION_ADMIN_TOKEN", raising=False)
    monkeypatch.setattr(profiles, "current_profile", lambda: profiles.Profile("p", login))
    monkeypatch.setattr(http_client, "send_http_request", answer)
    monkeypatch.setattr(admin_http.atexit, "register", at_exit.append)
    node = admin_http.AdminNode("https://127.0.0.1:1", 1.0)
    assert [node.request_json("/api/attention")["token"] for _ in range(2)] == ["login.0"] * 2
    valid.clear()
    assert node.request_json("/api/attention")["token"] == "login.1"
    (log_out,) = at_exit
    log_out()
    assert not valid
