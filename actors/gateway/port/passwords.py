"""The users of PLAIN and SCRAM: those of the metadata log, and those of ``sasl.users_file``."""

from __future__ import annotations

import hmac
import logging
import re
import secrets
from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from logeion.wire import scram
from logeion.wire.errors import ConfigError

from ...lanes.watched import Watched, read_configured_file
from ...settings.container import is_mounted_secret

if TYPE_CHECKING:
    from ...metadata.image import MetadataImage

log: logging.Logger = logging.getLogger(__name__)

_QUOTES_OR_COMMENT = re.compile(r"""^(["']).*\1|^#\s|["'\s](#|//|/\*)|\s;""")
# The command imports this module before it forks, so all Gateways of a node have one key. Otherwise a salt that differs
# between two connections would show that its user is unknown.
_SALT_KEY = secrets.token_bytes(32)


class Account(NamedTuple):
    """One user's credential for one SCRAM mechanism. ``keys`` and ``verify_password`` may take milliseconds.

    ``stamp`` changes with this credential, and with no other.
    """

    mechanism: str
    salt: bytes
    iterations: int
    keys: Callable[[], scram.Credential]
    stamp: bytes

    def verify_password(self, password: str) -> bool:
        """Whether this is the user's password."""
        offered = _derive_credential(self.mechanism, password, self.salt, self.iterations)
        return hmac.compare_digest(offered.stored_key, self.keys().stored_key)


class Passwords:
    """Finds accounts. The file counts only for a user without any credential in the log. Raises ``ConfigError``."""

    def __init__(self, users_file: str) -> None:
        self._file = Watched([users_file], partial(read_users, users_file))

    def find_account(self, image: MetadataImage, user: str, mechanism: str | None = None) -> Account:
        """The user's account for this mechanism, or for any.

        An unknown user gets an account with a random password, and so fails as a wrong password does.
        """
        stored = {name: found for name in scram.HASHES if (found := image.security.credential(user, name)) is not None}
        mechanism = mechanism or next(iter(stored), scram.SHA_256)
        if mechanism in stored:
            credential = stored[mechanism]
            keys = partial(
                scram.Credential, credential.salt, credential.stored_key, credential.server_key, credential.iterations
            )
            return Account(mechanism, credential.salt, credential.iterations, keys, credential.stored_key)
        password = (None if stored else self._file.get_or_reload().get(user)) or secrets.token_hex()
        salt, iterations = hmac.digest(_SALT_KEY, f"{mechanism},{user}".encode(), "sha256"), scram.ITERATIONS_MIN
        derive = partial(_derive_credential, mechanism, password, salt, iterations)
        return Account(mechanism, salt, iterations, derive, hmac.digest(salt, password.encode(), "sha256"))

    def read_file_users(self) -> Mapping[str, str]:
        """The passwords of the users file as it is now. The same object until the file is read again."""
        return self._file.get_or_reload()

    def credential_fingerprint(self, image: MetadataImage, user: str) -> bytes:
        """Bytes that change when the user gets a new password, or is deleted."""
        stored = image.security.credentials.get(user)
        secret = (
            b"".join(credential.stored_key for credential in stored.values())
            if stored
            else self._file.get_or_reload().get(user, "").encode()
        )
        return hmac.digest(_SALT_KEY, b"stamp " + secret, "sha256")


def _derive_credential(mechanism: str, password: str, salt: bytes, iterations: int) -> scram.Credential:
    return scram.derive_credential(
        mechanism, scram.salted_password(mechanism, password, salt, iterations), salt, iterations
    )


def read_users(name: str) -> dict[str, str]:
    """The passwords in this users file; none without a file. Raises ``ConfigError``."""
    if not name:
        return {}
    return parse_users(read_configured_file("sasl.users_file", name, secret=not is_mounted_secret(name)), name)


def parse_users(data: bytes, name: str) -> dict[str, str]:
    """The passwords in lines of NAME=PASSWORD. Raises ``ConfigError``, which never quotes a line."""
    users: dict[str, str] = {}
    for number, line in enumerate(data.splitlines(), 1):
        try:
            user, equals, password = (part.strip() for part in line.decode("utf-8-sig").partition("="))
        except UnicodeDecodeError:
            raise ConfigError(f"sasl.users_file {name}: line {number} is not UTF-8") from None
        if user.startswith("#") or not (user or equals):
            continue
        if not user or not password or user in users:
            raise ConfigError(f"sasl.users_file {name}: line {number} must be NAME=PASSWORD, with a name of its own")
        if _QUOTES_OR_COMMENT.search(password):
            log.warning(
                "sasl.users_file %s: line %d seems to have quotes or a comment, which are part of the password: "
                "remove them if they are not meant so",
                name,
                number,
            )
        users[user] = password
    return users
