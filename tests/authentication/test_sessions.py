"""A connection lasts only as long as the password with which it has logged in."""

from __future__ import annotations

import contextlib

import pytest

import logeion
from logeion.wire import apis
from tests.harness.polling import until
from tests.harness.secured import PASSWORDS, Secrets, SecuredClient, addresses_of, secured_broker

pytestmark = pytest.mark.second_tier

SHA_256, SHA_512 = "SCRAM-SHA-256", "SCRAM-SHA-512"
NODES = (1, 2, 3)


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    return Secrets(tmp_path_factory.mktemp("sessions"))


@pytest.fixture(scope="module")
def cluster(files):
    with secured_broker(files, "[node]\ngateways = 2\n", "-n", "3") as running:
        yield running
        running.must_have_no_traceback()


@pytest.fixture
def admin(cluster):
    with logeion.connect(cluster.bootstrap) as client:
        yield client.admin


@pytest.fixture
def log_in(cluster, files):
    """Gives a connection, as soon as the node takes this password."""

    def attempt(user, password, mechanism, node):
        client = stack.enter_context(SecuredClient(addresses_of(cluster, node)["SASL_PLAINTEXT"]))
        return not client.log_in(mechanism, files.conversation(mechanism, user, password)).error_code and client

    with contextlib.ExitStack() as stack:
        yield lambda user, password, mechanism=SHA_512, node=1: until(
            lambda: attempt(user, password, mechanism, node), 30, "the login"
        )


def is_served(client):
    return bool(client.ask(3, 12, apis.MetadataRequest(topics=[])).brokers)


@pytest.mark.parametrize("change", [lambda admin: admin.delete_user("ann"), lambda admin: admin.set_user("ann", "new")])
def test_a_change_closes_the_silent_connections_of_its_user_at_all_nodes(admin, log_in, change):
    for user in ("ann", "ben"):
        admin.set_user(user, "old")
    ended = [log_in("ann", "old", mechanism, node) for node in NODES for mechanism in (SHA_256, SHA_512, "PLAIN")]
    others = [log_in("ben", "old"), log_in("alice", ""), log_in("ann", "", "OAUTHBEARER")]
    change(admin)
    assert all(client.is_closed() for client in ended) and all(map(is_served, others))


def test_a_fetch_that_waits_gets_no_answer(admin, log_in):
    admin.create_topic("later", partitions=1)
    admin.set_user("cem", "old")
    clients = [log_in("cem", "old", node=node) for node in NODES]
    [topic] = clients[0].ask(3, 12, apis.MetadataRequest(topics=[apis.MetadataRequestTopic(name="later")])).topics
    client = clients[topic.partitions[0].leader_id - 1]
    wanted = [apis.FetchTopic(topic="later", partitions=[apis.FetchPartition(partition=0, partition_max_bytes=1000)])]
    fetch = apis.FetchRequest(max_wait_ms=0, min_bytes=1, topics=wanted)
    until(lambda: not client.ask(1, 12, fetch).responses[0].partitions[0].error_code, 30, "the leader")
    client.send(1, 12, apis.FetchRequest(max_wait_ms=3_600_000, min_bytes=1, topics=wanted))
    admin.delete_user("cem")
    assert client.is_closed()


def test_the_end_of_one_mechanism_leaves_the_other_alone(admin, log_in):
    admin.set_user("dora", "old")
    kept, ended = log_in("dora", "old", SHA_256), [log_in("dora", "old", SHA_512) for _ in range(8)]
    deletion = apis.AlterUserScramCredentialsRequest(deletions=[apis.ScramCredentialDeletion("dora", 2)])
    assert not log_in("alice", "").ask(51, 0, deletion).results[0].error_code
    assert all(client.is_closed() for client in ended) and is_served(kept)


def test_a_line_of_the_users_file_takes_its_connections_with_it(files, log_in):
    path = files.folder / "users"
    before = path.read_text()
    (new := path.with_name("new")).touch(0o600)
    with path.open("a") as file:
        file.write("emil=old\n")
    kept, ended = log_in("alice", ""), [log_in("emil", "old", node=node) for node in NODES]
    new.write_text(before)
    new.replace(path)
    assert all(client.is_closed() for client in ended) and is_served(kept)


@pytest.mark.parametrize("user", ["bob", "finn"])
def test_a_user_changes_its_own_password_for_both_mechanisms(cluster, admin, log_in, user):
    old = PASSWORDS.get(user, "old")
    if user not in PASSWORDS:
        admin.set_user(user, old)
    others = [log_in(user, old, SHA_256, node) for node in NODES]
    login = {"sasl_mechanism": SHA_256, "sasl_plain_username": user, "sasl_plain_password": old}
    address = addresses_of(cluster)["SASL_PLAINTEXT"]
    with logeion.connect(address, security_protocol="SASL_PLAINTEXT", **login) as client:
        client.admin.set_user(user, "new")
    assert all(client.is_closed() for client in others)
    assert all(is_served(log_in(user, "new", mechanism)) for mechanism in (SHA_256, SHA_512))


@pytest.mark.release
def test_a_user_who_deletes_itself_gets_the_answers_and_then_loses_the_connection(admin, log_in):
    admin.set_user("gil", "old")
    client = log_in("gil", "old", SHA_256)
    for number in (1, 2):
        deletion = apis.AlterUserScramCredentialsRequest(deletions=[apis.ScramCredentialDeletion("gil", number)])
        assert not client.ask(51, 0, deletion).results[0].error_code
    assert client.is_closed()
