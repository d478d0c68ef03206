"""The exit codes of a node's processes; from 64 on they mean what sysexits.h says. Pure."""

from __future__ import annotations

EXIT_IDLE = 0
"""A Coordinator whose group needs it no more."""
EXIT_FAILED = 1
"""The command gives up."""
EXIT_MOVED = 3
"""A leader makes way for its next start in another worker."""
EXIT_DAMAGED = 65
"""The log is damaged. Node has it mended."""
EXIT_CRASH = 70
"""An exception that nothing caught. Another start may help."""
EXIT_ORPHAN = 71
"""The process above has ended, and its node with it."""
EXIT_INTENSITY = 72
"""The Supervisor has restarted its actors too often."""
EXIT_STORAGE = 74
"""The log cannot be used any more. Node takes the replica offline and reports the cause, or has it replaced."""
EXIT_LOST = 75
"""A Coordinator's partition or index is in doubt."""
EXIT_CONFIG = 78
"""The same configuration and the same files would fail again."""
