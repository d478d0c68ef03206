"""The programs of docs/use/databases.md, and the roles of the likes example under ``logeion run``."""

from __future__ import annotations

import re
import sqlite3
from contextlib import closing

import pytest

from tests.harness.tools import ROOT
from tests.soak import database_kills


def test_the_examples_of_the_manual_run(logeion_broker, logeion_topic, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    logeion_topic(name="likes")
    page = (ROOT / "docs/use/databases.md").read_text()
    programs = re.findall(r"^```python\n(.*?)^```", page, re.MULTILINE | re.DOTALL)
    assert len(programs) == 3
    for program in programs:
        exec(program, {"bootstrap": logeion_broker.bootstrap})
    with closing(sqlite3.connect("app.db")) as connection:
        assert connection.execute(page.split("```sql\n")[1].split("```")[0]).fetchall() == [(0, None, 0)]


@pytest.mark.release
def test_likes_are_exact_after_kills_under_the_runner(tmp_path):
    result = database_kills.run(
        tmp_path, ["counter", "relay", "web"], 1, "postgresql", {"web": 1, "relay": 2, "counter": 2}
    )
    assert result["valid"] and result["events published again"], result
