"""What a Gateway needs to learn who its clients are: certificates, rules, passwords and the keys of tokens."""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import Executor, ThreadPoolExecutor
from typing import TYPE_CHECKING

from logeion.wire.errors import ConfigError
from logeion.wire.sasl import OAUTHBEARER

from ...lanes.tls import listener_ssl_context
from ...settings.config import Config
from ...settings.listeners import Listener
from .passwords import Passwords
from .subjects import PrincipalRule, parse_principal_rules

if TYPE_CHECKING:
    from .tokens import Tokens


class Identities:
    """Reads all files that the listeners need. Raises ``ConfigError`` that names the setting."""

    def __init__(self, config: Config) -> None:
        self._config = config
        listeners = config.listeners.all_listeners()
        for listener in listeners:
            self._validate_listener(listener)
        self.rules: list[PrincipalRule] = parse_principal_rules(config.tls.principal_rules)
        self.passwords: Passwords = Passwords(config.sasl.users_file)
        self.tokens: Tokens | None = None
        if any(listener.uses_sasl and OAUTHBEARER in self.sasl_mechanisms(listener) for listener in listeners):
            from . import tokens

            self.tokens = tokens.Tokens(config.sasl)
        # Signatures and password hashes are calculated beside the loop, which goes on serving authenticated clients.
        # Re-authentication has a thread of its own, so that it never waits behind new connections.
        self.first_thread: Executor = ThreadPoolExecutor(1, thread_name_prefix="handshakes")
        self.again_thread: Executor = ThreadPoolExecutor(1, thread_name_prefix="reauthentication")

    def sasl_mechanisms(self, listener: Listener) -> Sequence[str]:
        """The SASL mechanisms that this listener offers."""
        return listener.mechanisms or self._config.sasl.mechanisms

    def _validate_listener(self, listener: Listener) -> None:
        tls, which = self._config.tls, f"the listener {listener.effective_name}"
        if listener.uses_sasl and not self.sasl_mechanisms(listener):
            raise ConfigError(f"{which} uses SASL, but sasl.mechanisms is empty")
        if not listener.uses_tls:
            return
        if not (listener.cert_file or tls.cert_file):
            raise ConfigError(f"{which} needs tls.cert_file and tls.key_file; `logeion generate certs` makes them")
        if listener.client_auth != "none" and not tls.ca_file:
            raise ConfigError(f"{which} has client_auth, so tls.ca_file must name the authorities of the clients")
        listener_ssl_context(self._config, listener)
