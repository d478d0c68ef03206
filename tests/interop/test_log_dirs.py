"""Where a broker keeps a replica, and moving it to where it is already or to a directory that there is not."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.harness.peers import java
from tests.interop.conftest import need_java

pytestmark = pytest.mark.second_tier

MakeTopic = Callable[..., str]


def tool(main: str, bootstrap: str, *arguments: str) -> str:
    need_java()
    command = java(main, "--bootstrap-server", bootstrap, *arguments)
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=50)
    return done.stdout + done.stderr


def test_a_replica_moves_to_its_own_directory_and_to_no_unknown_one(
    bootstrap: str, make_topic: MakeTopic, tmp_path: Path
) -> None:
    topic = make_topic()
    shown = tool("org.apache.kafka.tools.LogDirsCommand", bootstrap, "--describe", "--topic-list", topic)
    [broker] = json.loads(shown[shown.index("{") :])["brokers"]
    [directory] = broker["logDirs"]
    assert [partition["partition"] for partition in directory["partitions"]] == [f"{topic}-0"]

    def moved(where: str) -> str:
        wanted = {"topic": topic, "partition": 0, "replicas": [broker["broker"]], "log_dirs": [where]}
        plan = tmp_path / "plan.json"
        plan.write_text(json.dumps({"version": 1, "partitions": [wanted]}))
        main = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"
        return tool(main, bootstrap, "--reassignment-json-file", str(plan), "--execute")

    assert f"Successfully started moving log directory to {directory['logDir']}" in moved(directory["logDir"])
    assert "LogDirNotFoundException" in moved("/there/is/none")
