"""The table of refused clients, and the findings that are made of it."""

import asyncio
import pickle
import socket
import struct
from types import SimpleNamespace

import msgspec
import pytest

from logeion.actors import messages as m
from logeion.actors.gateway.admin import topics_metadata
from logeion.actors.gateway.port.kafka_port import Port
from logeion.actors.gateway.port.refused_clients import KEPT_MAX, RefusedClients
from logeion.actors.gateway.state import GatewayState
from logeion.actors.metadata.image import MetadataImage
from logeion.actors.node.findings.refusal_rules import explain_reader_finding, put_muted_clients_last, report_refusal
from logeion.actors.node.findings.refusals import list_lasting_refusals, match_refusals, redact_refusal
from logeion.actors.node.findings.source import Viewer
from logeion.actors.runtime.cluster.permissions import CLUSTER, DESCRIBE, GROUP, READ, TOPIC, Permissions
from logeion.actors.settings.config import Config
from logeion.admin_api import refusals
from logeion.admin_api.access import Need
from logeion.admin_api.refusals import Refusal, RefusedClient, Subject, merge_refusals
from logeion.findings.finding import Finding
from logeion.findings.kinds import KINDS
from logeion.findings.mutes import Mutes
from logeion.progress.facts import Member
from logeion.wire import apis, errors
from logeion.wire.acls import Operation
from logeion.wire.codec import encode_request
from tests.actors.gateway.gateway_world import RECORDS, Client, World, received

SUBJECTS = [
    Subject(refusals.RECORDS, "MESSAGE_TOO_LARGE", "ada", topic="orders"),
    Subject(refusals.DENIED, "READ", "ada", topic="orders"),
    Subject(refusals.DENIED, "WRITE", "ada", transactional_id="payments"),
    Subject(refusals.LOGIN, "authentication with PLAIN failed", "ada"),
    Subject(refusals.VERSION, "Fetch version 3 is not supported", "ada"),
    Subject(refusals.COMMITS, "UNKNOWN_MEMBER_ID", "ada", group="billing"),
    Subject(refusals.MEMBER, "INCONSISTENT_GROUP_PROTOCOL", "ada", group="billing"),
    Subject(refusals.CONNECTION, "TLS failed", "ANONYMOUS"),
    Subject(refusals.MISSING_TOPIC, "", "ada", topic="ordres", group="billing"),
    Subject(refusals.THROTTLED, "consumer_byte_rate", "ada"),
]


def lasting_refusal(subject, client_id="app", message=""):
    clients = [RefusedClient(client_id, "10.0.0.1")]
    times = {"first_s": 50.0, "last_s": 1.0, "occasions_s": [1.0, 11.0, 21.0, 31.0, 41.0]}
    return Refusal(subject=subject, message=message, clients=clients, count=100, **times)


class Gateway:
    """A table whose clock the test moves."""

    def __init__(self):
        self.now = 0.0
        self.table = RefusedClients(lambda: self.now)

    def refuse(self, at, client_id="app", topic="orders", kind=refusals.RECORDS, host="10.0.0.1"):
        self.now = at
        client = SimpleNamespace(client_id=client_id, peer=(host, 5000), principal="User:ada")
        self.table.record_refusal(client, kind, "MESSAGE_TOO_LARGE", "too large", topic=topic)

    def lasting(self, at):
        self.now = at
        return [row for row in self.table.list_refusals() if row.is_lasting]


def image():
    known = MetadataImage(Config().topic_defaults(), 1)
    known.apply_all(RECORDS)
    return known


def user(name, *allowed):
    access = SimpleNamespace(allows=lambda principal, host, operation, kind, resource: (kind, resource) in allowed)
    return Viewer(Permissions(access, f"User:{name}", "10.0.0.9"))


@pytest.mark.parametrize(
    ("times", "kind", "lasts"),
    [
        ([0], refusals.RECORDS, False),
        ([step / 100 for step in range(3_000)], refusals.RECORDS, False),
        ([0, 20, 300], refusals.RECORDS, False),
        (range(41), refusals.RECORDS, True),
        (range(0, 3_000, 600), refusals.RECORDS, True),
        (range(0, 3_000, 600), refusals.MISSING_TOPIC, False),
        (range(0, 36_000, 3_600), refusals.RECORDS, False),
    ],
)
def test_a_refusal_lasts_if_it_comes_on_five_occasions(times, kind, lasts):
    gateway = Gateway()
    for at in times:
        gateway.refuse(at, kind=kind)
    assert bool(gateway.lasting(times[-1] + 1)) == lasts


@pytest.mark.parametrize(("period", "still", "gone"), [(1, 39, 41), (60, 119, 121)])
def test_a_lasting_refusal_has_one_log_line_and_ends_soon_after_the_last_one(period, still, gone, caplog):
    gateway = Gateway()
    for at in range(0, 601, period):
        gateway.refuse(at, "a\nb")
    (row,) = gateway.lasting(600 + still)
    assert (row.count, row.first_s, row.clients) == (
        600 // period + 1,
        600 + still,
        [RefusedClient("a\nb", "10.0.0.1")],
    )
    (line,) = caplog.messages
    assert "client 'a\\nb' of user 'ada' at 10.0.0.1, topic 'orders': 'too large'" in line
    assert not gateway.lasting(600 + gone)
    gateway.refuse(600 + gone)
    assert not gateway.lasting(600 + gone)


def test_the_refusals_of_a_client_that_meets_several_gateways_add_up():
    gateways = Gateway(), Gateway()
    for at in range(0, 41, 10):
        gateways[at // 10 % 2].refuse(at)
    assert not any(gateway.lasting(41) for gateway in gateways)
    sent = [m.LogsDescribed(logs=[], refusals=gateway.table.list_refusals()) for gateway in gateways]
    (row,) = merge_refusals(row for message in sent for row in m.decode(m.encode(message)).refusals)
    assert row.is_lasting and (row.count, row.first_s, row.last_s, len(row.clients)) == (5, 41, 1, 1)


@pytest.mark.second_tier
@pytest.mark.parametrize("topics", [lambda _: "orders", str, lambda number: str(number % 500)])
def test_a_flood_of_client_ids_takes_bounded_memory_and_hides_no_other_refusal(topics, caplog):
    gateway = Gateway()
    for number in range(100_000):
        at = number / 1_000
        if number % 1_000 == 0:
            gateway.refuse(at, "uploader")
        if number % 5_000 == 0 and at > 20:
            gateway.refuse(at, "late", "payments", host="10.0.0.2")
        gateway.refuse(at, f"{number}{'x' * 1_000}", topics(number))
    size = len(pickle.dumps(gateway.table._entries))
    assert len(gateway.table) <= KEPT_MAX and size < 6_000_000 and len(caplog.records) <= 10
    found = {row.subject.topic: row.clients[0].client_id for row in merge_refusals(gateway.lasting(100))}
    assert len(found) <= refusals.LISTED_MAX and (found["orders"], found["payments"]) == ("uploader", "late")


def test_denials_count_only_for_what_a_producer_or_reader_needs():
    gateway = Gateway()
    client, console = (SimpleNamespace(client_id="a", peer=("::1", port), principal="User:ada") for port in (5000, 0))
    gateway.table.record_denial(client, DESCRIBE, CLUSTER, "kafka-cluster")
    gateway.table.record_denial(client, Operation.DESCRIBE_CONFIGS, TOPIC, "orders")
    gateway.table.record_denial(client, DESCRIBE, TOPIC, "_job-status.billing")
    gateway.table.record_denial(console, READ, TOPIC, "orders")
    assert not len(gateway.table)
    gateway.table.record_denial(client, READ, GROUP, "billing")
    assert len(gateway.table) == 1


def test_the_port_counts_old_versions_and_each_request_for_a_missing_topic(tmp_path):
    metadata = apis.MetadataRequest(topics=[apis.MetadataRequestTopic(name="ordres")], allow_auto_topic_creation=False)
    fetch = struct.pack(">ihhih8s", 18, 1, 3, 1, 8, b"Telegraf")

    async def serve(server):
        gateway, clock = (
            GatewayState(node=1, config=Config(), data_dir=tmp_path, loop=asyncio.get_running_loop()),
            Gateway(),
        )
        gateway.clients.refused = clock.table
        port = Port(gateway.clients, [server])
        for at in range(0, 50, 10):
            clock.now = at
            reader, writer = await asyncio.open_connection(*server.getsockname())
            writer.write(b"".join(encode_request(3, 12, 1, "app", metadata)))
            await reader.readexactly(4)
            writer.write(fetch)
            await reader.read()
            writer.close()
        port.close()
        gateway.close()
        return [report_refusal(row).title for row in clock.lasting(41)]

    with socket.create_server(("127.0.0.1", 0)) as server:
        server.setblocking(False)
        titles = asyncio.run(serve(server))
    assert sorted(titles) == ["Client 'Telegraf' sends requests that are not served", "Topic ordres does not exist"]


def test_metadata_with_a_missing_and_a_denied_topic_is_encoded_once_and_counted_each_time(monkeypatch):
    world, encoded, denied, missing = World(), [], [], []
    client, encode = Client(world), topics_metadata.encode_response_in_steps
    client.rights = user("ada", (TOPIC, "ordres")).rights._replace(on_denied=lambda *what: denied.append(what[-1]))
    client.rights.access.record_denial = lambda *_: errors.TopicAuthorizationFailedError()
    client.clients.refused.record_refusal = lambda *_, topic: missing.append(topic)
    monkeypatch.setattr(topics_metadata, "encode_response_in_steps", lambda *args: encoded.append(1) or encode(*args))
    topics = [apis.MetadataRequestTopic(name=name) for name in ("orders", "ordres")]
    header, request = received(3, 12, apis.MetadataRequest(topics=topics, allow_auto_topic_creation=False))
    for _ in range(3):
        exchange = SimpleNamespace(connection=client, header=header)
        asyncio.run(topics_metadata.handle_metadata(world, world.metadata_cache, None, None, exchange, request))
    assert (encoded, denied, missing) == ([1], ["orders"] * 3, ["ordres"] * 3)


@pytest.mark.parametrize("subject", SUBJECTS, ids=lambda subject: subject.kind)
def test_each_finding_names_its_client_as_text(subject):
    finding = report_refusal(lasting_refusal(subject, "-\x1b[2J\n"))
    assert finding.kind in KINDS and "client '-\\x1b[2J\\n' at 10.0.0.1" in finding.detail
    assert (finding.title + finding.detail).isprintable()


@pytest.mark.parametrize(
    ("muted", "named"), [([], "scanner"), (["scan*"], "10.0.0.2"), (["scanner", "10.0.0.2"], "scanner")]
)
def test_the_mute_of_a_client_hides_no_other_one_with_the_same_cause(muted, named):
    row = lasting_refusal(Subject(refusals.CONNECTION, "TLS failed", "ANONYMOUS"), "scanner")
    row.clients.append(RefusedClient("", "10.0.0.2"))
    mutes = Mutes({f"client:{name}": "0" for name in muted}, 0)
    assert report_refusal(put_muted_clients_last(row, mutes)).name == named


def test_a_missing_topic_is_listed_once_and_only_while_it_is_missing():
    names = [("ordres", "billing"), ("ordres", ""), ("orders", "billing"), ("other", "")]
    rows = [lasting_refusal(Subject(refusals.MISSING_TOPIC, "", "ada", topic, group)) for topic, group in names]
    of_newer_release = lasting_refusal(Subject("unheard_of", "", "ada"))
    assert list_lasting_refusals([*rows, of_newer_release], image()) == [rows[0], rows[3]]


@pytest.mark.parametrize(
    ("subject", "client_id", "explains"),
    [
        (Subject(refusals.THROTTLED, "consumer_byte_rate", "ada"), "app", True),
        (Subject(refusals.THROTTLED, "consumer_byte_rate", "ada"), "other", False),
        (Subject(refusals.THROTTLED, "producer_byte_rate", "ada"), "app", False),
        (Subject(refusals.DENIED, "READ", "ada", topic="orders"), "app", True),
        (Subject(refusals.DENIED, "WRITE", "ada", topic="orders"), "app", False),
        (Subject(refusals.DENIED, "READ", "ada", topic="other"), "app", False),
        (Subject(refusals.DENIED, "READ", "ada", group="other"), "app", False),
        (Subject(refusals.COMMITS, "UNKNOWN_MEMBER_ID", "ada", group="billing"), "other", True),
        (Subject(refusals.LOGIN, "authentication with PLAIN failed", "ada"), "app", False),
    ],
)
def test_a_refusal_is_the_cause_only_for_the_reader_that_it_holds_back(subject, client_id, explains):
    member = m.Assignee(Member("1", "app", "10.0.0.1"), {"orders": [0]}, by_name=True)
    group = m.GroupPositions("billing", 1, {}, assignees=[member])
    rows = list(match_refusals([lasting_refusal(subject, client_id)], group, image(), Viewer()))
    assert len(rows) == explains
    for row in rows:
        guess = Finding("falling_behind", "warning", "billing", "is behind", "It needs more consumers.", [], records=7)
        detail = explain_reader_finding(guess, row).detail
        assert subject.cause in detail and "more consumers" not in detail and detail.endswith("Its lag is 7.")


def test_a_viewer_learns_no_name_that_it_may_not_describe():
    def shown(subject, viewer):
        row = redact_refusal(lasting_refusal(subject, message="of ada"), viewer)
        return "" if row is None else msgspec.json.encode(report_refusal(row)).decode()

    assert not any(shown(subject, user("eve")) for subject in SUBJECTS)
    colleague = user("eve", (TOPIC, "orders"), (GROUP, "billing"))
    texts = [shown(subject, colleague) for subject in SUBJECTS]
    assert sum(map(bool, texts)) == 4
    assert not any(word in "".join(texts) for word in ("ada", "app", "10.0.0.1", "ordres", "payments"))
    assert "'app' at 10.0.0.1 (user 'ada')" in shown(SUBJECTS[0], user("ada", (TOPIC, "orders")))
    login = shown(SUBJECTS[3], Viewer(needs=frozenset([Need.READ])))
    assert "'app'" in login and "ada" not in login
