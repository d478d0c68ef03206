"""What a broker answers to every API, for clients with different rights.

`python -m tests.access.table` asks a real Apache Kafka and writes kafka.json, with which test_table.py compares
Logeion. A client has all rights, none, exactly one, or all but one. Clients differ by their loopback addresses.
"""

from __future__ import annotations

import json
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec

from logeion.wire import apis as a
from logeion.wire.acls import CLUSTER_NAME, Operation, PatternType, Permission, ResourceType
from tests.access import questions as q
from tests.harness.peers import kafka_broker, kafka_version
from tests.harness.polling import until
from tests.harness.wire_client import WireClient

RECORD = Path(__file__).with_name("kafka.json")
API_OF = {api.request: api for api in a.APIS.values()}
DENIALS = (29, 30, 31, 53)
NAMES = {*q.TOPICS, *q.GROUPS, q.LIVE_GROUP, q.QUEUE, q.LIVE_QUEUE, q.TRANSACTION, q.OTHER_TRANSACTION}
RIGHTS = {
    "topic": "read write create delete alter describe describe_configs alter_configs",
    "group": "read delete describe describe_configs alter_configs",
    "transactional_id": "write describe",
    "cluster": "create delete alter describe cluster_action describe_configs alter_configs idempotent_write",
}
# "+" is a client with only this right, "-" a client with all other rights.
CLIENTS = [
    "none",
    "all",
    *(f"{sign}{kind}.{word}" for sign in "+-" for kind in RIGHTS for word in RIGHTS[kind].split()),
]


def ask(client: WireClient, request: Any, version: int | None = None) -> Any:
    api = API_OF[type(request)]
    return client.ask(api.key, api.max_version if version is None else version, request)


def _host(client: str) -> str:
    return f"127.0.1.{1 + CLIENTS.index(client)}"


def _acl(host: str, kind: str, word: str, prefix: str = "my-", *, deny: bool = False) -> a.AclCreation:
    name = CLUSTER_NAME if kind == "cluster" else prefix or "*"
    pattern_type = PatternType.PREFIXED if name == prefix else PatternType.LITERAL
    right = Operation[word.upper()], Permission.DENY if deny else Permission.ALLOW
    return a.AclCreation(ResourceType[kind.upper()], name, pattern_type, "User:ANONYMOUS", host, *right)


def _acls() -> Iterator[a.AclCreation]:
    yield from (_acl("127.0.0.1", kind, "all", "") for kind in RIGHTS)
    for client in CLIENTS[1:]:
        if client[0] != "+":
            yield from (_acl(_host(client), kind, "all") for kind in RIGHTS)
        if client != "all":
            yield _acl(_host(client), *client[1:].split("."), deny=client[0] == "-")


def _succeed(admin: WireClient, request: Any, version: int) -> Any:
    """The first response without an error: coordinators take a while to start."""

    def attempt() -> Any:
        answer = ask(admin, request, version)
        return not any(value for _, key, value in _leaves(answer, {}) if key.endswith("error_code")) and answer

    return until(attempt, 60, str(request))


def _prepare(admin: WireClient) -> dict[str, str]:
    """Create ACLs, topics, groups with offsets, and open transactions. Returns the ids of the topics."""
    _succeed(admin, a.CreateAclsRequest([*_acls()]), 3)
    ids = {name: admin.create(name, 1) for name in (q.MINE, q.OTHER)}
    for group in q.GROUPS:
        _succeed(admin, a.FindCoordinatorRequest(group, 0), 2)
        topics = [a.OffsetCommitRequestTopic(name, partitions=[a.OffsetCommitRequestPartition(0, 42)]) for name in ids]
        _succeed(admin, a.OffsetCommitRequest(group, topics=topics), 8)
    for name in (q.TRANSACTION, q.OTHER_TRANSACTION):
        _succeed(admin, a.FindCoordinatorRequest(name, 1), 2)
        producer = _succeed(admin, a.InitProducerIdRequest(name, 900_000), 4)
        added = [a.AddPartitionsToTxnTopic(topic, [0]) for topic in ids]
        _succeed(admin, a.AddPartitionsToTxnRequest([], name, producer.producer_id, producer.producer_epoch, added), 3)
    start = [a.AlterShareGroupOffsetsRequestPartition(0, 0)]
    topics = [a.AlterShareGroupOffsetsRequestTopic(name, start) for name in ids]
    _succeed(admin, a.AlterShareGroupOffsetsRequest(q.QUEUE, topics), 0)
    return ids


def _leaves(value: Any, names: dict[str, str], path: str = "") -> Iterator[tuple[str, str, Any]]:
    """Each plain field of a response, after the names and topic ids of the entries that it stands in."""
    if isinstance(value, list):
        for item in value:
            yield from _leaves(item, names, path)
    elif isinstance(value, a.Struct):
        fields = msgspec.structs.asdict(value)
        path += "".join(f"{names[field]} " for field in fields.values() if isinstance(field, str) and field in names)
        for key, field in fields.items():
            yield from _leaves(field, names, path) if isinstance(field, list | a.Struct) else [(path, key, field)]


def _outcome(response: Any, ids: dict[str, str]) -> str:
    """The denials in a response, and the names, ids, offsets and authorized operations that it reveals."""
    names = {name: name for name in NAMES} | {ids[name]: f"#{name}" for name in (q.MINE, q.OTHER)}
    if isinstance(response, a.DeleteTopicsResponse):
        names |= {q.DOOMED: q.DOOMED, "other-absent": "other-absent"}
    found: dict[str, set[str]] = {}
    for path, key, value in _leaves(response, names):
        facts = found.setdefault(path, set())
        if key.endswith("error_code") and value in DENIALS:
            facts.add(f"{key.removesuffix('error_code')}{value}")
        elif key.endswith(("operations", "committed_offset")) and value >= 0 and (path or "cluster" in key):
            facts.add(f"{key.rpartition('_')[2]}={value}")
    return "; ".join(filter(None, (f"{path}{' '.join(sorted(found[path]))}".strip() for path in sorted(found))))


def table(bootstrap: str) -> dict[str, dict[str, str]]:
    """For each request, the clients of each outcome. The broker must allow everything while it has no ACLs."""
    found: dict[str, dict[str, list[str]]] = {}
    join = a.ConsumerGroupHeartbeatRequest(q.LIVE_GROUP, "member", 0, None, None, 60_000, [q.MINE], topic_partitions=[])
    work = a.ShareGroupHeartbeatRequest(q.LIVE_QUEUE, "member", 0, None, [q.MINE])
    with WireClient(bootstrap) as admin:
        ids = _prepare(admin)
        for number, name in enumerate(CLIENTS):
            until(lambda: _succeed(admin, join, 1).assignment.topic_partitions, 30, "an assignment")
            until(lambda: _succeed(admin, work, 1).assignment.topic_partitions, 30, "a share group's assignment")
            ids[q.DOOMED] = ids.get(q.DOOMED) or admin.create(q.DOOMED, 1)
            with WireClient(bootstrap, source=_host(name)) as client:
                for label, version, request in q.questions(ids, f"my-fresh-{number}"):
                    if isinstance(request, a.DeleteTopicsRequest) and request.topic_names:
                        ask(admin, a.CreateTopicsRequest([a.CreatableTopic(request.topic_names[-1], 1, 1)]))
                    response = ask(client, request, version)
                    row = found.setdefault(f"{API_OF[type(request)].name} v{version} {label}".strip(), {})
                    row.setdefault(_outcome(response, ids), []).append(name)
            if any(not response.error_code for response in response.responses):
                del ids[q.DOOMED]
    for row in found.values():
        max(row.values(), key=len)[:] = ["(the other clients)"]
    return {question: {outcome: " ".join(names) for outcome, names in row.items()} for question, row in found.items()}


def _essence(value: Any) -> str:
    """A response without its texts and the order of its lists."""
    if isinstance(value, list):
        return f"[{', '.join(sorted(map(_essence, value)))}]"
    if not isinstance(value, a.Struct):
        return str(value)
    fields = msgspec.structs.asdict(value)
    assert not fields.pop("warning", ""), "only a client that asks gets Logeion's own field"
    return " ".join(_essence(fields[key]) for key in fields if key not in ("error_message", "throttle_time_ms"))


def administration(bootstrap: str, pause_s: float = 0.0) -> dict[str, str]:
    """The answers to ``questions.administration``. Kafka needs a pause until it shows a change."""
    found = {}
    with WireClient(bootstrap) as admin:
        for label, request in q.administration():
            found[f"{API_OF[type(request)].name} {label}"] = _essence(ask(admin, request))
            time.sleep(pause_s)
    return found


def main() -> None:
    settings = {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found": "true",
        "offsets.topic.num.partitions": "1",
        "transaction.state.log.num.partitions": "1",
        "share.coordinator.state.topic.num.partitions": "1",
    }
    with tempfile.TemporaryDirectory() as folder, kafka_broker(Path(folder), settings) as kafka:
        record = {"kafka": kafka_version(), "table": table(kafka.bootstrap)}
        record["administration"] = administration(kafka.bootstrap, 0.2)
    RECORD.write_text(json.dumps(record, indent=1) + "\n")


if __name__ == "__main__":
    main()
