"""mypyc's class options and integers. They mean nothing in the plain build, which need not have mypy's package.

``acyclic=True`` hides the objects from the garbage collector, so none of them may be left in a cycle of references.
``free_list_len=1`` keeps one freed object for the next. ``i64`` and ``u64`` wrap around only in compiled code.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

__all__ = ["i64", "mypyc_attr", "u64"]

if TYPE_CHECKING:
    from mypy_extensions import i64, mypyc_attr, u64
else:
    i64 = u64 = int

    def mypyc_attr(**options):
        return lambda given: given
