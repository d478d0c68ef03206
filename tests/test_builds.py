"""The real setup.py, compiler and loader, on a package with one small compiled module and the decoder."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tarfile
import zipfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from subprocess import PIPE

import pytest
from click.testing import CliRunner

from logeion import builds
from logeion.builds import cache, compiler, support, tools, translation
from logeion.cli.main import cli
from logeion.cli.node import doctor
from logeion.launcher import Launcher
from tests.harness import type_errors
from tests.harness.broker import running_broker
from tests.harness.command import run_logeion
from tests.harness.tools import ROOT, require_tool

FILES = {
    "logeion/__init__.py": "",
    "logeion/compiled.txt": "\n".join(["# a section", "logeion.actors.hot", *builds.CLIENT_MODULES, ""]),
    "logeion/wire/__init__.py": "",
    "logeion/wire/errors.py": "class CorruptMessageError(Exception): ...\nclass OversizedError(Exception): ...\n",
    "actors/__init__.py": "",
    "actors/cold.py": "from typing import Final\nSIZE: Final = 1\n",
    # A build needs a closure or a generator: see ``patch_c_files``.
    "actors/hot.py": "from .cold import SIZE\ndef size() -> int:\n    return SIZE\ndef sizes():\n    yield SIZE\n",
}
LOAD = "from logeion import builds; print(builds.load())"
CALL = "from logeion.actors.hot import size; print(type(size).__name__, size())"
CACHED = "taking the compiled code from the cache\nbuild: compiled\n"
COMPILED = "compiled\nbuiltin_function_or_method 1\n"


def python(folder: Path, *arguments: str, **variables: str) -> str:
    """Each folder has a cache of its own."""
    environment = os.environ | {builds.VARIABLE: "", "CFLAGS": "-O0", "XDG_CACHE_HOME": f"{folder}/cache"} | variables
    command = [sys.executable, "-B", *arguments]
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True)
    return done.stderr + done.stdout + ("FAILED" if done.returncode else "")


def compiled(folder: Path, **variables: str) -> str:
    return python(folder, "-m", "logeion.builds", **variables)


def loaded(folder: Path, **variables: str) -> str:
    return python(folder, "-Sc", f"{LOAD}; {CALL}", **variables)


def project(folder: Path) -> Path:
    shutil.copytree(ROOT / "logeion/builds", folder / "logeion/builds")
    (folder / "actors").mkdir()
    (folder / "logeion/wire").mkdir()
    for name in ("record_decoder.py", "record_encoder.py"):
        shutil.copy(ROOT / "logeion/wire" / name, folder / "logeion/wire")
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
    assert "FAILED" not in (said := make("wheel", source, LOGEION_BUILD="compiled")), said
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

    @pytest.mark.parametrize("verb", ["decode", "encode"])
    def test_gives_a_client_only_the_module_that_it_asks_for_and_only_if_it_fits(self, wheel, tmp_path, verb):
        module = f"builds.load_for_client('logeion.wire.record_{verb}r')"
        load = f"from logeion import builds; m = {module}; print(m and type(m.{verb}).__name__); {CALL}"
        assert python(unpacked(wheel, tmp_path), "-Sc", load) == "builtin_function_or_method\nfunction 1\n"
        assert python(tmp_path, "-Sc", load, LOGEION_BUILD="plain") == "None\nfunction 1\n"
        for file in (f"wire/record_{verb}r.py", "_compiled/hot__mypyc*", "_compiled/build.json"):
            next(unpacked(wheel, tmp_path).glob(f"logeion/{file}")).write_text("# changed")
            assert python(tmp_path, "-Sc", load) == "None\nfunction 1\n"

    def test_the_compiled_encoder_gives_the_bytes_of_the_plain_one(self, wheel, tmp_path):
        program = """
from logeion import builds
from logeion.wire.record_encoder import encode
entries = [(2**63 - 1, None, None, ()), (0, bytearray(b"k"), memoryview(bytes(9000)), [("é", None), ("", b"v")])]
entries += [(number, bytes(number % 200), b"", ()) for number in range(9000)]
print(builds.load_for_client(builds.ENCODER).encode(entries) == encode(entries))
"""
        assert python(unpacked(wheel, tmp_path), "-Sc", program) == "True\n"

    def test_is_compiled_again_only_if_something_is_wrong(self, wheel, tmp_path):
        assert compiled(unpacked(wheel, tmp_path)) == "build: compiled\n"
        assert "no C compiler" in compiled(tmp_path, CFLAGS="", CC="no-such-cc")
        builds.extension_path("logeion.actors.hot", tmp_path / "logeion").unlink()
        assert "is missing" in loaded(tmp_path)
        assert "from the cache" in compiled(tmp_path, XDG_CACHE_HOME=str(wheel.parent.parent / "cache"))
        assert loaded(tmp_path) == COMPILED

    @pytest.mark.release
    def test_is_compiled_from_c_again_only_if_the_c_files_or_the_flags_differ(self, wheel, tmp_path):
        shutil.copytree(wheel.parent.parent / "cache", unpacked(wheel, tmp_path) / "cache")
        cold = tmp_path / "logeion/actors/cold.py"
        cold.write_text(cold.read_text() + "# a comment\n")
        assert compiled(tmp_path) == f"translating 3 modules to C\n{CACHED}"
        assert "C files" in compiled(tmp_path, CFLAGS="-O0 -g")
        assert compiled(tmp_path) == CACHED

    @pytest.mark.release
    def test_is_replaced_by_two_builds_at_once_beside_a_process_that_runs_it(self, wheel, tmp_path):
        script = f"{LOAD}; {CALL}; input(); {CALL}"
        command, cold = [sys.executable, "-BSuc", script], unpacked(wheel, tmp_path) / "logeion/actors/cold.py"
        with subprocess.Popen(command, cwd=tmp_path, stdin=PIPE, stdout=PIPE, text=True, env={}) as running:
            assert running.stdout.readline() + running.stdout.readline() == COMPILED
            cold.write_text(cold.read_text().replace("= 1", "= 3"))
            with ThreadPoolExecutor() as pool:
                assert all(said.endswith("build: compiled\n") for said in pool.map(compiled, [tmp_path] * 2))
            assert running.communicate("\n")[0] == "builtin_function_or_method 1\n"
        assert loaded(tmp_path) == COMPILED.replace("1", "3")

    def test_is_accepted_by_pip_for_another_python_and_processor(self, wheel, tmp_path):
        other = ("--python-version=3.99", "--platform=linux_s390x", "--target=site", "--no-compile")
        assert "Successfully" in python(tmp_path, "-m", "pip", "install", "--no-index", "--no-deps", *other, str(wheel))


@pytest.mark.second_tier
def test_a_wheel_is_plain_unless_the_compiled_build_is_asked_for(wheel, tmp_path):
    unpacked(wheel, project(tmp_path))
    for cc, reason in (("no-such-cc", "no C compiler"), ("false", "the C compiler has failed")):
        assert reason in (said := make("wheel", tmp_path, CC=cc, LOGEION_BUILD="compiled")) and said.endswith("FAILED")
    make("wheel", tmp_path)
    (plain,) = tmp_path.glob("dist/*-py3-none-any.whl")
    assert not list(unpacked(plain, tmp_path / "site").rglob("*.so"))
    assert loaded(tmp_path / "site") == "plain (nothing has been compiled)\nfunction 1\n"


@pytest.mark.parametrize("build", ["plain", pytest.param("compiled", marks=pytest.mark.release)])
def test_a_tree_without_symbolic_links_gives_a_whole_wheel(tmp_path, build):
    source = project(tmp_path / "source")
    (source / "logeion/actors").unlink()
    (source / "logeion/actors").write_text("../actors")
    assert "FAILED" not in (said := make("wheel", source, LOGEION_BUILD=build)), said
    said = loaded(unpacked(next(source.glob("dist/*.whl")), tmp_path / "installed"))
    assert said.startswith(build) and said.endswith(" 1\n")
    assert build == "plain" or "lacks its symbolic links" in compiled(source)


def test_scripts_get_the_plain_build_without_a_compiler(tmp_path):
    said = python(project(tmp_path), "-m", "logeion.builds", "--fetch", CC="no-such-cc")
    assert said.startswith("build: plain (there is no ") and "FAILED" not in said


class TestTheCommand:
    @pytest.fixture(autouse=True)
    def package(self, tmp_path, monkeypatch):
        monkeypatch.setattr(builds, "PACKAGE", project(tmp_path) / "logeion")
        monkeypatch.setattr(os, "nice", lambda increment: 0)
        monkeypatch.setenv("CFLAGS", "-O0")
        monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))

    def test_names_a_missing_compiler(self, monkeypatch):
        monkeypatch.setenv("CC", "no-such-cc")
        result = CliRunner().invoke(cli, ["compile"])
        assert result.exit_code == 1 and "cannot compile: there is no " in result.output

    def test_names_a_folder_that_it_cannot_write_before_it_begins(self, monkeypatch):
        monkeypatch.setattr(compiler, "why_cannot_compile", str)
        monkeypatch.setattr(os, "access", lambda path, mode: False)
        assert f"{builds.PACKAGE} cannot be written" in CliRunner().invoke(cli, ["compile"]).output

    @pytest.mark.second_tier
    def test_compiles_once_whatever_the_variable_says(self, tmp_path, monkeypatch):
        require_tool("cc", "apt-get install gcc")
        monkeypatch.setenv(builds.VARIABLE, "plain")
        said = CliRunner().invoke(cli, ["compile"]).output
        assert "restart running nodes" in said and "while LOGEION_BUILD=plain is set" in said
        assert loaded(tmp_path) == COMPILED
        assert "compiled already" in CliRunner().invoke(cli, ["compile"]).output


class TestTheCache:
    @pytest.fixture(autouse=True)
    def folder(self, tmp_path, monkeypatch):
        monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
        return tmp_path / "logeion/builds"

    def test_keeps_only_the_newest_entries(self, folder):
        for number in range(cache.ENTRIES_MAX + 2):
            cache.put(str(number), {"a.so": b"%d" % number})
            os.utime(folder / f"{number}.zip", (number, number))
        assert len(list(folder.iterdir())) == cache.ENTRIES_MAX
        assert [cache.get(name) for name in "12"] == [{}, {"a.so": b"2"}]

    @pytest.mark.second_tier
    def test_gives_nothing_of_a_damaged_entry(self, folder):
        cache.put("key", files := {"a.so": b"first" * 9, "b.so": b"second" * 9})
        whole = (folder / "key.zip").read_bytes()
        for at in range(len(whole)):
            for damaged in (whole[:at], whole[:at] + bytes([whole[at] ^ 255]) + whole[at + 1 :]):
                (folder / "key.zip").write_bytes(damaged)
                assert cache.get("key") in ({}, files)

    def test_is_not_used_if_another_user_can_write_to_it(self, folder, monkeypatch):
        cache.put("key", {"a.so": b""})
        folder.chmod(0o777)
        assert not cache.get("key")
        folder.chmod(0o700)
        assert cache.get("key")
        monkeypatch.setattr(os, "geteuid", lambda: folder.stat().st_uid + 1)
        cache.put("other", {"a.so": b""})
        assert not cache.get("key") and len(list(folder.iterdir())) == 1


@pytest.mark.second_tier
def test_a_struct_in_a_compiled_module_is_refused(tmp_path):
    (project(tmp_path) / "actors/cold.py").write_text("import msgspec\nclass Base(msgspec.Struct): ...\n")
    (tmp_path / "actors/hot.py").write_text("from .cold import Base\nclass Child(Base): ...\n")
    require_tool("cc", "apt-get install gcc")
    said = compiled(tmp_path, LOGEION_BUILD="compiled")
    assert "the Struct Child must" in said and "Struct Base" not in said and said.endswith("mypyc has failed\nFAILED")


@pytest.mark.parametrize(
    ("name", "value", "reason"),
    [
        ("platform.machine", lambda: "riscv64", "on riscv64"),
        ("sysconfig.get_config_var", lambda name: 1, "for this Python"),
        ("logeion.builds.NEWEST_PYTHON", (3, 10), "for this Python"),
        ("shutil.which", lambda name: None, "no C compiler"),
        ("os.environ", {"CC": "'gcc"}, "CC is not a command"),
        ("sysconfig.get_path", lambda name: "/no/such/folder", "headers are missing"),
    ],
)
def test_what_a_host_lacks_is_named_and_it_gets_no_advice_to_compile(monkeypatch, name, value, reason):
    monkeypatch.setenv(builds.VARIABLE, "")
    monkeypatch.setenv("CC", "true")
    monkeypatch.setattr(builds, "NEWEST_PYTHON", sys.version_info[:2])
    monkeypatch.setattr(name, value)
    assert reason in support.why_cannot_compile()
    assert support.format_compile_advice("plain (nothing has been compiled)") == ""
    assert support.format_compile_advice("none (nothing has been compiled)") == "unset LOGEION_BUILD"


def test_a_client_decodes_a_large_answer_with_the_installed_build():
    script = """
from logeion.client.answers import Answer, Piece
from logeion.wire import batch, records
for size in (10, 20_000):
    found, sent = [], [records.Record(0, 1, None, bytes(size), [("a", b"b")])]
    Answer(memoryview(records.build_batch(sent)), 0, []).decode_into(found, Piece(), records.RAW)
    print(found == sent, type(records._decode).__name__, type(batch.read_header).__name__)
"""
    small, large = python(ROOT, "-c", script).splitlines()
    assert small == "True function function"
    # After an edit of another module, only the decoder is up to date.
    assert large == "True builtin_function_or_method function" or (builds.incompatibility_reason() and large == small)


def test_mypyc_sees_each_package_that_a_compiled_module_imports():
    """Else its types would silently be Any, and an edit there would leave old constants in the compiled code."""
    seen = {
        path.relative_to(builds.PACKAGE).parts[0].removesuffix(".py") for path in builds.source_files(builds.PACKAGE)
    }
    for module in builds.compiled_module_names():
        source = (ROOT / f"{module.replace('.', '/')}.py").read_text()
        assert set(re.findall(r"from logeion\.(\w+)", source)) <= seen, module


def test_developers_have_the_mypyc_that_builds():
    assert f"    mypy=={tools.MYPY}\n" in (ROOT / "setup.cfg").read_text()


@pytest.mark.second_tier
@pytest.mark.new_interpreter
def test_the_log_and_the_doctor_name_the_build_that_runs(tmp_path):
    build = builds.choose_build()
    with running_broker(tmp_path) as broker:
        found = {(finding.where, finding.check): finding for finding in doctor.run_checks(None, broker.bootstrap, 60)}
        mapped = Path(f"/proc/{broker.pids('gateway')[0]}/maps").read_text()
    assert found["node 1", "build"].found == str(build) and f"build: {build}" in broker.log.read_text()
    assert ("/_compiled/logeion." in mapped) == (build.name == "compiled")
    is_advised = build.name == "plain" and builds.requested_build() != "plain" and not support.why_cannot_compile()
    assert ("`logeion compile`" in found["node 1", "build"].advice) == is_advised
    assert broker.log.read_text().count("`logeion compile`") == is_advised


def test_only_a_build_that_is_plain_unasked_gets_advice(monkeypatch):
    monkeypatch.setattr(support, "why_cannot_compile", str)
    assert "`logeion compile`" in support.format_compile_advice("plain (nothing has been compiled)")
    assert (
        support.format_compile_advice("compiled")
        == support.format_compile_advice(str(builds.choose_build("plain")))
        == ""
    )


@pytest.mark.second_tier
def test_an_unknown_build_is_refused(tmp_path, monkeypatch):
    monkeypatch.setenv(builds.VARIABLE, "fast")
    done = run_logeion("up", "--data", str(tmp_path), "--port", "0", "--admin-port", "0")
    assert done.returncode == 1 and "must be compiled, plain or empty" in done.stderr
    monkeypatch.setenv("CC", "no-such-compiler")
    said = run_logeion("doctor", "--host-only").stdout
    assert "problem  build" in said and "unset" in said and "compile`" not in said


def test_a_type_error_is_found_also_in_a_removed_log(tmp_path, logs_of_nodes):
    launcher = Launcher(tmp_path)
    with pytest.raises(AssertionError, match="1 TypeErrors"), type_errors.watched():
        launcher.launch([sys.executable, "-c", "print('UnsupportedCompressionTypeError'); len(1)"])
        launcher.process.wait()
        launcher.log.unlink()
    assert len(logs_of_nodes.news()) == 1


@pytest.mark.parametrize("source", ["if (a_spare == NULL) { a_spare = self; return; }", "a_free_instance = self;"])
def test_a_build_fails_if_mypyc_reuses_freed_objects_in_another_way(tmp_path: Path, source: str) -> None:
    (tmp_path / "__native_a.c").write_text(source)
    with pytest.raises(builds.BuildError, match="freed objects"):
        translation.patch_c_files(tmp_path)


def test_an_older_python_is_told_which_one_it_needs() -> None:
    program = (
        "import runpy, setuptools.command.bdist_wheel, sys; sys.version_info = (3, 13, 0); runpy.run_path('setup.py')"
    )
    done = subprocess.run([sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True, timeout=60)
    assert done.returncode == 1 and "Logeion needs Python 3.14 or newer" in done.stderr
