"""Which Queue may give locks in a leader epoch."""

from __future__ import annotations

import pytest

from logeion.actors import messages as m
from logeion.actors.partition import claims


def test_only_its_holder_drops_a_claim_and_the_claims_have_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(claims, "CLAIMS_MAX", 2)
    held = claims.Claims()

    def grant(group: str, incarnation: int) -> bool:
        return held.grant(m.ClaimLocks(epoch=0, group=group, incarnation=incarnation))

    assert grant("a", 1) and not grant("a", 2)
    held.drop(m.DropClaim(group="a", incarnation=2))
    assert not grant("a", 3)
    held.drop(m.DropClaim(group="a", incarnation=1))
    assert grant("a", 4) and grant("b", 5) and not grant("c", 6)
