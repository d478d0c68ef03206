"""The registry as a process of a node: off, restarted, and on a log that it has not written."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

import logeion
from logeion.testing import Broker, BrokerError, Registry, TopicFactory, broker
from tests.harness.in_process import records, run, values
from tests.harness.polling import until
from tests.harness.registry import ANSWER_S, Rest, record, settled

pytestmark = pytest.mark.second_tier

ON = {"registry.port": "0"}


def kill_registry(node: Broker) -> None:
    (pid,) = (row["pid"] for row in node.actors() if row["id"] == "registry/1")
    os.kill(pid, signal.SIGKILL)
    until(
        lambda: any(row["id"] == "registry/1" and row["pid"] not in (pid, 0, None) for row in node.actors()), ANSWER_S
    )


def test_the_fixture_serves_schemas_and_topics_and_survives_a_kill(
    logeion_registry: Registry, logeion_topic: TopicFactory
) -> None:
    topic, rest = logeion_topic(), Rest(logeion_registry.url)
    added = rest.register(f"{topic}-value", record("Fixture"))
    assert records(logeion_registry.bootstrap, topic) == []
    kill_registry(logeion_registry)
    assert settled(lambda: rest.ask("GET", f"/subjects/{topic}-value/versions/1")).body == added


def test_a_node_without_the_setting_neither_imports_nor_runs_it(logeion_broker: Broker) -> None:
    program = (
        "import sys; from logeion.actors.launch.command import Config, preload_actor_modules;"
        "preload_actor_modules(Config());"
        "print([name for name in sys.modules if name.startswith(('logeion.actors.registry', 'uvicorn'))])"
    )
    assert subprocess.run([sys.executable, "-c", program], capture_output=True, text=True).stdout == "[]\n"
    assert "registry" not in {row["kind"] for row in logeion_broker.actors()}
    with pytest.raises(BrokerError, match=r"registry\.port"):
        logeion_broker.registry_url()


def test_the_topic_of_another_registry_is_taken_over() -> None:
    with broker(ON) as node, logeion.connect(node.bootstrap) as client:
        rest = Rest(node.registry_url())
        assert rest.ask("DELETE", "/subjects/a").code == 40401 and not client.admin.topics()
        node.topic(name="_schemas")
        keys = [json.dumps({"subject": name, "version": 1, "magic": 1, "keytype": "SCHEMA"}) for name in "ab"]
        spaced = json.dumps(json.loads(record()))
        with client.producer(compression_type="gzip") as producer:
            for schema_id, key in enumerate(keys, 41):
                value = json.loads(key) | {"id": schema_id, "schema": spaced}
                producer.send("_schemas", key=key.encode(), value=json.dumps(value).encode())
            producer.send("_schemas", key=keys[1].encode(), value=None)
        until(lambda: rest.get("/subjects") == ["a"], ANSWER_S)
        assert rest.register("a", record())["id"] == 41

        refusal = rest.ask("POST", "/subjects/c/versions", {"schema": '"int"'})
        assert refusal.code == 50001 and "cleanup.policy=compact" in refusal.body["message"]
        client.admin.alter_topic("_schemas", set_values={"cleanup.policy": "compact"})
        kill_registry(node)
        until(lambda: values(node.bootstrap, "_schemas")[-1] == b'{"id":42}', ANSWER_S)
        assert settled(lambda: rest.ask("DELETE", "/subjects/a")).body == rest.ok(
            "DELETE", "/subjects/a?permanent=true"
        )
        assert (keys[0].encode(), None) in [
            (record.key, record.value) for record in records(node.bootstrap, "_schemas")
        ]
        assert rest.register("c", '"int"')["id"] == 43

        client.admin.delete_topic("_schemas")
        until(lambda: rest.get("/subjects") == [], ANSWER_S)
        node.topic(2, name="_schemas", configs={"cleanup.policy": "compact"})
        refusal = settled(lambda: rest.ask("POST", "/subjects/c/versions", {"schema": '"int"'}))
        assert "has 2 partitions" in refusal.body["message"]


def test_a_back_up_has_the_schemas_and_the_highest_id(tmp_path: Path) -> None:
    with broker(ON) as old, broker(ON) as new:
        before, after = Rest(old.registry_url()), Rest(new.registry_url())
        kept, gone = before.register("kept", '"int"'), before.register("gone", '"long"')
        for query in ("", "?permanent=true"):
            before.ok("DELETE", f"/subjects/gone{query}")
        topic = old.topic(name="A")
        assert "need _schemas" in run("backup", "create", tmp_path / "part", topic, "-b", old.bootstrap)
        assert "warning" not in run("backup", "create", tmp_path / "all", "-b", old.bootstrap)
        assert run("backup", "restore", tmp_path / "all", "-b", new.bootstrap).startswith("restored _schemas")
        until(lambda: after.get("/schemas") == [kept], ANSWER_S)
        assert after.register("new", '"float"')["id"] == gone["id"] + 1
        assert "an empty cluster" in run("backup", "restore", tmp_path / "all", "_schemas", "-b", new.bootstrap, code=1)
        again = run("backup", "restore", tmp_path / "all", "--skip", "existing", "-b", new.bootstrap)
        assert "mean other schemas" in again
