"""The real setup.py, compiler and loader, on a package with one small compiled module."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

import pytest

from logeion import builds
from logeion.builds import compiler
from logeion.cli.node import doctor
from logeion.launcher import Launcher
from tests.harness import type_errors
from tests.harness.broker import running_broker
from tests.harness.command import run_logeion
from tests.harness.tools import ROOT, require_tool

FILES = {
    "logeion/__init__.py": "",
    "logeion/compiled.txt": "# a section\nlogeion.actors.hot\n",
    "actors/__init__.py": "",
    "actors/cold.py": "from typing import Final\nSIZE: Final = 1\n",
    "actors/hot.py": "from .cold import SIZE\ndef size() -> int:\n    return SIZE\n",
}
LOAD = "from logeion import builds; print(builds.load())"
CALL = "from logeion.actors.hot import size; print(type(size).__name__, size())"
COMPILED = "compiled\nbuiltin_function_or_method 1\n"


def python(folder: Path, *arguments: str, **variables: str) -> str:
    environment = os.environ | {builds.VARIABLE: "", "CFLAGS": "-O0"} | variables
    command = [sys.executable, "-B", *arguments]
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True)
    return done.stdout + done.stderr + ("FAILED" if done.returncode else "")


def loaded(folder: Path, **variables: str) -> str:
    return python(folder, "-Sc", f"{LOAD}; {CALL}", **variables)


def project(folder: Path) -> Path:
    shutil.copytree(ROOT / "logeion/builds", folder / "logeion/builds")
    (folder / "actors").mkdir()
    (folder / "logeion/actors").symlink_to("../actors")
    for name, text in FILES.items():
        (folder / name).write_text(text)
    for name in ("setup.py", "setup.cfg", "pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, folder)
    return folder


def make(kind: str, folder: Path, **variables: str) -> str:
    return python(folder, "-c", f"from setuptools import build_meta; build_meta.build_{kind}('dist')", **variables)


def unpacked(wheel: Path, folder: Path) -> Path:
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(folder)
    return folder


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Built from an sdist."""
    require_tool("cc", "apt-get install gcc")
    folder = project(tmp_path_factory.mktemp("project"))
    make("sdist", folder)
    with tarfile.open(next(folder.glob("dist/*.tar.gz"))) as archive:
        archive.extractall(folder / "sdist")
    (source,) = folder.glob("sdist/*")
    assert "build: compiled" in (said := make("wheel", source)), said
    return next(source.glob("dist/*.whl"))


@pytest.mark.second_tier
class TestACompiledWheel:
    def test_runs_either_build(self, wheel, tmp_path):
        assert "-cp3" in wheel.name
        assert loaded(unpacked(wheel, tmp_path)) == COMPILED
        assert {path.suffix or path.name for path in tmp_path.iterdir()} == {"logeion", ".dist-info"}
        assert loaded(tmp_path, LOGEION_BUILD="plain").endswith("\nfunction 1\n")
        assert python(tmp_path, "-Sc", CALL) == "function 1\n"
        assert "plain (logeion.actors.hot was imported before" in python(tmp_path, "-Sc", f"{CALL}; {LOAD}")

    @pytest.mark.parametrize(
        ("file", "old", "new", "reason", "size"),
        [
            ("actors/hot.py", b"return SIZE", b"return 2222", "the source has changed", 2222),
            ("actors/cold.py", b"= 1", b"= 3", "the source has changed", 3),
            ("_compiled/build.json", b"cpython-3", b"cpython-4", "another Python", 1),
            ("_compiled/build.json", b"}", b"", "nothing has been compiled", 1),
            ("_compiled/hot__mypyc*", b"\x7fELF", b"none", "cannot be loaded", 1),
        ],
    )
    def test_runs_no_code_that_does_not_fit(self, wheel, tmp_path, file, old, new, reason, size):
        (path,) = unpacked(wheel, tmp_path).glob(f"logeion/{file}")
        path.write_bytes(path.read_bytes().replace(old, new))
        assert reason in (said := loaded(tmp_path)) and said.endswith(f"\nfunction {size}\n")
        assert reason in (said := loaded(tmp_path, LOGEION_BUILD="compiled")) and said.endswith("FAILED")

    def test_is_compiled_again_only_if_something_is_wrong(self, wheel, tmp_path):
        assert python(unpacked(wheel, tmp_path), "-m", "logeion.builds") == "build: compiled\n"
        assert "no C compiler" in python(tmp_path, "-m", "logeion.builds", CFLAGS="", CC="no-such-cc")
        builds.file_of("logeion.actors.hot", tmp_path / "logeion").unlink()
        assert "is missing" in loaded(tmp_path)
        assert "compiling" in python(tmp_path, "-m", "logeion.builds")
        assert loaded(tmp_path) == COMPILED

    def test_takes_the_compiled_code_of_its_checkout_unless_plain_is_asked_for(self, wheel, tmp_path):
        assert "build: compiled" in make("wheel", unpacked(wheel, project(tmp_path)), CC="false")
        make("wheel", tmp_path, LOGEION_BUILD="plain")
        (plain,) = tmp_path.glob("dist/*-py3-none-any.whl")
        assert not list(unpacked(plain, tmp_path / "site").rglob("*.so"))

    def test_is_accepted_by_pip_for_another_python_and_processor(self, wheel, tmp_path):
        other = ("--python-version=3.99", "--platform=linux_s390x", "--target=site", "--no-compile")
        assert "Successfully" in python(tmp_path, "-m", "pip", "install", "--no-index", "--no-deps", *other, str(wheel))


@pytest.mark.second_tier
@pytest.mark.parametrize(("cc", "reason"), [("no-such-cc", "no C compiler"), ("false", "the C compiler has failed")])
def test_without_a_working_compiler_the_wheel_is_plain_and_says_why(tmp_path, cc, reason):
    assert make("wheel", project(tmp_path), CC="no-such-cc", LOGEION_BUILD="compiled").endswith("C compiler\nFAILED")
    make("wheel", tmp_path, CC=cc)
    (plain,) = tmp_path.glob("dist/*-py3-none-any.whl")
    assert loaded(unpacked(plain, tmp_path / "site")).endswith(f"{reason})\nfunction 1\n")


def test_a_later_attempt_to_compile_replaces_the_reason_of_a_plain_wheel(tmp_path):
    compiler.mark_plain(project(tmp_path) / "logeion", "LOGEION_BUILD=plain")
    said = python(tmp_path, "-m", "logeion.builds", "--fetch", CC="no-such-cc")
    assert said.startswith("build: plain (there is no ")
    assert said.removeprefix("build: plain (") in loaded(tmp_path)


@pytest.mark.second_tier
def test_a_struct_in_a_compiled_module_is_refused(tmp_path):
    (project(tmp_path) / "actors/cold.py").write_text("import msgspec\nclass Base(msgspec.Struct): ...\n")
    (tmp_path / "actors/hot.py").write_text("from .cold import Base\nclass Child(Base): ...\n")
    said = python(tmp_path, "-m", "logeion.builds", CC="false", LOGEION_BUILD="compiled")
    assert "the Struct Child must" in said and "Struct Base" not in said and said.endswith("mypyc has failed\nFAILED")


@pytest.mark.parametrize(
    ("name", "value", "reason"),
    [
        ("platform.machine", lambda: "riscv64", "on riscv64"),
        ("sysconfig.get_config_var", lambda name: 1, "for this Python"),
        ("sysconfig.get_path", lambda name: "/no/such/folder", "headers are missing"),
    ],
)
def test_what_a_host_lacks_is_named(monkeypatch, name, value, reason):
    monkeypatch.setenv(builds.VARIABLE, "")
    monkeypatch.setenv("CC", "true")
    monkeypatch.setattr(name, value)
    assert reason in compiler.obstacle()


def test_developers_have_the_mypyc_that_builds():
    assert f"    mypy=={compiler.MYPY}\n" in (ROOT / "setup.cfg").read_text()


def test_the_log_and_the_doctor_name_the_build_that_runs(tmp_path):
    build = builds.available()
    with running_broker(tmp_path) as broker:
        found = {(finding.where, finding.check): finding for finding in doctor.findings(None, broker.bootstrap, 60)}
        mapped = Path(f"/proc/{broker.pids('gateway')[0]}/maps").read_text()
    assert found["node 1", "build"].found == str(build) and f"build: {build}" in broker.log.read_text()
    assert ("/_compiled/logeion." in mapped) == (build.name == "compiled")


def test_an_unknown_build_is_refused(tmp_path, monkeypatch):
    monkeypatch.setenv(builds.VARIABLE, "fast")
    done = run_logeion("up", "--data", str(tmp_path), "--port", "0", "--admin-port", "0")
    assert done.returncode == 1 and "must be compiled, plain or empty" in done.stderr
    assert "problem  build" in run_logeion("doctor", "--host-only").stdout


def test_a_type_error_is_found_also_in_a_removed_log(tmp_path, logs_of_nodes):
    launcher = Launcher(tmp_path)
    with pytest.raises(AssertionError, match="1 TypeErrors"), type_errors.watched():
        launcher.launch([sys.executable, "-c", "print('UnsupportedCompressionTypeError'); len(1)"])
        launcher.process.wait()
        launcher.log.unlink()
    assert len(logs_of_nodes.news()) == 1
