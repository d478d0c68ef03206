"""What clients have done with one topic since the gateway's start."""

from __future__ import annotations

from typing import final

from ...messages import Traffic


@final
class Counters:
    """The fields of ``Traffic``. Compiled code changes these faster than those of a message."""

    def __init__(self) -> None:
        self.records_in: int = 0
        self.bytes_in: int = 0
        self.bytes_out: int = 0
        self.produces: int = 0
        self.failed_produces: int = 0
        self.fetches: int = 0
        self.failed_fetches: int = 0

    def snapshot(self) -> Traffic:
        """The counts, as Node is told them."""
        return Traffic(
            self.records_in,
            self.bytes_in,
            self.bytes_out,
            self.produces,
            self.failed_produces,
            self.fetches,
            self.failed_fetches,
        )
