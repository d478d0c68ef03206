"""What a command says of a data directory that it cannot have."""

from __future__ import annotations

import errno
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from logeion.actors.launch.claim import StartError, lock_data_directory, unusable_directory_error
from tests.harness.tools import require_root

NOBODY = 65534


@pytest.fixture
def place() -> Iterator[Path]:
    """One that every user may enter, which pytest's own is not."""
    with tempfile.TemporaryDirectory() as folder:
        Path(folder).chmod(0o755)
        yield Path(folder)


def refused_to_nobody(directory: Path) -> str:
    """What another user is told, in a process of its own."""
    reading, writing = os.pipe()
    child = os.fork()
    if not child:
        try:
            os.setgroups([])
            os.setgid(NOBODY)
            os.setuid(NOBODY)
            lock_data_directory(directory, fresh=False)
        except StartError as error:
            os.write(writing, f"{error}\n{error.hint}".encode())
        except BaseException as error:
            os.write(writing, repr(error).encode())
        finally:
            os._exit(0)
    os.close(writing)
    with open(reading) as said:
        os.waitpid(child, 0)
        return said.read()


@pytest.mark.second_tier
def test_another_users_data_is_refused_with_both_names(place: Path) -> None:
    """``sudo logeion up`` once, then ``logeion up``."""
    require_root()
    data = place / "data"
    lock_data_directory(data, fresh=False).release()
    said = refused_to_nobody(data)
    assert said.startswith(f"{data} belongs to root, but this command runs as nobody\n")
    assert f"sudo chown -R {NOBODY} {data}" in said and "another --data" in said


@pytest.mark.second_tier
def test_one_file_of_another_user_is_named(place: Path) -> None:
    require_root()
    data = place / "data"
    data.mkdir()
    os.chown(data, NOBODY, NOBODY)
    (data / "orders-0").mkdir()
    assert refused_to_nobody(data).startswith(f"{data}/orders-0 belongs to root")


@pytest.mark.second_tier
def test_a_place_where_nothing_can_be_made_is_named(place: Path) -> None:
    require_root()
    said = refused_to_nobody(place / "new" / "data")
    assert (
        said
        == f"{place} belongs to root, but this command runs as nobody\nname a --data directory that this user can write"
    )


@pytest.mark.parametrize(
    ("number", "hint"),
    [
        (errno.ENOSPC, "free some space"),
        (errno.EROFS, "another|can write"),
        (errno.ENOTDIR, "move that file or directory away"),
    ],
)
def test_each_cause_has_its_way_out(number: int, hint: str) -> None:
    error = unusable_directory_error(Path("/data"), OSError(number, os.strerror(number), "/data/.lock"))
    assert str(error) == f"/data/.lock: {os.strerror(number)}"
    assert any(words in error.hint for words in hint.split("|"))


def test_a_file_in_the_way_is_named(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(StartError, match=r"file.*: Not a directory"):
        lock_data_directory(tmp_path / "file" / "data", fresh=False)


def test_a_link_that_leads_nowhere_is_named_with_its_target(tmp_path: Path) -> None:
    (tmp_path / "data").symlink_to("nowhere")
    with pytest.raises(StartError, match=r"data is a link to nowhere, which cannot be followed"):
        lock_data_directory(tmp_path / "data", fresh=False)


@pytest.mark.second_tier
def test_what_is_not_ours_may_lie_beside_it(place: Path) -> None:
    """``--data .`` in a project's directory."""
    require_root()
    os.chown(place, NOBODY, NOBODY)
    (place / "their file").touch(0o600)
    assert refused_to_nobody(place) == ""


@pytest.mark.second_tier
def test_files_that_are_only_read_need_not_be_writable(place: Path) -> None:
    require_root()
    os.chown(place, NOBODY, NOBODY)
    for name in ("cluster.secret", "meta.properties"):
        (place / name).touch(0o400)
        os.chown(place / name, NOBODY, NOBODY)
    assert refused_to_nobody(place) == ""


def test_a_directory_that_is_emptied_counts_as_lost(tmp_path: Path) -> None:
    held = lock_data_directory(tmp_path, fresh=False)
    assert held.directory_lost_error() is None
    for file in filter(Path.is_file, tmp_path.iterdir()):
        file.unlink()
    assert "was removed" in str(held.directory_lost_error())
    held.release()
