"""A process keeps the code with which it started, whatever happens to the installation."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from urllib.request import urlopen

import cramjam
import pytest

from logeion import builds
from logeion.builds import kept
from logeion.cli.lifecycle import joining
from tests.harness.broker import Broker
from tests.harness.command import READY_S
from tests.harness.polling import until
from tests.harness.ports import free_ports
from tests.harness.registry import Rest
from tests.harness.tools import ROOT
from tests.harness.validated import check_validation, create_validated_topic

DECODER = "logeion/wire/record_decoder.py"
# It waits for a line before it uses its code. A fork and a new Python process do the same afterwards.
PROGRAM = """
import os, subprocess
from logeion.builds import kept
kept.keep_code()
input("started\\n")
if not os.fork():
    import logeion.report
    os._exit(0)
os.wait()
command, code = kept.child_program("logeion.report")
subprocess.run(command, input=code, check=True)
import logeion.report
"""
REPORT = """
import contextlib
from logeion.builds import kept
from .part import late
with contextlib.suppress(ModuleNotFoundError):
    import logeion.added
    print("a module of the next release")
names = kept.list_files("console/static/")
print(late.RELEASE, kept.version(), names, kept.read_file("console/static/" + names[0]), flush=True)
"""


def write_files(site: Path, files: dict[str, str]) -> None:
    """Each has the same time, as in some package managers. So Python's cached bytecode fits a file of the same size."""
    for name, text in files.items():
        (site / name).parent.mkdir(parents=True, exist_ok=True)
        (site / name).write_text(text)
        os.utime(site / name, (1e9, 1e9))


def environment_with(site: Path) -> dict[str, str]:
    """The programs run with -S, so that they cannot find the installed package. They need one of its dependencies."""
    (dependencies := site.parent / "dependencies").mkdir()
    (dependencies / "cramjam").symlink_to(Path(cramjam.__file__).parent)
    return os.environ | {"PYTHONPATH": f"{site}:{dependencies}", "PYTHONDONTWRITEBYTECODE": "1"}


def metadata(version: str) -> dict[str, str]:
    return {"logeion-0.dist-info/METADATA": f"Name: logeion\nVersion: {version}\n"}


def small_release(number: int) -> dict[str, str]:
    return metadata(f"{number}.0") | {
        **{f"logeion/{folder}__init__.py": "" for folder in ("", "builds/", "console/", "part/")},
        "logeion/builds/kept.py": (ROOT / "logeion/builds/kept.py").read_text(),
        "logeion/report.py": REPORT,
        "logeion/part/late.py": f"RELEASE = {number}",
        "logeion/console/static/page.html": f"page {number}",
    }


def overwrite(site: Path) -> None:
    write_files(site, small_release(2) | {"logeion/added.py": "", "logeion/console/static/added.js": ""})
    subprocess.run([sys.executable, "-Sm", "compileall", "-qf", str(site / "logeion/part")], check=True)


def rename(site: Path) -> None:
    (site / "logeion/part").rename(site / "logeion/piece")


@pytest.mark.parametrize("change", [lambda site: None, overwrite, rename, shutil.rmtree])
def test_late_imports_forks_and_children_get_the_code_of_the_start(tmp_path: Path, change) -> None:
    write_files(site := tmp_path / "site", small_release(1))
    environment = environment_with(site) | {"TMPDIR": str(tmp_path)}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen([sys.executable, "-Sc", PROGRAM], cwd=tmp_path, env=environment, **pipes) as process:
        assert process.stdout.readline() == "started\n"
        change(site)
        files = set(tmp_path.rglob("*"))
        assert process.communicate("\n", timeout=60)[0] == "1 1.0 ['page.html'] b'page 1'\n" * 3
    assert set(tmp_path.rglob("*")) == files


def get(address: str, path: str) -> bytes:
    with urlopen(f"http://{address}{path}", timeout=READY_S) as answer:
        return answer.read()


@pytest.mark.second_tier
@pytest.mark.parametrize("nodes", [1, pytest.param(2, marks=pytest.mark.release)])
def test_a_node_and_its_restarted_processes_work_while_every_file_is_broken(tmp_path: Path, nodes: int) -> None:
    site, port = tmp_path / "site", free_ports(1)[0]
    shutil.copytree(ROOT / "logeion", site / "logeion")
    write_files(site, metadata("1.0"))
    flags = ("-n", str(nodes), "--registry-port", str(port))
    broker = Broker(tmp_path / "node", *flags, environment={"PYTHONPATH": str(site)})
    try:
        broker.start(cwd=site)
        for path in [path for path in site.rglob("*") if path.is_file()]:
            path.unlink()
            path.write_text("another release")
        write_files(site, metadata("2.0"))

        # The end of the Supervisor restarts the tree. The end of one of several commands restarts that node.
        victim = broker.details["nodes"][0]["supervisor_pid" if nodes == 1 else "pid"]
        before = broker.details["nodes"][0]["supervisor_pid"]
        os.kill(victim, signal.SIGKILL)
        until(lambda: broker.details["nodes"][0]["supervisor_pid"] != before, READY_S, broker.log_tail)

        facts = json.loads(get(broker.admin, "/api/host"))
        assert (facts["version"], facts["build"].split()[0]) == ("1.0", builds.choose_build().name)
        assert get(broker.admin, "/") == (ROOT / "logeion/console/static/index.html").read_bytes()
        create_validated_topic(broker.bootstrap, f"http://127.0.0.1:{port}", "orders", nodes)
        assert Rest(f"http://127.0.0.1:{port}").get("/v1/metadata/version")["version"] == "1.0"
        check_validation(broker.bootstrap, "orders", 0)
        assert broker.stop() == 0
        broker.must_have_no_traceback()
    finally:
        broker.destroy()


def test_a_process_that_keeps_its_code_accepts_no_compiled_decoder_of_another_release(tmp_path: Path) -> None:
    """The runner loads that decoder late, if the build's record has this fingerprint."""
    site = tmp_path / "site"
    shutil.copytree(ROOT / "logeion/builds", site / "logeion/builds")
    write_files(site, {"logeion/__init__.py": "", "logeion/wire/__init__.py": "", DECODER: "first"})
    program = f"""
from logeion import builds
builds.kept.keep_code()
first = builds.module_fingerprint(builds.DECODER, builds.PACKAGE)
with open({DECODER!r}, "w") as file:
    file.write("second")
assert builds.module_fingerprint(builds.DECODER) == first != builds.module_fingerprint(builds.DECODER, builds.PACKAGE)
"""
    subprocess.run([sys.executable, "-Sc", program], cwd=site, env=environment_with(site), check=True, timeout=60)


def test_kept_sources_take_less_memory_than_their_files() -> None:
    """A node may spend a tenth of its idle memory on them, and the plain sources alone would nearly use that up."""
    program = "from logeion.builds import kept; kept.keep_code(); print(len(kept.child_program('logeion')[1]))"
    size = int(subprocess.check_output([sys.executable, "-c", program], cwd=ROOT, timeout=60))
    sources = [path for folder in ("logeion", "actors", "client") for path in (ROOT / folder).rglob("*.py")]
    assert size < 0.6 * sum(path.stat().st_size for path in sources)


def test_an_old_process_leaves_no_bytecode_of_its_code_to_the_next_start(tmp_path: Path) -> None:
    write_files(site := tmp_path / "site", small_release(1))
    options = {"cwd": tmp_path, "env": environment_with(site) | {"PYTHONDONTWRITEBYTECODE": ""}, "text": True}
    command = [sys.executable, "-Sc", PROGRAM]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, **options) as process:
        assert process.stdout.readline() == "started\n"
        write_files(site, small_release(2))
        assert process.communicate("\n", timeout=60)[0].startswith("1 1.0")
    assert subprocess.check_output(command, input="\n", timeout=60, **options).startswith("started\n2 2.0")


def test_a_child_of_join_that_reads_its_code_too_late_ends(tmp_path: Path, monkeypatch, capsys) -> None:
    program = ["sh", "-c", 'until [ -e "$0" ]; do sleep 0.01; done; cat > /dev/null', str(tmp_path / "go")]
    monkeypatch.setattr(kept, "child_program", lambda module: (program, bytes(4 << 20)))
    monkeypatch.setattr(joining, "START_S", 0.01)
    join, listener = joining.Joining([]), {"protocol": "PLAINTEXT", "address": "127.0.0.1:1"}
    join.start_rebalance_once(tmp_path, {"node": 1, "endpoints": {"INSIDE": listener}})
    (tmp_path / "go").touch()
    join._child.wait(10)
    assert "runs without its share of partitions: timed out" in capsys.readouterr().err
