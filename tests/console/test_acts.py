"""Logins, acts, downloads and the pages of operators, by HTTP at two nodes. test_rights.py has who may do what."""

from __future__ import annotations

import base64
import contextlib
import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx
import pytest

from logeion import Acl, TopicPartition
from logeion.client.admin.throttling import FOLLOWERS, RATES
from logeion.console import tokens
from logeion.schemas import parse_schema
from logeion.schemas.framing import encode_schema_prefix
from logeion.wire import apis
from tests.console.users import PASSWORD, WITHIN_S, Users, whole, with_users
from tests.harness.polling import until
from tests.harness.registry import record
from tests.harness.wire_client import ask

pytestmark = pytest.mark.second_tier

ODD = [("same", b"\xff"), ("same", None), ("\udcff", b"")]


@pytest.fixture(scope="module")
def users(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Users]:
    with with_users(tmp_path_factory.mktemp("acts"), settings={"registry.port": "0"}) as users:
        users.add("root")
        yield users
        assert "Traceback" not in users.nodes.log.read_text()


@pytest.fixture(scope="module")
def http(users: Users) -> httpx.Client:
    return users.log_in("root")


def post(http: httpx.Client, path: str, status: int = 200, **body: object) -> Any:
    answer = http.post(f"/api/{path}", json=body)
    assert answer.status_code == status, answer.text
    return answer.json()


def lines(http: httpx.Client, **query: Any) -> list[Any]:
    return [
        json.loads(line) for line in http.get("/api/download", params=query).raise_for_status().content.splitlines()
    ]


def filled(users: Users, values: list[bytes], partitions: int = 2) -> str:
    """A new topic with the values in each partition, at the times 1000, 2000 and so on. Both nodes lead partitions."""
    topic = users.nodes.topic(partitions, configs={"retention.ms": "-1"})
    with users.root.producer() as producer:
        for partition in range(partitions):
            for number, value in enumerate(values, 1):
                producer.send(topic, value, partition=partition, timestamp_ms=1000 * number)
    return topic


def contents(users: Users, topic: str) -> list[Any]:
    return [(record.partition, record.key, record.value, list(record.headers)) for record in users.nodes.records(topic)]


# Logins


def test_a_login_ends_with_its_password_its_user_or_a_logout_and_holds_at_one_node(users: Users) -> None:
    def ended(http: httpx.Client) -> bool:
        return http.get("/api/topics").status_code == 401 and http.get("/api/access").json()["ended"]

    for user, end in (
        ("ada", lambda http: users.admin.set_user("ada", "another")),
        ("abe", lambda http: users.admin.delete_user("abe")),
        ("amy", lambda http: post(http, "logout")),
    ):
        users.add(user)
        http = users.log_in(user)
        assert http.get("/api/access").json()["user"] == user and not ended(http)
        assert ended(users.http(http.headers["logeion-token"], node=2))
        end(http)
        until(lambda http=http: ended(http), WITHIN_S, "the end of the login")


def test_a_download_breaks_off_and_the_registry_refuses_when_their_user_is_deleted(users: Users) -> None:
    # More than the sockets hold, so the node can have read only a part.
    topic = filled(users, [b"x" * 900_000] * 40, 1)
    users.add("ava", ("read", "topic", topic))
    login, other = users.log_in("ava"), users.http()
    other.headers["logeion-token"] = login.headers["logeion-token"]
    with httpx.Client(base_url=users.nodes.registry_url(), auth=("ava", PASSWORD), trust_env=False) as registry:
        assert registry.get("/subjects").status_code == 200
        with login.stream("GET", f"/api/download?topic={topic}") as answer:
            pieces = answer.iter_bytes()
            assert next(pieces)
            users.admin.delete_user("ava")
            until(lambda: other.get("/api/access").json()["ended"], WITHIN_S, "the end of the login")
            with pytest.raises(httpx.RemoteProtocolError):
                list(pieces)
        until(lambda: registry.get("/subjects").status_code == 401, WITHIN_S, "the registry's refusal")


def test_wrong_passwords_bring_a_pause_for_their_address_only(users: Users) -> None:
    users.add("bob")
    http, statuses = users.http(source="127.0.0.7"), []
    unknown = post(http, "login", 401, user="no such user", password="wrong")
    while 429 not in statuses:
        answer = http.post("/api/login", json={"user": "bob", "password": "wrong"})
        statuses.append(answer.status_code)
        assert len(statuses) < 12 and (answer.status_code == 429 or answer.json() == unknown)
    assert statuses[:5] == [401] * 5
    proxied = {"x-forwarded-for": "127.0.0.7, 127.0.0.8", "x-forwarded-proto": "https"}
    assert http.post("/api/login", json={"user": "bob", "password": PASSWORD}, headers=proxied).status_code == 200
    # Some proxies add a line of their own. The line before it is the client's.
    lines = [("x-forwarded-for", "127.0.0.7"), ("x-forwarded-for", "127.0.0.8"), ("x-forwarded-proto", "https")]
    assert http.post("/api/login", json={"user": "bob", "password": PASSWORD}, headers=lines).status_code == 200
    assert PASSWORD not in users.nodes.log.read_text()


def test_no_password_is_taken_or_offered_behind_a_proxy_without_https(users: Users) -> None:
    http = users.with_token()
    http.headers["x-forwarded-for"] = "127.0.0.2"
    access = http.get("/api/access").json()
    assert not access["login"] and "HTTPS" in access["no_login"] and "send_password" not in access["may"]
    post(http, "login", 403, user="root", password=PASSWORD)
    post(http, "user/set", 403, name="eve", password=PASSWORD)
    assert users.log_in("root").get("/api/topics", headers={"x-forwarded-for": "127.0.0.2"}).status_code == 401


def test_an_acl_for_one_address_holds_for_the_browsers_address_at_every_node_until_it_is_deleted(users: Users) -> None:
    topic = filled(users, [b"a"])
    users.add("cy", ("read", "topic", topic, False, False, "127.0.0.9"))
    there, here = users.log_in("cy", source="127.0.0.9"), users.log_in("cy")
    assert len(lines(there, topic=topic)) == 2
    assert here.get(f"/api/download?topic={topic}").status_code == 403
    users.admin.delete_acls(users.admin.acls(principal="cy"))
    until(lambda: there.get(f"/api/records?topic={topic}").status_code == 403, WITHIN_S, "the denial")


def test_the_events_that_name_users_are_not_for_the_read_token(users: Users, http: httpx.Client) -> None:
    post(http, "topic/create", name="noted")
    reader = tokens.read_token_file(Path(users.nodes.details["nodes"][0]["token_file"]).with_name(tokens.READ))
    for node in users.nodes.nodes:
        query = "/api/events?match=created topic 'noted'"
        (event,) = whole(users.with_token(node), query).json()["events"]
        assert event["text"] == "user 'root' at 127.0.0.1 has created topic 'noted'"
        assert users.http(reader, node).get(query).json()["events"] == []
    post(users.http(reader), "topic/delete", 401, name="noted", confirm="noted")


# Acts


def test_a_topic_from_its_creation_to_its_end(users: Users, http: httpx.Client) -> None:
    def setting(name: str) -> Any:
        rows = http.get("/api/topic/settings?name=life").json()["rows"]
        return next((row["value"], row["source"], row["inherited"]) for row in rows if row["name"] == name)

    post(http, "topic/create", name="life", partitions=2, replicas=1, settings={"retention.ms": "5000000"})
    post(http, "topic/create", 409, name="life")
    assert setting("retention.ms") == ("5000000", "topic", "604800000")
    users.nodes.produce("life", "a job")
    assert (
        "loses the records at 1" in post(http, "topic/configure", 428, name="life", set={"retention.ms": "0"})["error"]
    )
    post(http, "topic/configure", name="life", unset=["retention.ms"])
    assert http.get("/api/topic/settings?name=life").json()["retention"]["is_minimum"]
    assert setting("retention.ms") == ("604800000", "default", None)
    assert "segment.ms" in post(http, "topic/configure", 400, name="life", set={"segment.ms": "soon"})["error"]
    post(http, "topic/grow", 400, name="life", partitions=1)
    post(http, "topic/grow", name="life", partitions=3)
    until(lambda: len(users.admin.topic("life").partitions) == 3, WITHIN_S)
    for confirm in ("", "lif"):
        post(http, "topic/delete", 428, name="life", confirm=confirm)
    post(http, "topic/delete", name="life", confirm="life")
    post(http, "topic/delete", 404, name="life", confirm="life")
    post(http, "record/publish", 404, topic="life", value="a record creates no topic")


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("topic/create", {"name": "a/b"}),
        ("topic/create", {"name": "t", "partitions": 2**31}),
        ("topic/create", {"name": "t", "replicas": 3}),
        ("topic/create", {"name": "t", "settings": {"retention.ms": "1" * 40_000}}),
        ("topic/trim", {"name": "t", "confirm": "t", "to": "offset"}),
        ("topic/trim", {"name": "t", "confirm": "t", "to": "latest", "offset": 1}),
        ("group/reset", {"name": "g", "to": "latest", "topics": ["t:x"]}),
        ("record/publish", {"topic": "t", "value_base64": "?"}),
        ("acl/create", {"acls": [{"principal": "a", "operation": "read", "resource": "cluster", "denied": True}]}),
        ("acl/create", {"acls": [{"principal": "a", "operation": "fly", "resource": "cluster"}]}),
        ("acl/create", {"acls": [{"principal": "a", "operation": "read", "resource": "topic", "name": "a*"}]}),
        ("acl/create", {"acls": [{"principal": "a", "operation": "alter", "resource": "cluster", "host": "db"}]}),
        ("quota/set", {"values": {"producer_byte_rate": 1}}),
        ("quota/set", {"user": "a", "values": {"speed": 1}}),
        ("user/set", {"name": "a", "password": ""}),
    ],
)
def test_bad_input_is_refused_with_its_reason(http: httpx.Client, path: str, body: dict[str, object]) -> None:
    assert post(http, path, 400, **body)["error"]


def test_a_trim_shows_first_what_it_deletes(users: Users, http: httpx.Client) -> None:
    topic = filled(users, [b"a", b"b", b"c"])
    rows = [{"partition": partition, "start": 0, "new": 2, "end": 3} for partition in (0, 1)]
    assert (
        post(http, "topic/trim", name=topic, to="time", time_ms=2500, dry_run=True).items()
        >= {"done": False, "rows": rows, "freed_bytes": 0, "groups": []}.items()
    )
    post(http, "topic/trim", 428, name=topic, to="latest")
    post(http, "topic/trim", 400, name=topic, confirm=topic, to="offset", offset=4)
    post(http, "topic/trim", 400, name=topic, confirm=topic, to="time", time_ms=10**15)
    assert len(contents(users, topic)) == 6
    post(http, "topic/trim", name=topic, confirm=topic, to="latest", cuts={"1": 1})
    assert [value for _, _, value, _ in contents(users, topic)] == [b"a", b"b", b"c", b"b", b"c"]
    assert post(http, "topic/trim", name=topic, confirm=topic, to="time", time_ms=2500)["done"]
    assert [value for _, _, value, _ in contents(users, topic)] == [b"c", b"c"]
    post(http, "record/resend", 404, topic=topic, partition=0, offset=1)


def test_a_record_is_published_and_sent_again_byte_for_byte(users: Users, http: httpx.Client) -> None:
    topic, other, large = users.nodes.topic(2), users.nodes.topic(), bytes(range(256)) * 3_000
    for partition in (0, 1):
        with users.root.producer() as producer:
            producer.send(topic, large, b"", headers=ODD, partition=partition)
        copy = post(http, "record/resend", topic=topic, partition=partition, offset=0)
        assert copy == {"topic": topic, "partition": partition, "offset": 1}
    assert contents(users, topic) == [(partition, b"", large, ODD) for partition in (0, 0, 1, 1)]
    post(http, "record/resend", topic=topic, partition=1, offset=0, to_topic=other)
    post(http, "record/publish", topic=other, key="ä", headers=[["a", "b"], ["c", None]])
    post(http, "record/publish", topic=other, value_base64=base64.b64encode(large).decode())
    tombstone = (0, "ä".encode(), None, [("a", b"b"), ("c", None)])
    assert contents(users, other) == [(0, b"", large, ODD), tombstone, (0, None, large, [])]
    post(http, "record/publish", 400, topic=other, value="x" * 1_500_000)
    post(http, "record/publish", 404, topic=other, partition=1)
    post(http, "record/resend", 404, topic=other, partition=0, offset=3)


def test_a_reset_has_a_preview_and_spares_a_group_with_members(users: Users, http: httpx.Client) -> None:
    topic = filled(users, [b"a", b"b", b"c"])
    first, second = TopicPartition(topic, 0), TopicPartition(topic, 1)
    post(http, "group/reset", 404, name="readers", to="latest")
    post(http, "group/reset", name="readers", topics=[topic], to="latest")
    preview = post(http, "group/reset", name="readers", topics=[f"{topic}:1"], to="shift", shift=-2, dry_run=True)
    assert preview == {"done": False, "rows": [{"topic": topic, "partition": 1, "committed": 3, "new": 1}]}
    assert users.admin.group_offsets("readers") == {first: 3, second: 3}
    post(http, "group/reset", name="readers", to="time", time_ms=2000)
    assert users.admin.group_offsets("readers") == {first: 1, second: 1}
    with users.root.consume(topic, group="readers", enable_auto_commit=False) as consumer:
        assert consumer.poll(WITHIN_S)
        assert "members" in post(http, "group/reset", 409, name="readers", to="earliest")["error"]
        users.add("di", ("describe", "group", "readers"))
        hidden = users.log_in("di").get("/api/group?name=readers").json()
        assert http.get("/api/group?name=readers").json()["members"] and hidden["members"] == hidden["rows"] == []


def test_a_new_user_with_an_acl_and_a_quota_works_at_the_kafka_port(users: Users, http: httpx.Client) -> None:
    post(http, "user/set", name="ed", password="new")
    post(http, "acl/create", acls=[{"principal": "ed", "operation": "create", "resource": "topic", "name": "eds"}])
    post(http, "quota/set", user="ed", values={"producer_byte_rate": 5e6})
    until(lambda: users.admin.acls(principal="ed") == [Acl("ed", "create", "topic", "eds")], WITHIN_S)
    with users.client("ed", "new") as client:
        client.admin.create_topic("eds")
    (quota,) = http.get("/api/quotas?match=ED").json()["rows"]
    assert quota == {"user": "ed", "client_id": None, "ip": None, "values": {"producer_byte_rate": 5e6}}
    post(http, "quota/set", user="ed", values={"producer_byte_rate": None})
    rows = http.get("/api/acls?match=eds").json()["rows"]
    post(http, "acl/delete", acls=rows)
    post(http, "acl/delete", 404, acls=rows)
    post(http, "user/delete", 428, name="ed")
    post(http, "user/delete", name="ed", confirm="ed")
    assert [http.get(f"/api/{what}?match=ed").json()["total"] for what in ("users", "acls", "quotas")] == [0, 0, 0]


# Records


def test_produce_makes_the_same_records_of_a_download(users: Users, http: httpx.Client) -> None:
    topic, copy = filled(users, [b"\xff" * 300_000, b"two\nlines", b""]), users.nodes.topic(2)
    users.admin.alter_topic(copy, set_values={"retention.ms": "-1"})
    with users.root.producer() as producer:
        producer.send(topic, None, b"\0", headers=ODD, partition=1)
    command = [sys.executable, "-m", "logeion", "produce", copy, "--input", "json", "-b", users.nodes.bootstrap]
    subprocess.run(command, input=http.get(f"/api/download?topic={topic}").content, check=True, timeout=WITHIN_S)
    assert contents(users, copy) == contents(users, topic)


def test_a_download_has_its_range_and_can_leave_out_aborted_records(users: Users, http: httpx.Client) -> None:
    def values(**query: Any) -> str:
        return "".join(line["value"] for line in lines(http, topic=topic, **query))

    topic = filled(users, [b"a", b"b", b"c", b"d"])
    assert values(offset=1, end_offset=3) == values(time_ms=2000, end_time_ms=4000) == "bcbc"
    assert (values(partition=1, contains="d"), values(limit=5), values(offset=9)) == ("d", "abcda", "")
    with users.root.producer(transactional_id="aborts") as producer, contextlib.suppress(KeyError):
        with producer.transaction():
            producer.send(topic, b"x", partition=0).result()
            raise KeyError
    assert (values(offset=4), values(offset=4, committed=True)) == ("x", "")
    assert http.get("/api/download?topic=none").status_code == 404


def test_a_download_that_fails_has_no_end_and_one_that_is_left_frees_its_place(
    users: Users, http: httpx.Client
) -> None:
    # More than the sockets hold, so the node can have read only a part.
    topic = filled(users, [b"x" * 900_000] * 40, 1)
    for _ in range(3):
        with http.stream("GET", f"/api/download?topic={topic}") as answer:
            assert answer.status_code == 200 and next(answer.iter_bytes())
        until(lambda: http.get(f"/api/download?topic={topic}&offset=40").status_code == 200, WITHIN_S)
    with http.stream("GET", f"/api/download?topic={topic}") as answer:
        # The node looks for the partition's start after it has sent the status. An earlier trim only moves the start.
        pieces = answer.iter_bytes()
        assert next(pieces)
        users.admin.delete_records(topic, 0, -1)
        with pytest.raises(httpx.RemoteProtocolError):
            list(pieces)


def test_a_field_is_found_in_json_and_in_values_with_a_schema(users: Users, http: httpx.Client) -> None:
    schema = record("Order", "id")
    named, encode = (
        encode_schema_prefix(users.registry().register("orders", schema)["id"]),
        parse_schema("AVRO", schema).encode,
    )
    until(lambda: http.get("/api/subject?name=orders").status_code == 200, WITHIN_S)
    values = [b'{"id": 7}', b'{"id": 8}', named + encode({"id": 7}), named + encode({"id": 8}), bytes(9), b"7"]
    topic = filled(users, values)
    wanted, query = [(0, 0), (0, 2), (1, 0), (1, 2)], {"topic": topic, "field": "id", "equals": "7"}
    assert [(line["partition"], line["offset"]) for line in lines(http, **query)] == wanted
    for order in ("oldest", "newest"):
        found, page = [], {"more": True, "cursor": ""}
        while page["more"]:
            page = http.get(
                "/api/records", params={**query, "order": order, "limit": 1, "cursor": page["cursor"]}
            ).json()
            found += [(record["partition"], record["offset"]) for record in page["records"]]
        assert sorted(found) == wanted
    for bad in ("equals=7", f"field={'0.' * 16}0"):
        assert http.get(f"/api/records?topic={topic}&{bad}").status_code == 400
    # A list previews only 50 schemas, but a search and a download decode by all.
    schemas = [record(f"R{number}", "id") for number in range(51)]
    ids = [users.registry().register(f"many-{number}", schema)["id"] for number, schema in enumerate(schemas)]
    until(lambda: http.get("/api/subject?name=many-50").status_code == 200, WITHIN_S)
    many = filled(users, [encode_schema_prefix(number) + encode({"id": 7}) for number in ids], 1)
    assert len(http.get(f"/api/records?topic={many}&field=id&limit=99").json()["records"]) == 51
    assert [line["value"] for line in lines(http, topic=many, field="id")] == [{"id": 7}] * 51
    assert "value_schema_id" not in lines(http, topic=many, raw=True)[0]


def test_a_large_binary_record_is_downloaded_up_to_a_limit(users: Users, http: httpx.Client) -> None:
    topic, value = users.nodes.topic(), "€".encode() * 9_000 + b"\xff" * 2**22
    with users.root.producer(compression_type="zstd", max_request_size=2**24) as producer:
        producer.send(topic, value).result()
        producer.send(topic, value * 2).result()
    (line,) = lines(http, topic=topic, end_offset=1)
    assert line["value"] == "€" * 9_000 + "\\xff" * 2**22 and base64.b64decode(line["value_base64"]) == value
    with pytest.raises(httpx.RemoteProtocolError):
        lines(http, topic=topic, offset=1)
    _, summary = lines(http, topic=topic, summary=True)
    assert summary["records"] == 1 and "offset 1 of" in summary["error"] and "logeion consume" in summary["error"]
    _, summary = lines(http, topic=topic, limit=1, summary=True)
    assert summary == {"records": 1, "problems": ["the download has ended at its limit of 1"], "error": ""}


# Nodes


def test_the_disks_and_settings_of_all_nodes_and_a_slow_reassignment(users: Users, http: httpx.Client) -> None:
    users.admin.create_topic("moved", replication_factor=1, configs={FOLLOWERS: "*"})
    for _ in range(6):
        users.nodes.produce("moved", bytes(900_000))
    old = users.nodes.leader("moved")
    disks = http.get("/api/disks").json()["rows"]
    assert disks[old - 1]["logs"] > 5_400_000 and all(0 < disk["free"] <= disk["total"] for disk in disks)
    rate = apis.IncrementalAlterableConfig(name=RATES[1], config_operation=0, value="1000")
    slow = apis.IncrementalAlterConfigsResource(resource_type=4, resource_name="", configs=[rate])
    assert not ask(users.nodes.address(1), 44, 1, apis.IncrementalAlterConfigsRequest([slow])).responses[0].error_code

    def settings() -> dict[str, Any]:
        rows = http.get(f"/api/node/settings?node={3 - old}").json()["rows"]
        return {row["name"]: (row["value"], row["source"]) for row in rows}

    until(lambda: settings().get(RATES[1]) == ("1000", "cluster"), WITHIN_S)
    assert settings()["node.id"][0] == str(3 - old) and http.get("/api/node/settings?node=3").status_code == 404
    move = apis.ReassignableTopic(name="moved", partitions=[apis.ReassignablePartition(0, [3 - old])])
    ask(users.nodes.address(1), 45, 0, apis.AlterPartitionReassignmentsRequest(timeout_ms=60_000, topics=[move]))
    (row,) = until(
        lambda: [row for row in http.get("/api/reassignments").json()["rows"] if row["copied"] is not None], WITHIN_S
    )
    assert (row["adding"], row["removing"]) == ([3 - old], [old]) and row["copied"] < 5_400_000 < row["size"]


def test_a_node_without_the_socket_for_consoles_is_named(users: Users, http: httpx.Client) -> None:
    """A Gateway that starts has no such socket yet."""
    inbox = Path(users.nodes.details["nodes"][1]["token_file"]).with_name("run") / "console.in"
    hidden = inbox.rename(inbox.with_suffix(".hidden"))
    try:
        assert [bool(disk["error"]) for disk in http.get("/api/disks").json()["rows"]] == [False, True]
        answer = http.get("/api/node/settings?node=2")
        assert answer.status_code == 503 and "its Gateway is starting" in answer.json()["error"]
    finally:
        hidden.rename(inbox)


def test_a_change_with_an_unknown_outcome_says_so_and_is_an_event(users: Users, http: httpx.Client) -> None:
    topic, steering = users.nodes.topic(replication_factor=1), users.with_token()
    users.nodes.produce(topic, b"the partition runs")
    post(steering, "actor", verb="pause", targets=[f"partition/{topic}-0"], seconds=600)
    assert "not known" in post(http, "record/publish", 503, topic=topic)["error"]
    post(steering, "actor", verb="resume", targets=[f"partition/{topic}-0"])
    (event,) = http.get(f"/api/events?match=may have published a record in topic '{topic}'").json()["events"]
    assert (event["level"], event["fields"]["user"]) == ("warning", "root")


def test_a_node_imports_the_client_only_for_the_first_act() -> None:
    node = "logeion.actors.node"
    check = f"import sys, {node}.actor, {node}.http.routes; print('logeion.client' in sys.modules)"
    assert subprocess.check_output([sys.executable, "-c", check], text=True, timeout=WITHIN_S) == "False\n"
