"""``logeion run`` under a test or a benchmark, with the proof that nothing of it is left in the end."""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

from logeion.console.jobs import InstanceStatus, RunnerStatus
from logeion.runner.plan import try_read_json
from tests.harness.command import LOGEION, READY_S, Command
from tests.harness.polling import until


class JobRunner(Command):
    """One runner of the job ``name``. Its instances have ``folder`` as their working directory."""

    def __init__(self, folder: Path, name: str, host: str, wrapper: Sequence[str] = ()) -> None:
        super().__init__(folder, log=f"log-{host}")
        self.name, self.host, self._wrapper = name, host, wrapper

    def run(self, bootstrap: str, flags: Sequence[str], command: Sequence[str], environment: dict[str, str]) -> None:
        own = ["--name", self.name, "--host", self.host, "--state-dir", "state", "-b", bootstrap]
        line = [*self._wrapper, *LOGEION, "run", *own, *flags, "--", *command]
        self.launch(line, cwd=self.folder, env=os.environ | environment)

    def status(self) -> RunnerStatus | None:
        """The runner's last report."""
        return try_read_json(self.folder / "state" / f"{self.name}.{self.host}" / "status.json", RunnerStatus)

    def instance(self, number: int, *states: str, restarts: int = 0) -> InstanceStatus:
        """This instance, once it has had ``restarts`` restarts and is in one of these states, or else has a process."""

        def found() -> InstanceStatus | None:
            status = self.status()
            for instance in status.instances if status else ():
                if (
                    instance.number == number
                    and instance.restarts >= restarts
                    and (instance.state in states if states else instance.pid)
                ):
                    return instance
            return None

        instance: InstanceStatus = until(found, READY_S, lambda: f"{self.status()}\n{self.log_tail()}")
        self.processes()
        return instance

    def actor(self, name: str) -> int:
        """The pid of one of the runner's own processes, such as "agent" or "keeper 0"."""
        title = f"logeion[{self.name}] {name}"
        return int(until(lambda: [pid for pid, its in self.processes().items() if its == title], READY_S, title)[0])


def python(program: str, *arguments: str) -> list[str]:
    return [sys.executable, "-c", program, *arguments]


@contextlib.contextmanager
def running_job(
    folder: Path,
    bootstrap: str,
    name: str,
    command: Sequence[str],
    *flags: str,
    host: str = "here",
    environment: dict[str, str] | None = None,
    wrapper: Sequence[str] = (),
) -> Iterator[JobRunner]:
    """A runner that is stopped at the end, unless it has ended by itself."""
    runner = JobRunner(folder, name, host, wrapper)
    try:
        runner.run(bootstrap, flags, command, environment or {})
        yield runner
        assert runner.process is not None
        if runner.process.poll() is None:
            assert runner.stop() == 0, runner.log_tail()
        assert "actor ends" not in runner.log.read_text(), runner.log_tail()
    finally:
        runner.destroy()
