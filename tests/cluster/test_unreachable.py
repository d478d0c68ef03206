"""A node that advertises a cluster port on which it does not listen."""

from __future__ import annotations

import json
import socket
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.harness.command import run_logeion
from tests.harness.polling import until
from tests.harness.served import Served

pytestmark = pytest.mark.second_tier


def test_health_and_the_log_name_the_address_that_fails(tmp_path: Path) -> None:
    with ExitStack() as stack:
        closed = stack.enter_context(socket.socket())
        closed.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{closed.getsockname()[1]}"
        nodes = Served(tmp_path, "ab")
        stack.callback(nodes.destroy)
        nodes.edit(2, "[cluster]\n", f'[cluster]\nadvertise = "{address}"\n')
        nodes.start(1, 2)
        text = f"node 1 cannot connect to node 2 at {address} (Connection refused)"
        until(lambda: text in nodes.tail(1), 60.0, lambda: nodes.tail(1))

        def is_named_by_health() -> bool:
            result = run_logeion("cluster", "health", "-o", "json", "-b", nodes.bootstrap)
            found = json.loads(result.stdout)
            named = [line for line in found["unreachable"] if line.startswith(text) and line in found["problems"]]
            return result.returncode == 10 and bool(named)

        until(is_named_by_health, 60.0, "health names the address")
