"""A real broker for tests: a child process that ends with the test process, and the fault proxy in front of it."""

from __future__ import annotations

import abc
import contextlib
import json
import logging
import os
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from logeion.actors.settings.hints import ignored_variable_warnings
from logeion.actors.settings.translation import translate_settings
from logeion.console import http_client, tokens
from logeion.launcher import Launcher, spawn_logged_process, wait_or_kill
from logeion.wire.errors import LogeionError

from .faults import Control, Faults
from .kafka import CLIENT_ID, Kafka
from .port_claims import claim_port

log: logging.Logger = logging.getLogger("logeion.testing")

HOST = "127.0.0.1"
READY_S, STOP_S = 30.0, 5.0
LOG_SHOWN = 20_000
# Test data need not survive a crash of the machine, so no record waits for the disk. Groups need no setting: they have
# no rebalance delay by default.
PROFILE = {"LOGEION_STORAGE__FLUSH": "os"}
# With one Gateway, a test that kills it has the same effect on every machine. The environment may ask for more.
DEFAULTS = {"LOGEION_NODE__GATEWAYS": "1"}


class BrokerError(LogeionError):
    """The broker did not become ready; the message says why, or ends with its log."""


class Running(Kafka, abc.ABC):
    """The base of Broker and Cluster: ``logeion up`` as a child process with its data in ``folder``.

    ``settings`` are those of ``logeion config``, such as {"limits.idle_ms": 500}, or those of a Kafka broker.
    """

    title: str = "broker"
    """What error messages and test reports call it."""

    def __init__(self, folder: Path, settings: Mapping[str, object] | None = None) -> None:
        super().__init__("")
        self.folder = folder
        self._launcher = Launcher(folder, log="broker.log")
        self.log: Path = self._launcher.log
        self._settings, warnings = translate_settings(settings or {})
        self.warnings: list[str] = []
        """A line for each given setting that has no effect. The lines are also logged."""
        for warning in (*warnings, *ignored_variable_warnings(os.environ)):
            self._record_and_log_warning(warning)
        self._ignore_setting("node.data_dir", f"the data is in {folder}")
        if self._settings.get("listeners.bind") != HOST:
            self._ignore_setting("listeners.bind", f"a test broker listens on {HOST}")
        if os.environ.get("LOGEION_STORAGE__FLUSH", "os") != "os" and "storage.flush" not in self._settings:
            self._record_and_log_warning("LOGEION_STORAGE__FLUSH has no effect: give the setting storage.flush")
        self._owner = os.getpid()
        self._claims = contextlib.ExitStack()
        self._tie = -1
        self.details: dict[str, Any] = {}

    @abc.abstractmethod
    def start(self) -> None:
        """Starts the processes. Returns when they serve clients. Raises BrokerError."""

    def stop(self) -> None:
        """Shuts everything down; kills it if that takes 5 s. Returns when all processes have ended."""
        with self._claims:
            self.close()
            if self._owner == os.getpid():  # a forked child leaves the broker to its parent
                self._stop_broker_process()

    def _record_and_log_warning(self, warning: str) -> None:
        # Not Python's warnings, which many test suites turn into errors.
        self.warnings.append(warning)
        log.warning("logeion %s: %s", self.title, warning)

    def _ignore_setting(self, setting: str, reason: str) -> None:
        if self._settings.pop(setting, None) is not None:
            self._record_and_log_warning(f"{setting} has no effect: {reason}")

    def _listen_on_configured_port(self, setting: str, nodes: int = 1) -> socket.socket | None:
        """A socket at the setting's port, if that is set and each node has a free port from there on.

        A port that another fixture of this run has is no error, because all fixtures and all workers of xdist get the
        same settings. Any other port in use raises BrokerError: tests with a fixed address would reach that server.
        """
        try:
            if port := int(self._settings.get(setting, 0)):
                with contextlib.ExitStack() as claims:
                    for each in range(port, port + nodes):
                        claims.enter_context(claim_port(each))
                        socket.create_server((HOST, each)).close()
                    self._claims.push(claims.pop_all())
                return socket.create_server((HOST, port), backlog=256)
        except (ValueError, OverflowError) as error:
            raise BrokerError(f"{setting}={self._settings[setting]} is not a port (0 to 65535)") from error
        except BlockingIOError:
            self._record_and_log_warning(f"{setting}={port} has no effect: another fixture of this run has that port")
        except OSError as error:
            raise BrokerError(
                f"{setting}={port}: {error.strerror}; stop the server that has this port, or leave the setting out"
            ) from error
        return None

    def _choose_port(self, setting: str, nodes: int = 1) -> str:
        """The setting's port for a flag, or 0 for any free port."""
        if (listener := self._listen_on_configured_port(setting, nodes)) is None:
            return "0"
        with listener:
            return str(listener.getsockname()[1])

    def _port_flags(self, nodes: int = 1) -> list[str]:
        return [
            "--port",
            self._choose_port("listeners.port", nodes),
            "--admin-port",
            self._choose_port("http.port", nodes),
        ]

    def _stop_broker_process(self) -> None:
        tree = self._launcher.terminate()
        try:
            wait_or_kill(self._launcher.process, STOP_S, tree)
        finally:
            if self._tie >= 0:
                os.close(self._tie)
                self._tie = -1
        self._launcher.process = None

    def log_text(self, since: int = 0) -> str:
        """The broker's log from byte ``since`` on, or only its end if it is long."""
        try:
            with self.log.open("rb") as log:
                end = log.seek(0, os.SEEK_END)
                log.seek(max(since, end - LOG_SHOWN))
                return log.read().decode(errors="replace")
        except OSError as error:
            return f"(not available: {error})"

    @abc.abstractmethod
    def actors(self) -> list[dict[str, Any]]:
        """The actors as the admin HTTP API lists them: id, kind, pid, state, restarts, … Raises OSError."""

    def registry_url(self, node: int = 1) -> str:
        """The address of this node's schema registry. Raises BrokerError without the setting ``registry.port``."""
        nodes = self.details["nodes"]
        url: str = next(details["registry"] for details in nodes if details["node"] == node or len(nodes) == 1)
        if not url:
            raise BrokerError('no schema registry runs here: start with the settings {"registry.port": "0"}')
        return url

    def heal(self) -> None:
        """Repairs what a test did to the processes."""

    def _launch_server_process(self, *arguments: str) -> None:
        """Starts ``logeion up`` with these arguments and the common ones."""
        self._owner = os.getpid()
        tied, self._tie = os.pipe()
        try:
            command = self._launcher.build_up_command("--bind", HOST, *arguments, "--tied-to-fd", str(tied))
            self._launcher.launch(command, **self._popen_options(tied))
        finally:
            os.close(tied)

    def _popen_options(self, *inherited: int) -> dict[str, Any]:
        """How a child process is started that inherits these descriptors."""
        settings = {"LOGEION_" + name.upper().replace(".", "__"): value for name, value in self._settings.items()}
        settings.pop("LOGEION_LISTENERS__PORT", None)  # it is a flag, or the port of the proxy
        # A session of its own keeps Ctrl-C from the broker: the tests receive it and shut the broker down.
        return {"env": DEFAULTS | os.environ | PROFILE | settings, "pass_fds": inherited, "start_new_session": True}

    def _await_ready(self, seconds: float = READY_S) -> None:
        if not self._launcher.await_ready(seconds):
            raise BrokerError(f"the broker did not become ready; its log:\n{self.log_text()}")
        self.details = self._launcher.read_node_details()


class Broker(Running):
    """A broker of one node. ``bootstrap`` is the fault proxy's address, the only one that the broker advertises."""

    def __init__(self, folder: Path, settings: Mapping[str, object] | None = None) -> None:
        super().__init__(folder, settings)
        self._proxy: subprocess.Popen[bytes] | None = None
        self._control: Control | None = None
        self._faults: Faults | None = None

    @property
    def faults(self) -> Faults:
        """Sets faults for the broker's clients. Call ``clear`` afterwards if you do not use the ``faults`` fixture."""
        assert self._faults is not None, "the broker is not running"
        return self._faults

    def start(self) -> None:
        """Starts the broker and its proxy. Returns when clients can be served. Raises BrokerError."""
        listener = self._listen_on_configured_port("listeners.port") or socket.create_server((HOST, 0), backlog=256)
        self.bootstrap: str = f"{HOST}:{listener.getsockname()[1]}"
        if self._settings.get("listeners.advertise") != self.bootstrap:
            self._ignore_setting("listeners.advertise", f"clients are told {self.bootstrap}")
        ours, theirs = socket.socketpair()
        self._control = Control(ours)
        self._faults = Faults(self._control)
        try:
            self._launch_server_process("--advertise", self.bootstrap, "--admin-port", self._choose_port("http.port"))
            inherited = listener.fileno(), theirs.fileno()
            proxy = [sys.executable, "-m", "logeion.testing.proxy", *map(str, inherited), CLIENT_ID]
            self._proxy = spawn_logged_process(proxy, self.log, **self._popen_options(*inherited))
            self._await_ready()
            host, _, port = self._launcher.read_listener_addresses()[0].rpartition(":")
            self._control.send_command(do="target", host=host, port=int(port))
        except BaseException:
            self.stop()
            raise
        finally:
            listener.close()
            theirs.close()

    def stop(self) -> None:
        """Shuts the broker down; kills it if that takes 5 s. Returns when all its processes have ended."""
        with self._claims.pop_all():  # the proxy has the port until it ends
            try:
                super().stop()
            finally:
                if self._control is not None:
                    self._control.close()
                    self._control = self._faults = None
            if self._owner == os.getpid():
                wait_or_kill(self._proxy, STOP_S)
        self._proxy = None

    def actors(self) -> list[dict[str, Any]]:
        """The actors as the admin HTTP API lists them: id, kind, pid, state, restarts, … Raises OSError."""
        node = self.details["nodes"][0]
        return fetch_actors(str(node["admin"][0]), token_file=node["token_file"])


class Registry(Broker):
    """A broker with a schema registry."""

    def __init__(self, folder: Path, settings: Mapping[str, object] | None = None) -> None:
        super().__init__(folder, {"registry.port": "0", **(settings or {})})

    @property
    def url(self) -> str:
        """The address for ``schema.registry.url``."""
        return self.registry_url()


def fetch_actors(admin: str, timeout_s: float = 5.0, token_file: str = "") -> list[dict[str, Any]]:
    """The actors of the node whose admin HTTP API has this address. Raises OSError."""
    answer = http_client.send_http_request(
        admin, "/api/actors", timeout_s, token=tokens.read_token_file(Path(token_file))
    )
    try:
        found = json.loads(answer.body)
    except ValueError as cause:
        raise OSError(f"no answer from the admin HTTP: {cause}") from cause
    actors: list[dict[str, Any]] = found if isinstance(found, list) else found["actors"]
    return actors


@contextlib.contextmanager
def broker(settings: Mapping[str, object] | None = None) -> Iterator[Broker]:
    """A running broker for unittest and scripts; its data is deleted afterwards. Raises BrokerError."""
    with temporary_folder() as folder:
        running = Broker(folder, settings)
        try:
            running.start()
            yield running
        finally:
            running.stop()


@contextlib.contextmanager
def temporary_folder() -> Iterator[Path]:
    """A temporary folder, deleted afterwards with everything in it."""
    folder, owner = Path(tempfile.mkdtemp(prefix="logeion-")), os.getpid()
    try:
        yield folder
    finally:
        if owner == os.getpid():
            shutil.rmtree(folder, ignore_errors=True)
