"""What the commands of this package share: their common options, the confirmation, and the last line."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Coroutine, Iterator, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from logeion.cli.kit.common import confirm_or_abort, print_json, run_with_cluster_client
from logeion.cli.kit.terminal import print_err, print_out

if TYPE_CHECKING:
    from logeion.client.net.cluster import Cluster


class Pace(NamedTuple):
    """How many partitions move at once, and how many bytes a second each node copies."""

    parallel: int
    rate: int | None


class Job(NamedTuple):
    """The values of the common options. ``wait_s`` is the limit for one step."""

    bootstrap: str
    timeout_s: float
    wait_s: float
    output: str
    yes: bool
    dry_run: bool

    def run_with_cluster[T](self, work: Callable[[Cluster], Coroutine[Any, Any, T]]) -> T:
        """Runs ``work`` with a connected Cluster."""
        return run_with_cluster_client(self.bootstrap, self.timeout_s, work)

    def confirm_unless_dry_run(self, question: str) -> bool:
        """False for a dry run. Otherwise asks the question, if there is one, and raises unless the user agrees."""
        if question and not self.dry_run:
            confirm_or_abort(question, self.yes, unattended=False)
        return not self.dry_run

    def print_result(self, text: str, result: Mapping[str, object]) -> None:
        """Prints the result."""
        if self.output == "json":
            print_json({"done": not self.dry_run, **result})
        else:
            print_out("dry run: nothing was changed" if self.dry_run else text)


@contextlib.contextmanager
def print_resume_hint_on_error(how: Callable[[], str]) -> Iterator[None]:
    """Says how to go on after an error or Ctrl-C."""
    try:
        yield
    except BaseException:
        print_err(f"stopped: {how()}")
        raise
