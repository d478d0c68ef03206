"""Names of other hosts, while the name server fails or is silent."""

import asyncio
import socket
import threading
import uuid

import pytest

from logeion.actors.lanes import lookups
from logeion.actors.lanes.known_hosts import KnownHosts
from logeion.actors.launch.own_files import clear_run_dir
from logeion.actors.runtime.system import System
from logeion.actors.settings.config import Config
from logeion.actors.settings.sections import ClusterSection, NodeSection
from tests.harness.async_polling import until

pytestmark = pytest.mark.asyncio
HOUR = 3600.0
FAILS = socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")


class NameServer:
    def __init__(self):
        self.host, self.answer, self.asked = f"{uuid.uuid4().hex}.invalid", "127.0.0.7", 0
        self.awake = threading.Event()
        self.awake.set()

    def getaddrinfo(self, host, port, **_):
        self.asked += 1
        self.awake.wait(60)
        if isinstance(self.answer, Exception):
            raise self.answer
        return [(socket.AF_INET, 0, 0, "", (self.answer, port))]

    async def resolve(self):
        ((_, address),) = await lookups.resolve_host(asyncio.get_running_loop(), self.host, 9645)
        return address

    async def learn(self):
        await self.resolve()
        await until(lambda: lookups.known_hosts.read(self.host) == [(socket.AF_INET, (self.answer, 0))])


@pytest.fixture
def server(monkeypatch):
    server = NameServer()
    monkeypatch.setattr(socket, "getaddrinfo", server.getaddrinfo)
    monkeypatch.setattr(lookups, "known_hosts", KnownHosts())
    monkeypatch.setattr(lookups, "SLOW_S", HOUR)
    yield server
    server.awake.set()


@pytest.mark.parametrize("error", [socket.gaierror(-2, "unknown"), UnicodeError()])
async def test_a_missing_host_is_named_once_and_seldom_looked_up(server, error, monkeypatch, caplog):
    monkeypatch.setattr(lookups, "FAILED_S", HOUR)
    server.answer = error
    for _ in range(20):
        with pytest.raises(socket.gaierror, match=server.host):
            await server.resolve()
    assert server.asked == 1 and caplog.text.count(f"the host {server.host} cannot be found") == 1
    monkeypatch.setattr(lookups, "FAILED_S", 0)
    server.answer = "127.0.0.7"
    assert await server.resolve() == ("127.0.0.7", 9645)


async def test_a_silent_server_is_named_and_takes_one_thread(server, monkeypatch):
    monkeypatch.setattr(lookups, "SLOW_S", 0.001)
    monkeypatch.setattr(lookups, "SILENT_S", 0.002)
    server.awake.clear()
    errors = await asyncio.gather(*(server.resolve() for _ in range(20)), return_exceptions=True)
    assert all("the name server has not answered" in str(error) for error in errors)
    await until(lambda: server.asked)
    assert server.asked == 1


async def test_a_caller_that_gives_up_does_not_take_the_answer_from_the_others(server):
    server.awake.clear()
    first, second = (asyncio.create_task(server.resolve()) for _ in range(2))
    await until(lambda: server.asked)
    first.cancel()
    await asyncio.wait([first])
    server.awake.set()
    assert await second == ("127.0.0.7", 9645)


async def test_the_last_address_serves_while_the_server_fails(server, monkeypatch, caplog):
    monkeypatch.setattr(lookups, "FAILED_S", 0)
    await server.learn()
    server.answer = FAILS
    assert await server.resolve() == ("127.0.0.7", 9645) and "its last address is used" in caplog.text
    server.answer = "127.0.0.8"
    assert await server.resolve() == ("127.0.0.8", 9645)


async def test_a_late_answer_serves_the_next_dial(server, monkeypatch):
    await server.learn()
    monkeypatch.setattr(lookups, "SLOW_S", 0.001)
    monkeypatch.setattr(lookups, "SILENT_S", HOUR)
    server.awake.clear()
    server.answer = "127.0.0.8"
    assert await server.resolve() == ("127.0.0.7", 9645)
    server.awake.set()
    await until(lambda: "127.0.0.8" in str(lookups.known_hosts.read(server.host)))
    server.awake.clear()
    assert await server.resolve() == ("127.0.0.8", 9645)


async def test_a_new_process_knows_the_voters_that_another_one_has_looked_up(server, tmp_path):
    (run_dir := tmp_path / "run").mkdir()
    config = Config(node=NodeSection(data_dir=str(tmp_path)), cluster=ClusterSection(voters=[f"1@{server.host}:1"]))
    System(asyncio.get_running_loop(), config).learn_voter_addresses()
    await until(lambda: [path for path in run_dir.iterdir() if not path.suffix])
    other = KnownHosts()
    other.folder = run_dir
    assert other.read(server.host) == [(socket.AF_INET, ("127.0.0.7", 0))]
    clear_run_dir(run_dir)
    assert not list(run_dir.iterdir())


async def test_a_process_keeps_its_own_addresses_if_it_cannot_write(server, tmp_path):
    lookups.known_hosts.folder = tmp_path / "missing"
    await server.learn()
    server.answer = FAILS
    assert await server.resolve() == ("127.0.0.7", 9645)
