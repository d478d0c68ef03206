"""What a member needs of a call of ``run``, which is in ``client/handlers/``."""

from __future__ import annotations

from typing import Protocol

from ..positions import TopicPartition


class Running(Protocol):
    """``Dispatcher`` describes each method."""

    def on_state_changed(self) -> None: ...

    def on_commit_called(self) -> None: ...

    def release(self, partitions: list[TopicPartition] | None) -> bool: ...

    async def wait_for_change(self) -> None: ...

    async def wait_for_handlers(self) -> None: ...
