"""What only the guest of ``kernel.py`` can show: kernel TLS, a disk that ignores case, no IPv6 and no huge pages."""

from __future__ import annotations

import contextlib
import os
import re
import socket
import ssl
from collections.abc import Iterator
from pathlib import Path

import pytest

from logeion import host
from logeion.wire import apis
from logeion.wire.codec import decode_response, encode_request
from tests.harness.broker import Broker
from tests.harness.hosts.sandbox import run
from tests.harness.secured import Secrets, SecuredClient, addresses_of, secured_broker

pytestmark = pytest.mark.timeout(300)


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Secrets:
    return Secrets(tmp_path_factory.mktemp("secrets"))


@pytest.fixture(scope="module")
def broker(files: Secrets) -> Iterator[Broker]:
    """Processes start so slowly here that they would count as hung."""
    with secured_broker(files, "[node]\nhung_ms = 0\n") as running:
        yield running


def kernel_sessions() -> int:
    """For how many sockets the kernel has encrypted since its start."""
    return int(re.findall(r"TlsTxSw\s+(\d+)", Path("/proc/net/tls_stat").read_text())[0])


def test_other_programs_ask_for_kernel_tls_here() -> None:
    """They get it only from an OpenSSL that was built with it. That of conda-forge was not."""
    assert ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).options & ssl.OP_ENABLE_KTLS


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_large_answers_of_two_users_stay_apart(files: Secrets, broker: Broker, version: ssl.TLSVersion) -> None:
    before, waiting = kernel_sessions(), {}
    with contextlib.ExitStack() as stack:
        for user in ("alice", "bob"):
            context = files.context(user)
            context.options &= ~ssl.OP_ENABLE_KTLS
            context.maximum_version = version
            sock = stack.enter_context(SecuredClient(addresses_of(broker)["SSL"], context)).socket
            sock.settimeout(120)
            # The answer repeats these names, and is larger than the socket's buffers.
            names = [f"{number}-{user * 2000}" for number in range(300)]
            request = apis.DescribeConfigsRequest([apis.DescribeConfigsResource(2, name, None) for name in names])
            sock.sendall(b"".join(encode_request(32, 1, 1, user, request)))
            answer = stack.enter_context(sock.makefile("rb"))
            waiting[user] = answer, int.from_bytes(answer.read(4)), names
        for answer, size, names in waiting.values():
            _, body = decode_response(32, 1, answer.read(size))
            assert not {result.resource_name for result in body.results} ^ set(names)
    assert kernel_sessions() == before


def test_a_node_serves_without_ipv6(broker: Broker) -> None:
    with pytest.raises(OSError, match="not supported"):
        socket.socket(socket.AF_INET6)
    assert broker.serves() and broker.actors()


def test_a_mounted_disk_that_ignores_case_is_known(tmp_path: Path) -> None:
    image, point = tmp_path / "image", tmp_path / "data"
    point.mkdir()
    run("truncate", "--size=40M", image)
    run(os.environ["BUSYBOX"], "mkdosfs", image)
    run("mount", "-o", "loop", image, point)
    try:
        (point / "meta.properties").touch()
        assert host.is_case_insensitive(point) and not host.is_case_insensitive(tmp_path)
        assert not host.can_sync_all(str(point))
        with (point / "meta.properties").open() as file:
            host.sync_data(file.fileno())
    finally:
        run("umount", point)
