"""What ``logeion doctor`` needs to know of a host. A node tells it at ``/api/host``."""

from __future__ import annotations

import os
import platform
import resource
import shutil
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import msgspec

from logeion import builds, host
from logeion.builds import kept, support
from logeion.log.formats.names import SET_ASIDE


class HostFacts(msgspec.Struct, frozen=True, kw_only=True):
    """``open_files`` is the hard limit, to which a node raises its own. Times are seconds since 1970.

    ``certificates`` has the end of each certificate file's validity; None if the file cannot be read. ``strays`` has
    the bytes of each directory that the node has set aside. ``cores`` and ``load`` are the whole host's, also in a
    container. ``allowed_cores`` is what this process may use.
    ``build_advice`` comes from the host, because only it knows whether it can compile.
    """

    version: str
    python: str
    system: str
    cores: int
    load: float
    open_files: int
    data_dir: str
    writable: bool
    disk_bytes: int
    free_bytes: int
    certificates: dict[str, float | None]
    now: float
    strays: dict[str, int] = {}
    allowed_cores: int | None = None
    build: str = "plain"
    build_advice: str = ""


def collect_host_facts(data_dir: str, cert_files: Iterable[str] = ()) -> HostFacts:
    """The facts of this host. ``data_dir`` need not exist yet. This call waits for the disk."""
    data = Path(data_dir).absolute()
    existing = next(path for path in (data, *data.parents) if os.path.exists(path))
    disk = shutil.disk_usage(existing)
    build = builds.describe_build()
    return HostFacts(
        version=kept.version(),
        python=platform.python_version(),
        system=f"{platform.system()} {platform.release()} {platform.machine()}",
        cores=os.cpu_count() or 1,
        load=os.getloadavg()[1],
        open_files=resource.getrlimit(resource.RLIMIT_NOFILE)[1],
        data_dir=str(data),
        writable=existing.is_dir() and os.access(existing, os.W_OK),
        disk_bytes=disk.used + disk.free,
        free_bytes=disk.free,
        certificates={file: certificate_expiry(file) for file in cert_files if file},
        now=time.time(),
        strays=_stray_directory_sizes(data),
        allowed_cores=host.cpu_and_memory_limits()[0],
        build=build,
        build_advice=support.format_compile_advice(build),
    )


def _stray_directory_sizes(data: Path) -> dict[str, int]:
    found = {}
    with suppress(OSError):
        for path in sorted(entry for entry in data.iterdir() if entry.name.endswith(SET_ASIDE)):
            with suppress(OSError):
                found[path.name] = sum(file.stat().st_size for file in path.rglob("*") if file.is_file())
    return found


def certificate_expiry(file: str, *, authorities: bool = False) -> float | None:
    """When a chain ends with its first certificate, or a list of ``authorities`` with its last; None if unreadable."""
    from cryptography import x509

    try:
        chain = x509.load_pem_x509_certificates(Path(file).read_bytes())
    except OSError, ValueError:
        return None
    return (max if authorities else min)(certificate.not_valid_after_utc for certificate in chain).timestamp()
