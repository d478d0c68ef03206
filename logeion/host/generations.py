"""Moves objects between the generations of Python's garbage collector, by CPython's stable C interface."""

from __future__ import annotations

import ctypes
import gc
import operator
from collections.abc import Iterable

_CALL = ctypes.PYFUNCTYPE(None, ctypes.py_object)
_UNTRACK_AND_TRACK = (_CALL(("PyObject_GC_UnTrack", ctypes.pythonapi)), _CALL(("PyObject_GC_Track", ctypes.pythonapi)))


def make_young(objects: Iterable[object]) -> None:
    """Move these objects to the youngest generation. That does no harm to an object that is still in use."""
    # No Python code may run between the two calls: another thread could track a dict, and a second tracking is fatal.
    enabled = gc.isenabled()
    gc.disable()
    try:
        for part in filter(gc.is_tracked, objects):
            list(map(operator.call, _UNTRACK_AND_TRACK, (part, part)))
    finally:
        if enabled:
            gc.enable()
