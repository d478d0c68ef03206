"""The Thespian side of the Agent and of a Keeper. Thespian has the main thread, and the actor works in a second."""

from __future__ import annotations

import abc
import logging
import os
import signal
import threading
from typing import Any

from logeion import host
from logeion.actors.messages.exit_codes import EXIT_CRASH
from logeion.actors.runtime.output.log_format import set_up_logging
from logeion.actors.runtime.process.thespian_traps import restore_fault_signals
from logeion.actors.runtime.process.thespian_types import Actor
from logeion.actors.runtime.specs import ActorSpec
from logeion.actors.settings.sections import LogSection

from .plan import Plan

log: logging.Logger = logging.getLogger(__name__)


class RunnerActor(Actor, abc.ABC):
    """The process ends when ``run_main_loop`` does. Each signal is a byte with its number, read from ``signals``."""

    @staticmethod
    def actorSystemCapabilityCheck(capabilities: object, requirements: object) -> bool:
        return True

    def __init__(self, capabilities: object = None, requirements: dict[str, bytes] | None = None) -> None:
        assert requirements is not None
        self.spec: ActorSpec = ActorSpec.decode(requirements["spec"])
        self.plan: Plan = Plan.current
        restore_fault_signals()
        set_up_logging(LogSection(), f"{self.plan.name}/{self.spec.kind}")
        host.set_process_title(self.plan.process_title(self.spec.actor.replace("/", " ")))
        reading, waker = host.open_wakeup_pipe()
        self.signals: int = reading
        signal.set_wakeup_fd(waker, warn_on_full_buffer=False)
        for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGCHLD):
            signal.signal(number, lambda *_: None)
        try:
            self.set_up_in_main_thread()
        except OSError as error:
            log.error("cannot start actor=%s error=%s", self.spec.actor, error)
            os._exit(EXIT_CRASH)
        threading.Thread(target=self._work_then_exit, name="work", daemon=True).start()

    def receiveMessage(self, message: Any, sender: Any) -> None:
        """Thespian's own messages need no answer."""

    def set_up_in_main_thread(self) -> None:
        """What must be done in the main thread. Raises ``OSError``."""

    @abc.abstractmethod
    def run_main_loop(self) -> None:
        """The actor's life."""

    def _work_then_exit(self) -> None:
        try:
            self.run_main_loop()
        except BaseException as error:
            log.critical("actor ends actor=%s error=%s", self.spec.actor, error, exc_info=error)
            os._exit(EXIT_CRASH)
        os._exit(0)
