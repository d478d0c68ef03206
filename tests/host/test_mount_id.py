"""The mount id of real file systems."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from unittest import mock

import pytest

from logeion.host import linux, portable
from tests.harness.hosts.sandbox import run
from tests.harness.tools import missing, require_root, require_tool

SCRIPT = """
show() { "$0" -c 'import sys; from logeion.host import linux; print(linux.mount_id(sys.argv[1]))' "$1"; }
mkdir disk bound && mount -o loop image disk && show disk && mount --bind disk bound && show bound
exec 3< "$(findmnt -no SOURCE disk)" && umount bound disk && mount "$(readlink /proc/$$/fd/3)" disk && show disk
"""


@pytest.mark.second_tier
@pytest.mark.parametrize(("kind", "package"), [("ext4", "e2fsprogs"), ("xfs", "xfsprogs")])
def test_a_new_mount_of_a_device_changes_the_id_and_a_bind_mount_keeps_it(
    tmp_path: Path, kind: str, package: str
) -> None:
    require_root()
    with open(image := tmp_path / "image", "wb") as file:
        file.truncate(300 << 20)
    run(require_tool(f"mkfs.{kind}", f"apt-get install {package}"), "-q", image)
    command = ["unshare", "--mount", "sh", "-c", SCRIPT, sys.executable]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
    image.unlink()
    if not done.stdout:
        missing(f"needs mount namespaces, loop devices and {kind}")
    first, bound, second = done.stdout.split()
    assert first == bound != second


def test_an_unknown_mount_has_no_id(tmp_path: Path) -> None:
    assert linux.mount_id("/proc") == linux.mount_id(f"{tmp_path}/missing") == portable.mount_id(str(tmp_path)) == ""


def test_mount_points_are_listed_with_their_spaces() -> None:
    assert "/proc" in linux.read_mount_points()
    with mock.patch.object(Path, "read_bytes", side_effect=[b"/dev/a /my\\040logs ext4 rw 0 0\n", PermissionError]):
        assert linux.read_mount_points() == {"/my logs"}
        assert linux.read_mount_points() == portable.read_mount_points() == set()
