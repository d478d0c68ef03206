"""What a release has offered is still there."""

import json

import pytest

from tests.harness.broker import running_broker
from tests.released.record import SAMPLES
from tests.released.surface import compare_parameters, describe_surface, find_breaks, list_parameters, list_python_names

pytestmark = pytest.mark.second_tier


def test_all_that_each_release_has_offered_is_still_there(tmp_path):
    with running_broker(tmp_path) as broker:
        today = describe_surface(broker, internal=True)
    releases = {file.stem: json.loads(file.read_text()) for file in SAMPLES.glob("*.json")}
    assert releases
    assert [f"{commit}: {text}" for commit, old in releases.items() for text in find_breaks(old, today)] == []


def test_a_new_sample_has_no_internal_member():
    offered, with_internal = (dict(list_python_names(internal=internal)) for internal in (False, True))
    assert "logeion.client.Cluster.retrying" in with_internal.keys() - offered.keys()
    assert "logeion.Producer.send" in offered


def test_a_lost_name_flag_or_version_is_a_break_and_a_new_one_is_none():
    small = {"python": {}, "commands": {"up": []}, "protocol": {"0": [3, 9]}, "routes": []}
    large = {"python": {"connect": None}, "commands": {"up": ["-n"]}, "protocol": {"0": [0, 9]}, "routes": ["/"]}
    assert list(find_breaks(small, large)) == []
    assert sorted(text.partition(":")[0] for text in find_breaks(large, small)) == sorted(large)


@pytest.mark.parametrize(
    ("function", "breaks"),
    [
        (lambda topic, value, headers=(), *, key=None: None, []),
        (lambda topic, value, **options: None, []),
        (lambda topic, value: None, ["takes no key"]),
        (lambda topic, value, *, key: None, ["requires key"]),
        (lambda value, topic, *, key=None: None, ["has other positional parameters"]),
    ],
)
def test_a_signature_must_take_each_earlier_call(function, breaks):
    before = list_parameters(lambda topic, value, *, key=None: None)
    assert list(compare_parameters(before, list_parameters(function))) == breaks
