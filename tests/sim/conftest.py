"""The simulated processes are the product's own, and have much to say: nobody listens."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from typing import Any

import pytest

from tests.sim.world.world import World


@pytest.fixture(autouse=True)
def quiet() -> Iterator[None]:
    before = logging.root.manager.disable
    logging.disable(logging.CRITICAL)
    yield
    logging.disable(before)


@pytest.fixture(autouse=True)
def closed_worlds() -> Iterator[None]:
    """Closes the worlds that a test leaves. The collector would warn of each task in them that has not begun."""
    left: dict[int, World] = {}
    make, close = World.__init__, World.close

    def made(world: World, *arguments: Any, **options: Any) -> None:
        make(world, *arguments, **options)
        left[id(world)] = world

    def closed(world: World) -> None:
        left.pop(id(world), None)
        close(world)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(World, "__init__", made)
        patch.setattr(World, "close", closed)
        yield
    for world in left.values():
        world.close()
