"""Authorities and certificates for a first secured cluster and for tests, as PEM files with P-256 keys."""

from __future__ import annotations

import os
import secrets
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from logeion.addresses import canonical_host, parse_ip
from logeion.wire.errors import ConfigError

LOOPBACK = ("localhost", "127.0.0.1", "::1")
DAYS, AUTHORITY_DAYS = 365, 3650
# A certificate is valid from a little earlier on, because the clocks of hosts differ.
EARLIER: timedelta = timedelta(hours=1)


class Issued(NamedTuple):
    """The files of a certificate and of its key."""

    cert_file: Path
    key_file: Path


class Authority:
    """The authority ``NAME.pem`` with ``NAME.key`` in a directory. It is created if neither file exists.

    Raises ``OSError``, and ``ConfigError`` for files that are no authority's.
    """

    def __init__(self, directory: Path, name: str = "ca") -> None:
        directory.mkdir(parents=True, exist_ok=True)
        files = cert_and_key_paths(directory, name)
        self.cert_file: Path = files.cert_file
        if not any(file.exists() for file in files):
            _create_authority(files, name)
        try:
            self._certificate = x509.load_pem_x509_certificate(files.cert_file.read_bytes())
            key = serialization.load_pem_private_key(files.key_file.read_bytes(), None)
        except (ValueError, TypeError) as error:
            raise ConfigError(f"{files.cert_file} and {files.key_file} must be PEM, without a password") from error
        if (
            not isinstance(key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey)
            or key.public_key() != self._certificate.public_key()
        ):
            raise ConfigError(f"{files.key_file} is not the EC or RSA key of {files.cert_file}")
        self._key = key

    def issue_certificate(self, name: str, *, hosts: Sequence[str] = (), subject: str = "", days: int = DAYS) -> Issued:
        """Write ``NAME.pem`` and ``NAME.key`` beside the authority, in place of earlier files.

        With ``hosts`` (names or addresses) the certificate is a node's, otherwise a client's. ``subject`` is written as
        in RFC 4514; the default is ``CN=NAME``. Negative ``days`` make a certificate that has expired.
        """
        key = ec.generate_private_key(ec.SECP256R1())
        purposes = [ExtendedKeyUsageOID.CLIENT_AUTH, *([ExtendedKeyUsageOID.SERVER_AUTH] if hosts else [])]
        builder = (
            _certificate_builder(
                x509.Name.from_rfc4514_string(subject) if subject else _x509_name(name), key, days, authority=False
            )
            .issuer_name(self._certificate.subject)
            .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key()), critical=False)
            .add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
        )
        if hosts:
            builder = builder.add_extension(x509.SubjectAlternativeName(map(_subject_alt_name, hosts)), critical=False)
        files = cert_and_key_paths(self.cert_file.parent, name)
        _save_cert_and_key(files, builder.sign(self._key, hashes.SHA256()), key)
        return files


def cert_and_key_paths(directory: Path, name: str) -> Issued:
    """Where the certificate of this name and its key are kept."""
    return Issued(directory / f"{name}.pem", directory / f"{name}.key")


def _create_authority(files: Issued, name: str) -> None:
    key = ec.generate_private_key(ec.SECP256R1())
    # An old and a new authority stand in one file while one replaces the other, so their subjects must differ.
    subject = _x509_name(f"Logeion {name} {secrets.token_hex(4)}")
    builder = _certificate_builder(subject, key, AUTHORITY_DAYS, authority=True).issuer_name(subject)
    _save_cert_and_key(files, builder.sign(key, hashes.SHA256()), key)


def _certificate_builder(
    subject: x509.Name, key: ec.EllipticCurvePrivateKey, days: int, *, authority: bool
) -> x509.CertificateBuilder:
    now = datetime.now(UTC)
    end = now + timedelta(days=days)
    usage = x509.KeyUsage(
        digital_signature=True,
        key_cert_sign=authority,
        crl_sign=authority,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(min(now, end) - EARLIER)
        .not_valid_after(end)
        .add_extension(x509.BasicConstraints(ca=authority, path_length=0 if authority else None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _x509_name(common_name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])


def _subject_alt_name(host: str) -> x509.GeneralName:
    address = parse_ip(host)
    return x509.DNSName(canonical_host(host)) if address is None else x509.IPAddress(address)


def _save_cert_and_key(files: Issued, certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> None:
    pem = serialization.Encoding.PEM
    secret = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    _write_atomically(files.key_file, secret, 0o600)
    _write_atomically(files.cert_file, certificate.public_bytes(pem), 0o644)


def _write_atomically(path: Path, data: bytes, mode: int) -> None:
    """Write by a rename, because a running node may read the file at any time."""
    new = path.with_name(f"{path.name}.new")
    new.unlink(missing_ok=True)
    with open(os.open(new, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb") as file:
        file.write(data)
    new.replace(path)
