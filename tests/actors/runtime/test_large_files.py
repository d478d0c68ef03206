"""The call that frees a large file runs in another thread."""

import os
import queue
import threading

import pytest

from logeion.actors.runtime.files.large_files import LARGE_BYTES
from logeion.actors.runtime.files.own_files import OwnFiles


@pytest.mark.parametrize("last", ["name", "descriptor"])
def test_a_thread_frees_a_large_file(tmp_path, monkeypatch, last):
    path, files, close, closers = tmp_path / "segment", OwnFiles(), os.close, queue.SimpleQueue()
    path.touch()
    os.truncate(path, LARGE_BYTES)

    def noted(fd):
        found = os.fstat(fd)
        close(fd)
        if (found.st_nlink, found.st_size) == (0, LARGE_BYTES):
            closers.put(threading.current_thread())

    monkeypatch.setattr(os, "close", noted)
    if last == "name":
        files.unlink(str(path))
    else:
        fd = files.open(str(path), os.O_RDONLY)
        path.unlink()
        files.close(fd)
    assert not path.exists()
    assert closers.get(timeout=10) is not threading.current_thread()
