"""A revocation has its effect, or says why not."""

from __future__ import annotations

from pathlib import Path

import httpx
import pytest

import logeion
from logeion import Acl
from logeion.client.acls import guess_principal
from tests.cli.test_usage import run
from tests.harness.broker import running_broker
from tests.harness.polling import until


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    folder = tmp_path_factory.mktemp("revocations")
    (folder / "users").touch(0o600)
    (folder / "users").write_text("root=first")
    (folder / "node.toml").write_text(
        f'[acls]\nenabled = true\nsuper_users = ["User:ANONYMOUS", "User:root"]\n[sasl]\nusers_file = "{folder}/users"'
    )
    with running_broker(folder, "--config", str(folder / "node.toml")) as broker:
        yield broker
        broker.must_have_no_traceback()


@pytest.fixture
def admin(node):
    with logeion.connect(node.bootstrap) as client:
        yield client.admin
        client.admin.delete_acls(client.admin.acls())


@pytest.fixture
def command(node, capsys):
    def call(line, code=0):
        found, _, err = run(*line.split(), "-b", node.bootstrap, capsys=capsys)
        assert found == code, err
        return err

    return call


def test_only_a_word_like_kafkas_types_is_taken_for_a_principals_type():
    for name in ("ann", "*", "arn:aws:iam::1:role/a", "spiffe://acme/a", "CN=a:b"):
        assert guess_principal(name) == f"User:{name}"
    for name in ("User:a:b", "Group:ops"):
        assert guess_principal(name) == name


@pytest.mark.second_tier
def test_a_name_with_a_colon_is_a_user_and_its_older_acls_can_be_deleted(admin, command, caplog):
    admin.create_acls([Acl("urn:ann", "read", "topic", "a")])
    assert "'urn:ann' has no effect" in caplog.text
    assert "warning" not in command("acl deny urn:ann read --topic a")
    assert [(acl.principal, acl.deny) for acl in admin.acls()] == [("User:urn:ann", True), ("urn:ann", False)]
    command("acl delete urn:ann -y")
    assert admin.acls() == []


@pytest.mark.second_tier
def test_a_denial_for_a_super_user_gets_one_warning(admin, command):
    assert command("acl deny root all --topic * --cluster").count("acls.super_users") == 1
    assert "warning" not in command("acl allow root all --cluster")


@pytest.mark.second_tier
def test_a_deletion_names_the_users_file_that_still_has_the_user(node, admin, command, caplog):
    assert "sasl.users_file" in command("user delete root -y", code=3)
    for name, warnings in (("root", 1), ("ann", 0)):
        admin.set_user(name, "second")
        assert command(f"user delete {name} -y").count("can still log in") == warnings
    admin.set_user("root", "second")
    (node.log.parent / "users").write_text("damaged")
    admin.delete_user("root")
    assert "may still log in" in caplog.text


@pytest.mark.second_tier
def test_the_log_says_who_changed_which_acl_and_user(node, admin):
    acl = Acl("bob\nforged", "write", "topic", "shop-", prefixed=True)
    admin.create_acls([acl])
    admin.delete_acls([acl])
    admin.set_user("bob", "a password")
    admin.delete_user("bob")
    rule = r"the ACL: ALLOW 'User:bob\nforged' at '*' to WRITE topic prefix 'shop-'"
    password = "the SCRAM-SHA-512 password of user 'bob'"
    changes = (f"created {rule}", f"deleted {rule}", f"set {password}", f"deleted {password}")
    until(lambda: all(f"'User:ANONYMOUS' at 127.0.0.1 has {text}" in node.log.read_text() for text in changes), 30)


@pytest.mark.second_tier
def test_the_console_takes_a_name_with_a_colon_for_a_user_and_passes_the_warnings_on(node, admin):
    [details] = node.details["nodes"]
    headers = {"Authorization": f"Bearer {Path(details['token_file']).read_text().strip()}"}
    acls = [{"principal": name, "operation": "all", "resource": "cluster", "deny": True} for name in ("root", "urn:a")]
    admin.set_user("root", "second")
    with httpx.Client(
        base_url=f"http://{details['admin'][0]}/api/", headers=headers, trust_env=False, timeout=60
    ) as http:
        assert "super user" in http.post("acl/create", json={"acls": acls}).json()["warnings"][0]
        assert "users_file" in http.post("user/delete", json={"name": "root", "confirm": "root"}).json()["warnings"][0]
        admin.create_acls([Acl(**acls[1])])
        http.post("acl/delete", json={"acls": acls[1:]}).raise_for_status()
        assert [acl.principal for acl in admin.acls()] == ["User:root", "User:urn:a"]
        assert [http.post("acl/delete", json={"acls": acls}).status_code for _ in range(2)] == [200, 404]
    assert admin.acls() == []
