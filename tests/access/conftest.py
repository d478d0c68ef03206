"""A broker with an authorizer."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.harness.broker import Broker, running_broker


@pytest.fixture(scope="module")
def guarded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    """Resources without ACLs are open, so a test needs no password, and its ACLs close only its own resources."""
    folder = tmp_path_factory.mktemp("guarded")
    (folder / "node.toml").write_text("[acls]\nenabled = true\nallow_if_no_acl = true\n")
    with running_broker(folder, "--config", str(folder / "node.toml")) as broker:
        yield broker
        broker.must_have_no_traceback()
