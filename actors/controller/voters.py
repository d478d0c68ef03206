"""The voters and their addresses, for nodes without a vote: in the metadata log, and in a file for the next start.

The quorum keeps its voters in entries of its own, which only voters read, and without addresses. Other nodes find the
voters by ``cluster.voters``. That setting may be years old, and all of its nodes may have been replaced one by one. So
the leader writes the set of voters into the metadata log after each change, and every node saves the set that it read
last.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

import msgspec

from logeion.log.disk.files import Files

from ..metadata.image import ADDRESS, QUORUM, ConfigChanged, MetadataImage

log: logging.Logger = logging.getLogger(__name__)

NAME = "quorum-voters"
_LIMIT = 65_536
OTHERS_ASKED = 3

Addresses = dict[int, tuple[str, int]]


def voter_change_records(image: MetadataImage, voters: Sequence[int]) -> list[ConfigChanged]:
    """The records that bring the metadata log up to date with these voters and their registered addresses."""
    now = {
        voter: (broker.cluster_host, broker.cluster_port)
        for voter in sorted(voters)
        if (broker := image.brokers.get(voter)) is not None and broker.cluster_port
    }
    found = [
        ConfigChanged(resource=QUORUM, name=str(voter), key=ADDRESS, value=f"{host}:{port}")
        for voter, (host, port) in now.items()
        if image.voters.get(voter) != (host, port)
    ]
    # A voter that is not registered any more keeps its last address.
    gone = [voter for voter in sorted(image.voters) if voter not in voters]
    return found + [ConfigChanged(resource=QUORUM, name=str(voter), key=ADDRESS, value=None) for voter in gone]


def nodes_to_follow(
    me: int, known: Iterable[int], configured: Iterable[int], registered: Iterable[int], attempt: int = 0
) -> list[int]:
    """The nodes to ask for the metadata log, in this order: the known voters, the configured ones, some other nodes.

    The known and the configured voters may all have been replaced while this node was away for a moment. So each
    ``attempt`` asks a few more of the registered nodes. To ask them all would delay the return to the first voter.
    """
    likely = [node for node in dict.fromkeys((*known, *configured)) if node != me]
    others = sorted(set(registered) - {me, *likely})
    first = attempt * OTHERS_ASKED % max(len(others), 1)
    return likely + (others[first:] + others[:first])[:OTHERS_ASKED]


def load_voter_addresses(data_dir: Path, files: Files | None = None) -> Addresses:
    """The voters that were saved last; empty if the file is missing or damaged, which leaves ``cluster.voters``."""
    path = data_dir / NAME
    try:
        found = msgspec.json.decode((files or Files()).read_file(str(path), _LIMIT), type=dict[str, tuple[str, int]])
        return {int(voter): address for voter, address in found.items()}
    except FileNotFoundError:
        return {}
    except (OSError, ValueError) as error:
        log.warning("%s: cannot be read, and only cluster.voters is known: %s", path, error)
        return {}


def save_voter_addresses(data_dir: Path, voters: Mapping[int, tuple[str, int]], files: Files | None = None) -> None:
    """Save the voters for the next start. If the disk refuses, only this file is missing then."""
    path = data_dir / NAME
    try:
        text = msgspec.json.encode({str(voter): address for voter, address in sorted(voters.items())})
        (files or Files()).replace_file(str(path), text, durable=True)
    except OSError as error:
        log.warning("%s: cannot be written: %s", path, error)
