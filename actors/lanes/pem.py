"""What the certificates in PEM files have to do with each other. Pure.

A certificate is its DER bytes here. ``cryptography`` takes megabytes, so it is imported only when it is needed.
"""

from __future__ import annotations

import binascii
import contextlib
import re
from collections.abc import Collection, Iterable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cryptography.x509 import Certificate

_BLOCK = re.compile(rb"-----BEGIN (?:X509 |TRUSTED )?CERTIFICATE-----([^-]*)-----END")


def extract_certificates(text: bytes) -> list[bytes]:
    """The certificates of a file, in their order."""
    found = []
    for block in _BLOCK.findall(text):
        with contextlib.suppress(binascii.Error, IndexError):
            der = binascii.a2b_base64(block)
            # OpenSSL appends its own notes to a TRUSTED CERTIFICATE. The second byte has the size of the length.
            start = 2 + (der[1] & 0x7F)
            found.append(der[: start + int.from_bytes(der[2:start])])
    return found


def trusts_any(authorities: Collection[bytes], others: Collection[bytes], links: Collection[bytes] = ()) -> bool:
    """Whether one of the others is one of these authorities, also in a later edition, or is signed by one of them:
    directly, or through any number of the ``links``."""
    if set(authorities) & set(others):
        return True
    signers, ends, unreached = (
        _parse_certificates(authorities),
        _parse_certificates(others),
        set(_parse_certificates(links)),
    )
    while signers:
        signer = signers.pop()
        if any(_is_same_or_issuer(signer, other) for other in ends):
            return True
        reached = {link for link in unreached if _is_same_or_issuer(signer, link)}
        signers += reached
        unreached -= reached
    return False


def diagnose_missing_newline(text: bytes) -> str:
    """What to change in files that were joined without a line break; else empty."""
    if re.search(rb"-----[ \t]*-----BEGIN", text):
        return "an END line and a BEGIN line are joined: put a line break between them"
    return ""


def diagnose_chain_order(text: bytes) -> str:
    """What to change in a chain that begins with an authority; else empty."""
    chain = extract_certificates(text)
    if trusts_any(chain[:1], chain[1:]):
        return "an authority stands first: put the node's own certificate first, and its authorities after it"
    return ""


def _parse_certificates(certificates: Iterable[bytes]) -> list[Certificate]:
    from cryptography import x509

    found = []
    for der in certificates:
        with contextlib.suppress(ValueError, x509.InvalidVersion):
            found.append(x509.load_der_x509_certificate(der))
    return found


def _is_same_or_issuer(signer: Certificate, other: Certificate) -> bool:
    from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm

    try:
        if signer.subject != other.subject or signer.public_key() != other.public_key():
            other.verify_directly_issued_by(signer)
    except ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm:
        return False
    return True
