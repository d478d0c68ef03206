"""The manual's ``upgrade.sh`` leaves the node running, whatever pip does."""

import subprocess

import pytest

from tests.soak.installed import manual_steps


@pytest.mark.parametrize(
    ("pip", "steps"),
    [
        ("exit 1", []),
        ('[ "$2" = --dry-run ]', ["stop", "start"]),
        ('[ "$2" = --dry-run ] || echo install >> steps', ["stop", "install", "start"]),
    ],
)
def test_the_node_runs_after_the_script(tmp_path, pip, steps):
    (folder := tmp_path / "venv" / "bin").mkdir(parents=True)
    (tmp_path / "steps").touch()
    for name, line in (("pip", pip), ("systemctl", "echo $1 >> steps")):
        (folder / name).write_text(f"#!/bin/sh\n{line}\n")
        (folder / name).chmod(0o755)
    script, _ = manual_steps("With pip: stop, install, start")
    done = subprocess.run(["/bin/sh", "-c", script], cwd=tmp_path, env={"PATH": str(folder)})
    assert (tmp_path / "steps").read_text().split() == steps
    assert (done.returncode == 0) == ("install" in steps)
