"""What a new or removed ``repartition`` or ``history`` means for a task that has run before. Pure."""

from __future__ import annotations

from ..errors import StreamsError
from ..history import HistoryOf, Versions
from ..processor import Processor, ProcessorInput
from ..routes import DIRECT, ExchangeProgress
from ..tables import TableOf
from .checkpoint import Checkpoint


def apply_input_changes(processor: Processor, checkpoint: Checkpoint, anew: str) -> None:
    """Has a new table read its topic from the start. Raises StreamsError for a change that would lose records or state.

    Call it before the checkpoint notes the shapes of new state. ``anew`` is the hint for beginning anew.
    """
    for progress in checkpoint.repartitioned.values():
        if gone := progress.routes - {DIRECT, *processor.routes}:
            raise StreamsError(
                f"{processor!r} has read the repartitioned input {min(gone)}, whose records may be on their way",
                f"keep that repartition(…) with a handler, or {anew}",
            )
    for name, source in processor.sources.items():
        if checkpoint.offsets.get(name):
            routes = checkpoint.repartitioned.get(name, ExchangeProgress()).routes
            if not source.is_table:
                _check_state_fits_repartition(processor, checkpoint, source, routes, anew)
            elif (source.handlers and routes and DIRECT not in routes) or any(
                _is_new_table(table, checkpoint) for table in (source, *source.routes.values()) if table.handlers
            ):
                if routes:
                    raise StreamsError(
                        f"{processor!r} cannot fill a new table or history from the repartitioned topic {name}",
                        f"take the change back, or {anew}",
                    )
                checkpoint.offsets[name] = 0
    checkpoint.routes = list(processor.routes)
    histories = [state.topic.name for state in processor.states if isinstance(state, Versions)]
    checkpoint.horizons = {name: checkpoint.horizons.get(name, 0) for name in histories}


def _is_new_table(source: ProcessorInput, checkpoint: Checkpoint) -> bool:
    table = source.dependent_state_stores[0]
    if isinstance(table, HistoryOf):
        return table.versions.topic.name not in checkpoint.horizons
    return table.name not in checkpoint.shapes


def _check_state_fits_repartition(
    processor: Processor, checkpoint: Checkpoint, source: ProcessorInput, routes: set[str], anew: str
) -> None:
    """State that the input's own handlers have written stays in their tasks, while its keys go to others."""
    new = [route for name, route in source.routes.items() if name not in checkpoint.routes]
    if not new or not processor.check_keys:
        return
    states = [state for route in new for state in route.dependent_state_stores]
    if not source.handlers and (not routes or DIRECT in routes):
        states = [state for state in processor.states if not isinstance(state, TableOf | Versions)]
    if kept := [repr(state.name) for state in states if state.name in checkpoint.shapes]:
        raise StreamsError(
            f"{processor!r} now repartitions {source.topic.name}, so keys may leave their state in {', '.join(kept)}",
            f"give that state new names, so that it begins empty, or {anew}. If no key leaves its state, start once "
            "with Processor(…, check_keys=False)",
        )
