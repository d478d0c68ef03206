"""Kafka's ``kafka-features`` reads and changes the cluster's metadata.version, and is told why not."""

from __future__ import annotations

import subprocess

import pytest

from tests.harness.peers import java
from tests.interop.conftest import need_java

pytestmark = pytest.mark.second_tier


def features(bootstrap: str, *arguments: str) -> tuple[int, str]:
    need_java()
    command = java("org.apache.kafka.tools.FeatureCommand", "--bootstrap-server", bootstrap, *arguments)
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=50)
    return done.returncode, done.stdout + done.stderr


def test_the_metadata_version_has_a_name_that_kafkas_tools_know(bootstrap: str) -> None:
    status, shown = features(bootstrap, "describe")
    [line] = [line for line in shown.splitlines() if "metadata.version" in line]
    assert status == 0 and "UNKNOWN" not in shown
    assert "SupportedMaxVersion: 4.3-IV0" in line and "FinalizedVersionLevel: 4.3-IV0" in line


def test_the_newest_level_is_there_already_and_an_older_one_is_refused(bootstrap: str) -> None:
    assert features(bootstrap, "upgrade", "--feature", "metadata.version=30") == (
        0,
        "metadata.version was upgraded to 30.\n",
    )
    status, shown = features(bootstrap, "downgrade", "--feature", "metadata.version=29")
    assert status == 1 and "Could not downgrade metadata.version to 29." in shown
    status, shown = features(bootstrap, "upgrade", "--feature", "metadata.version=31")
    assert status == 1 and "Could not upgrade metadata.version to 31." in shown
