"""Files of certificates, keys and passwords, read again when they change."""

from __future__ import annotations

import logging
import math
import os
import stat
import time
from collections.abc import Callable, Iterable

from logeion.wire.errors import ConfigError

log: logging.Logger = logging.getLogger(__name__)


FILE_MAX = 1024 * 1024
# Refused files are read again after this time, also without a change: a certificate may have become valid.
AGAIN_S = 5.0


class Watched[T]:
    """What ``load`` makes of some files. ``load`` raises ``ConfigError``, which only the constructor passes on.

    ``flaw`` says why peers would refuse a value. A value with a flaw never replaces one without.
    """

    def __init__(self, names: Iterable[str], load: Callable[[], T], flaw: Callable[[T], str] = lambda _: "") -> None:
        self._names = [name for name in names if name]
        self._load, self._flaw = load, flaw
        self._stamps = [_file_signature(name) for name in self._names]
        self._again = math.inf
        self._value = load()

    def get_or_reload(self) -> T:
        """The value for the files as they are now.

        The last good value stays while the files are unusable: a certificate and its key are replaced one by one.
        """
        stamps = [_file_signature(name) for name in self._names]
        changed = stamps != self._stamps
        if changed or time.monotonic() >= self._again:
            self._stamps, self._again = stamps, math.inf
            try:
                self._reload()
            except ConfigError as error:
                self._again = time.monotonic() + AGAIN_S
                if changed:
                    log.warning("the earlier content stays in use: %s", error)
        return self._value

    def _reload(self) -> None:
        value = self._load()
        if flaw := self._flaw(value):
            if not self._flaw(self._value):
                raise ConfigError(flaw)
            log.warning("%s", flaw)
        self._value = value
        log.info("read again: %s", ", ".join(self._names))


def read_configured_file(setting: str, name: str, *, secret: bool = False) -> bytes:
    """The file that a setting names. Only owner and group may use a ``secret`` file. Raises ``ConfigError``."""
    try:
        mode = os.stat(name).st_mode
        if not stat.S_ISREG(mode):
            raise ConfigError(f"{setting} {name} is no ordinary file")
        if secret and mode & stat.S_IRWXO:
            raise ConfigError(
                f"{setting} {name} is open to all users of this host; chmod 600 {name}, or mount it with mode 0440 "
                "and the node's group"
            )
        with open(name, "rb") as file:
            data = file.read(FILE_MAX + 1)
    except PermissionError as error:
        raise ConfigError(
            f"{setting} {name}: {error.strerror}; let the node's user (uid {os.geteuid()}) or its group "
            f"(gid {os.getegid()}) read the file"
        ) from error
    except OSError as error:
        raise ConfigError(f"{setting} {name}: {error.strerror}") from error
    if len(data) > FILE_MAX:
        raise ConfigError(f"{setting} {name} has more than {FILE_MAX} bytes")
    return data


def _file_signature(name: str) -> tuple[int, ...]:
    try:
        found = os.stat(name)
    except OSError:
        return ()
    return found.st_ino, found.st_size, found.st_ctime_ns
