"""``--exclude`` and ``--follow-start``, the advice for a source that is down, and the producer ids after a restore."""

from __future__ import annotations

import asyncio

import pytest

import logeion
from logeion.actors.mirror.copier import format_source_error
from logeion.client.admin.mirror_source import build_source_cluster
from logeion.client.errors import ClientError, ConnectError
from logeion.testing import broker
from logeion.wire import apis
from logeion.wire.mirrors import Secrets, Source
from tests.harness.in_process import run
from tests.harness.polling import until
from tests.harness.wire_client import ask
from tests.mirror.harness import EARLIEST, WITHIN_S, await_copy, offsets

INIT_PRODUCER_ID = 22
ADVICE = "check that this broker runs, and that all nodes here reach this address"


def test_only_the_advice_for_a_broker_that_is_down_is_replaced():
    said = format_source_error(ConnectError("kafka-2:9092", "metadata", "refused", "start a node here"))
    assert said == f"cannot connect to kafka-2:9092 (known from metadata): refused; {ADVICE}"
    assert "the hint" in format_source_error(ClientError("another fault", "the hint"))


def test_the_advice_for_a_source_without_tls_is_kept():
    async def connect():
        async with await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1") as server:
            address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
            source = build_source_cluster(Source(address, security_protocol="SSL"), Secrets())
            try:
                await source.start()
            finally:
                await source.close()

    with pytest.raises(ConnectError) as raised:
        asyncio.run(connect())
    assert "listener with TLS is at this port" in format_source_error(raised.value)
    untrusted = ConnectError("kafka-2:9092", "metadata", "its certificate is not trusted", "check ssl_cafile")
    assert "check ssl_cafile" in format_source_error(untrusted)


@pytest.mark.second_tier
def test_a_mirror_excludes_topics_follows_the_start_and_names_a_source_that_is_down():
    with broker() as new, logeion.connect(new.bootstrap) as here:

        def mirror(*words):
            return " ".join(run("mirror", *words, "-b", new.bootstrap).split())

        def start():
            return sum(offsets(new.bootstrap, ["orders"], EARLIEST).values())

        def errors():
            return " ".join(row.error for row in here.admin.describe_mirror("m").partitions)

        with broker() as old, logeion.connect(old.bootstrap) as there:
            for topic in ("orders", "tmp-1", "logs", "audit"):
                old.topic(1, name=topic)
            for value in "abc":
                old.produce("orders", value)
            excluded = ("--exclude", "tmp-*,logs", "--exclude", "audit")
            mirror("create", "m", "--from", old.bootstrap, *excluded, "--follow-start")
            await_copy(old.bootstrap, new.bootstrap, ["orders"])
            said = mirror("describe", "m")
            assert "all topics except tmp-* logs audit" in said and "following its deletions" in said
            there.admin.delete_records("orders", 0, 2)
            until(lambda: start() == 2, WITHIN_S)
            assert [topic.name for topic in here.admin.topics() if not topic.name.startswith("_")] == ["orders"]
            mirror("alter", "m", "--no-follow-start")
            assert "following its deletions" not in mirror("describe", "m")
            there.admin.delete_records("orders", 0, 3)
            old.produce("orders", "d")
            until(lambda: [row.source_start for row in here.admin.describe_mirror("m").partitions] == [3], WITHIN_S)
            said = run("mirror", "alter", "m", "--follow-start", "-b", new.bootstrap, code=2)
            assert "orders loses the records at 1 offset" in said and start() == 2
        until(lambda: ADVICE in errors(), WITHIN_S, errors)
        assert old.bootstrap in errors()


def producer_id(node):
    answers = []

    def is_granted():
        answers.append(ask(node.bootstrap, INIT_PRODUCER_ID, 4, apis.InitProducerIdRequest(transactional_id=None)))
        return not answers[-1].error_code

    until(is_granted, WITHIN_S)
    return answers[-1].producer_id


@pytest.mark.second_tier
def test_a_restored_cluster_hands_out_other_producer_ids_than_its_origin(tmp_path):
    with broker() as old:
        old.produce(old.topic(1, name="orders"), "a")
        theirs = producer_id(old)
        run("backup", "create", tmp_path / "saved", "-b", old.bootstrap)
    with broker() as new:
        run("backup", "restore", tmp_path / "saved", "-b", new.bootstrap)
        assert sum(offsets(new.bootstrap, ["orders"]).values()) == 1
        assert abs(producer_id(new) - theirs) > 1_000_000
