"""The README, the tutorial and the recipes run as written, from the plain wheel in a new virtual environment."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.harness.hosts import sandbox
from tests.harness.tools import missing, require_file, require_root, require_tool
from tests.manual import pages
from tests.manual.downloads import PAGES, TRINO, WHEELS


def follow(home: Path, *names: str) -> None:
    require_root()
    require_tool("curl", "apt-get install curl")
    require_file(WHEELS / "complete", "make tools")
    if obstacle := sandbox.obstacle(only_network=True):
        missing(obstacle)
    assert sandbox.enter(home, "tests.manual.reader", *names) == 0, "see the captured output"


@pytest.mark.second_tier
@pytest.mark.timeout(900)
def test_the_readme_the_tutorial_the_service_and_the_web_recipes_run_as_written(tmp_path: Path) -> None:
    """They share one installation, which costs more than a page does."""
    follow(
        tmp_path,
        "README.md",
        "docs/tutorial.md",
        "docs/use/service.md",
        "docs/recipes/fastapi.md",
        "docs/recipes/django.md",
    )


@pytest.mark.release
@pytest.mark.timeout(900)
@pytest.mark.parametrize("source", ["git", "zip", "wheel"])
def test_the_readme_runs_outside_the_checkout(tmp_path: Path, source: str) -> None:
    follow(tmp_path, f"--{source}", "README.md")


@pytest.mark.release
@pytest.mark.timeout(900)
@pytest.mark.parametrize("name", ["fastapi", "django"])
def test_a_web_recipe_runs_alone_and_survives_an_outage(tmp_path: Path, name: str) -> None:
    follow(tmp_path, f"docs/recipes/{name}.md+tests/manual/{name}_outage.md")


@pytest.mark.release
@pytest.mark.timeout(900)
def test_the_trino_recipe_runs_as_written(tmp_path: Path) -> None:
    require_file(TRINO, "python -m tests.manual.downloads trino")
    follow(tmp_path, "docs/recipes/trino.md")


@pytest.mark.release
@pytest.mark.timeout(900)
def test_the_recipe_that_replaces_kafka_runs_as_written(tmp_path: Path) -> None:
    follow(tmp_path, "docs/recipes/replace-kafka.md+tests/manual/port_in_use.md")


@pytest.mark.release
@pytest.mark.timeout(900)
def test_the_recipe_for_alerts_runs_as_written(tmp_path: Path) -> None:
    follow(tmp_path, "docs/recipes/alerts.md")


def test_no_block_of_a_page_is_left_out() -> None:
    assert all(list(pages.steps(page.read_text())) for page in PAGES)
    for block in ("python\nprint(1)", "sh\nlogeion up", "console\nlogeion up"):
        with pytest.raises(ValueError, match="neither"):
            list(pages.steps(f"```{block}\n```\n"))


def test_only_measurements_and_marked_text_may_differ() -> None:
    expected = "1 passed in 4.5s\nid … ok"
    assert pages.is_all_of(expected, "\x1b[32m1 passed  in 61.0s (0:01:01)\nid 7 ok\n")
    assert not pages.is_all_of(expected, "2 passed in 4.5s\nid 7 ok")
    assert not pages.is_all_of(expected, "1 passed in 4.5s\nid 7 ok\na warning")
    assert pages.is_part_of("a\nb", "b\nc\na")
    assert not pages.is_part_of("a\na", "a\nb")
