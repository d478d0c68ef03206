"""A scenario as its TOML file has it."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import click
import msgspec
from msgspec import Meta

from logeion.admin_api.steering import CHAOS_VERBS, DelayMs, Factor, JumpMs, Order, Percent, Seconds, Verb

FILE_MAX = 1024 * 1024


class LoadSettings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The topic of the load. ``rate`` is the records a second of each partition."""

    partitions: Annotated[int, Meta(ge=1, le=64)] = 3
    replicas: Annotated[int, Meta(ge=1, le=32_767)] | None = None
    rate: Annotated[int, Meta(ge=1, le=1000)] = 100
    record_bytes: Annotated[int, Meta(ge=16, le=100_000)] = 100


class ScenarioStep(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One fault. The next step comes after ``wait`` seconds, or else once the cluster has recovered from the fault."""

    do: Verb
    target: int | str | list[int | str] = []
    seconds: Seconds = 3.0
    delay_ms: DelayMs = 200
    wait: Annotated[float, Meta(ge=0, le=3600)] | None = None
    jump_ms: JumpMs = 60_000
    factor: Factor = 5.0
    percent: Percent = 10.0

    def __post_init__(self) -> None:
        if self.do not in CHAOS_VERBS:
            raise ValueError(f"`do` is one of {', '.join(CHAOS_VERBS)}")
        if (self.target == []) != (self.do == "heal"):
            raise ValueError("heal takes no target" if self.do == "heal" else f"{self.do} needs a target")

    def to_fault_order(self, name: str) -> Order:
        """The order, for a load whose topic and group have this name."""
        given = self.target if isinstance(self.target, list) else [self.target]
        targets = [str(item).replace("{topic}", name).replace("{group}", name) for item in given]
        return Order(
            verb=self.do,
            targets=targets,
            seconds=self.seconds,
            delay_ms=self.delay_ms,
            jump_ms=self.jump_ms,
            factor=self.factor,
            percent=self.percent,
        )


class Scenario(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The whole file."""

    step: Annotated[list[ScenarioStep], Meta(min_length=1)]
    load: LoadSettings = LoadSettings()
    max_gap_ms: Annotated[int, Meta(ge=1)] | None = None


def read_scenario(path: Path) -> Scenario:
    """Raises a usage error that names the place in the file."""
    try:
        with path.open("rb") as file:
            content = file.read(FILE_MAX + 1)
        if len(content) > FILE_MAX:
            raise click.UsageError(f"{path} has more than {FILE_MAX} bytes")
        return msgspec.toml.decode(content.decode("utf-8-sig"), type=Scenario)
    except OSError as error:
        raise click.UsageError(f"cannot read {path}: {error.strerror}") from None
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        verbs = f"; `do` is one of {', '.join(CHAOS_VERBS)}" if str(error).endswith(".do`") else ""
        raise click.UsageError(f"{path}: {error}{verbs}".replace("`$.", "`")) from None
