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
    "cpu_and_memory_limits",
    "allocate_blocks",
    "has_live_descendants",
    "avoid_huge_pages",
    "begin_writing",
    "boot_id",
    "can_sync_all",
    "check_writeback_error",
    "child_pids",
    "close_inherited_fds",
    "copy_file_range",
    "set_tcp_cork",
    "pids_with_descendants",
    "dirty_page_cache_bytes",
    "release_free_heap_memory",
    "signal_on_parent_exit",
    "enable_descriptor_passing",
    "first_ephemeral_port",
    "is_case_insensitive",
    "is_in_memory",
    "is_in_page_cache",
    "is_process_suspended",
    "kill_child",
    "become_tree_root",
    "detach_from_terminal",
    "run_and_wait_seconds",
    "running_pids",
    "load_into_page_cache",
    "reserve_port",
    "memory_used_bytes",
    "mount_id",
    "read_mount_points",
    "create_flag_fd",
    "enable_dead_peer_detection",
    "parent_start_time",
    "peer_pid",
    "configure_stream_socket",
    "raise_descriptor_limit",
    "set_event_flag",
    "pread_into_buffer",
    "receive_descriptors",
    "peer_is_same_user",
    "send_descriptor",
    "send_file",
    "set_process_title",
    "short_socket_path",
    "sync_all",
    "sync_data",
    "sync_directory",
    "test_and_clear_flag",
    "set_receive_low_watermark",
    "open_wakeup_pipe",
    "watch_process_exits",
    "write_nonblocking",
    "write_buffers",
]
