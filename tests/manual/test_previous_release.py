"""The examples of the previous release's manual run on this code.

Git gives the old pages. They replace today's in a copy of the checkout, where the tests of those pages then run them.
"""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import click
import pytest
from click.testing import CliRunner

from logeion.cli.main import cli
from logeion.cli.shells.session import resolve_command
from tests.harness.tools import ROOT, TOOLS, missing
from tests.manual.reader import clone

pytestmark = pytest.mark.release

RELEASE = "fb8e8aed"
MANUAL = ("README.md", "docs/tutorial.md", "docs/use", "docs/operate", "docs/recipes", "docs/examples")
BLOCK = re.compile(r"^ *```(\w*)\n(.*?)^ *```", re.DOTALL | re.MULTILINE)


class Difference(NamedTuple):
    """An example that gives another result now. It runs with ``new`` in place of the pattern ``old``."""

    page: str
    old: str
    new: str
    step: str
    """Words of its upgrade step, in the changelog or in upgrading.md."""


RETENTION_LINE = r"\g<0>retention: …\n"
DIFFERENCES = [
    Difference("tutorial.md", r"^ +2 +\d +\d +3,1,2 .*\n", RETENTION_LINE, "`topic describe` ends with a line"),
    Difference("use/cli.md", r"^ +3 +1 +0 +1 +1 +- +ok .*\n", RETENTION_LINE, "`topic describe` ends with a line"),
    Difference(
        "operate/troubleshooting.md", r"retention\.ms=3600000$", r"\g<0> --yes", "`topic config`, `cluster config`"
    ),
]
# Other results that today's tests expect already, each with the words of its step.
EXPECTED_DIFFERENCES = {
    "troubleshooting.md: a slow consumer is at risk only if its topic has a retention": "`time_left_ms`",
    "datadog.md: after SIGTERM, billing.py dies of the signal, and does not exit with 143": "dies of the signal",
}

# By the names of the pages: the file of their tests, and the words for `-k`. The blocks of other pages are unchanged.
RUNS = {
    "README tutorial service fastapi django": ("manual/test_pages.py", "web_recipes"),
    "alerts": ("manual/test_pages.py", "recipe_for_alerts"),
    "trino": ("manual/test_pages.py", "trino"),
    "datadog": ("otel/test_datadog.py", "ddtrace"),
    "erase": ("cli/test_erase.py", ""),
    "client migrating transactions queues": ("client/test_guide.py", ""),
    "cli queues": ("cli/test_guide.py", "every_example or page_on_queues"),
    "schemas": ("cli/test_schema_guide.py", ""),
    "data-frames": ("frames/test_export.py", "examples_of_the_page"),
    "streams streams-state": ("streams/test_broker.py", "examples_of_the_page"),
    "programs": ("runner/test_steering.py", "pages_program or acls_say"),
    "testing": ("testing/test_guide.py", "guides_programs"),
    "setup security": ("access/test_guide.py", ""),
    "security": ("access/test_team_recipe.py", "the_team"),
    "troubleshooting": ("manual/test_troubleshooting.py", "quick"),
    "examples": ("client/test_examples.py", "not database"),
}
# No test here runs the changed blocks of these pages. Their commands, options and settings are checked.
ONLY_PARSED = {"console", "deploying", "kubernetes", "tiering", "upgrading"}


@pytest.fixture(scope="module")
def tree(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Today's code and tests, with the release's manual."""
    folder = clone(tmp_path_factory.mktemp("manual"))
    (folder / ".tools").symlink_to(TOOLS)
    subprocess.run(["git", "init", "-q"], cwd=folder, check=True)
    archive = subprocess.check_output(["git", "archive", RELEASE, *MANUAL], cwd=ROOT)
    subprocess.run(["tar", "-x"], input=archive, cwd=folder, check=True)
    for difference in DIFFERENCES:
        page = folder / "docs" / difference.page
        text, count = re.subn(difference.old, difference.new, page.read_text(), flags=re.MULTILINE)
        assert count, difference
        page.write_text(text)
    return folder


@pytest.mark.timeout(1000)
@pytest.mark.parametrize("pages", RUNS, ids=lambda pages: pages.split()[0])
def test_the_examples_run(tree: Path, tmp_path: Path, pages: str) -> None:
    file, words = RUNS[pages]
    command = [sys.executable, "-m", "pytest", "-qrs", f"--basetemp={tmp_path}", f"tests/{file}", "-k", words]
    environment = os.environ | {"LOGEION_BUILD": "plain"}  # the copy has no compiled modules
    done = subprocess.run(command, cwd=tree, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    if skipped := re.findall(r"^SKIPPED .*", done.stdout, re.MULTILINE):
        missing(skipped[0])


@pytest.fixture(scope="module")
def texts(tree: Path) -> dict[Path, str]:
    """The release's pages, without those that only today's manual has."""
    names = subprocess.check_output(["git", "ls-tree", "-r", "--name-only", RELEASE, *MANUAL], cwd=ROOT, text=True)
    return {Path(name): (tree / name).read_text() for name in names.split() if name.endswith(".md")}


def test_the_blocks_of_all_other_pages_are_still_in_the_manual(texts: dict[Path, str]) -> None:
    """So today's tests run them as they did then."""
    listed = ONLY_PARSED.union(*map(str.split, RUNS))
    for path, text in texts.items():
        if path.stem not in listed:
            today = [block.split() for _, block in BLOCK.findall((ROOT / path).read_text())]
            assert all(block.split() in today for _, block in BLOCK.findall(text)), f"add {path} to RUNS"


def test_each_command_and_option_of_the_blocks_and_the_prose_exists(texts: dict[Path, str]) -> None:
    text = "\n".join(texts.values()).replace("\\\n", " ")
    lines = re.findall(r"(?:`|^ *|[$|] |-- |exec logeion )logeion ([a-z][^`|#;>\n]*)", text, re.MULTILINE)
    assert len(lines) > 300
    unknown = []
    for line in lines:
        words = shlex.split(line.replace("generate systemd run", "run").partition(" -- ")[0])
        command, depth = resolve_command(words)
        options = {name for parameter in command.params for name in (*parameter.opts, *parameter.secondary_opts)}
        named = {word.partition("=")[0] for word in words if re.match(r"--?[a-zA-Z]", word)}
        if named - options or (isinstance(command, click.Group) and words[depth:]):
            unknown.append(line)
    assert not unknown


def test_each_example_of_settings_is_valid(texts: dict[Path, str], tmp_path: Path) -> None:
    blocks = [text for page in texts.values() for language, text in BLOCK.findall(page) if language == "toml"]
    assert blocks
    for block in blocks:
        (tmp_path / "node.toml").write_text(block)
        result = CliRunner().invoke(cli, ["config", "show", "--config", str(tmp_path / "node.toml")])
        assert result.exit_code == 0, block + result.output


def test_each_difference_has_its_upgrade_step() -> None:
    text = " ".join(((ROOT / "CHANGELOG.md").read_text() + (ROOT / "docs/operate/upgrading.md").read_text()).split())
    steps = [*(difference.step for difference in DIFFERENCES), *EXPECTED_DIFFERENCES.values()]
    assert [step for step in steps if step not in text] == []
