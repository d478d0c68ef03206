"""PostgreSQL, MariaDB, MySQL and PgBouncer for a test, on a unix socket in a temporary folder."""

from __future__ import annotations

import contextlib
import itertools
import os
import pwd
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from docs.examples.likes_database import connect, run
from tests.harness.polling import until
from tests.harness.tools import TOOLS, require_file

# How the statements begin that lock an event's key.
LOCKING = ("INSERT INTO logeion_outbox_locks", "WITH locked AS", "DO $$")
SERVERS = ("postgresql", "mariadb")
MYSQLD = TOOLS / "mysql/bin/mysqld"


class Server:
    """Makes databases, and returns their URLs. SQLite has only the folder."""

    def __init__(self, kind: str, folder: Path) -> None:
        self.kind, self.folder = kind, folder
        self._numbers = itertools.count()

    def url(self, name: str) -> str:
        return {
            "sqlite": f"sqlite:///{self.folder}/{name}.db",
            "postgresql": f"postgresql://test@/{name}?host={self.folder}",
            "mariadb": f"mysql://test@localhost/{name}?unix_socket={self.folder}/socket",
            "mysql": f"mysql://root@localhost/{name}?unix_socket={self.folder}/socket",
        }[self.kind]

    def ask(self, statement: str) -> list[Any]:
        """Runs a statement outside of the tests' databases."""
        is_postgres = self.kind == "postgresql"
        with contextlib.closing(connect(self.url("postgres" if is_postgres else "information_schema"))) as connection:
            if is_postgres:
                connection.autocommit = True
            cursor = run(connection, statement)
            return list(cursor.fetchall()) if cursor.description else []

    def database(self) -> str:
        name = f"test{next(self._numbers)}"
        if self.kind != "sqlite":
            self.ask(f"CREATE DATABASE {name}")
        return self.url(name)

    def sessions(self, running: str | tuple[str, ...] = "") -> list[int]:
        """The sessions in the tests' databases: all, or those that are in a statement which begins with ``running``."""
        if self.kind == "postgresql":
            select = "SELECT pid, datname, CASE state WHEN 'active' THEN query END FROM pg_stat_activity"
            rows = self.ask(f"{select} WHERE backend_type = 'client backend'")
        else:
            rows = self.ask("SELECT id, db, info FROM processlist")
        return [id for id, name, now in rows if (name or "").startswith("test") and (now or "").startswith(running)]

    def end_sessions(self, running: str | tuple[str, ...] = "") -> None:
        for session in self.sessions(running):
            if self.kind == "postgresql":
                self.ask(f"SELECT pg_terminate_backend({session}, 20000)")
                continue
            import pymysql

            with contextlib.suppress(pymysql.OperationalError):  # it has ended meanwhile
                self.ask(f"KILL {session}")
            until(lambda session=session: session not in self.sessions(), 20, "the end of a session")


@contextlib.contextmanager
def server(
    kind: str, *, standby_of: Server | None = None, pool_of: Server | None = None, syncs: bool = False
) -> Iterator[Server]:
    """A new server. PostgreSQL can also sync its commits, or be another's standby, or a PgBouncer in front of one."""
    # Not below pytest's folder: another user must reach it, and a socket's path is short.
    folder = Path(tempfile.mkdtemp(prefix="logeion-db-"))
    try:
        made = Server(kind, folder)
        with contextlib.nullcontext() if kind == "sqlite" else _running(made, standby_of, pool_of, syncs):
            yield made
    finally:
        shutil.rmtree(folder)


@contextlib.contextmanager
def _running(server: Server, standby_of: Server | None, pool_of: Server | None, syncs: bool) -> Iterator[None]:
    folder, data = server.folder, server.folder / "data"
    with (folder / "log").open("w") as log:
        options: dict[str, Any] = {"cwd": folder, "stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
        data.mkdir(mode=0o700)
        if os.geteuid() == 0:  # no server runs as root
            nobody = pwd.getpwnam("nobody")
            options |= {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
            for path in (folder, data):
                os.chown(path, nobody.pw_uid, nobody.pw_gid)
        if pool_of:
            program, stop = require_file(Path("/usr/sbin/pgbouncer"), "apt-get install pgbouncer"), signal.SIGKILL
            (folder / "users").write_text('"test" ""\n')
            (folder / "pool.ini").write_text(
                f"[databases]\n* = host={pool_of.folder}\n[pgbouncer]\nunix_socket_dir = {folder}\nlisten_port = 5432\n"
                "auth_type = trust\nauth_file = users\npool_mode = transaction\n"
                "server_reset_query_always = 1\n"  # as if each transaction got another connection
            )
            flags = [folder / "pool.ini"]
        elif server.kind == "mysql":
            program, stop = require_file(MYSQLD, "python -m tests.harness.peers fetch mysql"), signal.SIGKILL
            flags = ["--no-defaults", f"--datadir={data}", f"--tmpdir={folder}", "--innodb-redo-log-capacity=32M"]
            flags += ["--innodb-flush-method=nosync", "--sync-binlog=0", "--character-set-server=utf8mb4"]
            flags += ["--collation-server=utf8mb4_0900_ai_ci"]
            made = subprocess.run([program, *flags, "--initialize-insecure"], **options)
            assert made.returncode == 0, (folder / "log").read_text()
            flags += [f"--socket={folder}/socket", "--skip-networking", "--loose-mysqlx=OFF"]
        elif server.kind == "postgresql":
            found = max(
                Path("/usr/lib/postgresql").glob("*/bin/postgres"), default=Path("/usr/lib/postgresql/postgres")
            )
            program, stop = require_file(found, "apt-get install postgresql"), signal.SIGQUIT
            initdb = [program.with_name("initdb"), "--no-sync", "--no-locale", "-EUTF8", "-Atrust", "-Utest", data]
            if standby_of:
                initdb = [
                    program.with_name("pg_basebackup"),
                    "-NR",
                    "-cfast",
                    "-Utest",
                    "-h",
                    standby_of.folder,
                    "-D",
                    data,
                ]
            assert subprocess.run(initdb, **options).returncode == 0, (folder / "log").read_text()
            flags = ["-D", data, "-k", folder, "-c", "listen_addresses=", "-c", f"fsync={syncs}"]
        else:
            program, stop = require_file(Path("/usr/sbin/mariadbd"), "apt-get install mariadb-server"), signal.SIGKILL
            flags = ["--no-defaults", f"--datadir={data}", f"--socket={folder}/socket", f"--tmpdir={folder}"]
            flags += ["--skip-networking", "--skip-grant-tables", "--innodb-flush-log-at-trx-commit=2"]
            flags += ["--innodb-log-file-size=8M", "--debug-no-sync"]
        # The server also ends if the tests are killed.
        with subprocess.Popen(["setpriv", "--pdeathsig", stop.name, program, *flags], **options) as process:

            def answers() -> bool:
                assert process.poll() is None, (folder / "log").read_text()
                try:
                    return bool(server.ask("SELECT 1"))
                except Exception as error:
                    if type(error).__name__ != "OperationalError":
                        raise
                    return False

            try:
                until(answers, 120, (folder / "log").read_text, pause_s=0.05)
                yield
            finally:
                process.send_signal(stop)
