"""The question of a command whose side effect deletes records."""

from __future__ import annotations

from collections.abc import Sequence

from logeion.wording import format_count

from .common import confirm_or_abort
from .terminal import print_err

NAMED_MAX = 20


def confirm_deletions(losses: Sequence[str], question: str, yes: bool) -> None:
    """Shows the losses and asks, if there are any. A script needs --yes."""
    for loss in losses[:NAMED_MAX]:
        print_err(f"warning: {loss}")
    if len(losses) > NAMED_MAX:
        print_err(f"warning: and {format_count(len(losses) - NAMED_MAX, 'more such warning')}")
    if losses:
        confirm_or_abort(question, yes, unattended=False)
