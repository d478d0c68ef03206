"""The life of a secured cluster on three test hosts. Each step is done as the manual says. Runs in a sandbox."""

from __future__ import annotations

import shutil
import signal
import subprocess
import time
from pathlib import Path

import logeion
from logeion.actors.metadata.features import SUPPORTED
from logeion.actors.runtime import signals
from logeion.launcher import PROGRAM
from tests.harness.cluster import PATIENT
from tests.harness.hosts import sandbox
from tests.harness.polling import until
from tests.harness.served import check_out
from tests.harness.tools import ROOT
from tests.hosts.host import ENVIRONMENT, Rack
from tests.life.parts import PARTS, WAIT_S

EARLIER = "c6cf3d73"
# A host starts its service again whenever it ends. This makes it wait while the file $0 exists.
HELD = 'while [ -e "$0" ]; do sleep 0.1; done; exec "$@"'


class Life:
    """The cluster of ``logeion generate systemd --secure``. It begins with the release ``EARLIER``."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.rack, self.steps = folder, Rack(folder, 3, seed=0), []
        self.hosts, self.profile = self.rack.hosts, folder / "deploy/admin.properties"
        addresses = [host.address for host in self.hosts.values()]
        self.command("generate", "systemd", "--secure", "--registry-port", "8081", *addresses)
        earlier = check_out(EARLIER, folder / "earlier")
        for node, host in self.hosts.items():
            self.edit(node, "/var/lib/logeion", f"{host.disk.path}/data")
            host.source, release = self.profile.parent, host.folder / "release"
            release.symlink_to(earlier)
            # A busy machine must not get a node fenced: the parts count on answers without a retry.
            timeouts = [f"{name}={value}" for name, value in PATIENT.items()]
            path = f"PYTHONPATH={release}:{ENVIRONMENT['PYTHONPATH']}"
            host.service = [
                "sh",
                "-c",
                HELD,
                str(folder / "hold"),
                "env",
                path,
                *timeouts,
                *PROGRAM,
                "serve",
                *self.config(node),
            ]
            host.boot()

    def config(self, node: int) -> tuple[str, str]:
        return "--config", str(self.profile.with_name(f"node-{node}.toml"))

    def edit(self, node: int, old: str, new: str) -> None:
        file = Path(self.config(node)[1])
        file.write_text(file.read_text().replace(old, new))

    def command(self, *words: str) -> str:
        done = subprocess.run([*PROGRAM, *words], cwd=self.folder, capture_output=True, text=True, timeout=3 * WAIT_S)
        assert done.returncode == 0, (words, done.stdout, done.stderr)
        return done.stdout

    def ask(self, *words: str) -> str:
        return self.command(*words, "--profile", str(self.profile))

    def wait_healthy(self) -> None:
        self.ask("cluster", "health", "--wait", str(WAIT_S))

    def boot_empty(self, *nodes: int) -> None:
        for host in map(self.hosts.get, nodes):
            host.disk.power_on()
            shutil.rmtree(host.disk.path / "data")
            host.boot()

    # The steps

    def upgrade(self) -> None:
        """All nodes stop, and get a store with the new release. It lies on no host's disk."""
        (self.folder / "store").mkdir()
        (self.folder / "hold").touch()
        old = {host.pids()[0] for host in self.hosts.values()}
        signals.send_signal(list(old), signal.SIGTERM)
        until(lambda: not any(old.intersection(host.pids()) for host in self.hosts.values()), WAIT_S, "the nodes stop")
        for node, host in self.hosts.items():
            self.edit(node, "[cluster]\n", f'[tiering]\nurl = "file://{self.folder}/store"\n\n[cluster]\n')
            (host.folder / "release").unlink()
            (host.folder / "release").symlink_to(ROOT)
        (self.folder / "hold").unlink()
        self.wait_healthy()
        self.ask("cluster", "features", *(f"--set={name}={highest}" for name, (_, highest) in SUPPORTED.items()))

    def power_cut(self) -> None:
        self.rack.power_off(*self.hosts)
        self.rack.power_on(*self.hosts)

    def replacement(self) -> None:
        self.rack.power_off(1)
        self.boot_empty(1)

    def recover(self) -> None:
        """All hosts lose power, and only the replaced one keeps its disk."""
        # A log without records is never synced, so the survivor loses this topic's directories.
        self.ask("topic", "create", "unused", "--partitions", "3")
        self.rack.power_off(*self.hosts)
        self.hosts[1].disk.power_on()
        assert list(self.hosts[1].disk.path.glob("data/*/*.journal")), "the survivor has no journal to apply"
        (self.folder / "report.json").write_text(self.command("recover", "inspect", *self.config(1)))
        for node in self.hosts:
            self.edit(node, "[cluster]\n", "[cluster]\ngeneration = 1\n")
        self.command("recover", "apply", *self.config(1), "--lost", "2", "--lost", "3", "--yes", "report.json")
        self.hosts[1].boot()
        until(lambda: self.serves(1), WAIT_S, "the survivor serves", pause_s=0.5)
        self.boot_empty(2, 3)
        self.wait_healthy()
        for node in "23":
            self.ask("cluster", "voters", "--add", node)

    def serves(self, node: int) -> bool:
        try:
            logeion.connect(f"{self.hosts[node].address}:9093", profile=self.profile).close()
        except logeion.ConnectError:
            return False
        return True

    def back_up(self) -> None:
        """All disks are lost, and a new cluster gets the back-up."""
        self.ask("backup", "create", "saved")
        self.rack.power_off(*self.hosts)
        for node in self.hosts:
            self.edit(node, "generation = 1\n", "")
        self.boot_empty(*self.hosts)
        self.wait_healthy()
        until(lambda: all(map(self.serves, self.hosts)), WAIT_S, "all nodes serve", pause_s=0.5)
        (self.folder / "passwords").write_text("".join(f"{user}=password-of-{user}\n" for user in self.steps))
        self.ask("backup", "restore", "saved", "--passwords", "passwords")

    def go_on(self) -> None:
        """The restored cluster has taken more of everything."""


def main() -> None:
    life = Life(sandbox.prepare())
    until(lambda: all(map(life.serves, life.hosts)), WAIT_S, "all nodes serve", pause_s=0.5)
    life.wait_healthy()
    parts = [kind(life.profile, life.steps) for kind in PARTS]

    def all_parts(method: str, *arguments: str) -> None:
        with logeion.connect(profile=life.profile) as client:
            for part in parts:
                getattr(part, method)(client, *arguments)

    all_parts("create")
    for step in (life.upgrade, life.power_cut, life.replacement, life.recover, life.back_up, life.go_on):
        life.steps.append(step.__name__)
        all_parts("add", step.__name__)
        print(time.strftime("%T"), step.__name__)
        step()
        life.wait_healthy()
        all_parts("check")
    life.rack.close()


if __name__ == "__main__":
    main()
