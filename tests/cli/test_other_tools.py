"""The files that kcat and keytool really write."""

from __future__ import annotations

import shutil
import ssl
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

import logeion
from logeion.cli.kit import profiles
from tests.authentication.company import Signed
from tests.cli.test_usage import run
from tests.harness.broker import Broker
from tests.harness.in_process import records
from tests.harness.secured import Secrets, addresses_of, secured_broker
from tests.harness.tools import require_tool

pytestmark = pytest.mark.second_tier


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Secrets:
    return Secrets(tmp_path_factory.mktemp("tools"))


@pytest.fixture(scope="module")
def broker(files: Secrets) -> Iterator[Broker]:
    with secured_broker(files) as running:
        yield running


def test_the_json_of_kcat_gives_the_same_records(
    broker: Broker, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    kcat = require_tool("kcat", "apt-get install kcat")
    sent = [
        ('{"a": "é\n"}'.encode(), b"key", [("h", b"1"), ("h", None), ("é", b"")]),
        (None, None, []),
        (b"", b"", []),
        (bytes(range(256)), "é".encode(), [("é", b"\xff\xfe")]),
    ]
    with logeion.Producer(bootstrap_servers=broker.bootstrap) as producer:
        for value, key, headers in sent:
            producer.send("first", value, key=key, headers=headers)
    dump = subprocess.check_output([kcat, "-b", broker.bootstrap, "-C", "-t", "first", "-J", "-e", "-q"], timeout=60)
    (tmp_path / "dump").write_bytes(dump)
    done = run("produce", "second", "--input", "json", str(tmp_path / "dump"), "-b", broker.bootstrap, capsys=capsys)
    assert done[0] == 0, (done, dump)
    first, second = (records(broker.bootstrap, topic) for topic in ("first", "second"))
    assert [(record.value, record.key, list(record.headers)) for record in second] == sent
    assert [record.timestamp for record in second] == [record.timestamp for record in first]


def test_a_profile_logs_in_with_the_stores_of_keytool_and_leaves_no_key_on_the_disk(
    files: Secrets, broker: Broker, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    keytool, openssl = require_tool("keytool", "apt-get install default-jdk"), require_tool("openssl", "install it")
    monkeypatch.chdir(tmp_path)
    for name in ("ca.pem", "ca.key"):
        shutil.copy(files.folder / name, name)
    Signed("other")
    subprocess.run(["sh", "-ec", f"""
        in_keys="-keystore keys.p12 -storepass of-keys -noprompt"
        {keytool} -genkeypair -alias own -keyalg RSA -keysize 2048 -dname CN=alice $in_keys
        {keytool} -certreq -alias own $in_keys | {openssl} x509 -req -CA ca.pem -CAkey ca.key -set_serial 7 > own.pem
        cat own.pem ca.pem | {keytool} -importcert -alias own $in_keys
        {keytool} -importcert -alias other -file other.pem -keystore trust.jks -storepass of-trust -noprompt
        cp trust.jks other.jks
        {keytool} -importcert -alias ca -file ca.pem -keystore trust.jks -storepass of-trust -noprompt
    """], check=True, timeout=200)  # fmt: skip
    lines = (
        f"bootstrap.servers={addresses_of(broker)['SSL']}\nsecurity.protocol=SSL\n"
        "ssl.truststore.location=trust.jks\nssl.truststore.password=of-trust\n"
        "ssl.keystore.type=PKCS12\nssl.keystore.location=keys.p12\nssl.keystore.password=of-keys\n"
    )
    (tmp_path / "scratch").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "scratch"))
    written, load = [], ssl.SSLContext.load_cert_chain

    def watched(context: ssl.SSLContext, path: Path, **more: bytes) -> None:
        written.append(path.read_text())
        load(context, path, **more)

    monkeypatch.setattr(ssl.SSLContext, "load_cert_chain", watched)

    def tried(old: str = "", new: str = "") -> tuple[int, str]:
        Path("client.properties").write_text(lines.replace(old, new))
        return run("topic", "ls", "--profile", "./client.properties", "--timeout", "20", capsys=capsys)[::2]

    assert tried() == (0, "")
    assert written[0].startswith("-----BEGIN ENCRYPTED PRIVATE KEY") and written[0].count("BEGIN CERTIFICATE") == 2
    assert not list((tmp_path / "scratch").iterdir())
    assert tried("ssl.keystore.password", "ssl.key.password")[0] == 0
    assert (
        profiles.load_profile("./client.properties")
        .build_security_config()
        .current_tls_context.cert_store_stats()["x509"]
        == 2
    )
    assert "not trusted" in tried("trust.jks", "other.jks")[1]
    assert "ssl.keystore.password is wrong" in tried("of-keys", "guessed")[1]
    assert "it needs ssl.truststore.password" in tried("of-trust", "")[1]
    for password, said in (("of-trust", "cannot be reached"), ("guessed", "password is wrong")):
        own = f"schema.registry.ssl.truststore.location=trust.jks\nschema.registry.ssl.truststore.password={password}"
        Path("registry.properties").write_text(f"schema.registry.url=https://127.0.0.1:1\n{own}")
        assert said in run("schema", "ls", "--profile", "./registry.properties", capsys=capsys)[2]
    assert "has no key" in tried("keys.p12\nssl.keystore.password=of-keys", "trust.jks\nssl.key.password=of-trust")[1]
