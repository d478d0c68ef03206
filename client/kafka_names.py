"""The address and the security settings of Kafka's Java client and of librdkafka, under kafka-python's names. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from logeion.wire.errors import ConfigError

BOOTSTRAP, JAAS = "bootstrap.servers", "sasl.jaas.config"
RENAMED = {
    "metadata.broker.list": BOOTSTRAP,
    "sasl.mechanisms": "sasl.mechanism",
    "sasl.password": "sasl.plain.password",
    "sasl.username": "sasl.plain.username",
    "schema.registry.basic.auth.credentials.source": "basic.auth.credentials.source",
    "schema.registry.basic.auth.user.info": "basic.auth.user.info",
    "schema.registry.bearer.auth.token": "bearer.auth.token",
    "schema.registry.ssl.ca.location": "schema.registry.ssl.cafile",
    "schema.registry.ssl.certificate.location": "schema.registry.ssl.certfile",
    "schema.registry.ssl.key.location": "schema.registry.ssl.keyfile",
    "schema.registry.ssl.key.password": "schema.registry.ssl.password",
    "schema.registry.ssl.keystore.location": "schema.registry.ssl.certfile",
    "schema.registry.ssl.truststore.location": "schema.registry.ssl.cafile",
    "ssl.ca.location": "ssl.cafile",
    "ssl.ca.pem": "ssl.cadata",
    "ssl.certificate.location": "ssl.certfile",
    "ssl.cipher.suites": "ssl.ciphers",
    "ssl.crl.location": "ssl.crlfile",
    "ssl.key.location": "ssl.keyfile",
    "ssl.key.password": "ssl.password",
    "ssl.keystore.location": "ssl.certfile",
    "ssl.truststore.location": "ssl.cafile",
}
FROM_JKS = (
    "only PEM and PKCS12 are read; "
    "`keytool -importkeystore -srckeystore FILE -destkeystore NEW.p12 -deststoretype PKCS12` converts a Java store"
)
# A whole comment, which matches with an empty name; the start of a comment that has no end; or an option.
_OPTION = re.compile(
    r";\s*(?:#|/[/*]).*|(?://|#)[^\n]*\n|/\*.*?(?:\*/|\Z)|(//|#)"
    r"""|\b(\w+)\s*=\s*(?:"((?:[^"\\]|\\.)*)"|'((?:[^'\\]|\\.)*)'|([^\s;"']+))""",
    re.DOTALL,
)


def translate_settings(config: Mapping[str, Any]) -> dict[str, Any]:
    """The same settings by this client's dotted names. Raises ConfigError."""
    found: dict[str, Any] = {}
    for written, value in config.items():
        match name := RENAMED.get(written, written):
            case "bootstrap.servers" if found.get(name, value) != value:
                raise ConfigError("bootstrap.servers and metadata.broker.list differ: leave one out")
            case "enable.ssl.certificate.verification":
                if str(value).lower() not in ("true", "1"):
                    found["ssl.verify"] = "false" if value == "0" else value
            case "ssl.cafile" if (written, value) == ("ssl.ca.location", "probe"):
                found.pop(name, None)  # librdkafka's word for the system's authorities
            case "ssl.enabled.protocols" | "ssl.protocol":
                versions = str(value).replace(",", " ").split()
                if versions and not {"SSL", "TLS", "TLSv1.2", "TLSv1.3"}.intersection(versions):
                    raise ConfigError(f"{name}={value}: only TLSv1.2 and TLSv1.3 are supported")
                if name == "ssl.enabled.protocols" and "TLSv1.3" in versions and "TLSv1.2" not in versions:
                    found["ssl.min.version"] = "TLSv1.3"
            case "ssl.ciphers" if written == "ssl.cipher.suites" and "TLS_" in str(value):
                found |= _translate_cipher_suites(str(value))
            case "sasl.jaas.config":
                found |= _parse_jaas_config(str(value))
            case "security.protocol" | "sasl.mechanism" if isinstance(value, str):
                found[name] = value.upper()
            case "ssl.endpoint.identification.algorithm":
                found["ssl.check.hostname"] = value not in ("", "none", "NONE")
            case "ssl.truststore.certificates":
                # A properties file joins the lines of a value.
                found["ssl.cadata"] = re.sub(r"\s*(-----[A-Z ]+-----)\s*", r"\n\1\n", str(value))
            case "ssl.truststore.type" | "ssl.keystore.type":
                # The file's content decides. As in Java, the type JKS also stands for a PKCS12 store.
                if str(value).upper() not in ("PEM", "PKCS12", "JKS"):
                    raise ConfigError(f"{name}={value}: {FROM_JKS}")
            case "ssl.keystore.key" | "ssl.key.pem" | "ssl.keystore.certificate.chain" | "ssl.certificate.pem":
                if not value:
                    continue
                raise ConfigError(
                    f"{name}: a key and its certificate are read only from a file; name it by ssl.keystore.location"
                )
            case _:
                found[name] = value
    return found


def _translate_cipher_suites(text: str) -> dict[str, str]:
    """Java's cipher suites under OpenSSL's names. Python cannot choose among the suites of TLS 1.3."""
    names = []
    for suite in re.findall(r"[^\s,:]+", text):
        if not suite.startswith(("TLS_AES_", "TLS_CHACHA20_", "TLS_EMPTY_")):
            short = re.sub(r"^TLS_(RSA_)?|WITH_|CBC_|(?<=AES)_|(?<=POLY1305)_SHA256", "", suite)
            names.append(short.replace("_", "-"))
    return {"ssl.ciphers": ":".join(names)} if names else {"ssl.min.version": "TLSv1.3"}


def _parse_jaas_config(text: str) -> dict[str, str]:
    """User and password. Another option, such as ``tokenauth``, becomes a setting that this client does not know."""
    options: dict[str, str] = {}
    # A properties file joins the entry's lines, so a comment loses its end. Options after it replace none before it.
    before_comment: dict[str, str] | None = None
    for comment, name, *value in _OPTION.findall(text):
        if comment and before_comment is None:
            before_comment = dict(options)
        options[name] = re.sub(r"\\(.)", r"\1", "".join(value))
    options |= before_comment or {}
    return {
        f"sasl.plain.{name}" if name in ("username", "password") else f"{JAAS}.{name}": value
        for name, value in options.items()
        if name not in ("", "serviceName", "debug") and (name, value) != ("tokenauth", "false")
    }
