"""The client in a process whose surroundings are odd: asyncio was imported twice, or another release was installed."""

from __future__ import annotations

import subprocess
import sys
import threading
from types import SimpleNamespace
from unittest import mock

import pytest

from logeion import builds
from logeion.client import answers, partitioner
from logeion.client.blocking import background
from logeion.client.handlers.django_connections import DjangoScope
from logeion.client.producer import record_bytes

IMPORTED_TWICE = """
import asyncio, sys
for name in list(sys.modules):
    if name.partition(".")[0] in ("asyncio", "_asyncio"):
        del sys.modules[name]
import asyncio, logeion, logeion.aio
bootstrap, topic = sys.argv[1:]
with logeion.connect(bootstrap) as client:
    with client.consume(topic) as records, client.queue(topic, group=topic, safe=False) as jobs:
        assert records.poll(0.1) is None and jobs.poll(0.1) is None

async def main():
    async with logeion.aio.connect(bootstrap) as client, client.queue(topic, group=topic, safe=False) as jobs:
        assert await jobs.poll(0.1) is None
asyncio.run(main())
"""


@pytest.mark.second_tier
def test_timeouts_work_after_a_tracer_has_imported_asyncio_twice(bootstrap, topic):
    command = [sys.executable, "-c", IMPORTED_TWICE, bootstrap, topic]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120)
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.parametrize("error", [AttributeError, SyntaxError, SystemError, TypeError])
def test_records_are_coded_plain_after_any_error_of_the_loader(monkeypatch, error):
    for module in (answers, record_bytes):
        monkeypatch.setattr(module, "_first_load", threading.Lock())
    with mock.patch.object(builds, "load_for_client", side_effect=error) as load:
        answers.load_compiled_decoder_if_large(answers.COMPILED_FROM_BYTES)
        assert record_bytes.Encoded([(0, None, b"order", ())] * 100, 0).body.count(b"order") == 100
    assert load.call_count == 2


def test_keys_are_hashed_plain_after_any_error_of_the_library(monkeypatch, tmp_path):
    (tmp_path / "murmurhash2.py").write_text("raise SystemError")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.delitem(sys.modules, "murmurhash2", raising=False)
    assert partitioner._load_fastest_murmur2() is partitioner._murmur2_in_python


def test_a_node_is_plain_after_any_error_of_the_compiled_library(monkeypatch):
    monkeypatch.delenv(builds.VARIABLE, raising=False)
    monkeypatch.setattr(builds, "incompatibility_reason", lambda: "")
    monkeypatch.setattr(builds, "importlib", mock.Mock(**{"import_module.side_effect": SystemError("damaged")}))
    assert str(builds.choose_build()) == "plain (the compiled code cannot be loaded: damaged)"


def test_a_plain_client_loads_no_compiled_code(monkeypatch):
    monkeypatch.setenv(builds.VARIABLE, "plain")
    assert builds.load_for_client(builds.DECODER) is builds.load_for_client(builds.ENCODER) is None


def test_each_client_has_its_own_deadline_at_the_exit(monkeypatch):
    limits_s = []
    stuck = [mock.Mock(close_at_exit=limits_s.append) for _ in range(3)]
    monkeypatch.setattr(background, "_current", mock.Mock(is_in_forked_child=False))
    monkeypatch.setattr(background, "_open", dict(enumerate(stuck)))
    monkeypatch.setattr(background, "clock", mock.Mock(now=lambda: sum(limits_s)))
    background._close_clients_at_exit()
    assert limits_s == [10, 10, 10]


def test_a_django_that_cannot_list_its_open_connections_fails_no_handler(monkeypatch):
    before_4_1 = SimpleNamespace(settings={}, all=lambda: [])
    monkeypatch.setitem(sys.modules, "django.db", SimpleNamespace(connections=before_4_1))
    error = ValueError("the handler's own")
    with pytest.raises(ValueError) as raised, DjangoScope(has_own_context=False):
        raise error
    assert raised.value is error
