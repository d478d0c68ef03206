"""The security settings of Kafka's Java client and of librdkafka, under kafka-python's names. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from logeion.wire.errors import ConfigError

RENAMED = {
    "sasl.mechanisms": "sasl.mechanism",
    "sasl.password": "sasl.plain.password",
    "sasl.username": "sasl.plain.username",
    "ssl.ca.location": "ssl.cafile",
    "ssl.ca.pem": "ssl.cadata",
    "ssl.certificate.location": "ssl.certfile",
    "ssl.crl.location": "ssl.crlfile",
    "ssl.key.location": "ssl.keyfile",
    "ssl.key.password": "ssl.password",
    "ssl.keystore.location": "ssl.certfile",
    "ssl.truststore.location": "ssl.cafile",
}
_OPTION = re.compile(r"""\b(\w+)\s*=\s*(?:"((?:[^"\\]|\\.)*)"|'((?:[^'\\]|\\.)*)'|([^\s;"']+))""", re.DOTALL)


def translated(config: Mapping[str, Any]) -> dict[str, Any]:
    """The same settings by this client's dotted names. Raises ConfigError."""
    found: dict[str, Any] = {}
    for written, value in config.items():
        match name := RENAMED.get(written, written):
            case "sasl.jaas.config":
                found |= _from_jaas(str(value))
            case "security.protocol" | "sasl.mechanism" if isinstance(value, str):
                found[name] = value.upper()
            case "ssl.endpoint.identification.algorithm":
                found["ssl.check.hostname"] = value not in ("", "none")
            case "ssl.truststore.certificates":
                # A properties file joins the lines of a value.
                found["ssl.cadata"] = re.sub(r"\s*(-----[A-Z ]+-----)\s*", r"\n\1\n", str(value))
            case "ssl.truststore.type" | "ssl.keystore.type":
                if str(value).upper() != "PEM":
                    raise ConfigError(f"{name}={value}: only PEM is read; `openssl pkcs12 -in FILE` converts a store")
            case "ssl.keystore.key" | "ssl.key.pem":
                raise ConfigError(f"{name}: a key is read only from a PEM file; name it by ssl.keystore.location")
            case _:
                found[name] = value
    return found


def _from_jaas(text: str) -> dict[str, str]:
    options = {name: re.sub(r"\\(.)", r"\1", "".join(value)) for name, *value in _OPTION.findall(text)}
    return {f"sasl.plain.{name}": options[name] for name in ("username", "password") if name in options}
