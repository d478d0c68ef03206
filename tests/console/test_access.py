"""The guard of the admin HTTP, and the files of its tokens."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import httpx
import pytest
from msgspec.structs import replace

from logeion.actors.lanes.port_file import PortFile
from logeion.actors.node.http.access import create_guard_and_save_tokens
from logeion.actors.settings.loading import load_config
from logeion.admin_api.access import Guard, Need
from logeion.console import tokens
from logeion.console.app import create_app
from logeion.console.routes import Call, Route
from logeion.wire.errors import ConfigError
from tests.console.test_app import SomeNode

GUARD = Guard(token="admin", read_token="reader", open_records=True, hosts=frozenset({"kafka1"}))


@pytest.mark.parametrize(
    ("rules", "headers", "allowed"),
    [
        ({}, {}, "monitor read records"),
        ({}, {"host": "[::1]:9644"}, "monitor read records"),
        ({}, {"host": "Kafka1:9644"}, "monitor read"),
        ({}, {"host": "127.0.0.1.rebound.test:9644"}, "monitor"),
        ({}, {"host": "rebound.test", "accept-language": ""}, ""),
        ({}, {"host": "rebound.test", "user-agent": "Mozilla/5.0 HeadlessChrome/156.0"}, ""),
        ({}, {"host": "monitored.test", "user-agent": "Mozilla/5.0 PowerShell/7.4"}, "monitor"),
        ({}, {"host": "monitored.test", "accept-language": "*", "sec-fetch-mode": "cors"}, "monitor"),
        ({}, {"sec-fetch-site": "cross-site"}, "monitor read"),
        ({}, {"x-forwarded-for": "127.0.0.2"}, "monitor read"),
        ({}, {"x-real-ip": "127.0.0.2"}, "monitor read"),
        ({"private": True}, {"authorization": "Basic YTpi", "logeion-token": "reader"}, "monitor read"),
        ({"private": True, "token": ""}, {"logeion-token": ""}, ""),
        ({}, {"cookie": "token=admin", "authorization": "Basic admin"}, "monitor read records"),
        ({"open_records": False}, {}, "monitor read"),
        ({"private": True}, {}, ""),
        ({"private": True}, {"authorization": "Bearer wröng"}, ""),
        ({"private": True, "token": ""}, {"authorization": "Bearer "}, ""),
        ({"private": True}, {"authorization": "Bearer reader"}, "monitor read"),
        ({"private": True}, {"authorization": "Bearer admin", "host": "any.test"}, "monitor read records write"),
    ],
)
def test_what_a_request_may_do(rules: dict[str, Any], headers: dict[str, str], allowed: str) -> None:
    guard, sent = replace(GUARD, **rules), {"host": "localhost:9644", **headers}
    assert [need.value for need in Need if not guard.denial_reason(need, sent)] == ["nothing", *allowed.split()]


def test_a_change_needs_a_post_with_the_token_and_a_small_valid_body() -> None:
    done: list[int] = []

    async def change(call: Call) -> None:
        done.append(call.parse_body(int))

    async def statuses() -> list[int]:
        transport = httpx.ASGITransport(app=create_app(SomeNode(), GUARD, [Route("/change", Need.WRITE, change)]))
        async with httpx.AsyncClient(transport=transport, base_url="http://localhost") as client:
            answers = [await client.post("/change?token=admin", content="1"), await client.options("/change")]
            client.headers["authorization"] = "Bearer admin"
            answers.append(await client.get("/change"))
            answers += [await client.post("/change", content=body) for body in ("x", "2" * 70_000, "3")]
        assert not any("access-control-allow-origin" in answer.headers for answer in answers)
        return [answer.status_code for answer in answers]

    assert asyncio.run(statuses()) == [401, 405, 405, 400, 413, 200]
    assert done == [3]


def guard_of(directory: Path, settings: dict[str, object] | None = None) -> Guard:
    directory.mkdir(exist_ok=True)
    return create_guard_and_save_tokens(load_config(flags=settings).config, directory)


def test_a_single_node_keeps_its_own_token_from_other_users(tmp_path: Path) -> None:
    assert guard_of(tmp_path / "a").token == guard_of(tmp_path / "a").token != guard_of(tmp_path / "b").token
    assert [path.stat().st_mode & 0o777 for path in (tmp_path / "a").iterdir()] == [0o600, 0o600]


def test_the_nodes_of_a_cluster_have_one_token(tmp_path: Path) -> None:
    secret = tmp_path / "secret"
    secret.touch(0o600)
    secret.write_text("s" * 32)
    settings = {"cluster.voters": ["1@127.0.0.1:1"], "cluster.secret_file": str(secret)}
    assert guard_of(tmp_path / "a", settings).token == guard_of(tmp_path / "b", settings).token != "s" * 32


def test_a_token_file_replaces_the_token_unless_it_is_short(tmp_path: Path) -> None:
    file = tmp_path / "mine"
    file.write_text("t" * 20 + "\n")
    assert (
        guard_of(tmp_path, {"http.token_file": str(file)}).token
        == tokens.read_token_file(tmp_path / tokens.ADMIN)
        == "t" * 20
    )
    file.write_text("short")
    with pytest.raises(ConfigError, match="16 to 512"):
        guard_of(tmp_path, {"http.token_file": str(file)})


@pytest.mark.parametrize("settings", [{"acls.enabled": True}, {"http.bind": ["0.0.0.0"]}])
def test_records_are_closed_on_a_secured_node_and_off_loopback(tmp_path: Path, settings: dict[str, object]) -> None:
    assert guard_of(tmp_path).open_records and not guard_of(tmp_path, settings).open_records


def test_a_command_sends_a_token_only_to_the_node_of_its_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv(tokens.ENVIRONMENT, raising=False)
    token = guard_of(tmp_path).token
    (tmp_path / "run").mkdir()
    PortFile(tmp_path / "run" / "admin-port", shared=False).save_port(9644)
    assert tokens.find_admin_token(str(tmp_path), "127.0.0.1", 9644) == token
    assert (
        tokens.find_admin_token(str(tmp_path), "127.0.0.1", 9645)
        == tokens.find_admin_token(str(tmp_path), "localhost", 9644)
        == ""
    )
