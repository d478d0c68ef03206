"""The registry without a node: unreadable records, a stopped protoc, and a client without a certificate."""

from __future__ import annotations

import asyncio
import ssl
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from logeion.actors import messages as m
from logeion.actors.lanes.tls import registry_ssl_context
from logeion.actors.registry import console
from logeion.actors.registry.checkers import Checkers
from logeion.actors.registry.errors import Code, RegistryError
from logeion.actors.registry.replica import Replica
from logeion.actors.registry.store import Store
from logeion.actors.registry.validation import Validation
from logeion.actors.runtime.cluster.permissions import EVERYTHING
from logeion.actors.settings.loading import load_config
from logeion.certificates import Authority
from logeion.log.config import RECORD_NAME
from logeion.schemas.protobuf import compiler

KEY = b'{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}'
VALUE = b'{"subject":"a","version":1,"id":1,"schemaType":"PROTOBUF","schema":"message Stopped {}"}'


@pytest.mark.parametrize(("key", "value"), [(b"x", VALUE), (b"[]", VALUE), (KEY, b"y"), (KEY, b'{"id":"one"}')])
def test_an_unreadable_record_is_skipped(key: bytes, value: bytes) -> None:
    """The errors of msgspec 0.19 are no ValueError."""
    store = Store()
    store.apply_record(key, value)
    store.apply_record(KEY, VALUE)
    assert store.skipped == 1 and store.versions_by_identity(1)


@pytest.mark.parametrize(("has_copy", "status"), [(True, 404), (False, 503)])
def test_without_a_writer_the_copy_tells_the_console_that_a_topic_has_no_schema(has_copy: bool, status: int) -> None:
    replica = Replica(Mock())
    replica._is_whole, replica._try_catch_up = has_copy, AsyncMock(return_value=False)
    replica.catch_up_with_writer = AsyncMock(side_effect=RegistryError(Code.NO_WRITER, "no writer"))
    question = m.EncodePart(subject="plain-value", text="hello", message="")
    assert asyncio.run(console.encode_key_or_value(Mock(replica=replica), question, EVERYTHING)).status == status


@pytest.mark.parametrize("stop", ["SIGKILL", "SIGALRM", "SIGSTOP"])
def test_a_stopped_protoc_refuses_no_record_for_good(stop: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(compiler, "_PROTOC", f"import signal; signal.raise_signal(signal.{stop})")
    monkeypatch.setattr(compiler, "COMPILER_SECONDS_MAX", 0.1 if stop == "SIGSTOP" else 60)
    # The jobs run in this process, where protoc is replaced.
    monkeypatch.setattr(Checkers, "_run_in_checker", AsyncMock(side_effect=lambda job: job.run()))
    store = Store()
    store.apply_record(KEY, VALUE)
    validation, uses = Validation(Mock(store=store), "checker"), [m.SchemaUse("value", RECORD_NAME, 1)]

    async def test() -> None:
        with pytest.raises(RegistryError, match="protoc") as of_names:
            await validation.validate_schema_ids(m.JudgeSchemas(topic="t", uses=uses))
        with pytest.raises(RegistryError, match="protoc") as of_payloads:
            await validation.check_payloads(m.CheckPayloads(topic="t", uses=uses), b"")
        assert of_names.value.code is of_payloads.value.code is Code.TIMED_OUT

    asyncio.run(test())


@pytest.mark.parametrize(
    ("client_auth", "anonymous", "mode"),
    [("required", False, ssl.CERT_REQUIRED), ("required", True, ssl.CERT_NONE), ("none", False, ssl.CERT_NONE)],
)
def test_the_registry_demands_a_certificate_if_its_sasl_listener_does(
    client_auth: str, anonymous: bool, mode: ssl.VerifyMode, tmp_path: Path
) -> None:
    Authority(tmp_path).issue_certificate("node", hosts=["localhost"])
    flags = {
        "registry.port": 8081,
        "registry.anonymous": anonymous,
        "listeners.protocol": "SASL_SSL",
        "listeners.client_auth": client_auth,
        "tls.cert_file": f"{tmp_path}/node.pem",
        "tls.key_file": f"{tmp_path}/node.key",
        "tls.ca_file": f"{tmp_path}/ca.pem",
    }
    config = load_config(flags=flags).config
    assert registry_ssl_context(config).verify_mode == mode
    assert not config.listeners.any_takes_user_from_cert
