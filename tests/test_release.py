"""``make release-check`` runs its parts, and records each result."""

from __future__ import annotations

import json

import pytest

from bench.harness import report
from tests import release
from tests.harness.tools import ROOT, require_tool


@pytest.mark.second_tier
def test_a_failed_target_is_recorded_and_the_next_one_runs(tmp_path, monkeypatch):
    require_tool("java", "apt-get install openjdk-17-jdk-headless")
    (tmp_path / "Makefile").write_text("upgrades:\n\tfalse\nrolling:\n\ttrue\n")
    monkeypatch.setattr(release, "ROOT", tmp_path)
    monkeypatch.setattr(report, "RESULTS", tmp_path)
    assert [release.main([part]) for part in ("upgrades", "rolling", "rollin")] == [1, 0, 2]
    lines = map(json.loads, (tmp_path / "release.jsonl").read_text().splitlines())
    results = [(line["parameters"]["target"], line["result"]["passed"]) for line in lines]
    assert results == [("upgrades", False), ("rolling", True), ("rolling", True)]


def test_each_part_has_its_targets_in_the_makefile():
    text = (ROOT / "Makefile").read_text()
    assert [name for names in release.PARTS.values() for name in names if f"\n{name}:" not in text] == []
