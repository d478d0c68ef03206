"""Bugs planted in a copy of the product, to show that the runs on test hosts can see them. Needs root.

    python -m tests.hosts.plants [NAME ...]

A bug is caught only if a run names an anomaly: a run that merely breaks off does not count.
Exits with 1 if a bug is not caught.
"""

from __future__ import annotations

import os
import shutil
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

from tests.harness.hosts import sandbox
from tests.harness.tools import ROOT
from tests.hosts import chaos

# The number of faults in each attempt.
ATTEMPTS = (2, 6, 18)
LEADER, FOLLOWER = "actors/partition/machine.py", "actors/replica/machine.py"


class Plant(NamedTuple):
    """``right`` becomes ``wrong`` in each of the files. ``faults`` should bring the bug to light."""

    faults: str
    files: tuple[str, ...]
    right: str
    wrong: str


PLANTS = {
    "acknowledges_before_the_sync": Plant(
        "power_all", (LEADER, FOLLOWER), "return self.synced_end if self.durable else ", "return "
    ),
    "acknowledges_before_the_followers": Plant("split_halves", (LEADER,), "if item.acks == ACKS_NONE:", "if True:"),
    "acks_1_waits_for_no_follower": Plant(
        "split_halves",
        ("actors/gateway/records/links.py",),
        "(epoch, held.acks, call",
        "(epoch, min(call.acks, 0), call",
    ),
    "acknowledges_at_the_time_out": Plant(
        "split_halves",
        (LEADER,),
        "make_refusal(error, self.epoch)) for waiter in late",
        "waiter.answer) for waiter in late",
    ),
    "shrinks_the_isr_without_the_controller": Plant(
        "split_halves", ("actors/partition/isr.py",), "self.maximal = self.committed | wanted", "self.maximal = wanted"
    ),
    "overlooks_that_two_logs_differ": Plant(
        "split_halves",
        ("actors/partition/progress.py",),
        "if epoch < fetch.last_epoch or end < fetch.offset or self._cannot_check_divergence(fetch):",
        "if self._offsets.end < fetch.offset:",
    ),
    "appends_a_repeated_batch": Plant(
        "disk_slow,power_one",
        ("logeion/log/transactions/producers.py",),
        "known = self._producers.get(header.producer_id)\n        if known is None:",
        "known = None\n        if known is None:",
    ),
    "forgets_the_producers_at_a_start": Plant(
        "power_all,all_kill", ("logeion/log/restart/replay.py",), "Replayed(producers,", "Replayed(ProducerStates(),"
    ),
    "cuts_to_the_high_watermark_at_a_start": Plant(
        "power_all",
        ("logeion/log/log.py",),
        "log._reconcile_checkpoints(opened)",
        "log._reconcile_checkpoints(opened); '/__' in store.directory or log.truncate(log.high_watermark)",
    ),
    "serves_records_above_the_high_watermark": Plant(
        "split_halves,power_all",
        ("logeion/log/reading/view.py",),
        "self._find_slice(offset, max_bytes, end_offset, end_segment, end_position)",
        "self._find_slice(offset, max_bytes, end_offset, end_segment, 1 << 40)",
    ),
    "does_not_apply_the_journal": Plant(
        "power_all", ("logeion/log/restart/opening.py",), "= redo.parse_journal_links(listed)", "= []"
    ),
    "never_fences_a_silent_host": Plant(
        "power_one", ("actors/controller/sessions.py",), "return gone + due", "return gone"
    ),
}


def patched(plant: Plant) -> dict[str, str]:
    """The texts of the files with the bug."""
    texts = {name: (ROOT / name).read_text() for name in plant.files}
    for name, text in texts.items():
        assert text.count(plant.right) == 1, f"{name} must have this once; renew the plant: {plant.right}"
    return {name: text.replace(plant.right, plant.wrong) for name, text in texts.items()}


def copy_with_bug(name: str, folder: Path) -> Path:
    """The folder of a copy of the product that has this bug."""
    source = folder / "source"
    shutil.copytree(ROOT / "logeion", source / "logeion")
    for file, text in patched(PLANTS[name]).items():
        (source / "logeion" / file.removeprefix("logeion/")).write_text(text)
    return source


def attempt(name: str, count: int) -> bool:
    """Whether ``count`` faults catch this bug."""
    with tempfile.TemporaryDirectory(prefix="logeion-plant-") as folder:
        source = copy_with_bug(name, Path(folder))
        faults = (f"--faults={PLANTS[name].faults}", f"--count={count}", f"--seed={count}")
        (only,), _ = chaos.run(Path(folder), *faults, f"--source={source}")
    return bool(only.outcome.anomalies)


def main() -> int:
    names = sys.argv[1:] or list(PLANTS)
    if set(names) - PLANTS.keys():
        sys.exit(f"{__doc__}\nThe names: {', '.join(PLANTS)}")
    if obstacle := sandbox.obstacle():
        sys.exit(obstacle)
    os.environ["LOGEION_BUILD"] = "plain"  # a plant changes the source
    missed = 0
    for name in names:
        caught = any(attempt(name, count) for count in ATTEMPTS)
        print(f"{name}: {'caught' if caught else 'NOT CAUGHT'}", flush=True)
        missed += not caught
    return int(missed > 0)


if __name__ == "__main__":
    sys.exit(main())
