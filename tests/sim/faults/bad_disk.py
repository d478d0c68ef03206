"""One host's disk comes back short, flipped, emptied or rolled back, while hosts stop and start in any order."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from tests.harness.disk import Inode
from tests.sim.world.configs import DATA
from tests.sim.world.disk import HostDisk
from tests.sim.world.quorum_judge import DIRECTORY

if TYPE_CHECKING:
    from tests.sim.faults.faults import Faults
    from tests.sim.world.world import World

Snapshot = dict[str, dict[str, bytes]]


def snapshot(disk: HostDisk) -> Snapshot:
    return {path: {name: bytes(file.data) for name, file in files.items()} for path, files in disk.names.items()}


def restore(disk: HostDisk, saved: Snapshot, keep: tuple[str, ...] = ()) -> None:
    """Put the snapshot in place of all directories but those in ``keep``."""
    for path in [path for path in disk.names if path not in keep]:
        disk.remove(path)
    for path in [path for path in saved if path not in keep]:
        disk.make(path)
        for name, data in saved[path].items():
            file = disk.names[path][name] = disk.durable[path][name] = disk.new_inode()
            file.write(0, data)
            file.sync()


class BadDisk:
    """The faults. All damage hits the same host."""

    def __init__(self, world: World, faults: Faults) -> None:
        self.world, self.faults, self.chance = world, faults, world.engine.random
        self.victim = self.chance.choice(list(world.hosts.values()))
        self.saved = [snapshot(self.victim.disk)]
        self.free_at = 0.0

    def kinds(self) -> list[tuple[float, Callable[[], None]]]:
        faults = self.faults
        others = (faults.kill_leader, faults.elect, faults.cut_leader, faults.heal_links, faults.heal_links)
        return [(3, self.outage), (3, self.save), *((1, kind) for kind in others)]

    def save(self) -> None:
        self.saved.append(snapshot(self.victim.disk))

    def outage(self) -> None:
        """The victim and mostly all others go down, one after the other or at once, and return in any order."""
        world, chance = self.world, self.chance
        if world.engine.time < self.free_at:
            return
        hosts = [host for host in world.hosts.values() if host is self.victim or chance.random() < 0.9]
        at = world.engine.time
        for host in chance.sample(hosts, len(hosts)):
            world.engine.at(at, self._stop, host.number)
            at += chance.choice((0.001, 0.001, 0.05, 1.0))
        world.engine.at(at, self._damage)
        for host in chance.sample(hosts, len(hosts)):
            at += chance.choice((0.001, 0.1, 2.5))
            world.engine.at(at, host.start)
        self.free_at = at + chance.uniform(0.0, 1.5)

    def _stop(self, number: int) -> None:
        world, power = self.world, self.chance.random() < 0.8
        if world.engine.time < self.faults.until:
            world.note(f"host {number}: " + ("the power goes" if power else "its tree is killed"))
            world.hosts[number].stop_tree(power=power)
            world.power_lost(world.hosts[number])

    def _damage(self) -> None:
        if self.victim.up:
            return
        kind = self.chance.choice(
            (self.shorten, self.flip, self.spoil_journal, self.empty, self.roll_back, self.roll_back)
        )
        self.faults.counts[kind.__name__] = self.faults.counts.get(kind.__name__, 0) + 1
        self.world.note(f"host {self.victim.number}: {kind.__name__}")
        kind()
        self.world.judge.spoil(self.victim.number)

    def _newest_segments(self) -> list[Inode]:
        logs = [
            self.victim.disk.names.get(f"{DATA}/{truth.directory}", {}) for truth in self.world.judge.truths.values()
        ]
        newest = [log[name] for log in logs for name in sorted(name for name in log if name.endswith(".log"))[-1:]]
        return [file for file in newest if file.data]

    def shorten(self) -> None:
        for file in self._newest_segments():
            file.cut(self.chance.randrange(len(file.data)))
            file.sync()

    def flip(self) -> None:
        """One bit under the CRC of the last batch."""
        for file in self._newest_segments():
            at = max(len(file.data) - self.chance.randint(1, 48), 0)
            file.write(at, bytes([file.data[at] ^ 1 << self.chance.randrange(8)]))
            file.sync()

    def spoil_journal(self) -> None:
        """A flipped bit in each journal, or its end is missing."""
        files = [file for log in self.victim.disk.names.values() for name, file in log.items() if ".journal" in name]
        for file in files:
            if used := len(file.data.rstrip(b"\0")):
                at = self.chance.randrange(used)
                if self.chance.random() < 0.7:
                    file.write(at, bytes([file.data[at] ^ 1 << self.chance.randrange(8)]))
                else:
                    file.cut(at)
                file.sync()

    def empty(self) -> None:
        """The logs are gone, and in half of the cases the notes of them too."""
        disk = self.victim.disk
        saved = {DATA: snapshot(disk)[DATA]}
        if self.chance.random() < 0.5:
            saved[DATA] = {name: data for name, data in saved[DATA].items() if not name.endswith(".held")}
        restore(disk, saved, keep=(DIRECTORY,))

    def roll_back(self) -> None:
        """The whole disk. But the voter's log stays where its loss could fork the metadata: see test_forks.py."""
        world = self.world
        others = [number for number in world.voters if number != self.victim.number]
        states = {(world.quorum.state(other).get("term"), world.quorum._view(other).end) for other in others}
        agreed = len(states) == 1 and not any(world.hosts[number].up for number in others)
        restore(self.victim.disk, self.chance.choice(self.saved), keep=() if agreed else (DIRECTORY,))
