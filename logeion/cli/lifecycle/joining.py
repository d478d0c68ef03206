"""``serve --join``: a child process runs ``cluster rebalance --onto`` for the new node, once."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
import threading
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from logeion.builds import kept
from logeion.cli.kit import profiles
from logeion.cli.kit.terminal import print_err

# This file in the data directory says that the node has got its share.
JOINED = "joined"
# How long the child may take to start and read its code.
START_S = 30.0


class Joining:
    """``options`` are those of ``cluster rebalance``."""

    def __init__(self, options: Sequence[str]) -> None:
        self._options = options
        self._profile = profiles.current_profile()
        self._child: subprocess.Popen[bytes] | None = None
        # The child's standard input. The child exits when this end closes.
        self._socket: socket.socket | None = None

    def start_rebalance_once(self, directory: Path, details: Mapping[str, Any]) -> None:
        """Called whenever the node's tree has become ready. An earlier child has ended with the earlier tree."""
        if (directory / JOINED).exists():
            return
        listener = next(iter(details["endpoints"].values()))
        protocol = listener["protocol"]
        if protocol != "PLAINTEXT" and not self._profile.source:
            print_err(
                f"warning: the node takes no share of partitions: its listener is {protocol}, so --join needs --profile"
            )
            return
        program, code = kept.child_program(__name__)
        command = [*program, str(directory / JOINED), f"--onto={details['node']}", *self._options]
        if not self._profile.bootstrap:
            command.append(f"--bootstrap={listener['address']}")
        try:
            self._socket, theirs = socket.socketpair()
            with theirs:
                self._child = subprocess.Popen(command, stdin=theirs.fileno())
            self._socket.settimeout(START_S)
            self._socket.sendall(code)
        except OSError as error:
            # Otherwise a slow child would wait for the rest of its code as long as the node runs.
            if self._socket is not None:
                self._socket.close()
            print_err(f"warning: the node runs without its share of partitions: {error}")


def _exit_when_node_exits() -> None:
    os.read(0, 1)
    os._exit(1)


def _run_join_rebalance(joined: str, *options: str) -> None:
    from ..main import main

    threading.Thread(target=_exit_when_node_exits, daemon=True).start()
    try:
        main(["cluster", "rebalance", "--yes", *options])
    except SystemExit as end:
        if end.code:
            print_err("warning: the node lacks its share of partitions; run `logeion cluster rebalance`, or restart it")
        else:
            Path(joined).touch()


if __name__ == "__main__":
    _run_join_rebalance(*sys.argv[1:])
