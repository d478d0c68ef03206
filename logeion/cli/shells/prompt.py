"""The shell's prompt: history, completion, and a bar with the state of the cluster."""

from __future__ import annotations

import contextlib
import os
import re
import threading
import time
from pathlib import Path

from prompt_toolkit import PromptSession
from prompt_toolkit.formatted_text import StyleAndTextTuples
from prompt_toolkit.history import FileHistory

from logeion.cli.kit.terminal import escape_to_single_line, print_out

from .completer import ShellCompleter
from .names import LiveNames
from .session import Session

LOOK_S = 2.0
_PRIVATE = re.compile(r"^ |password|secret|token|jaas", re.IGNORECASE)


class History(FileHistory):
    """A file that only the user can read. It gets no line that begins with a space or may hold a secret."""

    def __init__(self) -> None:
        try:
            path = Path(os.environ.get("XDG_STATE_HOME") or "~/.local/state").expanduser() / "logeion" / "history"
            path.parent.mkdir(parents=True, exist_ok=True)
            os.close(os.open(path, os.O_RDWR | os.O_CREAT, 0o600))
        except OSError, RuntimeError:  # RuntimeError: the user has no home folder
            path = Path(os.devnull)
        super().__init__(str(path))

    def store_string(self, string: str) -> None:
        if not _PRIVATE.search(string):
            with contextlib.suppress(OSError, UnicodeError):
                super().store_string(string)


def run_prompt_loop(session: Session) -> None:
    """Read and run lines until ``exit`` or Ctrl-D."""
    names, where = LiveNames(session), session.profile.source or session.bootstrap.partition(",")[0]

    def render_status_bar() -> StyleAndTextTuples:
        return [
            ("" if names.well else "ansired", escape_to_single_line(f" {where} │ {session.output} │ {names.status} "))
        ]

    prompt: PromptSession[str] = PromptSession(
        [("bold ansicyan", "logeion> ")],
        history=History(),
        completer=ShellCompleter(names.names_of_kind),
        complete_in_thread=True,
        complete_while_typing=False,
        bottom_toolbar=render_status_bar,
    )

    def refresh_status_loop() -> None:
        while True:
            names.refresh_brokers()
            prompt.app.invalidate()
            time.sleep(LOOK_S)

    threading.Thread(target=refresh_status_loop, name="status", daemon=True).start()
    print_out("Try `tree` or `help`. Tab completes, Ctrl-C ends a command, Ctrl-D leaves.")
    with contextlib.suppress(EOFError):
        while not session.ended:
            with contextlib.suppress(KeyboardInterrupt):
                # A pasted text may have several lines.
                for line in prompt.prompt().splitlines():
                    if session.run(line) or session.ended:
                        break
                names.invalidate_cache()
