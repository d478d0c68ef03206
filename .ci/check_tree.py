"""Checks of the tree that no linter makes: the two room links, the links, files and commits in documents, the wheel.

`python .ci/check_tree.py` prints one line a fault and exits 1 if there is any; `--wheel DIR` only builds the wheel.
"""

from __future__ import annotations

import argparse
import os
import re
import shutil
import subprocess
import sys
import tempfile
import zipfile
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PIP = [sys.executable, "-W", "ignore", "-m", "pip", "-qq", "--disable-pip-version-check"]
ROOMS = {"actors": "../actors", "client": "../client"}
IN_WHEEL = [
    "logeion/py.typed",
    "logeion/compiled.txt",
    "logeion/wire/apis.py",
    "logeion/log/log.py",
    "logeion/console/static/index.html",
    "logeion/console/static/main.js",
    "logeion/actors/messages/__init__.py",
    "logeion/actors/partition/__init__.py",
    "logeion/client/__init__.py",
    "logeion/cli/__init__.py",
    "logeion/cli/templates/install.sh",
    "logeion/testing/__init__.py",
]
MARKDOWN_LINK = re.compile(r"(?<!!)\[[^\]]*\]\(([^)\s]+)\)")
HEADING = re.compile(r"^#+\s+(.*)$", re.MULTILINE)
FENCE = re.compile(r"^```.*?^```", re.MULTILINE | re.DOTALL)
SOURCE_PATH = re.compile(r"(?<![\w/.*-])\w[\w/]*\.py\b|(?<=`)(?:actors|bench|client|docs|logeion|tests)/[\w/]+(?=`)")
# A file that the page itself shows, with its name in the first line.
SHOWN_FILE = re.compile(r"^```python\n# ([\w/]+\.py)\b", re.MULTILINE)
NAMED_SECTION = re.compile(r"\b(?:docs/(?:design|internals)/[\w-]+|ARCHITECTURE)\.md(?:#[\w-]+)?")
# Seven or more hex digits that stand alone, with a letter and a digit among them.
COMMIT = re.compile(r"(?<![\w./#-])(?=\d*[a-f])(?=[a-f]*\d)[0-9a-f]{7,40}(?![\w-])")
RUN_MODULE = re.compile(r"-m ((?:bench|logeion|tests)(?:\.\w+)+)")


def tracked_files() -> list[Path]:
    """Files git knows or would know (new, not ignored) that are there: links too, never what lies behind a link."""
    listed = subprocess.run(
        ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"],
        cwd=ROOT,
        check=True,
        capture_output=True,
        text=True,
    )
    names = sorted(set(listed.stdout.split("\0")) - {""})
    return [Path(name) for name in names if (ROOT / name).is_symlink() or (ROOT / name).exists()]


def link_faults() -> Iterator[str]:
    for room, target in ROOMS.items():
        link = ROOT / "logeion" / room
        if not link.is_symlink() or str(link.readlink()) != target:
            yield f"logeion/{room} must be a symbolic link to {target} (a checkout without links breaks every import)"


def slug(heading: str) -> str:
    """The anchor that forges give a heading: lower case, punctuation dropped, blanks to hyphens."""
    plain = re.sub(r"[`*]|\[([^\]]*)\]\([^)]*\)", r"\1", heading).strip().lower()
    return re.sub(r"[^\w\- ]", "", plain).replace(" ", "-")


def document_faults(files: list[Path]) -> Iterator[str]:
    """Checks the links of documents, and the developers' pages that comments name."""
    for name in files:
        if name.suffix == ".md":
            targets = MARKDOWN_LINK.findall(FENCE.sub("", (ROOT / name).read_text(encoding="utf-8")))
            base = (ROOT / name).parent
        elif name.suffix == ".py":
            targets, base = NAMED_SECTION.findall((ROOT / name).read_text(encoding="utf-8")), ROOT
        else:
            continue
        for target in targets:
            if re.match(r"[a-z]+:", target):
                continue
            path, _, anchor = target.partition("#")
            aim = base / path if path else ROOT / name
            if not aim.exists():
                yield f"{name}: link to {target}: no such file"
            elif anchor and aim.suffix == ".md":
                headings = HEADING.findall(FENCE.sub("", aim.read_text(encoding="utf-8")))
                if anchor not in {slug(heading) for heading in headings}:
                    yield f"{name}: link to {target}: no such heading"


def name_faults(files: list[Path]) -> Iterator[str]:
    """A document names a file or folder by the end of its path, and a module in a command by its whole name."""
    ends = {
        Path(*path.parts[cut:]) for name in files for path in (name, *name.parents) for cut in range(len(path.parts))
    }
    for name in files:
        # The examples of the commands name a user's files.
        if name.suffix == ".md" and name != Path("docs/reference/commands.md"):
            text = (ROOT / name).read_text(encoding="utf-8")
            known = ends | set(map(Path, SHOWN_FILE.findall(text)))
            yield from (f"{name}: no file {path}" for path in SOURCE_PATH.findall(text) if Path(path) not in known)
            for module in RUN_MODULE.findall(text):
                if not ends & {Path(*module.split(".")), Path(*module.split(".")).with_suffix(".py")}:
                    yield f"{name}: no module {module}"


def commit_faults(files: list[Path]) -> Iterator[str]:
    """A document names only commits that a clone has. A shallow clone cannot tell."""

    def run_git(*words: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(["git", *words], cwd=ROOT, check=False, capture_output=True, text=True)

    if run_git("rev-parse", "--is-shallow-repository").stdout.strip() != "false":
        return
    for name in files:
        if name.suffix == ".md":
            text = FENCE.sub("", (ROOT / name).read_text(encoding="utf-8"))
            for commit in sorted(set(COMMIT.findall(text))):
                if run_git("merge-base", "--is-ancestor", commit, "HEAD").returncode:
                    yield f"{name}: no commit {commit} in the history"


def copy_tree(files: list[Path], into: Path) -> None:
    for name in files:
        (into / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(ROOT / name, into / name, follow_symlinks=False)


def build_wheel(files: list[Path], into: Path, **variables: str) -> Path:
    """Build from a copy of the tracked files, so that neither an old build/ nor a file git does not know gets in."""
    with tempfile.TemporaryDirectory() as scratch:
        copy = Path(scratch) / "tree"
        copy_tree(files, copy)
        built = Path(scratch) / "wheel"
        subprocess.run(
            [*PIP, "wheel", "--no-deps", "--no-build-isolation", "--wheel-dir", str(built), str(copy)],
            env=os.environ | variables,
            check=True,
        )
        (wheel,) = built.glob("*.whl")
        into.mkdir(parents=True, exist_ok=True)
        return Path(shutil.copy2(wheel, into))


def wheel_faults(files: list[Path]) -> Iterator[str]:
    with tempfile.TemporaryDirectory() as scratch:
        wheel = build_wheel(files, Path(scratch), LOGEION_BUILD="plain")
        with zipfile.ZipFile(wheel) as archive:
            names = set(archive.namelist())
            (metadata,) = (archive.read(name).decode() for name in names if name.endswith(".dist-info/METADATA"))
    if FENCE.findall(metadata) != FENCE.findall((ROOT / "README.md").read_text(encoding="utf-8")):
        yield "the wheel's description does not have the README's examples"
    for target in re.findall(r"\]\((?!https?:|#)([^)]*)", FENCE.sub("", metadata)):
        yield f"the wheel's description has a relative link to {target}"
    for name in IN_WHEEL:
        if name not in names:
            yield f"the wheel lacks {name}"
    for name in files:
        if name.parts[0] in ROOMS and name.suffix == ".py" and f"logeion/{name}" not in names:
            yield f"the wheel lacks logeion/{name}"
    for name in sorted(names):
        if not re.match(r"logeion[/-]", name):
            yield f"the wheel would install {name} beside logeion/"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--wheel", type=Path, metavar="DIR", help="only build the wheel, into DIR")
    options = parser.parse_args()
    files = tracked_files()
    if options.wheel:
        print(build_wheel(files, options.wheel))
        return 0
    faults = [*link_faults(), *document_faults(files), *name_faults(files), *commit_faults(files), *wheel_faults(files)]
    for fault in faults:
        print(fault, file=sys.stderr)
    if not faults:
        print(f"tree: links, documents and wheel are in order ({len(files)} files)")
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())
