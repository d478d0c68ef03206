"""The real disk's way to make many files durable at once."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from logeion import host
from logeion.log.disk.files import Files

pytestmark = pytest.mark.skipif(host.PORTABLE, reason="only Linux has these calls")


def test_a_whole_file_system_is_synced_and_each_file_asked(tmp_path: Path) -> None:
    files = Files()
    fd = files.open(str(tmp_path / "log"), os.O_RDWR | os.O_CREAT)
    files.write_all(fd, [bytes(1 << 20)], 0)
    assert files.dirty_page_cache_bytes() > 0
    files.begin_writing(fd)
    files.sync_all(str(tmp_path))
    files.check_writeback_error(fd)
    files.close(fd)
    with pytest.raises(OSError, match="Bad file descriptor"):
        files.check_writeback_error(fd)


def test_only_a_file_system_that_reports_its_errors_is_synced_as_a_whole(monkeypatch: pytest.MonkeyPatch) -> None:
    files = Files()
    assert not files.can_sync_all("/proc") and not files.can_sync_all("/nowhere")
    types = {line.split()[1]: line.split()[2] for line in Path("/proc/mounts").read_text().splitlines()}
    mounted = next((where for where, what in types.items() if what == "ext4" and os.access(where, os.R_OK)), None)
    if mounted is None:
        pytest.skip("no ext4 here")
    monkeypatch.setattr(os, "uname", lambda: os.uname_result(("Linux", "host", "6.1.0-13-amd64", "#1", "x86_64")))
    assert files.can_sync_all(mounted)
    monkeypatch.setattr(os, "uname", lambda: os.uname_result(("Linux", "host", "5.15.0", "#1", "x86_64")))
    assert not files.can_sync_all(mounted)
