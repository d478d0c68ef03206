"""``make release-check`` runs its parts, and records each result."""

from __future__ import annotations

import re
import subprocess

import pytest

from bench.harness import report, results
from tests import release
from tests.harness.tools import ROOT, require_tool


@pytest.mark.second_tier
def test_a_failed_target_is_recorded_and_the_next_one_runs(tmp_path, monkeypatch):
    require_tool("java", "install JDK 25")
    (tmp_path / "Makefile").write_text("upgrades:\n\tfalse\nrolling:\n\ttrue\n")
    monkeypatch.setattr(release, "ROOT", tmp_path)
    monkeypatch.setattr(results, "PUBLISHED", tmp_path)
    monkeypatch.setattr(results, "TRIALS", tmp_path / "trials")
    monkeypatch.setattr(report, "changed_since", lambda commit: False)
    monkeypatch.setenv("MAKEFLAGS", r" -- SEED=1 PARTS=upgrades\ rolling")
    assert [release.main([part]) for part in ("upgrades", "rolling", "rollin")] == [1, 0, 2]
    monkeypatch.setenv("MAKEFLAGS", " -- KILLS=1")
    assert release.main(["rolling"]) == 0
    kept = {
        result.origin.command.partition("make ")[2]: result.figures["passed"]
        for result in results.read(tmp_path).values()
    }
    assert kept == {"upgrades SEED=1": False, "rolling SEED=1": True}


def test_each_part_has_its_targets_in_the_makefile():
    def commands(*targets):
        return subprocess.check_output(["make", "--dry-run", "--old-file=install", *targets], cwd=ROOT, text=True)

    targets = [name for names in release.PARTS.values() for name in names]
    assert [name for name in targets if not re.search(" tests| bench/", commands(name))] == []
    assert commands(*release.PARTS["sim"]) == commands("sim")
