"""Certificates as a company makes them: with intermediate authorities, any dates and any purposes."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec

from logeion import certificates

SERVER, CLIENT = x509.ExtendedKeyUsageOID.SERVER_AUTH, x509.ExtendedKeyUsageOID.CLIENT_AUTH


class Signed:
    """Writes NAME.pem and NAME.key into the current folder. Without a ``host`` the certificate is an authority's."""

    def __init__(
        self,
        name: str,
        by: Signed | None = None,
        host: str = "",
        *,
        uses: tuple[x509.ObjectIdentifier, ...] = (SERVER, CLIENT),
        hours: tuple[float, float] = (-1, 24),
        key: ec.EllipticCurvePrivateKey | None = None,
    ) -> None:
        self.name = certificates._x509_name(name)
        self.key = key or ec.generate_private_key(ec.SECP256R1())
        by = by or self
        dates = (datetime.now(UTC) + timedelta(hours=hour) for hour in hours)
        draft = x509.CertificateBuilder(by.name, self.name, self.key.public_key(), x509.random_serial_number(), *dates)
        draft = draft.add_extension(x509.BasicConstraints(not host, None), True)
        if host:
            draft = draft.add_extension(x509.SubjectAlternativeName([certificates._subject_alt_name(host)]), False)
            draft = draft.add_extension(x509.ExtendedKeyUsage(uses), False)
        files = certificates.cert_and_key_paths(Path(), name)
        certificates._save_cert_and_key(files, draft.sign(by.key, hashes.SHA256()), self.key)
        self.pem = files.cert_file.read_bytes()
