"""``make containers``: builds the image, and runs the files trial_*.py of this folder against real containers.

    python -m tests.deploy.containers [PART…] [--quick] [pytest's arguments]

The part NAME is the file trial_NAME.py. Without parts, all run.
``--quick`` does not compile. If the server's source has changed since the last build, the nodes run plain Python.
"""

from __future__ import annotations

import itertools
import os
import shutil
import sys
from pathlib import Path

from tests.deploy.containers import confinement, image, podman
from tests.harness.hosts import sandbox

DEBIAN = {name: name for name in ("podman", "runc", "catatonit", "iptables", "mmdebstrap")} | {
    "/usr/lib/podman/netavark": "netavark",
    "/usr/lib/podman/aardvark-dns": "aardvark-dns",
    "dpkg-scanpackages": "dpkg-dev",
    "containerd": "containerd",
    "/usr/lib/cni/bridge": "containernetworking-plugins",
    "prometheus": "prometheus",
}
# The programs from conda-forge, and their packages.
CONDA = {
    "docker-compose": "docker-compose",
    "kube-apiserver": "kubernetes-server=1.34",
    "kubelet": "kubernetes-node=1.34",
    "kubectl": "kubernetes-client=1.34",
    "coredns": "coredns",
    "etcd": "etcd",
}
PROGRAMS = image.CACHE / "conda"
PARTS = {path.stem.removeprefix("trial_"): str(path) for path in sorted(Path(__file__).parent.glob("trial_*.py"))}


def obstacles() -> list[str]:
    """What this machine lacks, and how to get it."""
    found = [sandbox.obstacle(only_network=True)]
    conda = f"micromamba {'install' if PROGRAMS.exists() else 'create'} -p {PROGRAMS} -c conda-forge"
    for packages, install in ((DEBIAN, "apt-get install"), (CONDA, conda)):
        if absent := {name: package for name, package in packages.items() if not shutil.which(name)}:
            found.append(f"not installed: {', '.join(absent)}; try: {install} {' '.join(absent.values())}")
    return list(filter(None, found))


def in_sandbox(arguments: list[str]) -> int:
    sandbox.prepare()
    podman.install()
    image.provide(quick="--quick" in arguments)
    options = ["-p", podman.__name__, "-o", "python_files=trial_*.py", "-o", f"testpaths={Path(__file__).parent}"]
    command = [sys.executable, "-m", "pytest", "-ra", *options, *(word for word in arguments if word != "--quick")]
    pytest = os.posix_spawn(sys.executable, command, os.environ | {"LOGEION_REQUIRE_ALL": "1"})
    # Process 1 inherits Podman's daemons, and must reap them.
    while (ended := os.wait())[0] != pytest:
        pass
    return os.waitstatus_to_exitcode(ended[1])


def main(arguments: list[str]) -> int | str:
    if sandbox.inside():
        return in_sandbox(arguments)
    parts = list(itertools.takewhile(str.isidentifier, arguments))
    if unknown := [part for part in parts if part not in PARTS]:
        return f"there is no part {unknown[0]}; choose from: {' '.join(PARTS)}"
    arguments = [*(PARTS[part] for part in parts), *arguments[len(parts) :]]
    os.environ[confinement.CGROUP] = f"logeion-kubelet-{os.getpid()}"
    os.environ["PATH"] = f"{Path(sys.executable).parent}:{PROGRAMS}/bin:{os.environ['PATH']}"
    if found := obstacles():
        return "\n".join(found)
    image.fetch()
    before = podman.cgroups()
    try:
        return sandbox.enter(podman.HOME, __package__, *arguments)
    finally:
        podman.remove_cgroups(but=before)
        confinement.remove_cgroups()


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
