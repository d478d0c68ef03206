"""The directory and a real S3 server keep the same contract. Their faults are named, and no secret is."""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import json
import os
import socket
import ssl
import struct
import sys
import threading
import traceback
import uuid
import zipfile
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from logeion.actors.launch import command
from logeion.actors.runtime.object_store import create_object_store
from logeion.actors.settings.loading import load_config
from logeion.actors.settings.tiering import TieringSection
from logeion.certificates import LOOPBACK, Authority
from logeion.cli.node.doctor import run_checks
from logeion.errors import ConfigError
from logeion.tiering.directory import PARTIAL, DirectoryStore
from logeion.tiering.probe import PROBES, probe
from logeion.tiering.s3 import _to_store_error
from logeion.tiering.stores import ConflictError, MissingObjectError, ObjectStore, StoreError, iter_objects
from logeion.tiering.threaded import THREADS
from tests.harness.broker import running_broker
from tests.harness.in_process import run
from tests.harness.minio import ACCESS_KEY, Minio, write_keys
from tests.harness.polling import until
from tests.harness.ports import free_ports
from tests.harness.served import Served


class Mock(ThreadingHTTPServer):
    """A server on loopback that gives each request to ``answer``."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.endpoint = f"http://127.0.0.1:{self.server_port}"
        self.requests: list[Handler] = []
        self.answer: Callable[[Handler], tuple[int, str]] = lambda request: (200, "")
        self.tls: ssl.SSLContext | None = None

    def get_request(self) -> Any:
        sock, address = super().get_request()
        return self.tls.wrap_socket(sock, server_side=True) if self.tls else sock, address

    def store(self, **settings: Any) -> ObjectStore:
        return create_object_store(TieringSection(**{"url": "s3://bucket", "endpoint": self.endpoint} | settings))


class Handler(BaseHTTPRequestHandler):
    server: Mock

    def do_GET(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.requests.append(self)
        status, body = self.server.answer(self)
        head = [f"HTTP/1.0 {status} X", 'ETag: "1"', f"Content-Length: {len(body)}", "Content-Range: bytes 0-0/5"]
        with contextlib.suppress(OSError):
            self.wfile.write("\r\n".join([*head, "", body]).encode())

    do_PUT = do_POST = do_GET


@pytest.fixture(autouse=True)
def mock(monkeypatch: pytest.MonkeyPatch) -> Iterator[Mock]:
    """It also stands for the cloud's metadata service, in all tests of this file."""
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    with Mock() as server:
        monkeypatch.setenv("AWS_METADATA_ENDPOINT", server.endpoint)
        threading.Thread(target=server.serve_forever, args=(0.005,)).start()
        yield server
        server.shutdown()


@pytest.fixture(scope="module")
def minio(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Minio]:
    with Minio(tmp_path_factory.mktemp("minio")) as server:
        yield server


@pytest.fixture(params=["directory", pytest.param("s3", marks=pytest.mark.second_tier)])
def store(request: pytest.FixtureRequest, tmp_path: Path) -> ObjectStore:
    if request.param == "directory":
        return create_object_store(TieringSection(url=f"file://{tmp_path}"))
    server = request.getfixturevalue("minio")
    return server.store(url=f"{server.url}/{uuid.uuid4().hex}/")


@pytest.fixture
def keys(tmp_path: Path) -> str:
    return str(write_keys(tmp_path / "keys"))


def requests(store: ObjectStore) -> list[Any]:
    writes = [
        store.put("a", b"x"),
        store.put_if_version("a", b"x", None),
        store.put_if_version("a", b"x", '"1"'),
        store.delete(["a"]),
    ]
    return [store.get("a"), store.list(""), *writes]


async def all_fail(store: ObjectStore, cause: str) -> None:
    """No caller may take such a failure for a missing object or for a conflict."""
    for error in await asyncio.gather(*requests(store), return_exceptions=True):
        assert type(error) is StoreError and cause in str(error) and store.url in str(error), error
        assert "dummy-" not in "".join(traceback.format_exception(error))


@pytest.mark.asyncio
async def test_objects_are_written_read_and_deleted(store: ObjectStore) -> None:
    for data in (b"", os.urandom(6 << 20)):
        await store.put("a/t=1/b", data)
        assert (await store.get("a/t=1/b", bytes_max=len(data))).data == data
    with pytest.raises(StoreError, match="at most 5 are expected"):
        await store.get("a/t=1/b", bytes_max=5)
    await store.delete(["a/t=1/b", "a/absent"])
    with pytest.raises(MissingObjectError):
        await store.get("a/t=1/b")
    await probe(store)
    assert not await store.list("")


@pytest.mark.asyncio
async def test_one_of_many_conditional_writes_wins(store: ObjectStore) -> None:
    version = None
    for turn in range(10):
        writes = (store.put_if_version("p/manifest", bytes([turn, writer]), version) for writer in range(8))
        results = await asyncio.gather(*writes, return_exceptions=True)
        [version, *others] = [result for result in results if not isinstance(result, ConflictError)]
        assert not others, results
        assert await store.get("p/manifest") == (bytes([turn, results.index(version)]), version)


@pytest.mark.asyncio
async def test_a_conditional_write_does_not_bring_a_deleted_object_back(store: ObjectStore) -> None:
    version = await store.put_if_version("manifest", b"first", None)
    await store.delete(["manifest"])
    with pytest.raises(ConflictError):
        await store.put_if_version("manifest", b"late", version)


@pytest.mark.asyncio
async def test_pages_come_in_the_order_of_keys(store: ObjectStore) -> None:
    names = sorted(["t/1/a", "t/1/b", "t/10/a", "t/1-x", "t/1.y/a", "t/2/a", "t=2/a", "u"])
    for name in names:
        await store.put(name, name.encode())
    assert [(found.key, found.size) async for found in iter_objects(store, "")] == [(name, len(name)) for name in names]
    for prefix in ("", "t/", "t/1/", "absent/"):
        for after in ("", "t/1/aa", *names):
            expected = [name for name in names if name.startswith(prefix) and name > after][:2]
            assert [found.key for found in await store.list(prefix, after=after, limit=2)] == expected


@pytest.mark.asyncio
async def test_a_walk_goes_through_all_pages(tmp_path: Path) -> None:
    names = [f"{number:04}" for number in range(2000)]
    for name in names:
        (tmp_path / name).touch()
    assert [found.key async for found in iter_objects(DirectoryStore(tmp_path), "")] == names


@pytest.mark.asyncio
async def test_no_key_leads_out_of_the_store(tmp_path: Path) -> None:
    (tmp_path / "store").mkdir()
    store = DirectoryStore(tmp_path / "store")
    for key in ("../outside", str(tmp_path / "outside"), "a//b", "a\n", f"{PARTIAL}/a"):
        for request in (store.get(key), store.put(key, b""), store.delete([key]), store.list(key + "/")):
            with pytest.raises(StoreError, match="not a valid name"):
                await request


@pytest.mark.asyncio
async def test_a_directory_keeps_neither_empty_folders_nor_abandoned_files(tmp_path: Path) -> None:
    (tmp_path / PARTIAL).mkdir()
    for name in ("abandoned", "in-use"):
        (tmp_path / PARTIAL / name).touch()
    os.utime(tmp_path / PARTIAL / "abandoned", (0, 0))
    store = DirectoryStore(tmp_path)

    async def churn(key: str) -> None:
        for _ in range(10):
            await store.put(key, b"x")
            await store.delete([key])

    await asyncio.gather(*(churn(f"a/b/c/{number}") for number in range(4)))
    assert {path.name for path in tmp_path.rglob("*")} == {PARTIAL, "in-use"} and not await store.list("")


@pytest.mark.asyncio
async def test_more_requests_than_threads_are_served_and_no_file_is_open_to_others(tmp_path: Path) -> None:
    store = DirectoryStore(tmp_path)
    await asyncio.gather(*(store.put(f"a/{number}", b"x") for number in range(3 * THREADS)))
    assert len(await store.list("a/")) == 3 * THREADS
    assert not any(path.stat().st_mode & 0o007 for path in tmp_path.rglob("*"))


@pytest.mark.asyncio
async def test_a_locked_file_is_neither_replaced_nor_deleted(tmp_path: Path) -> None:
    version = await DirectoryStore(tmp_path).put_if_version("a", b"first", None)
    store = DirectoryStore(tmp_path, timeout_s=0.1)
    with (tmp_path / "a").open() as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        for request in (store.put_if_version("a", b"second", version), store.delete(["a"])):
            with pytest.raises(StoreError, match=r"no answer within|holds the file's lock"):
                await request
        assert (tmp_path / "a").read_bytes() == b"first"


@pytest.mark.asyncio
async def test_a_missing_directory_is_no_empty_store(tmp_path: Path) -> None:
    await all_fail(DirectoryStore(tmp_path / "unmounted"), "create it, or mount it")


@pytest.mark.second_tier
@pytest.mark.asyncio
async def test_a_missing_bucket_and_wrong_keys_are_named_and_new_keys_need_no_restart(minio: Minio, keys: str) -> None:
    await all_fail(minio.store(url="s3://absent"), "the bucket does not exist")
    store = minio.store(keys_file=keys)
    write_keys(Path(keys), access_key="dummy-other")
    await all_fail(store, "does not know the access key")
    write_keys(Path(keys), secret_key="dummy-other")
    await all_fail(store, "the secret key is wrong")
    write_keys(Path(keys))
    await probe(store)


@pytest.mark.asyncio
@pytest.mark.parametrize("status", [400, 403, 404, 503])
async def test_an_error_does_not_repeat_the_servers_answer(mock: Mock, keys: str, status: int) -> None:
    mock.answer = lambda request: (status, f"<Error>{request.headers}</Error>")
    await all_fail(mock.store(keys_file=keys), f"HTTP {status}")
    assert ACCESS_KEY in mock.requests[0].headers["Authorization"]


@pytest.mark.asyncio
async def test_a_store_that_is_down_or_silent_is_named(mock: Mock, keys: str) -> None:
    await all_fail(mock.store(keys_file=keys, endpoint=f"http://127.0.0.1:{free_ports(1)[0]}"), "connection is refused")
    over = threading.Event()
    mock.answer = lambda request: (200, str(over.wait(60)))
    try:
        await all_fail(mock.store(keys_file=keys, timeout_ms=100), "no answer")
    finally:
        over.set()


@pytest.mark.asyncio
async def test_a_conditional_write_does_not_meet_the_closing_connection_of_a_refused_one(mock: Mock, keys: str) -> None:
    class Refusing(Handler):
        """As MinIO does, it closes the connection without notice. That happens here when the next request comes."""

        def do_PUT(self) -> None:
            self.rfile.read(int(self.headers["Content-Length"]))
            self.wfile.write(b"HTTP/1.1 412 X\r\nContent-Length: 0\r\n\r\n")
            self.rfile.read(1)
            self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            self.connection.close()

    mock.RequestHandlerClass = Refusing
    store = mock.store(keys_file=keys)
    for _ in range(5):
        with pytest.raises(ConflictError):
            await store.put_if_version("a", b"x", None)


@pytest.mark.asyncio
async def test_a_store_without_conditional_writes_fails_the_probe(mock: Mock, keys: str) -> None:
    deleted = "<DeleteResult><Deleted><Key>a</Key></Deleted></DeleteResult>"
    mock.answer = lambda request: (206, "f") if request.command == "GET" else (200, deleted)
    with pytest.raises(StoreError, match="ignores If-Match"):
        await probe(mock.store(keys_file=keys))


@pytest.mark.asyncio
async def test_the_stores_certificate_is_checked(
    mock: Mock, keys: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AWS_ALLOW_INVALID_CERTIFICATES", "true")
    mock.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    mock.tls.load_cert_chain(*Authority(tmp_path).issue_certificate("store", hosts=LOOPBACK))
    mock.endpoint = mock.endpoint.replace("http", "https")
    await all_fail(mock.store(keys_file=keys), "certificate is not accepted")
    await mock.store(keys_file=keys, ca_file=str(tmp_path / "ca.pem")).put("a", b"x")


@pytest.mark.asyncio
async def test_the_metadata_service_is_asked_only_on_request(mock: Mock) -> None:
    issued = {"AccessKeyId": "dummy-role", "SecretAccessKey": "x", "Token": "y", "Expiration": "2999-01-01T00:00:00Z"}
    mock.answer = lambda request: (200, json.dumps(issued) if request.path.endswith("/role") else "role")
    await all_fail(mock.store(), "there are no keys")
    assert not mock.requests
    await mock.store(cloud_keys=True).put("a", b"x")
    assert "dummy-role" in mock.requests[-1].headers["Authorization"]


@pytest.mark.asyncio
async def test_settings_win_over_the_environment(mock: Mock, keys: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_REGION"):
        monkeypatch.setenv(name, "dummy-variable")
    monkeypatch.setenv("AWS_ENDPOINT_URL_S3", f"{mock.endpoint}/other")
    await mock.store(keys_file=keys, region="here").put("a", b"x")
    await mock.store().put("a", b"x")
    by_file, by_environment = mock.requests
    assert by_file.path == "/bucket/a" and "dummy-variable" not in str(by_file.headers)
    assert str(by_environment.headers).count("dummy-variable") == 3


@pytest.mark.asyncio
async def test_a_file_of_keys_is_read_as_people_save_it(mock: Mock, keys: str) -> None:
    good, store = Path(keys).read_text(), mock.store(keys_file=keys)
    for written, token, encoding, newline in (
        ("a#b==  # until May", "a#b==", "utf-8", "\n"),
        ('"a #b" # until May', "a #b", "utf-8-sig", "\r"),
        ("'a' ", "a", "utf-16", "\r\n"),
    ):
        Path(keys).write_text(f"{good}export AWS_SESSION_TOKEN={written}\n", encoding, newline=newline)
        await store.put("a", b"x")
        await store.put_if_version("a", b"x", None)
        assert [request.headers["x-amz-security-token"] for request in mock.requests[-2:]] == [token, token]


@pytest.mark.asyncio
async def test_a_bad_file_of_keys_is_named_but_not_quoted(mock: Mock, keys: str) -> None:
    good, store = Path(keys).read_text(), mock.store(keys_file=keys)
    for text, cause in (
        ("dummy-a:dummy-b", "does not set"),
        (good * 2, "twice"),
        (good.replace("y\n", "ü\n"), "ASCII"),
    ):
        Path(keys).write_text(text)
        await all_fail(store, cause)
    Path(keys).write_text("[default]\r\n" + good.lower().replace("=", " = ").replace("\n", "\r\n"))
    await store.put("a", b"x")
    Path(keys).chmod(0o644)
    await all_fail(store, "open to all users")


@pytest.mark.parametrize(
    "setting",
    [
        *("url=s3://key:dummy@bucket", "url=s3://bucket?key=dummy", "url=file://dummy", "url=s3://dummy/../a"),
        *("endpoint=http://key:dummy@localhost", "endpoint=dummy:9000", "endpoint=http://dummy:99999"),
        *("endpoint=http://127.0.0.256", "endpoint=http://[:]"),
    ],
)
def test_a_bad_address_is_refused_but_not_quoted(setting: str) -> None:
    key, _, value = setting.partition("=")
    with pytest.raises(ConfigError, match=f"tiering.{key}: write") as refusal:
        load_config(flags={f"tiering.{key}": value})
    assert "dummy" not in str(refusal.value)


@pytest.mark.second_tier
def test_the_checks_name_what_is_wrong(minio: Minio, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    # The real function would freeze the objects of the test's own process.
    monkeypatch.setattr(command, "preload_actor_modules", lambda config: None)

    def check(code: int = 1, **changes: str) -> str:
        return run(
            "serve", "--check", "--config", Served(tmp_path, "a", minio.settings(**changes)).config(1), code=code
        )

    assert "passes the checks" in check(0) and not asyncio.run(minio.store().list(PROBES))
    assert "the secret key is wrong" in check(keys_file=str(write_keys(tmp_path / "keys", secret_key="other")))
    assert "there are no keys" in check(keys_file="")
    assert "leave the bucket's name out" in check(endpoint=f"{minio.endpoint}/tiers")
    assert "the bucket does not exist" in check(url="s3://absent")
    [finding] = [finding for finding in run_checks(tmp_path / "node-1.toml", "", 1) if finding.check == "store"]
    assert finding.verdict == "problem" and "the bucket does not exist" in finding.found
    monkeypatch.setitem(sys.modules, "obstore", None)
    assert "pip install 'logeion[s3]'" in check()
    assert "passes the checks" in check(0, url=f"file://{tmp_path}")


@pytest.mark.second_tier
def test_a_node_names_a_refusal_but_shows_its_keys_nowhere(
    mock: Mock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    mock.answer = lambda request: (403, f"<Error><Code>ExpiredToken</Code>{request.headers}</Error>")
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"):
        monkeypatch.setenv(name, "dummy-variable")
    monkeypatch.setenv("LOGEION_TIERING__URL", "s3://bucket")
    monkeypatch.setenv("LOGEION_TIERING__ENDPOINT", mock.endpoint)
    with running_broker(tmp_path) as broker:
        run("topic", "create", "orders", "-c", "remote.storage.enable=true", "-b", broker.bootstrap)
        until(lambda: "ExpiredToken" in broker.log_tail(), 60, broker.log_tail)
        run("debug", "bundle", tmp_path / "bundle.zip", "-b", broker.bootstrap)
    with zipfile.ZipFile(tmp_path / "bundle.zip") as bundle:
        assert b"s3://bucket" in bundle.read("node-1/settings.json") and b"ExpiredToken" in bundle.read("doctor.json")
        shown = b"".join(map(bundle.read, bundle.namelist())) + broker.log.read_bytes()
    assert b"dummy-" not in shown and "dummy-" in str(mock.requests[0].headers)


@pytest.mark.asyncio
async def test_a_demand_for_a_checksum_and_a_missing_etag_are_named(mock: Mock, keys: str) -> None:
    class Untagged(Handler):
        def do_PUT(self) -> None:
            self.rfile.read(int(self.headers["Content-Length"]))
            self.wfile.write(b"HTTP/1.0 200 X\r\nContent-Length: 0\r\n\r\n")

    mock.answer = lambda request: (400, "<Error><Code>InvalidRequest</Code>Content-MD5 is required</Error>")
    with pytest.raises(StoreError, match="AWS_CHECKSUM_ALGORITHM"):
        await mock.store(keys_file=keys).put("a", b"x")
    mock.RequestHandlerClass = Untagged
    with pytest.raises(StoreError, match="has no ETag"):
        await mock.store(keys_file=keys).put("a", b"x")


@pytest.mark.asyncio
async def test_a_store_that_hides_missing_objects_fails_the_probe(tmp_path: Path) -> None:
    class Hiding(DirectoryStore):
        def _get(self, key: str, bytes_max: int) -> Any:
            if not (tmp_path / key).exists():
                raise StoreError("access is denied")
            return super()._get(key, bytes_max)

    with pytest.raises(StoreError, match="must answer NoSuchKey"):
        await probe(Hiding(tmp_path))


@pytest.mark.parametrize(("action", "advice"), [("kms:GenerateDataKey", "KMS key"), ("s3:PutObject", "PutObject")])
def test_a_denial_names_the_permissions_that_are_missing(action: str, advice: str) -> None:
    said = f"<Code>AccessDenied</Code><Message>User: ann is not authorized to perform: {action} on resource</Message>"
    assert advice in str(_to_store_error(OSError(said), conflict=False))
