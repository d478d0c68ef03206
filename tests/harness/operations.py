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
        # Only a frame that has its ``f_trace`` can switch opcodes on.
        frame.f_trace, frame.f_trace_opcodes, frame.f_trace_lines = trace, True, False
        count += event == "opcode"
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        work()
    finally:
        sys.settrace(before)
    return count
