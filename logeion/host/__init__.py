"""What the product asks of the operating system beyond what all systems have in the same form.

``linux.py`` holds all that only Linux has, ``portable.py`` the same functions for macOS. This module chooses one.
``LOGEION_PORTABLE=1`` in the environment chooses the portable ones on Linux, too, so that tests cover them.
"""

from __future__ import annotations

import os
import sys

PORTABLE: bool = not sys.platform.startswith("linux") or os.environ.get("LOGEION_PORTABLE") == "1"

if PORTABLE:
    from .portable import *
else:
    from .linux import *

__all__ = [
    "PORTABLE",
    "MORE",
    "activity",
    "allowance",
    "allocate",
    "any_below",
    "avoid_huge_pages",
    "begin_writing",
    "boot_id",
    "can_sync_all",
    "check_written",
    "children",
    "close_inherited",
    "copy_range",
    "cork",
    "descendants",
    "dirty_bytes",
    "give_back_memory",
    "end_with_parent",
    "expect_descriptors",
    "first_outgoing_port",
    "ignores_case",
    "is_cached",
    "is_stopped",
    "kill_child",
    "lead_tree",
    "leave_terminal",
    "living",
    "load",
    "mark_port",
    "memory",
    "mount_id",
    "read_mount_points",
    "new_flag",
    "notice_lost_peer",
    "parent_start",
    "peer_pid",
    "prepare_stream",
    "raise_descriptor_limit",
    "raise_flag",
    "read_into",
    "receive_descriptors",
    "same_user",
    "send_descriptor",
    "send_file",
    "set_title",
    "short_name",
    "sync_all",
    "sync_data",
    "sync_names",
    "take_flag",
    "wake_at",
    "wake_pipe",
    "watch_ends",
    "write_now",
    "write_pieces",
]
