"""Which keys of a profile may be left unread. Pure.

A file for Kafka's tools has many keys that mean nothing to a command. But a key that is meant to decide the address,
the identity or the security must be read or refused.
"""

from __future__ import annotations

import difflib
import re
from collections.abc import Collection, Mapping
from typing import Any

from logeion.wire.errors import ConfigError

from .kafka_names import JAAS, RENAMED

_ADDRESS = re.compile(r"(?<!re)bootstrap\W*(server|controller|url|=)|\b(brokers?(.list)?|zookeeper.connect)\W*=")
_HOST_KEY = re.compile(r"((broker|cluster)s?\.)?((host|host.?name|server|url|endpoint)s?|address(es)?|port)")
# A broker's own addresses, as in a server.properties.
_LISTENERS = re.compile(r"(cfg\.)?((advertised\.)?listeners?|advertised\.(host\.name|port))")
_HOST_AND_PORT = re.compile(r"[\w\]]:\d{2,5}\b")
# In a line HOST:PORT, as a ready file has it, the host is read as the key, and the port as its value.
_BARE_ADDRESS = re.compile(r"(localhost|[\d.]+)=\d+|.+=\d?909\d")
# Keys about other servers than the brokers.
_ELSEWHERE = re.compile(r"registry|\blisteners?\b|^(basic|bearer)\.auth|^(rest|ksql|confluent|database)\.")
_DECIDING = (
    "security.protocol",
    "sasl.mechanism",
    "enable.ssl.certificate.verification",
    JAAS,
    *(name for name in RENAMED if name.startswith(("ssl.", "sasl."))),
)
# The tuning of Java's libraries; Kerberos, whose mechanism is refused; and what only brokers read.
_HARMLESS = re.compile(
    r"ssl\.((key|trust)manager\.algorithm|secure\.random\.implementation)"
    r"|sasl\.(kerberos|login\.(refresh|retry|connect|read))\..*"
    r"|(security|sasl\.mechanism)\.inter\.broker\.protocol|sasl\.enabled\.mechanisms|ssl\.client\.auth"
)
# How another client gets its token. A profile's token file replaces that.
_TOKEN_SOURCE = re.compile(r"sasl\.(oauthbearer|login|jaas\.config)\.(?!extension).*")
# The words of other clients. With another prefix, such as ``server.``, they are about other connections.
_OWN = r"((auth|broker|client|cluster|consumer|net|producer|security|(.*\.)?kafka(\.api)?)\.)*"
_SWITCH = re.compile(_OWN + r"((use|enable|require)\.?)?(?P<what>ssl|tls|secure|sasl)(\.?(enabled?|required|mode))?")
_OFF = ("false", "0", "no", "off", "none", "disable", "disabled")
_LOGIN = re.compile(_OWN + r"((?P<user>user(\.?name)?|api\.?key)|pass(word)?|api\.?secret)")
_TLS_KEY = re.compile(_OWN + r"(tls\..+|(ca(\.?cert)?|cert(ificate)?|(key|trust)store)\.?(file|location|path))")


def to_dotted_key(key: str) -> str:
    """Kafka's spelling of a key such as ``bootstrap_servers`` or ``SASL_PASSWORD``. kcat also allows ``kafka.``."""
    return re.sub(r"[_-]", ".", key.lower()).removeprefix("kafka.")


def guess_bootstrap_key(properties: Mapping[str, str]) -> str | None:
    """For a profile without an address, the key that seems to name the brokers."""
    for key, value in properties.items():
        name = to_dotted_key(key)
        if (
            _ADDRESS.search(to_dotted_key(f"{key}={value}"))
            or _HOST_KEY.fullmatch(name)
            or (_LISTENERS.fullmatch(name) and not value.startswith("http"))
            or _BARE_ADDRESS.fullmatch(f"{name}={value}")
            or difflib.get_close_matches(name, ["bootstrap.servers", "metadata.broker.list"], cutoff=0.85)
            or (
                not (_ELSEWHERE.search(name) or re.match(r"(ssl|sasl|admin|client|group|transactional)\.", name))
                and not value.startswith("http")
                and _HOST_AND_PORT.search(value)
            )
        ):
            return key
    return None


def check_conflicting_spellings(properties: Mapping[str, str]) -> None:
    """Raises ConfigError if two spellings of a security setting differ. Kafka's tools would read only one of them."""
    first: dict[str, str] = {}
    for key, value in properties.items():
        name = to_dotted_key(key)
        decides = name.startswith(("ssl.", "sasl.")) or name in _DECIDING
        if decides and properties[other := first.setdefault(name, key)] != value:
            raise ConfigError(f"{other} and {key} differ: leave one out")


def check_ignored_keys(unread: Mapping[str, Any], written: Collection[str], settings: Mapping[str, Any]) -> None:
    """Raises ConfigError for a key that would change the connection. ``settings`` are what was read."""
    protocol, mechanism = settings.get("security_protocol", "SASL_SSL"), settings.get("sasl_mechanism")
    for name, value in unread.items():
        if not value or _HARMLESS.fullmatch(name) or _ELSEWHERE.search(name):
            continue
        if _is_redundant_security_key(name, str(value), settings):
            continue
        of_tls = _TLS_KEY.fullmatch(name) or name.startswith("ssl.")
        if (of_tls and "SSL" not in protocol) or (name.startswith("sasl.") and "SASL" not in protocol):
            continue
        if mechanism == "OAUTHBEARER" and _TOKEN_SOURCE.fullmatch(name):
            if "sasl_oauth_token_provider" in settings:
                continue
            raise ConfigError(f"{name}: the commands fetch no tokens; name a file by sasl.oauthbearer.token.file")
        if mechanism != "OAUTHBEARER" and name.startswith("sasl.oauthbearer."):
            continue
        if name == "config.providers" and any("${" in str(setting) for setting in settings.values()):
            raise ConfigError(f"{name} is not supported: write the value in place of each ${{…}}")
        # A key with a prefix, such as producer.security.protocol, is harmless beside the same key without it.
        missing = [key for key in _DECIDING if key not in written]
        close = [key for key in missing if name.strip("\"'").endswith(key)]
        close = close or difflib.get_close_matches(name, missing, cutoff=0.9)
        if close or of_tls or name.startswith(("sasl.", "security.", "proxy.", "socks5.")):
            advice = f"did you mean {close[0]}?" if close else "remove it if the connection may do without it"
            raise ConfigError(f"{name} is not supported, and would change the connection; {advice}")


def _is_redundant_security_key(name: str, value: str, settings: Mapping[str, Any]) -> bool:
    """Whether another client's key for protocol or login says what was read. Raises ConfigError if it differs."""
    protocol = settings.get("security_protocol", "PLAINTEXT")
    if login := _LOGIN.fullmatch(name):
        part = "username" if login["user"] else "password"
        if value != settings.get(f"sasl_plain_{part}"):
            raise ConfigError(f"{name} is not read: write sasl.{part}, with security.protocol and sasl.mechanism")
        return True
    if switch := _SWITCH.fullmatch(name):
        agrees = (("SASL" if switch["what"] == "sasl" else "SSL") in protocol) != (value.lower() in _OFF)
    elif name == "protocol" and re.fullmatch(r"(sasl.)?(ssl|tls|plaintext)", value.lower()):
        agrees = value.upper() == protocol
    else:
        return False
    if not agrees:
        raise ConfigError(
            f"{name} is not read; only security.protocol is, and that is {protocol} here: "
            f"set it to SSL, SASL_SSL, SASL_PLAINTEXT or PLAINTEXT, and remove {name}"
        )
    return True
