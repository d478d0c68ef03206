"""Builds the Dockerfile without a registry of images, and keeps the result in .tools/containers.

The base is this machine's release of Debian, with conda-forge's build of the Dockerfile's Python. Like python:slim it
has Python's headers, but no compiler.
The build has no network: apt and pip install from a mounted folder.
"""

from __future__ import annotations

import configparser
import hashlib
import platform
import re
import shutil
import sys
from pathlib import Path

from logeion.builds import tools
from tests.deploy.containers.podman import HOME, IMAGE, call, podman
from tests.harness.tools import ROOT, TOOLS
from tests.matrix.pythons import conda_forge

CACHE = TOOLS / "containers"
[PYTHON] = re.findall(r"BASE=python:([\d.]+)", (ROOT / "Dockerfile").read_text())
BASE, PACKAGES, SAVED = CACHE / f"base-{PYTHON}.tar", CACHE / "packages", CACHE / "image.tar"
# This folder exists if the source was copied into an older image.
QUICK = HOME / "quick"
BUILD_S = 3600


def fetch() -> None:
    """Makes the base and downloads what the build installs, unless they are there. This needs the network."""
    PACKAGES.mkdir(parents=True, exist_ok=True)
    if not BASE.exists():
        print("making the base image", flush=True)
        _make_base()
    setup = configparser.ConfigParser()
    setup.read(ROOT / "setup.cfg")
    [names] = re.findall(r"/src\[(.*)\]", (ROOT / "Dockerfile").read_text())
    extras = [setup["options.extras_require"][name] for name in names.split(",")]
    wanted = [setup["options"]["install_requires"], *extras, *tools.TOOLS]
    text, stamp = "\n".join(wanted), PACKAGES / f"requirements-{PYTHON}.txt"
    if not stamp.exists() or stamp.read_text() != text:
        print("downloading wheels", flush=True)
        pip = (sys.executable, "-m", "pip", "--python", conda_forge(PYTHON))
        call(*pip, "wheel", "-w", PACKAGES, *filter(None, text.splitlines()), timeout=BUILD_S)
        stamp.write_text(text)


def _make_base() -> None:
    release = platform.freedesktop_os_release()["VERSION_CODENAME"]
    sources = call("apt-get", "indextargets", "--format", "deb $(REPO_URI) $(RELEASE) main", "Origin: Debian")
    assert sources, "apt knows no packages of Debian; try: apt-get update"
    hooks = (
        "APT_CONFIG=$MMDEBSTRAP_APT_CONFIG apt-get install --yes --download-only gcc libc6-dev",
        f'cp "$1"/var/cache/apt/archives/*.deb "{PACKAGES}"',
        f'cp -a "{conda_forge(PYTHON).parents[1]}" "$1/opt/python"',
        'ln -s /opt/python/bin/python3 "$1/usr/local/bin"',
        'echo "deb [trusted=yes] file:/packages ./" > "$1/etc/apt/sources.list"',
        r'printf "[global]\nno-index = true\nfind-links = /packages\n" > "$1/etc/pip.conf"',
    )
    options = ["--variant=apt", "--include=passwd", "--format=tar"]
    options += [f"--customize-hook={hook}" for hook in hooks]
    in_memory = ("unshare", "--mount", "sh", "-ec", 'mount -t tmpfs none /var/tmp; TMPDIR=/var/tmp exec "$@"', "sh")
    new = BASE.with_suffix(".new")
    call(*in_memory, "mmdebstrap", *options, release, new, *dict.fromkeys(sources.splitlines()), timeout=BUILD_S)
    (PACKAGES / "Packages").write_text(call("dpkg-scanpackages", ".", cwd=PACKAGES) + "\n")
    new.replace(BASE)


def _fingerprint() -> str:
    """A hash of the Dockerfile, and of the files that .dockerignore lets through."""
    names = re.findall(r"^!(.*)", (ROOT / ".dockerignore").read_text(), re.M)
    files = call("git", "ls-files", "-co", "--exclude-standard", "Dockerfile", ".dockerignore", *names, cwd=ROOT)
    digest = hashlib.sha256()
    for name in sorted(files.splitlines()):
        if (ROOT / name).is_file():
            digest.update(name.encode() + (ROOT / name).read_bytes())
    return digest.hexdigest()


def provide(quick: bool) -> None:
    """Gives the sandbox's Podman the image of this source. ``quick`` copies the source into the last image."""
    source, stamp = _fingerprint(), SAVED.with_suffix(".source")
    built = stamp.read_text() if stamp.exists() and SAVED.exists() else ""
    if built != source:
        podman("import", "--change", "ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin", BASE, "localhost/base")
    if built == source or (built and quick):
        podman("load", "--input", SAVED)
        if built != source:
            _replace_source()
        return
    print("building the image", flush=True)
    _build(ROOT, "--build-arg", "BASE=localhost/base", "--volume", f"{PACKAGES}:/packages:ro")
    (new := SAVED.with_suffix(".new")).unlink(missing_ok=True)
    podman("save", "--output", new, IMAGE)
    new.replace(SAVED)
    stamp.write_text(source)


def _replace_source() -> None:
    shutil.copytree(ROOT / "logeion", QUICK / "logeion", ignore=shutil.ignore_patterns("_compiled", "__pycache__"))
    steps = "cd /opt/logeion/lib/*/site-packages; mv logeion/_compiled /new; rm -r logeion; mv /new logeion"
    steps += "; python3 -m compileall -q logeion"
    first = f"FROM {IMAGE} AS build\nUSER 0\nCOPY logeion /new\nRUN {steps}\n"
    last = (ROOT / "Dockerfile").read_text().rpartition("FROM ${BASE}")[2]
    (QUICK / "Dockerfile").write_text(f"{first}FROM localhost/base{last}")
    _build(QUICK)


def _build(folder: Path, *options: str) -> None:
    # Podman's own format has no health check.
    fixed = ("--format", "docker", "--pull=never", "--network", "none", "--layers=false")
    podman("build", *fixed, *options, "--tag", IMAGE, folder, timeout=BUILD_S)
