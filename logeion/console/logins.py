"""The logins of one node, and the pauses after failed ones. Pure: the caller gives the time and the tokens."""

from __future__ import annotations

import hashlib
from collections import Counter
from typing import NamedTuple

LOGINS_MAX, LOGINS_OF_USER_MAX = 1_000, 20
# The attempts that need no pause, and the longest pause in seconds: for one user at one address, and for an address.
# Many people may share an address. No rule is about a user alone, because a stranger could lock that user out.
OF_USER, OF_ADDRESS = (5, 60.0), (20, 5.0)
FORGET_S, REMEMBERED_MAX = 900.0, 10_000


class Login(NamedTuple):
    """One login, which lasts ``until`` this time. ``stamp`` stands for the password that the user had then."""

    user: str
    stamp: bytes
    until: float


class Logins:
    """The logins by the hashes of their tokens, the oldest first."""

    def __init__(self) -> None:
        self._all: dict[bytes, Login] = {}

    def add(self, token: str, login: Login, now: float) -> None:
        """Add a login. At a limit, the user with the most logins loses the oldest one."""
        self._all = {key: other for key, other in self._all.items() if other.until > now} | {_hash_token(token): login}
        ((user, count),) = Counter(other.user for other in self._all.values()).most_common(1)
        if count > LOGINS_OF_USER_MAX or len(self._all) > LOGINS_MAX:
            del self._all[next(key for key, other in self._all.items() if other.user == user)]

    def find(self, token: str, now: float) -> Login | None:
        """The login of this token, unless it has ended."""
        login = self._all.get(_hash_token(token))
        return login if login is not None and login.until > now else None

    def remove(self, token: str) -> None:
        """End the login of this token, if there is one."""
        self._all.pop(_hash_token(token), None)


def _hash_token(token: str) -> bytes:
    return hashlib.sha256(token.encode(errors="replace")).digest()


class Attempts:
    """Counts the attempts to log in. An attempt counts as failed from its start, so attempts at once gain nothing."""

    def __init__(self) -> None:
        # By address and user (None: all users): the failures, and the times of the last two. The oldest comes first.
        self._failed: dict[tuple[str, str | None], tuple[int, float, float]] = {}

    def admit_or_delay(self, host: str, user: str, now: float) -> float:
        """Count an attempt and return 0; or else return the seconds until an attempt is allowed."""
        counts, wait_s = {}, 0.0
        for key, (free, longest_s) in (((host, user), OF_USER), ((host, None), OF_ADDRESS)):
            count, last, _ = self._failed.get(key, (0, now, now))
            count = count if now - last < FORGET_S else 0
            counts[key] = (count + 1, now, last)
            if count >= free:
                wait_s = max(wait_s, last + min(2.0 ** min(count - free, 10), longest_s) - now)
        if wait_s:
            return wait_s
        for key, counted in counts.items():
            self._failed.pop(key, None)
            self._failed[key] = counted
        while len(self._failed) > REMEMBERED_MAX:
            del self._failed[next(iter(self._failed))]
        return 0.0

    def on_login_succeeded(self, host: str, user: str) -> None:
        """The attempt was right. The address keeps its other failures: they may be guesses at other users."""
        self._failed.pop((host, user), None)
        if (known := self._failed.get((host, None))) is not None:
            self._failed[host, None] = (known[0] - 1, known[2], known[2])
