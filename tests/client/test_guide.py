"""The examples of the client's pages in docs/use/, as they stand there."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.client.brokers import some_broker

pytestmark = pytest.mark.second_tier

DOCS = Path(__file__).parents[2] / "docs/use"


@pytest.mark.not_on_tansu("groups wait for half of the default session, and ListOffsets by time finds another record")
@pytest.mark.parametrize(
    ("page", "least"), [("client.md", 8), ("migrating.md", 2), ("transactions.md", 2), ("queues.md", 3)]
)
def test_every_example_of_the_page_runs(tmp_path_factory: pytest.TempPathFactory, page: str, least: int) -> None:
    text = (DOCS / page).read_text(encoding="utf-8")
    programs = re.findall(r"^```python\n(.*?)^```", text, re.DOTALL | re.MULTILINE)
    assert len(programs) >= least
    with some_broker(tmp_path_factory) as (bootstrap, _):
        for program in programs:
            # Apache Kafka has no retry delays. That example runs in tests/cli, with the commands that follow it.
            if "share.retry.delay.ms" not in program:
                exec(compile(program, page, "exec"), {"bootstrap": bootstrap, "__name__": "guide"})
