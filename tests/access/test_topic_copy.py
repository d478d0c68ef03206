"""The permissions of ``topic copy``."""

from __future__ import annotations

import pytest

import logeion
from logeion import Acl
from tests.cli.test_usage import run
from tests.client.queues import jobs
from tests.client.transactions import committed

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
