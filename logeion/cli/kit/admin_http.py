"""The commands' client of the admin HTTP. Brokers tell its addresses; the profile has the credentials."""

from __future__ import annotations

import atexit
import contextlib
import json
import os
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

import click

from logeion.addresses import is_loopback
from logeion.cli.kit import profiles
from logeion.cli.kit.common import (
    FAILED,
    NO_CONNECTION,
    NOT_AUTHORISED,
    NOT_FOUND,
    TIMEOUT,
    USAGE,
    CliError,
    run_with_cluster_client,
)
from logeion.console import http_client, tokens

if TYPE_CHECKING:
    import ssl

    from logeion.client.admin.admin import Admin
    from logeion.client.net.cluster import Cluster

ADMIN_LISTENER, DATA_DIR = "logeion.admin.listener", "log.dirs"
LOGOUT_S = 1.0
_EXIT_CODES = {400: USAGE, 401: NOT_AUTHORISED, 403: NOT_AUTHORISED, 404: NOT_FOUND}
_NO_TOKEN = (
    f"set {tokens.ENVIRONMENT}, or admin.token in the profile; the token is in the node's file {tokens.ADMIN}, "
    f"and that in {tokens.READ} is enough for names, states and metrics"
)
_NO_LOGIN = "the profile's password is sent only by HTTPS, with a checked certificate, to a broker that it trusts"
_ON_LOOPBACK = "the admin HTTP listens on loopback by default: run this command on the broker's host"


class AdminNode:
    """The admin HTTP of one node. ``broker_host`` and ``data_dir`` are what the node's Kafka port has told."""

    def __init__(
        self, address: str, timeout_s: float, *, node: int = -1, broker_host: str = "", data_dir: str = ""
    ) -> None:
        try:
            where = urlsplit(address if "://" in address else f"http://{address}")
            self._port = where.port or (443 if where.scheme == "https" else 80)
        except ValueError as error:
            raise click.UsageError(f"{address!r} is no address of an admin HTTP: {error}") from None
        host = where.hostname or "localhost"
        self._host = broker_host if broker_host and host in ("0.0.0.0", "::") else host
        self.node: int = node
        self._address = f"[{self._host}]:{self._port}" if ":" in self._host else f"{self._host}:{self._port}"
        self.url: str = f"{where.scheme}://{self._address}"
        self._timeout_s = timeout_s
        self._broker_host = broker_host
        self._data_dir = data_dir
        self._profile = profiles.current_profile()
        # The token of this command's login, and the node's answer if it has refused the password.
        self._login = ""
        self._refusal: http_client.Response | None = None

    def format_console_link(self) -> str:
        """The console's address, with the token if this host has it. A browser sends the part behind # to no server."""
        token = self._data_dir and tokens.find_admin_token(self._data_dir, self._host, self._port)
        return f"{self.url}/#token={token}" if token else self.url

    def request_json(self, path: str, body: object = None) -> Any:
        """The decoded answer of ``request``. Raises CliError."""
        try:
            return json.loads(self.request(path, body))
        except ValueError as cause:
            raise CliError(f"{self.url}{path} did not answer with JSON: {cause}") from cause

    def request(self, path: str, body: object = None, *, timeout_s: float | None = None) -> bytes:
        """GET this path, or POST ``body`` as JSON. Raises CliError unless the status is 200.

        Without a token, the profile's user logs in if the node demands that, or if the ACLs limit that user.
        """
        token, limit_s = self._find_admin_token(), timeout_s or self._timeout_s
        credentials = {} if token or path == "/livez" else self._find_credentials()
        may_log_in = bool(credentials) and self._may_send_password()
        # A broker hides its directory from a user without permissions on the cluster.
        if may_log_in and not (self._data_dir or self._login):
            self._log_in(credentials, limit_s)
        answer = self._send(path, body, token or self._login, limit_s)
        if answer.status == 401 and may_log_in:
            answer = self._log_in(credentials, limit_s) or self._send(path, body, self._login, limit_s)
        hint = f"{_NO_LOGIN}; without that, {_NO_TOKEN}" if credentials and not may_log_in else _NO_TOKEN
        if answer.status != 200:
            raise _error_from_response(f"{self.url}{path} answered {answer.status} {answer.reason}", answer, hint)
        return answer.body

    def _find_credentials(self) -> dict[str, str]:
        settings = self._profile.client_settings()
        user, password = settings.get("sasl_plain_username"), settings.get("sasl_plain_password")
        return {"user": user, "password": password} if user and password else {}

    def _may_send_password(self) -> bool:
        """SCRAM never shows the password, but a login does. Without TLS, a stranger may have named this address."""
        import ssl

        tls = self._build_tls_context()
        if tls is None or tls.verify_mode != ssl.CERT_REQUIRED or not tls.check_hostname:
            return False
        own = {urlsplit(f"//{address}").hostname for address in self._profile.bootstrap.replace(",", " ").split()}
        return self._profile.client_settings().get("security_protocol") == "SASL_SSL" or self._host in own

    def _log_in(self, credentials: dict[str, str], limit_s: float) -> http_client.Response | None:
        """The node's answer if it refuses. Further attempts would make it pause the user's logins."""
        answer = self._refusal or self._send("/api/login", credentials, "", limit_s)
        if answer.status != 200:
            self._refusal = answer if answer.status in (401, 403) else None
            return answer
        if not self._login:
            # A user has few logins, so those of ended commands would displace that of the browser.
            atexit.register(self._log_out)
        try:
            self._login = str(json.loads(answer.body)["token"])
        except (ValueError, KeyError, TypeError) as cause:
            raise CliError(f"{self.url}/api/login did not answer with a token") from cause
        return None

    def _log_out(self) -> None:
        with contextlib.suppress(CliError):
            self._send("/api/logout", {}, self._login, LOGOUT_S)

    def _build_tls_context(self) -> ssl.SSLContext | None:
        if not self.url.startswith("https:"):
            return None
        return self._profile.build_security_config(security_protocol="SSL").current_tls_context

    def _send(self, path: str, body: object, token: str, limit_s: float) -> http_client.Response:
        import ssl

        if self._broker_host and is_loopback(self._host) and not _is_local_host(self._broker_host):
            # Another cluster may listen at this port of our own host.
            message = f"node {self.node} at {self._broker_host} has its admin HTTP at {self.url}"
            raise CliError(message, _ON_LOOPBACK, NO_CONNECTION)
        try:
            tls = self._build_tls_context()
            return http_client.send_http_request(self._address, path, limit_s, body=body, token=token, tls=tls)
        except ssl.SSLCertVerificationError as cause:
            message = f"the certificate of the admin HTTP at {self.url} is not trusted: {cause.verify_message}"
            hint = "check ssl.ca.location in the profile, and the names and dates of the node's http.cert_file"
            raise CliError(message, hint, NO_CONNECTION) from cause
        except OSError as cause:
            code = TIMEOUT if isinstance(cause, TimeoutError) else NO_CONNECTION
            hint = "check that the node runs, and that its setting http.bind lets this host connect"
            raise CliError(f"no answer from the admin HTTP at {self.url}: {cause}", hint, code) from cause

    def _find_admin_token(self) -> str:
        given = (os.environ.get(tokens.ENVIRONMENT) or self._profile.admin_token).strip()
        token = given or (self._data_dir and tokens.find_admin_token(self._data_dir, self._host, self._port))
        if not (token.isascii() and token.isprintable()):
            raise CliError("the admin token has characters that no token has", _NO_TOKEN, USAGE)
        return token


def _error_from_response(message: str, answer: http_client.Response, token_hint: str) -> CliError:
    hint = ""
    with contextlib.suppress(ValueError, KeyError, TypeError):
        said = json.loads(answer.body)
        message, hint = str(said["error"]), str(said.get("hint", ""))
    needs_token = answer.status == 401 or (answer.status == 403 and not hint)
    return CliError(message, token_hint if needs_token else hint, _EXIT_CODES.get(answer.status, FAILED))


def _is_local_host(host: str) -> bool:
    """Whether this is a name or an address of our own host."""
    import socket

    with contextlib.suppress(OSError), socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as sock:
        sock.bind((host, 0))
        return True
    return False


def discover_admin_nodes(bootstrap: str, timeout_s: float, *, patience_s: float = 5.0) -> list[AdminNode]:
    """The admin HTTP of each broker that answers, by node id. Raises CliError if there is none.

    After the first broker has answered, the others have ``patience_s``.
    """

    async def fetch_admin_endpoint(admin: Admin, node: int, host: str) -> AdminNode:
        settings = {
            config.name: config.value or "" for config in await admin.broker_configs(node, [ADMIN_LISTENER, DATA_DIR])
        }
        if not settings.get(ADMIN_LISTENER):
            raise CliError(
                f"the brokers at {bootstrap} have no setting {ADMIN_LISTENER}",
                "this command needs a Logeion broker with its admin HTTP on; see `logeion up --admin-port`",
            )
        return AdminNode(
            settings[ADMIN_LISTENER], timeout_s, node=node, broker_host=host, data_dir=settings.get(DATA_DIR, "")
        )

    async def query_all_brokers(cluster: Cluster) -> list[AdminNode]:
        import asyncio

        from logeion.client.admin.admin import Admin
        from logeion.client.errors import ClientError
        from logeion.errors import LogeionError

        admin = Admin(cluster)
        brokers = (await admin.cluster()).brokers
        if not brokers:
            raise CliError(f"the cluster at {bootstrap} lists no broker", "start most of its nodes", NO_CONNECTION)
        tasks = [asyncio.create_task(fetch_admin_endpoint(admin, node, brokers[node].host)) for node in sorted(brokers)]
        for answer in asyncio.as_completed(tasks):
            # A dead broker refuses the connection sooner than a live one answers.
            with contextlib.suppress(LogeionError, CliError):
                await answer
                break
        done, late = await asyncio.wait(tasks, timeout=patience_s)
        for task in late:
            task.cancel()
        found = [task.result() for task in tasks if task in done and not task.exception()]
        # A broker's refusal says more than a failed connection.
        return found or [min(done, key=lambda task: isinstance(task.exception(), ClientError)).result()]

    return run_with_cluster_client(bootstrap, timeout_s, query_all_brokers)
