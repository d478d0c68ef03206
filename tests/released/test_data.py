"""The data of each release keeps opening, whole."""

import shutil

import pytest

from tests.released.record import KINDS, SAMPLES, record_release, unpack_sample

pytestmark = pytest.mark.second_tier


@pytest.mark.parametrize("file", sorted(SAMPLES.glob("*.tar.xz")), ids=lambda file: file.name)
def test_the_data_of_a_release_opens_whole(file, tmp_path):
    unpack_sample(file, tmp_path).check(tmp_path)


@pytest.mark.parametrize("file", sorted(SAMPLES.glob("*-applications.tar.xz")), ids=lambda file: file.name)
def test_a_processor_builds_its_state_from_the_changelogs_of_a_release(file, tmp_path):
    kind = unpack_sample(file, tmp_path)
    shutil.rmtree(tmp_path / "state")
    kind.check(tmp_path)


@pytest.mark.release
@pytest.mark.timeout(900)
def test_newly_recorded_samples_pass_their_checks(tmp_path):
    record_release("new", tmp_path)
    for name in KINDS:
        (folder := tmp_path / name).mkdir()
        unpack_sample(tmp_path / f"new-{name}.tar.xz", folder).check(folder)
