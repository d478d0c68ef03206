"""PKCS12 stores, as Java's keytool and OpenSSL write them, for a TLS context."""

from __future__ import annotations

import re
import secrets
import ssl
from pathlib import Path
from typing import Any

from .kafka_names import FROM_JKS

STORE_BYTES_MAX = 16 * 1024 * 1024
# A sequence of any length whose first member is the version, 3.
_PKCS12 = re.compile(rb"\x30(?:[\x00-\x80]|\x81.|\x82..|\x83...)\x02\x01\x03", re.DOTALL)
_JAVAS_OWN = (b"\xfe\xed\xfe\xed", b"\xce\xce\xce\xce")


class StoreError(ValueError):
    """A store cannot be used. The text says what to do."""


def read_pkcs12(file: str) -> bytes | None:
    """The file's content if it is a PKCS12 store. Raises StoreError, OSError."""
    path = Path(file)
    if not path.is_file():
        return None
    with path.open("rb") as opened:
        start = opened.read(8)
        if start.startswith(_JAVAS_OWN):
            raise StoreError(FROM_JKS)
        if not _PKCS12.match(start):
            return None
        if path.stat().st_size > STORE_BYTES_MAX:
            raise StoreError(f"a store may have {STORE_BYTES_MAX} bytes")
        return start + opened.read(STORE_BYTES_MAX)


def load_truststore(context: ssl.SSLContext, store: bytes, password: str | None) -> None:
    """Has the context trust every certificate of the store. Raises StoreError."""
    _, own, others = _parse_pkcs12(store, password, "ssl.truststore.password")
    if not own and not others:
        raise StoreError("the store has no certificate")
    context.load_verify_locations(cadata=_encode_pem([own, *others] if own else others).decode())


def load_keystore(context: ssl.SSLContext, store: bytes, password: str | None) -> None:
    """Has the context show the certificate of the store's first key, with its chain. Raises StoreError, OSError."""
    import tempfile  # here, because it loads three libraries for compression

    from cryptography.hazmat.primitives.serialization import BestAvailableEncryption, Encoding, PrivateFormat

    key, own, others = _parse_pkcs12(store, password, "ssl.keystore.password")
    if key is None or own is None:
        raise StoreError("the store has no key with a certificate; a trust store belongs in ssl.truststore.location")
    # The store may also hold authorities that are no part of the chain.
    chain, by_subject = [own], {other.subject: other for other in others if other.subject != own.subject}
    while issuer := by_subject.pop(chain[-1].issuer, None):
        chain.append(issuer)
    # Python's ssl reads a key only from a file. That file is encrypted by a password that only this call knows.
    once = secrets.token_hex(32).encode()
    sealed = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, BestAvailableEncryption(once))
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "key.pem"
        path.write_bytes(sealed + _encode_pem(chain))
        context.load_cert_chain(path, password=once)


def _parse_pkcs12(store: bytes, password: str | None, setting: str) -> tuple[Any, Any, list[Any]]:
    """The key, its certificate, and the other certificates."""
    from cryptography.exceptions import UnsupportedAlgorithm
    from cryptography.hazmat.primitives.serialization.pkcs12 import load_key_and_certificates

    try:
        return load_key_and_certificates(store, password.encode() if password else None)
    except (ValueError, UnsupportedAlgorithm) as cause:
        what = f"{setting} is wrong" if password else f"it needs {setting}"
        raise StoreError(f"{what}, or the PKCS12 store is damaged") from cause


def _encode_pem(certificates: list[Any]) -> bytes:
    from cryptography.hazmat.primitives.serialization import Encoding

    return b"".join(certificate.public_bytes(Encoding.PEM) for certificate in certificates)
