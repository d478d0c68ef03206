"""A lost manifest is built again from the other objects."""

from __future__ import annotations

from pathlib import Path

import pytest

from logeion.cli.kit.common import NOT_FOUND
from logeion.tiering import names
from tests.harness.in_process import run
from tests.tiering.test_uploads import leader, part, rig
from tests.tiering.upload_rig import MANIFEST, Host, Rig

__all__ = ["leader", "rig"]


def rebuild(rig: Rig, folder: Path, *words: str, code: int = 0) -> str:
    """Run the command on a copy of the bucket, and take over its manifest."""
    for key, data in rig.bucket.objects.items():
        (folder / key).parent.mkdir(parents=True, exist_ok=True)
        (folder / key).write_bytes(data)
    said = run("tiering", "rebuild", *words, "--url", f"file://{folder}", code=code)
    if (folder / MANIFEST).exists():
        rig.bucket.objects[MANIFEST] = (folder / MANIFEST).read_bytes()
    return said


@pytest.mark.parametrize("fate", ["missing", "damaged"])
def test_a_leader_goes_on_with_a_rebuilt_manifest(rig: Rig, leader: Host, tmp_path: Path, fate: str) -> None:
    written = leader.write(7) | leader.become("leader").write(1, 9) | leader.become("leader").write(5)
    rig.run()
    before = rig.manifest
    assert leader.free_disk() == 57
    del rig.bucket.objects[MANIFEST]
    rig.bucket.objects |= {MANIFEST: b"torn"} if fate == "damaged" else {}
    written |= leader.write(1)
    rig.run()
    assert leader.status.error
    assert "not known" in rebuild(rig, tmp_path, "t")
    assert (rig.manifest.epochs, rig.manifest.size) == (before.epochs, before.size)
    rig.run(300)
    assert (rig.records(), rig.manifest.set_aside, leader.status.error) == (written, [], "")
    assert "whose manifest is lost" in rebuild(rig, tmp_path, "t", code=NOT_FOUND)


def test_records_that_were_set_aside_stay_so(rig: Rig, leader: Host, tmp_path: Path) -> None:
    old = leader.write(6)
    rig.run()
    new = Host(rig).copy(leader.become(""), 8).become("leader").write(2)
    rig.run()
    before = rig.manifest
    del rig.bucket.objects[MANIFEST]
    rebuild(rig, tmp_path, "t")
    assert (rig.records(), rig.manifest.set_aside) == (part(old, 0, 8) | new, before.set_aside)


@pytest.mark.parametrize("kind", [names.INDEX, names.CHUNK])
def test_records_before_a_gap_are_given_up_only_on_request(rig: Rig, leader: Host, tmp_path: Path, kind: str) -> None:
    written = leader.write(4)
    rig.run()
    del rig.bucket.objects[MANIFEST]
    del rig.bucket.objects[next(key for key in rig.bucket.objects if f"/{4:020d}-" in key and key.endswith(kind))]
    assert "t:0 --start 8" in rebuild(rig, tmp_path, "t", code=1) and MANIFEST not in rig.bucket.objects
    assert "add --yes" in rebuild(rig, tmp_path, "t:0", "--start", "8", code=2) and MANIFEST not in rig.bucket.objects
    rebuild(rig, tmp_path, "t:0", "--start", "8", "--yes")
    assert rig.records() == part(written, 8)


def test_records_that_a_leader_has_taken_back_are_given_up_only_on_request(
    rig: Rig, leader: Host, tmp_path: Path
) -> None:
    written = leader.write(2)
    rig.run()
    assert leader.free_disk() == 8
    leader.become("")
    empty = Host(rig).become("leader")
    rig.run()
    empty.become("")
    written |= leader.become("leader").write(1)
    rig.run()
    assert rig.records() == written and rig.manifest.set_aside
    del rig.bucket.objects[MANIFEST]
    assert "t:0 --start 8" in rebuild(rig, tmp_path, "t", code=1) and MANIFEST not in rig.bucket.objects
    rebuild(rig, tmp_path, "t:0", "--start", "8", "--yes")
    assert rig.records() == part(written, 8) and rig.manifest.set_aside
