"""How much work something is, as a number that is the same on every machine: the bytecode instructions it takes."""

from __future__ import annotations

import sys
from collections.abc import Callable
from types import FrameType
from typing import Any


def operations(work: Callable[[], object]) -> int:
    """The instructions that this work takes in Python code; loops inside of C functions do not count."""
    count = 0

    def trace(frame: FrameType, event: str, argument: Any) -> Any:
        nonlocal count
        # From Python 3.12 on, only a frame that has its ``f_trace`` can switch opcodes on.
        frame.f_trace, frame.f_trace_opcodes, frame.f_trace_lines = trace, True, False
        count += event == "opcode"
        return trace

    # Python 3.12 traces opcodes only if some frame has asked for them before ``settrace``.
    sys._getframe().f_trace_opcodes = True
    before = sys.gettrace()
    sys.settrace(trace)
    try:
        work()
    finally:
        sys.settrace(before)
    return count
