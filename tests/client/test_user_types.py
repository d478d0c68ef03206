"""What mypy sees of a typed topic."""

from pathlib import Path

import pytest

PROGRAM = """
from typing import Literal, assert_type
from logeion.client.topics import Topic
from logeion.streams import Processor, Tumbling

class Order: ...

assert_type(Topic("t", key=str, value=Order), Topic[str, Order])
assert_type(Topic("t", key=str, value=Order | None), Topic[str, Order | None])
assert_type(Topic("t", value=Order | None, codec="avro"), Topic[bytes, Order | None])
assert_type(Topic("t", key=Literal["a", "b"]), Topic[Literal["a", "b"], bytes])
assert_type(Processor("p").table("t", key=str, value=Order | None)["a"], Order | None)
assert_type(Processor("p").table("t", key=str, value=list[Order])["a"], list[Order])
last = Topic("t", key=str, value=Order | None)
Processor("p").window("w", last, Tumbling(1), start=None, value=Order | None, to=last)
Topic("t", value=Order())  # type: ignore[call-overload]
"""


@pytest.mark.second_tier
def test_a_union_is_a_topics_type(monkeypatch: pytest.MonkeyPatch) -> None:
    from mypy import api  # `make test` does not install it

    monkeypatch.chdir(Path(__file__).parents[2])
    said, errors, status = api.run(["--strict", "--follow-imports=silent", "-c", PROGRAM])
    assert not status, said + errors
