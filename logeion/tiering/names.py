"""The keys of the objects. Pure.

    <cluster id>/<topic name>=<topic id>/<tier id>/<partition>/
        manifest                  the record of what the partition has in the store
        <stem>.<number>.chunk     whole batches
        <stem>.index              the chunks of one remote segment
        <stem>.page               older entries of the manifest
        <stem>.aside              a manifest of the segments that a new leader's log did not have

A stem is ``<start offset>-<end offset>-<generation>-<leader epoch>-<attempt>``. So a listing is in the order of
offsets, and no two attempts write the same key.
"""

from __future__ import annotations

import re
from typing import NamedTuple

MANIFEST = "manifest"
CHUNK, INDEX, PAGE, ASIDE = ".chunk", ".index", ".page", ".aside"
# A part of a key has at most 255 characters. The manifest has the topic's whole name.
NAME_MAX = 200

_NAME = re.compile(
    r"(\d{20})-(\d{20})-(\d{1,10})-(\d{1,10})-([0-9a-f]{16})(?:\.\d{6,}\.chunk|\.index|\.page|\.aside)", re.ASCII
)


class Stem(NamedTuple):
    """What the names of one attempt's objects have in common."""

    start: int
    end: int
    generation: int
    epoch: int
    attempt: int

    def __str__(self) -> str:
        return f"{self.start:020d}-{self.end:020d}-{self.generation}-{self.epoch}-{self.attempt:016x}"

    @property
    def generation_and_epoch(self) -> tuple[int, int]:
        """Of two writers, the newer one is the greater."""
        return self.generation, self.epoch

    def chunk_name(self, number: int) -> str:
        """The name of a chunk."""
        return f"{self}.{number:06d}{CHUNK}"


def parse_stem(name: str) -> Stem | None:
    """The stem of a name below a partition's prefix; None for the manifest, and for what Logeion has not written."""
    match = _NAME.fullmatch(name)
    return match and Stem(int(match[1]), int(match[2]), int(match[3]), int(match[4]), int(match[5], 16))


def cluster_prefix(cluster_id: str) -> str:
    """Where the objects of a cluster are."""
    return re.sub(r"[^A-Za-z0-9_-]", "_", cluster_id)[:NAME_MAX] + "/"


def tier_prefix(cluster_id: str, topic: str, topic_id: str, tier_id: str) -> str:
    """Where the objects of a topic are, for as long as it has this tier id."""
    return f"{cluster_prefix(cluster_id)}{topic[:NAME_MAX]}={topic_id}/{tier_id}/"


def partition_prefix(cluster_id: str, topic: str, topic_id: str, tier_id: str, partition: int) -> str:
    """Where the objects of a partition are."""
    return f"{tier_prefix(cluster_id, topic, topic_id, tier_id)}{partition}/"
