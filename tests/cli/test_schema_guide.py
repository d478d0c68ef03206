"""The examples of docs/use/schemas.md. A block of Python is a file that its first line names; the commands run them."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

import logeion.testing
from tests.cli.test_guide import check_examples, examples
from tests.harness.registry import Rest, record

pytestmark = pytest.mark.second_tier

PAGE = Path(__file__).parents[2] / "docs/use/schemas.md"


def add_what_is_hard_to_move(rest: Rest) -> None:
    """A reference to a later subject, deleted versions that refer to each other, and levels."""
    for fields in ((), ("a",)):
        rest.register("z%2Fpart", record("Part", *fields))
    for subject, version in (("a-whole", 2), ("gone", 1)):
        rest.register(
            subject, '["null", "Part"]', references=[{"name": "Part", "subject": "z/part", "version": version}]
        )
    rest.ok("DELETE", "/subjects/gone")
    rest.ok("DELETE", "/subjects/z%2Fpart/versions/1")
    rest.ok("PUT", "/config/a-whole", {"compatibility": "NONE"})
    rest.ok("PUT", "/config", {"compatibility": "FULL"})


def test_every_example_prints_what_the_page_says(tmp_path: Path) -> None:
    blocks = re.findall(r"^```(python|console)\n(.*?)^```", PAGE.read_text(encoding="utf-8"), re.DOTALL | re.MULTILINE)
    assert len(blocks) >= 9
    with logeion.testing.broker({"registry.port": "0"}) as old, logeion.testing.broker({"registry.port": "0"}) as new:
        environment = {
            "LOGEION_BOOTSTRAP": old.bootstrap,
            "OLD_REGISTRY": old.registry_url(),
            "NEW_REGISTRY": new.registry_url(),
            "PYTHONDONTWRITEBYTECODE": "1",
            "no_proxy": "*",
        }
        before, after = Rest(old.registry_url()), Rest(new.registry_url())
        for kind, text in blocks:
            if "schema import" in text:
                add_what_is_hard_to_move(before)
            if kind == "console":
                check_examples(examples(f"```console\n{text}```"), tmp_path, environment)
                continue
            name = text.partition("\n")[0].removeprefix("# ")
            (tmp_path / name).write_text(text.replace("localhost:9092", old.bootstrap))
        for path in ("/schemas", "/schemas?deleted=true", "/config", "/config/a-whole", "/mode"):
            assert after.get(path) == before.get(path)
