"""Which of ``accept-cut`` and ``accept-loss`` a log at rest needs. All functions raise ``StorageError``."""

from __future__ import annotations

from ..checks import held
from ..checks.at_rest import LogAtRest
from ..checks.scrub import Scrub
from ..checks.survey import Hole
from ..config import LogConfig
from ..disk.store import Store
from ..formats import checkpoints, names
from . import mending


def is_replicated(log: LogAtRest) -> bool:
    """Whether other nodes have had copies of this log (docs/internals/replication.md, D8)."""
    if names.METADATA in mending.find_unusable_auxiliary_files(log.store):
        return False
    topic_id = log.store.read_decoded(names.METADATA, checkpoints.decode_topic_id)
    partition = log.store.directory.rpartition("-")[2]
    return any(
        (key[0], str(key[1])) == (topic_id, partition)
        for key in held.list_held_partitions(Store(log.files, log.store.parent_directory))
    )


def describe_first_damage(log: LogAtRest) -> str:
    """The first thing that ``accept-loss`` would mend or give up; nothing for a sound log."""
    for name in mending.find_unusable_auxiliary_files(log.store):
        return f"{name} cannot be used"
    scrub = Scrub(log.survey_expected_contents(LogConfig()), replicated=False)
    if scrub.survey.swaps:
        return "a compaction is unfinished"
    for _ in scrub.scan_in_steps():
        pass
    return str(scrub.holes[0]) if scrub.holes else scrub.first_damage_message


def find_hole_in_acked_records(log: LogAtRest) -> Hole | None:
    """A damaged place at which ``accept-cut`` would end the log, although acknowledged records follow."""
    survey = log.survey_expected_contents(LogConfig())
    failure = log.store.read_decoded(names.FAILED, checkpoints.decode_sync_failure)
    acknowledged = max(survey.certain, failure.synced_end if failure else 0)
    holes = (found for found in survey.walk_batches_and_holes(survey.recovery_point) if isinstance(found, Hole))
    return next((hole for hole in holes if hole.end < acknowledged), None)
