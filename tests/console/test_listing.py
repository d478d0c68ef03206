"""The order and the filter of the admin API's lists."""

from __future__ import annotations

import pytest

from logeion.actors.node.monitor.routes.queries import Listing
from logeion.admin_api.view import NodeRow
from logeion.console.routes import HttpError

ROWS = [
    {"name": "b", "lag": 2, "topics": [], "figures": {"failed": 7}},
    {"name": "C", "lag": None, "topics": [], "figures": None},
    {"name": "a", "lag": 30, "topics": [], "figures": {"failed": 1}},
    {"name": "d", "lag": 2, "topics": [], "figures": {"failed": 3}},
]


@pytest.mark.parametrize(
    ("sort", "names"),
    [
        ("", "bCad"),
        ("-rank", "daCb"),
        ("name", "abCd"),
        ("lag", "bdaC"),
        ("-lag", "abdC"),
        ("-lag,name", "adbC"),
        ("figures.failed", "adbC"),
    ],
)
def test_the_whole_list_is_sorted_before_a_page_is_cut_and_unknown_values_come_last(sort: str, names: str) -> None:
    pages = [Listing(sort=sort, skip=skip, limit=2).paginate(ROWS) for skip in (0, 2)]
    assert "".join(row["name"] for page in pages for row in page["rows"]) == names


@pytest.mark.parametrize(
    "sort", ["colour", "topics", "name.upper", "__doc__", "name.__doc__", ",", "--name", "name,name,name,name,name"]
)
def test_only_texts_and_numbers_of_the_rows_sort(sort: str) -> None:
    node = NodeRow(node=1, host="h", port=1, rack=None, state="running", leads=0, replicas=0)
    for rows in (ROWS, [node]):
        with pytest.raises(HttpError, match="`sort` must name"):
            Listing(sort=sort).paginate(rows)


def test_a_state_matches_by_whole_words_and_only_if_that_is_asked_for() -> None:
    assert Listing(match="No consumer", states=True).matches("billing", "no_consumer")
    assert Listing(match="bill", states=True).matches("billing", "working")
    assert not Listing(match="work", states=True).matches("billing", "working")
    assert not Listing(match="-", states=True).matches("billing", "working")
    assert not Listing(match="working").matches("billing", "working")
