"""The registry's checkers: child processes that parse and compare, so that a monstrous schema holds up nothing else.

A checker starts when a job needs it, and ends after some minutes without one.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import pickle
import signal
import socket
import subprocess
import sys
from typing import Protocol

from logeion.builds import kept
from logeion.schemas import SchemaError, SchemaLimitError

from ..component import Component
from . import checker
from .errors import Code, RegistryError

log: logging.Logger = logging.getLogger(__name__)


# Two, so that one long job leaves a checker to the others.
CHECKERS = 2
# How long a job may take with its wait for a checker, however little CPU it gets.
JOB_S = 30.0
IDLE_S = 300.0


class Job[T](Protocol):
    """One of ``jobs.py``."""

    def run(self) -> T: ...


class _Checker:
    def __init__(self, title: str) -> None:
        self._socket, theirs = socket.socketpair()
        self._socket.setblocking(False)
        self.idle: asyncio.TimerHandle | None = None
        # The child finds the dependencies where this process has found them, and not in the working directory.
        environment = os.environ | {"PYTHONPATH": os.pathsep.join(filter(None, sys.path))}
        program, self._unsent_code = kept.child_program(checker.__name__)
        command, pipe = [*program, title], theirs.fileno()
        try:
            # A group of its own, so that a kill reaches the compiler that it may have started.
            self.process = subprocess.Popen(command, stdin=pipe, stdout=pipe, env=environment, process_group=0)
        except OSError:
            self._socket.close()
            raise
        finally:
            theirs.close()

    async def run_job(self, job: object) -> object:
        """Raises ``ConnectionError`` if the process ends."""
        if self._unsent_code:
            await asyncio.get_running_loop().sock_sendall(self._socket, self._unsent_code)
            self._unsent_code = b""
        await asyncio.get_running_loop().sock_sendall(self._socket, checker.encode_frame(job))
        return pickle.loads(await self._read_exactly(int.from_bytes(await self._read_exactly(4))))

    async def _read_exactly(self, size: int) -> bytearray:
        data = bytearray()
        while len(data) < size:
            more = await asyncio.get_running_loop().sock_recv(self._socket, min(size - len(data), 1 << 20))
            if not more:
                raise ConnectionResetError("the checker has ended")
            data += more
        return data

    def kill(self) -> None:
        if self.process.returncode is None:
            with contextlib.suppress(OSError):
                os.killpg(self.process.pid, signal.SIGKILL)
        self._socket.close()


class Checkers(Component):
    """``title`` names the processes, for people who list processes."""

    def __init__(self, loop: asyncio.AbstractEventLoop, title: str) -> None:
        super().__init__(loop)
        self._title = title
        self._turns = asyncio.Semaphore(CHECKERS)
        self._idle: list[_Checker] = []

    async def run_job[T](self, job: Job[T]) -> T:
        """The job's result. Raises ``RegistryError``."""
        try:
            async with asyncio.timeout(JOB_S), self._turns:
                result = await self._run_in_checker(job)
        except TimeoutError:
            raise RegistryError(Code.TIMED_OUT, f"no checker has finished the schema within {JOB_S:.0f} s") from None
        except OSError as error:
            raise RegistryError(Code.STORE, f"no process can be started to check the schema: {error}") from error
        if isinstance(result, SchemaError):
            raise RegistryError(
                Code.TOO_LARGE if isinstance(result, SchemaLimitError) else Code.BAD_SCHEMA, str(result)
            )
        return result  # type: ignore[return-value]  # the checker has pickled what ``job.run`` returned

    async def _run_in_checker(self, job: object) -> object:
        child = self._acquire_checker()
        try:
            result = await child.run_job(job)
        except ConnectionError:
            raise _error_for_exit_status(await self._kill_and_wait(child)) from None
        except BaseException:
            self._kill_and_wait(child)
            raise
        child.idle = self.start_timer(IDLE_S, self._stop_idle_checker, child)
        self._idle.append(child)
        return result

    def _acquire_checker(self) -> _Checker:
        while self._idle:
            child = self._idle.pop()
            assert child.idle is not None
            child.idle.cancel()
            if child.process.poll() is None:
                return child
            child.kill()
        return _Checker(self._title)

    def _stop_idle_checker(self, child: _Checker) -> None:
        self._idle.remove(child)
        self._kill_and_wait(child)

    def _kill_and_wait(self, child: _Checker) -> asyncio.Future[int]:
        child.kill()
        return self.loop.run_in_executor(None, child.process.wait)


def _error_for_exit_status(status: int) -> RegistryError:
    if status == -signal.SIGPROF:
        return RegistryError(
            Code.TOO_LARGE, f"the work on the schema takes more than {checker.CPU_S:.0f} s of CPU time; simplify it"
        )
    if status in (-signal.SIGABRT, -signal.SIGSEGV):  # how a compiled library ends without memory or stack
        return RegistryError(Code.TOO_LARGE, "the work on the schema needs too much memory; simplify it")
    log.warning("a checker has ended with status %d", status)
    return RegistryError(Code.STORE, f"the process that checked the schema has ended with status {status}")
