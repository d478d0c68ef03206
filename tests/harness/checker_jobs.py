"""Jobs that misbehave in the registry's checkers, which import this module."""

from __future__ import annotations

import os
import re


class Pid:
    def run(self) -> int:
        return os.getpid()


class Endless:
    """Compiled code that does not end."""

    def run(self) -> object:
        return re.fullmatch(r"(a+)+b", "a" * 100)


class Greedy:
    def run(self) -> int:
        return len(bytearray(2**31))


class Crash:
    def run(self) -> None:
        os._exit(7)
