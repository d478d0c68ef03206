"""A real S3 server on loopback, with dummy keys and one bucket."""

from __future__ import annotations

import http.client
import json
import os
import subprocess
from pathlib import Path
from typing import Self

from logeion.actors.runtime.object_store import create_object_store
from logeion.actors.settings.tiering import TieringSection
from logeion.launcher import spawn_logged_process
from logeion.tiering.stores import ObjectStore
from tests.harness.polling import until
from tests.harness.ports import free_ports
from tests.harness.tools import TOOLS, require_file

PROGRAM = TOOLS / "minio/bin/minio"
ACCESS_KEY, SECRET_KEY, BUCKET = "dummy-access-key", "dummy-secret-key", "tiers"


def write_keys(path: Path, access_key: str = ACCESS_KEY, secret_key: str = SECRET_KEY) -> Path:
    """A file for ``tiering.keys_file``."""
    path.touch(0o600)
    path.write_text(f"AWS_ACCESS_KEY_ID={access_key}\nAWS_SECRET_ACCESS_KEY={secret_key}\n")
    return path


class Minio:
    """``with Minio(folder) as minio`` runs the server. It keeps its port and objects over ``kill`` and ``start``."""

    def __init__(self, folder: Path) -> None:
        require_file(PROGRAM, "install micromamba, and run `make tools`")
        self.folder = folder
        [self.port] = free_ports(1)
        self.url, self.endpoint = f"s3://{BUCKET}/logeion", f"http://127.0.0.1:{self.port}"
        # MinIO takes each directory of its drive for a bucket.
        (folder / "drive" / BUCKET).mkdir(parents=True, exist_ok=True)
        self.keys_file = write_keys(folder / "keys")
        self._process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    @property
    def pid(self) -> int:
        assert self._process is not None
        return self._process.pid

    def start(self) -> None:
        """Returns when the server takes requests."""
        environment = {"MINIO_ROOT_USER": ACCESS_KEY, "MINIO_ROOT_PASSWORD": SECRET_KEY, "HOME": str(self.folder)}
        environment |= {"MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "PATH": os.defpath}
        command = [str(PROGRAM), "server", str(self.folder / "drive"), "--address", f"127.0.0.1:{self.port}"]
        log = self.folder / "minio.log"
        self._process = spawn_logged_process(command, log, env=environment)
        try:
            until(self._serves, 60, log.read_text, pause_s=0.02)
        except BaseException:
            self.kill()
            raise

    def kill(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None

    def values(self, **changes: str) -> dict[str, str]:
        """The settings of ``[tiering]`` for this server."""
        return {"url": self.url, "endpoint": self.endpoint, "keys_file": str(self.keys_file)} | changes

    def environment(self, **changes: str) -> dict[str, str]:
        """The same as variables."""
        return {f"LOGEION_TIERING__{key.upper()}": value for key, value in self.values(**changes).items()}

    def settings(self, **changes: str) -> str:
        """The same as TOML. Further keys of the section may follow."""
        return "[tiering]\n" + "".join(f"{key} = {json.dumps(text)}\n" for key, text in self.values(**changes).items())

    def store(self, **changes: str) -> ObjectStore:
        """A client in this process."""
        return create_object_store(TieringSection(**self.values(**changes)))

    def _serves(self) -> bool:
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=5)
        try:
            connection.request("GET", "/minio/health/cluster")
            return connection.getresponse().status == 200
        except OSError, http.client.HTTPException:
            return False
        finally:
            connection.close()
