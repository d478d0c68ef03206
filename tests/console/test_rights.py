"""Every route of the admin HTTP, for users with each single right, beside the Kafka port's answers to the same users.

All names that begin with "ours" are those of the users' ACLs. No ACL allows anything with a name that has "secret".
"""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any, NamedTuple

import httpx
import pytest

import logeion
from logeion import Acl, TopicPartition
from logeion.client.admin.group_lock import GroupLock
from logeion.console.jobs import ORDERS_PREFIX, STATUS_PREFIX
from logeion.errors import KafkaError, UnknownTopicOrPartitionError
from logeion.schemas import parse_schema
from logeion.schemas.framing import encode_schema_prefix
from logeion.wire import apis
from logeion.wire.mirrors import MirrorDefinition, Secrets, Source
from tests.client.queues import keep_dead_letters
from tests.console.users import PASSWORD, WITHIN_S, Users, all_routes, whole, with_users
from tests.harness.polling import until
from tests.harness.registry import record

pytestmark = pytest.mark.second_tier

ON_TOPICS = ("read", "write", "create", "delete", "alter", "describe", "describe_configs", "alter_configs")
ON_CLUSTER = ("create", "delete", "alter", "describe", "describe_configs", "alter_configs")


def ours(*rights: str) -> list[tuple[Any, ...]]:
    return [(*right.split(), "ours", True) for right in rights]


USERS: dict[str, list[tuple[Any, ...]]] = {
    "root": [],
    "nobody": [],
    **{f"topic-{right}": ours(f"{right} topic") for right in ON_TOPICS},
    **{f"cluster-{right}": [(right, "cluster")] for right in ON_CLUSTER},
    "watcher": ours("describe topic", "describe_configs topic", "describe group", "describe transactional_id"),
    "worker": ours("read topic", "write topic", "read group", "write transactional_id"),
    "letters-only": [*ours("describe_configs group", "describe group", "write topic"), ("read", "topic", "dlq.ours")],
    "group-only": ours("read group", "describe topic"),
    "denied": [
        *(("all", kind, "*") for kind in ("topic", "group", "transactional_id")),
        *(("all", kind, "secret", True, True) for kind in ("topic", "group", "transactional_id")),
        ("all", "topic", f"{STATUS_PREFIX}secret", False, True),
    ],
    "elsewhere": [("all", "topic", "*", False, False, "127.0.0.9")],
}
DENIED = "denied"
TRIMMED = "ours-trimmed"
TOPICS, GROUPS, QUEUES = ("ours", "secret"), ("ours-group", "secret-group"), ("ours-queue", "secret-queue")
ORDERS = f"{ORDERS_PREFIX}ours"
SCRATCH, PLACE = "ours-scratch", TopicPartition("ours", 0)
LETTERS, REDRIVEN = TopicPartition("dlq.ours", 0), "logeion-redrive-ours-queue"


@pytest.fixture(scope="module")
def users(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Users]:
    with with_users(tmp_path_factory.mktemp("rights"), settings={"registry.port": "0"}) as users:
        rest = users.registry()
        for name, acls in USERS.items():
            users.add(name, *acls)
        ids = {name: rest.register(f"{name}-value", record("R", f"{name}_field"))["id"] for name in TOPICS}
        with users.root.producer() as producer:
            for topic in TOPICS:
                users.admin.create_topic(topic, partitions=1, configs={"retention.ms": "77777777"})
                producer.send(topic, f"a record of {topic}".encode())
                users.admin.create_topic(STATUS_PREFIX + topic)
                producer.send(STATUS_PREFIX + topic, b"no report")
            users.admin.create_topic(ORDERS, partitions=1)
            # A report from the future keeps its runner alive for all tests.
            report, later_ms = b'{"host": "a", "run": "b"}', int(1000 * (time.time() + 3_000))
            producer.send(f"{STATUS_PREFIX}ours", report, b"a/b", partition=0, timestamp_ms=later_ms)
            # Only the schema of the other topic could show this record's field.
            producer.send(
                "ours", encode_schema_prefix(ids["secret"]) + parse_schema("AVRO", record("R", "x")).encode({"x": 1})
            )
        # The mirror never connects, because its TLS file cannot be loaded.
        standby = MirrorDefinition(name="standby", source=Source("127.0.0.1:1", "SSL"))
        users.admin.create_mirror(standby, Secrets(files={"ssl_cafile": b"secret"}))
        both = {TopicPartition(topic, 0): 0 for topic in TOPICS}
        users.admin.create_topic(TRIMMED, partitions=1)
        for _ in range(2):
            users.nodes.produce(TRIMMED, b"unread")
        users.admin.delete_records(TRIMMED, 0, 2)
        for group, queue in zip(GROUPS, QUEUES, strict=True):
            users.admin.commit_group_offsets(group, both | {TopicPartition(TRIMMED, 0): 0})
            users.admin.reset_queue(queue, both)
        users.admin.create_topic(LETTERS.topic, partitions=1, configs={"errors.deadletterqueue.group.enable": "true"})
        keep_dead_letters(users.root, "ours-queue", copies=True, topic=LETTERS.topic)
        users.admin.commit_group_offsets(REDRIVEN, {LETTERS: 0})
        with users.root.producer() as producer:
            notes = {"topic": b"ours", "partition": b"0", "offset": b"0", "group": b"ours-queue", "reason": b"why"}
            producer.send(LETTERS.topic, b"job", headers={f"__dlq.errors.{name}": notes[name] for name in notes})
        for topic in TOPICS:
            producer = users.root.producer(transactional_id=f"{topic}-id", transaction_timeout_ms=900_000)
            producer.init_transactions()
            producer.begin_transaction()
            producer.send(topic, b"open")
        http = users.with_token()
        assert http.post("/api/topic/create", json={"name": "secret-act"}).status_code == 200

        def settled() -> bool:
            lists = ("groups", "queues", "subjects", "attention?subject=group")
            counts = [http.get(f"/api/{what}").json()["total"] for what in lists]
            return counts == [2, 2, 2, 2] and len(http.get("/api/transactions").json()["partitions"]) == 2

        until(settled, WITHIN_S, "all figures")
        yield users


class Port(NamedTuple):
    """One user at the Kafka port."""

    users: Users
    user: str
    client: logeion.Client

    @property
    def admin(self) -> logeion.Admin:
        return self.client.admin

    def allowed(self, key: int, version: int, request: apis.Struct) -> bool:
        return not self.users.ask(self.user, key, version, request).error_code

    @property
    def sees_disks(self) -> bool:
        return self.allowed(35, 4, apis.DescribeLogDirsRequest(topics=[]))

    def topics(self) -> set[str]:
        return {topic.name for topic in self.admin.topics()}

    def first(self, topic: str) -> str:
        with self.client.consume(topic, auto_offset_reset="earliest") as consumer:
            found = consumer.poll(WITHIN_S)
            assert found is not None and found.value is not None
            return found.value.decode()

    def registry(self, path: str) -> Any:
        answer = self.users.registry(self.user).ask("GET", path)
        return DENIED if answer.status == 403 else answer.body


def outcome(ask: Callable[..., Any], *arguments: Any) -> Any:
    """What the Kafka port answers, or DENIED."""
    try:
        return ask(*arguments)
    except KafkaError as error:
        if not error.name.endswith("AUTHORIZATION_FAILED"):
            raise
        return DENIED


def topics_by(ask: Callable[[str], Any], names: tuple[str, ...]) -> dict[str, set[str]]:
    return {name: {where.topic for where in found} for name in names if (found := outcome(ask, name)) != DENIED}


def column(answer: Any, name: str) -> set[Any]:
    return {row[name] for row in answer["rows"]}


class Read(NamedTuple):
    """``shown`` makes of the route's answer what ``told`` makes of the Kafka port's. ``{}`` stands for each name."""

    query: str
    shown: Callable[[Any], Any]
    told: Callable[[Port, str], Any]
    names: tuple[str, ...] = ("",)


def _topics_of_rows(answer: Any) -> dict[str, set[str]]:
    return {row["name"]: set(row["topics"]) for row in answer["rows"]}


def _subjects_of(answer: Any) -> set[str]:
    return {record["value"]["subject"] for record in answer["records"] if "subject" in record["value"]}


def _told_records(port: Port, name: str) -> Any:
    return port.first(name), set(port.registry("/subjects")) & {"secret-value"} if name == "ours" else set()


def _events(answer: Any) -> Any:
    events = answer["events"]
    named = {event["fields"].get("topic") for event in events if not event["kind"].startswith("console.")}
    kinds = {event["kind"] for event in events}
    others = any(event["fields"].get("user") == "nobody" for event in events)
    return named & {*TOPICS}, "security.changed" in kinds, others, any(kind.startswith("actor.") for kind in kinds)


def _told_events(port: Port, _: str) -> Any:
    rights = port.users.ask(port.user, 60, 0, apis.DescribeClusterRequest(include_cluster_authorized_operations=True))
    alters = bool(rights.cluster_authorized_operations & 1 << 7)
    return port.topics() & {*TOPICS}, outcome(port.admin.acls) != DENIED, alters or port.user == "nobody", False


READS = {
    "/api/overview": Read(
        "",
        lambda answer: (answer["topics"], answer["partitions"], answer["nodes"][0]["bytes_in"] is not None),
        lambda port, _: (
            len(found := port.admin.topics()),
            sum(len(topic.partitions) for topic in found),
            port.sees_disks,
        ),
    ),
    "/api/topics": Read(
        "",
        lambda answer: (column(answer, "name"), column(answer, "size") - {None} != set()),
        lambda port, _: (port.topics(), bool(port.topics()) and port.sees_disks),
    ),
    "/api/topic": Read(
        "name={}",
        lambda answer: (answer["partitions"], answer["configs"] is not None, column(answer, "size") != {None}),
        lambda port, name: (
            len(port.admin.topic(name).partitions),
            outcome(port.admin.topic_configs, name) != DENIED,
            port.sees_disks,
        ),
        TOPICS,
    ),
    "/api/topic/settings": Read(
        "name={}",
        lambda answer: {row["name"]: row["value"] for row in answer["rows"]},
        lambda port, name: {row.name: row.value for row in port.admin.topic_configs(name)},
        TOPICS,
    ),
    "/api/topic/producers": Read(
        "name={}",
        lambda answer: bool(answer["rows"]),
        lambda port, name: bool(port.admin.topic(name) and port.admin.users()),
        TOPICS,
    ),
    "/api/node/settings": Read(
        "node={}",
        lambda answer: column(answer, "name"),
        lambda port, node: {row.name for row in port.admin.broker_configs(int(node))},
        ("1", "2"),
    ),
    "/api/groups": Read("", _topics_of_rows, lambda port, _: topics_by(port.admin.group_offsets, GROUPS)),
    "/api/group": Read(
        "name={}",
        lambda answer: column(answer, "topic"),
        lambda port, name: {where.topic for where in port.admin.group_offsets(name)},
        GROUPS,
    ),
    "/api/progress": Read(
        "name={}",
        lambda answer: {row["topic"] for row in answer["rows"][0]["partitions"]},
        lambda port, name: {where.topic for where in port.admin.group_offsets(name)},
        GROUPS,
    ),
    "/api/attention": Read(
        "",
        lambda answer: {row["name"] for row in answer["rows"] if row["kind"] == "deleted_unread"},
        lambda port, _: {
            name for name, topics in topics_by(port.admin.group_offsets, GROUPS).items() if TRIMMED in topics
        },
    ),
    "/api/history": Read(
        "kind=topic&name={}",
        lambda answer: "written" in answer,
        lambda port, name: bool(port.admin.topic(name)),
        TOPICS,
    ),
    "/api/queues": Read("", _topics_of_rows, lambda port, _: topics_by(port.admin.queue_backlog, QUEUES)),
    "/api/queue": Read(
        "name={}",
        lambda answer: column(answer, "name"),
        lambda port, name: {where.topic for where in port.admin.queue_backlog(name)},
        QUEUES,
    ),
    "/api/queue/letters": Read(
        "name={}",
        lambda answer: [(row["reason"], row["redriven"]) for row in answer["rows"]],
        lambda port, name: [(row.reason, row.redriven) for row in port.admin.dead_letters(name)],
        ("ours-queue",),
    ),
    "/api/transactions": Read(
        "",
        lambda answer: (column(answer, "transactional_id"), {row["topic"] for row in answer["partitions"]}),
        lambda port, _: (
            {transaction.transactional_id for transaction in port.admin.transactions()},
            {name for name in TOPICS if outcome(port.admin.producers, [TopicPartition(name, 0)]) != DENIED},
        ),
    ),
    "/api/jobs": Read(
        "",
        lambda answer: column(answer, "name"),
        lambda port, _: {name for name in TOPICS if outcome(port.first, STATUS_PREFIX + name) != DENIED},
    ),
    "/api/mirrors": Read(
        "",
        lambda answer: column(answer, "name"),
        lambda port, _: {each.definition.name for each in port.admin.mirrors()},
    ),
    "/api/mirror": Read(
        "name={}",
        lambda answer: answer["state"],
        lambda port, name: port.admin.describe_mirror(name).state,
        ("standby",),
    ),
    "/api/subjects": Read("", lambda answer: column(answer, "subject"), lambda port, _: {*port.registry("/subjects")}),
    "/api/subject": Read(
        "name={}-value",
        lambda answer: answer["versions"],
        lambda port, name: port.registry(f"/subjects/{name}-value/versions"),
        TOPICS,
    ),
    "/api/records": Read(
        "topic={}&order=oldest",
        lambda answer: (answer["records"][0]["value"]["text"], _subjects_of(answer)),
        _told_records,
        TOPICS,
    ),
    "/api/record": Read("topic={}&partition=0&offset=0", lambda answer: answer["value"]["text"], Port.first, TOPICS),
    "/api/download": Read("topic={}&limit=1", lambda line: line["value"], Port.first, TOPICS),
    "/api/events": Read("level=debug&limit=1000", _events, _told_events),
    "/api/disks": Read("", lambda answer: column(answer, "error"), lambda port, _: {""} if port.sees_disks else DENIED),
    "/api/reassignments": Read(
        "",
        lambda answer: answer["rows"],
        lambda port, _: (
            [] if port.allowed(46, 0, apis.ListPartitionReassignmentsRequest(timeout_ms=60_000)) else DENIED
        ),
    ),
    "/api/users": Read(
        "", lambda answer: column(answer, "name"), lambda port, _: {user.name for user in port.admin.users()}
    ),
    "/api/acls": Read("", lambda answer: [Acl(**row) for row in answer["rows"]], lambda port, _: port.admin.acls()),
    "/api/quotas": Read(
        "", lambda answer: column(answer, "user"), lambda port, _: {quota.user for quota in port.admin.quotas()}
    ),
}


class Act(NamedTuple):
    """``state`` changes if the act is done, in the console with ``body`` or at the Kafka port by ``same``.

    ``prepare`` makes the act possible, and ``word`` is in ``may`` of the route ``asked`` if the user may do the act.
    """

    body: dict[str, Any]
    same: Callable[[logeion.Client], object]
    state: Callable[[logeion.Client], object]
    prepare: Callable[[logeion.Client], object]
    word: str = ""
    asked: str = "/api/access"


def _scratch(root: logeion.Client) -> Any:
    """The scratch topic's partitions and retention; None if there is no such topic."""
    with suppress(UnknownTopicOrPartitionError):
        count = len(root.admin.topic(SCRATCH).partitions)
        retention = next(row.value for row in root.admin.topic_configs(SCRATCH) if row.name == "retention.ms")
        return count, retention
    return None


def _no_scratch(root: logeion.Client) -> None:
    with suppress(UnknownTopicOrPartitionError):
        root.admin.delete_topic(SCRATCH)
    until(lambda: _scratch(root) is None, WITHIN_S)


def _new_scratch(root: logeion.Client) -> None:
    _no_scratch(root)
    root.admin.create_topic(SCRATCH, partitions=1, configs={"retention.ms": "88888888"})
    until(lambda: _scratch(root) == (1, "88888888"), WITHIN_S)


def _send(client: logeion.Client, topic: str = SCRATCH) -> None:
    with client.producer(linger_ms=0) as producer:
        producer.send(topic, b"new").result()


def _with_record(root: logeion.Client) -> None:
    _new_scratch(root)
    _send(root)


def _sequence(root: logeion.Client) -> object:
    return root.admin.producers([TopicPartition(SCRATCH, 0)])


def _copy(client: logeion.Client) -> None:
    with client.consume("ours", auto_offset_reset="earliest") as consumer:
        assert consumer.poll(WITHIN_S)
    _send(client)


def _with_letter(root: logeion.Client) -> None:
    _new_scratch(root)
    root.admin.commit_group_offsets(REDRIVEN, {LETTERS: 0})


def _orders(root: logeion.Client) -> object:
    """How many orders were ever given."""
    return root.admin.delete_records(ORDERS, 0, -1)


def _order(**body: object) -> Act:
    return Act({"name": "ours", **body}, lambda client: _send(client, ORDERS), _orders, lambda _: None)


def _users(root: logeion.Client) -> object:
    return "guest" in {user.name for user in root.admin.users()}


def _no_guest(root: logeion.Client) -> None:
    if _users(root):
        root.admin.delete_user("guest")


GUEST = Acl("guest", "read", "topic", "guests")
AS_ROW = {"acls": [{"principal": "guest", "operation": "read", "resource": "topic", "name": "guests"}]}
NAMED, ABOUT = {"name": SCRATCH, "confirm": SCRATCH}, f"/api/topic?name={SCRATCH}"
ACTS = {
    "/api/topic/create": Act(
        {"name": SCRATCH}, lambda client: client.admin.create_topic(SCRATCH), _scratch, _no_scratch, "create_topic"
    ),
    "/api/topic/configure": Act(
        {**NAMED, "set": {"retention.ms": "99999999"}},
        lambda client: client.admin.alter_topic(SCRATCH, set_values={"retention.ms": "99999999"}),
        _scratch,
        _new_scratch,
        "configure",
        ABOUT,
    ),
    "/api/topic/grow": Act(
        {"name": SCRATCH, "partitions": 2},
        lambda client: client.admin.grow_topic(SCRATCH, 2),
        _scratch,
        _new_scratch,
        "grow",
        ABOUT,
    ),
    "/api/topic/trim": Act(
        {**NAMED, "to": "latest"},
        lambda client: client.admin.delete_records(SCRATCH, 0, -1),
        # This deletes nothing, and tells where the log starts.
        lambda root: root.admin.delete_records(SCRATCH, 0, 0),
        _with_record,
        "trim",
        ABOUT,
    ),
    "/api/topic/delete": Act(
        NAMED, lambda client: client.admin.delete_topic(SCRATCH), _scratch, _new_scratch, "delete", ABOUT
    ),
    "/api/record/publish": Act({"topic": SCRATCH, "value": "new"}, _send, _sequence, _new_scratch, "write", ABOUT),
    "/api/record/resend": Act(
        {"topic": "ours", "partition": 0, "offset": 0, "to_topic": SCRATCH}, _copy, _sequence, _new_scratch
    ),
    "/api/queue/redrive": Act(
        {"name": "ours-queue", "to": SCRATCH},
        lambda client: client.admin.redrive("ours-queue", to=SCRATCH),
        _sequence,
        _with_letter,
        "redrive",
        "/api/queue/letters?name=ours-queue",
    ),
    "/api/group/reset": Act(
        {"name": "ours-group", "topics": ["ours"], "to": "offset", "offset": 1},
        lambda client: client.admin.commit_group_offsets("ours-group", {PLACE: 1}),
        lambda root: root.admin.group_offsets("ours-group"),
        lambda root: root.admin.commit_group_offsets("ours-group", {PLACE: 0}),
    ),
    "/api/user/set": Act(
        {"name": "guest", "password": PASSWORD},
        lambda client: client.admin.set_user("guest", PASSWORD),
        _users,
        _no_guest,
        "change_users",
    ),
    "/api/user/delete": Act(
        {"name": "guest", "confirm": "guest"},
        lambda client: client.admin.delete_user("guest"),
        _users,
        lambda root: root.admin.set_user("guest", PASSWORD),
        "change_users",
    ),
    "/api/acl/create": Act(
        AS_ROW,
        lambda client: client.admin.create_acls([GUEST]),
        lambda root: root.admin.acls(principal="guest"),
        lambda root: root.admin.delete_acls([GUEST]),
        "change_acls",
    ),
    "/api/acl/delete": Act(
        AS_ROW,
        lambda client: client.admin.delete_acls([GUEST]),
        lambda root: root.admin.acls(principal="guest"),
        lambda root: root.admin.create_acls([GUEST]),
        "change_acls",
    ),
    "/api/quota/set": Act(
        {"user": "guest", "values": {"producer_byte_rate": 2_000}},
        lambda client: client.admin.set_quota({"producer_byte_rate": 2_000}, user="guest"),
        lambda root: root.admin.quotas(),
        lambda root: root.admin.set_quota({"producer_byte_rate": 1_000}, user="guest"),
        "change_quotas",
    ),
    "/api/job/restart": _order(host="a"),
    "/api/job/pause": _order(),
    "/api/job/resume": _order(),
    "/api/job/scale": _order(instances=1),
}
# These tell nothing of the cluster's data.
PUBLIC = {
    "GET /",
    "GET /livez",
    "GET /readyz",
    "GET /readyz/in-sync",
    "GET /api/access",
    "POST /api/login",
    "POST /api/logout",
}
# tests/findings/test_mutes.py has the permissions of these.
MUTES = {"GET /api/mutes", "POST /api/mute/add", "POST /api/mute/remove"}
# It tells only what a text means, to whoever may read.
TIME = {"GET /api/time"}
# The Kafka port has nothing like these.
FOR_TOKENS = {
    *(f"GET /api/{name}" for name in ("actors", "cluster", "tree", "actor", "actor/log", "actor/trace", "chaos")),
    *(f"GET {path}" for path in ("/api/host", "/api/settings", "/metrics", "/metrics/cluster")),
    *(f"POST /api/{name}" for name in ("node", "actor", "chaos")),
}


@pytest.fixture(scope="module")
def visitors(users: Users) -> Iterator[list[tuple[httpx.Client, Port]]]:
    """Each user in the console and at the Kafka port."""
    found = [(users.log_in(user), Port(users, user, users.client(user))) for user in USERS]
    yield found
    for _, port in found:
        port.client.close()


def test_every_route_has_a_row(users: Users) -> None:
    rows = PUBLIC | MUTES | TIME | FOR_TOKENS | {f"GET {path}" for path in READS} | {f"POST {path}" for path in ACTS}
    # It is the same question as the GET.
    assert all_routes(users.http()) == rows | {"POST /api/records"}


def test_no_user_reaches_what_the_kafka_port_lacks_and_no_stranger_reaches_anything(users: Users) -> None:
    root, stranger, ended = users.log_in("root"), users.http(), users.log_in("root")
    assert ended.post("/api/logout", json={}).status_code == 200
    assert {route: root.request(*route.split()).status_code for route in FOR_TOKENS} == dict.fromkeys(FOR_TOKENS, 403)
    for route in all_routes(stranger):
        for http in (stranger, ended):
            answer = http.request(*route.split())
            assert (answer.status_code == 401) == (route not in PUBLIC), route
            assert route == "GET /" or ("ours" not in answer.text and "secret" not in answer.text)


@pytest.mark.parametrize("path", READS)
def test_a_route_tells_each_user_what_the_kafka_port_tells(
    path: str, visitors: list[tuple[httpx.Client, Port]]
) -> None:
    row, seen = READS[path], set()
    for http, port in visitors:
        for name in row.names:
            answer = whole(http, f"{path}?{row.query.format(name)}")
            assert answer.status_code in (200, 403), (port.user, answer.text)
            shown = row.shown(json.loads(answer.text)) if answer.status_code == 200 else DENIED
            assert shown == outcome(row.told, port, name), (port.user, name)
            seen.add(repr(shown))
            # The ACLs name the secrets for those who may list ACLs.
            if shown != DENIED and port.user != "root" and path != "/api/acls" and "settings" not in path:
                assert "secret" not in answer.text, port.user
    assert len(seen) > 1, "the row must tell the users apart"


def test_a_search_by_post_tells_each_user_what_the_get_tells(visitors: list[tuple[httpx.Client, Port]]) -> None:
    seen = set()
    for http, port in visitors:
        for topic in TOPICS:
            path = f"/api/records?topic={topic}&order=oldest&limit=2"
            got, posted = http.get(path), http.post(path, json={"cursor": "0:0"})
            assert posted.status_code == got.status_code, port.user
            assert posted.json().get("records") == got.json().get("records"), port.user
            seen.add(posted.status_code)
    assert seen == {200, 403}


def _acts(http: httpx.Client, user: str) -> int:
    """How many events name this user."""
    return len(whole(http, f"/api/events?limit=1000&match=user {user!r} at").json()["events"])


def test_a_second_redrive_is_refused_without_doubt(users: Users) -> None:
    _with_letter(users.root)
    admin, http = users.admin, users.with_token()

    async def while_held() -> httpx.Response:
        async with GroupLock(admin._core._cluster, REDRIVEN, "redrive").hold():
            return await asyncio.to_thread(http.post, "/api/queue/redrive", json=ACTS["/api/queue/redrive"].body)

    answer = admin._run(while_held())
    assert answer.status_code == 409 and "another redrive" in answer.text and "not known" not in answer.text
    assert admin.group_offsets(REDRIVEN) == {LETTERS: 0}


@pytest.mark.parametrize("path", ACTS)
def test_a_route_does_for_each_user_what_the_kafka_port_does(
    path: str, users: Users, visitors: list[tuple[httpx.Client, Port]]
) -> None:
    row, root, seen = ACTS[path], users.root, set()

    def prepared() -> object:
        row.prepare(root)
        # A change at each node waits until that node knows all earlier changes.
        for http in marks:
            for rate in (1, None):
                mark = {"client_id": "mark", "values": {"producer_byte_rate": rate}}
                assert http.post("/api/quota/set", json=mark).status_code == 200
        return row.state(root)

    marks = [users.with_token(node) for node in users.nodes.nodes]
    before = prepared()
    for http, port in visitors:
        noted = _acts(marks[1], port.user)
        about = http.get(row.asked)
        answer = http.post(path, json=row.body)
        assert answer.status_code in (200, 403), (port.user, answer.text)
        done = answer.status_code == 200
        assert _acts(marks[1], port.user) == noted + done, port.user
        if done:
            until(lambda before=before: row.state(root) != before, WITHIN_S, f"the change of {port.user}")
            before = prepared()
        assert row.state(root) == before, port.user
        assert (outcome(row.same, port.client) != DENIED) == done, port.user
        if row.word and about.status_code == 200:
            assert (row.word in about.json()["may"]) == done, port.user
        before = prepared() if done else before
        seen.add(done)
    assert seen == {True, False}
