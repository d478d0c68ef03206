"""The permissions of ``topic copy``."""

from __future__ import annotations

import pytest

import logeion
from logeion import Acl
from tests.cli.test_usage import run
from tests.client.queues import jobs
from tests.client.transactions import committed
from tests.harness.in_process import records

pytestmark = pytest.mark.second_tier


def test_the_permissions_of_a_teams_imports_allow_its_copies(guarded, capsys):
    with logeion.connect(guarded.bootstrap) as client:
        words = ["topic", "copy", jobs(client, [b"a"]), "shop-copy", "-b", guarded.bootstrap]

        def allow(prefix, user):
            kinds = {"group": "read", "transactional_id": "write"}
            client.admin.create_acls([Acl(user, kinds[kind], kind, prefix, prefixed=True) for kind in kinds])

        try:
            allow("logeion-produce-", "other")
            code, _, err = run(*words, capsys=capsys)
            assert code == 6 and "logeion-produce-shop-copy." in err, err
            allow("logeion-produce-shop-", "*")
            assert run(*words, capsys=capsys)[:2] == (0, "1 record -> shop-copy\n")
            assert committed(guarded.bootstrap, "shop-copy") == [b"a"]
        finally:
            client.admin.delete_acls(client.admin.acls())


def test_a_user_who_may_not_change_settings_gets_a_strict_target_that_keeps_the_times(guarded, capsys):
    with logeion.connect(guarded.bootstrap) as client:
        stamping = {"message.timestamp.type": "LogAppendTime"}
        source = jobs(client, [b"a"], configs=stamping | {"retention.ms": "86400000"})
        client.admin.create_topic("fixed-old", configs=stamping)

        def copy(target, *more):
            code, _, err = run("topic", "copy", source, target, *more, "-b", guarded.bootstrap, capsys=capsys)
            return code, err

        try:
            client.admin.create_acls(
                [Acl("*", act, "topic", "fixed-", prefixed=True) for act in ("create", "write", "read")]
            )
            code, err = copy("fixed-new")
            assert code == 0 and "LogAppendTime is left out" in err and "AlterConfigs" in err, err
            code, err = copy("fixed-old")
            assert code == 1 and "would lose their timestamps" in err, err
            assert copy("fixed-old", "--yes")[0] == 0
        finally:
            client.admin.delete_acls(client.admin.acls())
        assert committed(guarded.bootstrap, "fixed-old") == [b"a"]
        assert records(guarded.bootstrap, "fixed-new")[0].timestamp == records(guarded.bootstrap, source)[0].timestamp
        settings = {row.name: row.value for row in client.admin.topic_configs("fixed-new")}
        assert settings["retention.ms"] == "86400000" and int(settings["max.message.bytes"]) < 2**21
