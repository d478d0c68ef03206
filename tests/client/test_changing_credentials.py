"""Tokens and certificates change under a running client."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

import logeion
from logeion import errors
from logeion.client.net import backoff
from logeion.client.net.addresses import Address
from logeion.client.security import security_from_settings
from tests.harness.secured import Secrets, addresses_of, secured_broker


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    return Secrets(tmp_path_factory.mktemp("credentials"))


@pytest.fixture(scope="module")
def addresses(files):
    with secured_broker(files) as broker:
        yield addresses_of(broker)


def tls_settings(files, name):
    own = files.authority.issue_certificate(name)
    named = {"ssl_cafile": files.authority.cert_file, "ssl_certfile": own.cert_file, "ssl_keyfile": own.key_file}
    return {"security_protocol": "SSL", **named}


async def outlast(address, settings, fail, mend, caplog):
    """A call begins after ``fail``, and ends after ``mend``, which follows the client's warning."""
    async with asyncio.timeout(60), logeion.aio.connect(address, **settings) as client:
        fail()
        for connection in list(client.cluster._connections.values()):
            connection.close()
        call = asyncio.create_task(client.admin.groups())
        while "cannot connect" not in caplog.text and not call.done():
            await asyncio.sleep(0.01)
        mend()
        assert await call == []


@pytest.mark.second_tier
def test_a_failing_token_provider_ends_only_the_first_login(files, addresses, caplog, monkeypatch):
    monkeypatch.setattr(backoff, "WARN_AFTER_S", 0.1)
    issuer = {}
    settings = {
        "security_protocol": "SASL_PLAINTEXT",
        "sasl_mechanism": "OAUTHBEARER",
        "sasl_oauth_token_provider": SimpleNamespace(token=lambda: issuer["token"]),
    }

    def mend():
        issuer["token"] = files.signer.token()

    with pytest.raises(errors.SaslAuthenticationFailedError, match="gave no token"):
        logeion.connect(addresses["SASL_PLAINTEXT"], **settings)
    mend()
    asyncio.run(outlast(addresses["SASL_PLAINTEXT"], settings, issuer.clear, mend, caplog))
    assert "gave no token" in caplog.text


@pytest.mark.second_tier
def test_a_client_warns_while_its_certificate_is_expired_and_reads_the_renewed_one(
    files, addresses, caplog, monkeypatch
):
    monkeypatch.setattr(backoff, "WARN_AFTER_S", 0.1)
    settings, issue = tls_settings(files, "carol"), files.authority.issue_certificate
    asyncio.run(outlast(addresses["SSL"], settings, lambda: issue("carol", days=-1), lambda: issue("carol"), caplog))
    assert "certificate" in caplog.text


def test_the_last_good_certificate_stays_while_a_file_is_damaged_or_missing(files, caplog):
    settings = tls_settings(files, "dave")
    security = security_from_settings(settings)
    first = security.current_tls_context
    settings["ssl_keyfile"].write_text("half a key")
    assert security.current_tls_context is security.current_tls_context is first
    settings["ssl_keyfile"].unlink()
    assert security.current_tls_context is first and caplog.text.count("stay in use") == 1
    files.authority.issue_certificate("dave")
    assert security.current_tls_context is not first


def test_a_lasting_outage_gets_one_warning_for_each_cause():
    attempts, address = backoff.Backoff(), Address("127.0.0.1", 1)

    def warns(now, cause):
        attempts.on_connect_failed(address, now, logeion.ConnectError(str(address), "metadata", cause, ""))
        return attempts.pop_outage_warning(address) is not None

    assert not warns(0, "a") and not warns(20, "a")
    for began in (30, 60):
        attempts.on_connected(address)
        assert [at for at, cause in enumerate("aaaaba") if warns(began + 5 * at, cause)] == [2, 4]
