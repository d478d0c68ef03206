"""Fetches what the pages install into .tools/, because their tests have no network.

`python -m tests.manual.downloads` fetches the wheels. With the argument `trino` it fetches Trino, which is 750 MB.
"""

from __future__ import annotations

import configparser
import re
import subprocess
import sys
import tomllib

from tests.harness.tools import ROOT, TOOLS

WHEELS = TOOLS / f"manual-wheels-{sys.implementation.cache_tag}"
TRINO = TOOLS / "trino/bin/trino-server"
PAGES = [ROOT / "README.md", ROOT / "docs/tutorial.md", ROOT / "docs/use/service.md"]
PAGES += sorted(ROOT.glob("docs/recipes/*.md"))


def requirements() -> list[str]:
    setup = configparser.ConfigParser()
    setup.read(ROOT / "setup.cfg")
    found = set(setup["options"]["install_requires"].strip().splitlines())
    found.update(tomllib.loads((ROOT / "pyproject.toml").read_text())["build-system"]["requires"])
    for page in PAGES:
        for names in re.findall(r"^\$ pip install (\w.*)", page.read_text(), re.MULTILINE):
            found.update(names.split())
    return sorted(found)


def fetch_wheels() -> None:
    wanted, stamp = requirements(), WHEELS / "complete"
    if not stamp.exists() or stamp.read_text().splitlines() != wanted:
        subprocess.run([sys.executable, "-m", "pip", "wheel", "--quiet", "--wheel-dir", WHEELS, *wanted], check=True)
        stamp.write_text("\n".join(wanted))


def fetch_trino() -> None:
    if not TRINO.exists():
        create = ["micromamba", "create", "-qy", "-p", TRINO.parents[1].resolve(), "--override-channels"]
        subprocess.run([*create, "-c", "conda-forge", "trino-server=434"], check=True)


if __name__ == "__main__":
    if sys.argv[1:] == ["trino"]:
        fetch_trino()
    else:
        fetch_wheels()
