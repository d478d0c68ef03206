"""The client and the commands against a secured broker."""

import asyncio
import ssl
import subprocess
import sys
import time
import zipfile
from pathlib import Path

import pytest

import logeion
from logeion import aio, errors
from logeion.certificates import Authority
from logeion.cli.kit.common import NOT_AUTHORISED
from logeion.client.net import connection
from logeion.client.security import security_from_settings
from logeion.client.settings import ClientSettings, validate_settings
from logeion.compat import kafka
from logeion.console import tokens
from logeion.testing import secured_broker
from logeion.wire.apis import MetadataRequest
from tests.harness.command import run_logeion
from tests.harness.in_process import run
from tests.harness.polling import until
from tests.harness.secured import profile


@pytest.fixture(scope="module")
def broker():
    with secured_broker() as running:
        yield running


@pytest.mark.parametrize("mechanism", ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"])
def test_records_travel_with_the_right_password_only(broker, mechanism):
    topic, settings = broker.topic(), broker.admin | {"sasl_mechanism": mechanism}
    with kafka.KafkaProducer(**settings) as producer:
        producer.send(topic, b"x" * 900_000).get(30)
    with logeion.Consumer(topic, auto_offset_reset="earliest", **settings) as consumer:
        assert next(iter(consumer)).value == b"x" * 900_000
    with pytest.raises(errors.SaslAuthenticationFailedError) as refused:
        logeion.connect(**settings | {"sasl_plain_password": "teapot"})
    assert "teapot" not in str(refused.value)


def test_the_fixture_lists_its_actors_although_its_admin_port_is_private(broker):
    assert "gateway" in {actor["kind"] for actor in broker.actors()}


@pytest.mark.second_tier
def test_a_user_who_cannot_log_in_at_the_admin_port_learns_that_the_read_token_is_enough(broker, monkeypatch):
    command = ["top", "--once", *map(str, profile(broker, broker.user("watcher")))]
    monkeypatch.delenv(tokens.ENVIRONMENT, raising=False)
    refused = run_logeion(*command)
    assert refused.returncode == NOT_AUTHORISED and tokens.READ in refused.stderr
    read_token = Path(broker.details["nodes"][0]["token_file"]).with_name(tokens.READ)
    monkeypatch.setenv(tokens.ENVIRONMENT, read_token.read_text())
    assert "running" in run(*command)


@pytest.mark.second_tier
def test_records_with_acks_0_leave_before_the_producer_closes(broker):
    topic = broker.topic()
    with kafka.KafkaProducer(acks=0, **broker.admin) as producer:
        for _ in range(20):
            producer.send(topic, bytes(500_000))
    until(lambda: len(broker.records(topic)) == 20, 30)


@pytest.mark.second_tier
def test_one_connection_outlasts_its_sessions_with_requests_under_way(monkeypatch):
    logins = []
    authenticate = connection.authenticate
    monkeypatch.setattr(connection, "authenticate", lambda *given: logins.append(given) or authenticate(*given))
    # The rest of the session is the time that a request may take to reach the broker.
    monkeypatch.setattr(connection, "RENEW_AFTER", 0.2)

    async def main():
        async with aio.connect(**broker.admin) as client:
            connection = await client.cluster.any_connection()
            first_ends = time.monotonic() + 5.0

            async def keep_asking():
                while len(logins) < 3 or time.monotonic() < first_ends + 0.5:
                    assert (await connection.request(3, MetadataRequest(topics=[]), timeout_s=20)).brokers
                    await asyncio.sleep(0.001)

            await asyncio.gather(*(keep_asking() for _ in range(10)))

    with secured_broker({"sasl.max_reauth_ms": "5000"}) as broker:
        asyncio.run(main())


def test_a_broker_of_another_authority_is_not_trusted(broker, tmp_path):
    with pytest.raises(logeion.ConnectError, match="certificate is not trusted"):
        logeion.connect(**broker.admin | {"ssl_cafile": Authority(tmp_path).cert_file})


@pytest.mark.parametrize("protocol", ["PLAINTEXT", "SSL"])
def test_a_client_with_too_little_security_is_told_which_setting_to_change(broker, protocol):
    with pytest.raises(logeion.ClientError, match="security_protocol"):
        logeion.connect(**broker.admin | {"security_protocol": protocol})


@pytest.mark.second_tier
def test_librdkafkas_ways_to_trust_a_broker_are_obeyed(broker, tmp_path, monkeypatch):
    def connect(key, value):
        logeion.connect(config={key: value}, **{k: v for k, v in broker.admin.items() if k != "ssl_cafile"}).close()

    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / "ca.pem").write_text(Path(broker.ca_file).read_text())
    connect("ssl.ca.location", "~/ca.pem")
    with pytest.raises(logeion.ConfigError, match="openssl rehash"):
        connect("ssl.ca.location", "~")
    subprocess.run(["openssl", "rehash", tmp_path], check=True)
    connect("ssl.ca.location", "~")
    connect("enable.ssl.certificate.verification", "false")
    for pair in (("enable.ssl.certificate.verification", "true"), ("ssl.ca.location", "probe")):
        with pytest.raises(logeion.ConnectError, match="not trusted"):
            connect(*pair)
    monkeypatch.setenv("SSL_CERT_FILE", str(broker.ca_file))
    connect("ssl.ca.location", "probe")


def test_the_enabled_protocols_set_the_oldest_version():
    for versions, oldest in (("TLSv1.3", ssl.TLSVersion.TLSv1_3), ("TLSv1.2,TLSv1.3", ssl.TLSVersion.TLSv1_2)):
        settings = validate_settings(ClientSettings, {"security_protocol": "SSL"}, {"ssl.enabled.protocols": versions})
        assert security_from_settings(settings).current_tls_context.minimum_version == oldest


@pytest.mark.parametrize(("start", "said"), [("feedfeed00000002", "`keytool"), ("3082040002010330", "is damaged")])
def test_a_store_that_is_not_read_says_why(tmp_path, start, said):
    (tmp_path / "store").write_bytes(bytes.fromhex(start))
    with pytest.raises(logeion.ConfigError, match=said):
        logeion.connect("127.0.0.1:1", security_protocol="SSL", ssl_cafile=tmp_path / "store")


def test_the_layer_for_kafka_python_ignores_no_security_setting():
    with pytest.raises(ValueError, match="did you mean ssl_cafile"):
        kafka.KafkaProducer(bootstrap_servers="127.0.0.1:1", security_protocol="SSL", ssl_ca_file="ca.pem")
    with pytest.raises(kafka.errors.KafkaConfigurationError, match="sasl_plain_password needs security_protocol"):
        kafka.KafkaProducer(bootstrap_servers="127.0.0.1:1", sasl_plain_password="tea")


def test_the_certificates_of_a_properties_file_are_trusted(broker):
    settings = {name: value for name, value in broker.admin.items() if name != "ssl_cafile"}
    one_line = Path(broker.ca_file).read_text().replace("\n", " ")
    with logeion.connect(config={"ssl.truststore.certificates": one_line}, **settings) as client:
        assert client.admin.cluster().brokers


@pytest.mark.parametrize(
    ("settings", "said"),
    [
        ({"sasl_plain_password": "x"}, "needs security_protocol"),
        ({"security_protocol": "SASL_PLAINTEXT"}, "needs sasl_mechanism"),
        ({"security_protocol": "SASL_PLAINTEXT", "sasl_mechanism": "PLAIN"}, "needs sasl_plain_username"),
        ({"security_protocol": "SASL_PLAINTEXT", "sasl_mechanism": "OAUTHBEARER"}, "needs sasl_oauth_token_provider"),
        ({"security_protocol": "SSL", "ssl_keyfile": "key.pem"}, "needs ssl_certfile"),
        ({"config": {"bootstrap.servers": "127.0.0.1:1", "metadata.broker.list": "127.0.0.2:1"}}, "differ"),
        ({"security_protocol": "SSL", "ssl_cafile": "gone.pem"}, "'gone.pem' cannot be used: No such file"),
        ({"security_protocol": "SSL", "ssl_cafile": __file__}, "must be in PEM format"),
    ],
)
def test_wrong_settings_are_refused_before_any_connection(settings, said):
    with pytest.raises(logeion.ConfigError, match=said):
        logeion.connect("127.0.0.1:1", **settings)


@pytest.mark.second_tier
def test_the_debug_bundle_is_whole_and_has_no_secret_and_no_record(broker, tmp_path):
    topic, ada = broker.topic(), broker.user("ada")
    profile = tmp_path / "client.properties"
    profile.write_text("".join(f"{name.replace('_', '.')}={value}\n" for name, value in broker.admin.items()))
    command = [sys.executable, "-m", "logeion", "--profile", profile]
    subprocess.run([*command, "produce", topic], input=b"a private record", check=True)
    subprocess.run([*command, "debug", "bundle", tmp_path / "b.zip"], check=True)
    with zipfile.ZipFile(tmp_path / "b.zip") as archive:
        assert "missing.txt" not in archive.namelist()
        text = "".join(archive.read(name).decode() for name in archive.namelist())
    assert topic in text and "SASL_SSL" in text and "more days" in text
    token = Path(broker.details["nodes"][0]["token_file"]).read_text().strip()
    for secret in (token, broker.admin["sasl_plain_password"], ada["sasl_plain_password"], "PRIVATE KEY", "a private"):
        assert secret not in text
