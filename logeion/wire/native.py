"""The options of a class for mypyc. They mean nothing in the plain build, which need not have mypy's package.

``acyclic=True`` hides the objects from the garbage collector, so none of them may be left in a cycle of references.
``free_list_len=1`` keeps one freed object for the next.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

__all__ = ["mypyc_attr"]

if TYPE_CHECKING:
    from mypy_extensions import mypyc_attr
else:

    def mypyc_attr(**options):
        return lambda given: given
