"""Files of certificates, keys and passwords, read again when they change."""

from __future__ import annotations

import logging
import os
import stat
from collections.abc import Callable, Iterable
from typing import Generic, TypeVar

from logeion.wire.errors import ConfigError

log: logging.Logger = logging.getLogger(__name__)

T = TypeVar("T")

FILE_MAX = 1024 * 1024


class Watched(Generic[T]):
    """What ``load`` makes of some files. ``load`` raises ``ConfigError``, which only the constructor passes on."""

    def __init__(self, names: Iterable[str], load: Callable[[], T]) -> None:
        self._names = [name for name in names if name]
        self._load = load
        self._stamps = [_stamp(name) for name in self._names]
        self._value = load()

    def get(self) -> T:
        """The value for the files as they are now.

        The last good value stays while the files are unusable: a certificate and its key are replaced one by one.
        """
        stamps = [_stamp(name) for name in self._names]
        if stamps != self._stamps:
            self._stamps = stamps
            try:
                self._value = self._load()
                log.info("read again: %s", ", ".join(self._names))
            except ConfigError as error:
                log.warning("the earlier content stays in use: %s", error)
        return self._value


def read_file(setting: str, name: str, *, secret: bool = False) -> bytes:
    """The file that a setting names. Only owner and group may use a ``secret`` file. Raises ``ConfigError``."""
    try:
        mode = os.stat(name).st_mode
        if not stat.S_ISREG(mode):
            raise ConfigError(f"{setting} {name} is no ordinary file")
        if secret and mode & stat.S_IRWXO:
            raise ConfigError(f"{setting} {name} is open to all users of this host; chmod 600 {name}")
        with open(name, "rb") as file:
            data = file.read(FILE_MAX + 1)
    except OSError as error:
        raise ConfigError(f"{setting} {name}: {error.strerror}") from error
    if len(data) > FILE_MAX:
        raise ConfigError(f"{setting} {name} has more than {FILE_MAX} bytes")
    return data


def _stamp(name: str) -> tuple[int, ...]:
    try:
        found = os.stat(name)
    except OSError:
        return ()
    return found.st_ino, found.st_size, found.st_ctime_ns
