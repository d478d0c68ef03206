"""An append tries a write without Python code first. Errors and faults on purpose must still reach the log."""

import errno
import os
from unittest import mock

import pytest

from logeion.actors.runtime.faults.host_faults import HostFaults
from logeion.actors.runtime.files.large_files import LargeFiles
from logeion.admin_api.steering import Fault
from logeion.wire.errors import StorageError
from tests.log.world import append, open_log, records_of


@pytest.fixture
def log(tmp_path):
    opened = open_log(LargeFiles(), tmp_path / "orders-0", flush="os")
    opened.become_leader(0)
    yield opened
    opened.close(clean=False)


def half(fd, data, at):
    return os.pwrite(fd, data[: len(data) // 2], at)


@pytest.mark.parametrize("failure", [half, OSError(errno.ENOSPC, "full")])
def test_a_direct_write_that_fails_or_falls_short_is_made_again(log, failure):
    with mock.patch.object(LargeFiles, "write_directly", side_effect=failure) as directly:
        append(log, b"first")
    append(log, b"second")
    assert directly.called and records_of(log) == {0: b"first", 1: b"second"}


@pytest.mark.parametrize("verb", ["write-error", "disk-full", "disk-read-only"])
def test_a_fault_on_purpose_hits_a_small_append_until_it_ends(log, verb):
    faults = HostFaults(mock.Mock(), "worker")
    try:
        faults.set_faults([mock.Mock(Fault, verb=verb)])
        with pytest.raises(StorageError, match="on purpose"):
            append(log, b"refused")
    finally:
        faults.set_faults([])
    append(log, b"taken")
    assert records_of(log) == {0: b"taken"} and LargeFiles.write_directly is os.pwrite
