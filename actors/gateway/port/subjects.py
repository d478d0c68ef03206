"""From a client's certificate to its user, by Kafka's ssl.principal.mapping.rules. Pure."""

from __future__ import annotations

import re
from typing import NamedTuple

from logeion.wire.errors import ConfigError

_PART = r"((?:\\.|[^\\/])*)"
_RULE = rf"\s*(?:DEFAULT|RULE:{_PART}/{_PART}/([LU]?))\s*(?:,\s*|\Z)"
# In a replacement, as in Java: an escaped character, a group by its name, a group by its number.
_REFERENCE = r"\\(.)|\$\{(\w+)\}|\$([0-9]{1,9})"

# The attributes that RFC 2253 names. Java writes every other attribute as its OID and its DER bytes.
_KEYWORDS = frozenset(("CN", "L", "ST", "O", "OU", "C", "STREET", "DC", "UID"))


class PrincipalRule(NamedTuple):
    """``RULE:pattern/replacement/`` with ``L`` or ``U`` for the case; ``DEFAULT`` has no pattern."""

    pattern: re.Pattern[str] | None
    replacement: str = ""
    case: str = ""

    def map_subject_to_user(self, subject: str) -> str | None:
        """The user's name, or None if the pattern does not match the whole subject."""
        if self.pattern is None:
            return subject
        if not self.pattern.fullmatch(subject):
            return None
        user = self.pattern.sub(self._expand_replacement, subject)
        return {"L": user.lower(), "U": user.upper()}.get(self.case, user)

    def _expand_replacement(self, found: re.Match[str]) -> str:
        return re.sub(_REFERENCE, lambda reference: _resolve_group_reference(reference, found), self.replacement)


def _resolve_group_reference(reference: re.Match[str], found: re.Match[str]) -> str:
    """A number has as many digits as name a group. A reference to no group stands for itself."""
    escaped, name, digits = reference.groups("")
    if name in found.re.groupindex:
        return found[name] or ""
    for end in range(len(digits), 0, -1):
        if int(digits[:end]) <= found.re.groups:
            return (found[int(digits[:end])] or "") + digits[end:]
    return escaped or reference[0]


def parse_principal_rules(text: str) -> list[PrincipalRule]:
    """The rules of ``tls.principal_rules``; raises ``ConfigError``."""
    rules: list[PrincipalRule] = []
    while text or not rules:
        found = re.match(_RULE, text)
        if found is None:
            raise ConfigError(
                f"tls.principal_rules: {text!r} begins with neither DEFAULT nor RULE:pattern/replacement/"
            )
        rules.append(
            PrincipalRule(None)
            if found[1] is None
            else PrincipalRule(_compile_java_regex(found[1]), found[2], found[3])
        )
        text = text[found.end() :]
    return rules


def _compile_java_regex(pattern: str) -> re.Pattern[str]:
    try:
        return re.compile(re.sub(r"(?<!\\)\(\?<(?=[A-Za-z])", "(?P<", pattern), re.ASCII)
    except (re.error, ValueError, OverflowError) as error:
        raise ConfigError(f"tls.principal_rules: {pattern!r} is no regular expression: {error}") from error


def map_subject_to_user(rules: list[PrincipalRule], subject: str) -> str | None:
    """The name that the first matching rule gives; None if no rule matches."""
    return next((user for rule in rules if (user := rule.map_subject_to_user(subject)) is not None), None)


def certificate_subject(certificate: bytes) -> str:
    """The subject of a certificate (DER) as Java writes it, so that a Kafka's ACLs fit. Raises ``ValueError``."""
    from cryptography import x509

    parts = []
    for group in reversed(x509.load_der_x509_certificate(certificate).subject.rdns):
        written = [
            f"{attribute.rfc4514_attribute_name}={_escape_dn_value(str(attribute.value))}"
            if attribute.rfc4514_attribute_name in _KEYWORDS
            else f"{attribute.oid.dotted_string}=#{_der_attribute_value(x509.Name([attribute]).public_bytes()).hex()}"
            for attribute in group
        ]
        parts.append("+".join(written))
    return ",".join(parts)


def _escape_dn_value(value: str) -> str:
    special = r'[,=+<>#;"\\]|\A[ \r]+|[ \r]+\Z'
    escaped = re.sub(special, lambda found: "".join(f"\\{character}" for character in found[0]), value)
    return escaped.replace("\0", "\\00")


def _der_attribute_value(name: bytes) -> bytes:
    """The value in the DER of a name with one attribute: it lies behind three headers and the OID."""
    for _ in range(3):
        name = name[2 + max(0, name[1] - 0x80) :]
    return name[2 + name[1] :]
