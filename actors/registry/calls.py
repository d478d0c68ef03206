"""One request of the REST API: its parts, checked, and the rights of its client. All raise ``RegistryError``. Pure.

Kafka's ACLs know no subjects. So a subject has the rights of its topic: ``orders-value`` and ``orders-key`` those of
``orders``, and any other subject those of a topic of its own name.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

import msgspec

from logeion.schemas import FORMATS, SchemaError
from logeion.schemas.errors import shorten_text
from logeion.schemas.limits import REFERENCES_MAX, check_schema_size, exceeds_depth
from logeion.wire.acls import Operation

from ..runtime.cluster.permissions import CLUSTER, DESCRIBE, EVERYTHING, TOPIC, Permissions
from .errors import Code, RegistryError
from .records import ID_MAX, Content, SchemaFields
from .store import CONTEXT, LATEST

NAME_MAX = 1_000
# The bytes and the depth of a schema's metadata and rules. Deeper JSON might be written, and then not be read back.
EXTRAS_MAX, EXTRAS_DEPTH_MAX = 65_536, 20
DEFAULT_CONTEXT = ":.:"


@dataclass
class Call:
    """``names`` are the variable segments of the path."""

    query: dict[str, str]
    rights: Permissions = EVERYTHING
    body: bytes = b""
    names: dict[str, str] = field(default_factory=dict)

    # Path and query

    def query_flag(self, name: str) -> bool:
        """Python's client writes True and False with a capital."""
        return self.query.get(name, "").lower() == "true"

    def paginate[T](self, items: Sequence[T], most: int = ID_MAX) -> list[T]:
        """The part that ``offset`` and ``limit`` ask for. A negative limit is none."""
        offset, limit = (
            _parse_int(self.query.get(name, default)) for name, default in (("offset", "0"), ("limit", "-1"))
        )
        if offset is None or limit is None or offset < 0:
            raise RegistryError(Code.BAD_REQUEST, "offset and limit must be whole numbers, and offset not negative")
        return list(items[offset : offset + (most if limit < 0 else min(limit, most))])

    @property
    def subject(self) -> str:
        return self.names["subject"].removeprefix(DEFAULT_CONTEXT)

    @property
    def optional_subject(self) -> str | None:
        """The subject of a config or a mode; None for all subjects."""
        return (self.subject or None) if "subject" in self.names else None

    @property
    def version(self) -> int:
        text = self.names["version"]
        number = LATEST if text.lower() == "latest" else _parse_int(text)
        if number is None or not (number == LATEST or number > 0):
            message = (
                f"The specified version '{shorten_text(text)}' is not a valid version id. "
                'Allowed values are between [1, 2^31-1] and the string "latest"'
            )
            raise RegistryError(Code.BAD_VERSION, message, verbatim=True)
        return number

    @property
    def id_or_guid(self) -> int | str:
        """The id or the GUID in the path."""
        if "guid" in self.names:
            return self.names["guid"].lower()
        number = _parse_int(self.names["id"])
        if number is None:
            raise RegistryError(Code.NO_SCHEMA, f"'{shorten_text(self.names['id'])}' is no schema's id")
        return number

    # The body

    def parse_json[T](self, kind: type[T], code: Code) -> T:
        """The body. ``code`` is for JSON of the wrong shape."""
        try:
            return msgspec.json.decode(self.body, type=kind)
        except msgspec.ValidationError as error:
            raise RegistryError(code, f"the request's body does not fit: {shorten_text(str(error), 300)}") from None
        except (msgspec.DecodeError, ValueError, RecursionError) as error:
            raise RegistryError(Code.BAD_REQUEST, f"the request's body is not JSON: {error}") from None

    def parse_schema(self) -> tuple[SchemaFields, Content]:
        """The body with a schema. The client must be allowed to read what the schema refers to."""
        fields = self.parse_json(SchemaFields, Code.BAD_SCHEMA)
        try:
            check_schema_size(fields.schema)
        except SchemaError as error:
            raise RegistryError(Code.TOO_LARGE, str(error)) from None
        if exceeds_depth([fields.metadata, fields.rule_set], EXTRAS_DEPTH_MAX + 1):
            raise RegistryError(Code.TOO_LARGE, f"metadata and rules may be nested {EXTRAS_DEPTH_MAX} levels deep")
        content = fields.to_content()
        if content.type not in FORMATS:
            message = f"'{shorten_text(content.type)}' is no schemaType: use one of {', '.join(FORMATS)}"
            raise RegistryError(Code.BAD_SCHEMA, message)
        if len(content.references) > REFERENCES_MAX or len(content.metadata + content.rules) > EXTRAS_MAX:
            message = f"a schema may have {REFERENCES_MAX} references, and {EXTRAS_MAX:,} bytes of metadata and rules"
            raise RegistryError(Code.TOO_LARGE, message)
        if len({reference.name for reference in content.references}) < len(content.references):
            raise RegistryError(Code.BAD_SCHEMA, "two references have the same name")
        for reference in content.references:
            if max(len(reference.name), len(reference.subject)) > NAME_MAX or not LATEST <= reference.version <= ID_MAX:
                message = f"the reference '{shorten_text(reference.name)}' has too long a name, or no valid version"
                raise RegistryError(Code.BAD_SCHEMA, message)
            self.require_permission(DESCRIBE, reference.subject)
        return fields, content

    # Permissions

    def may_read_subject(self, subject: str) -> bool:
        """Whether the client may read this subject."""
        return permits_reading_subject(self.rights, subject)

    def require_permission(self, operation: Operation, subject: str | None) -> None:
        """Check the right on the subject; for None on the cluster."""
        if subject is None:
            denial, what = self.rights.authorization_error(operation, CLUSTER), ""
        else:
            denial = self.rights.authorization_error(operation, TOPIC, topic_for_subject(subject))
            what = (
                f": subject '{shorten_text(subject)}' "
                f"has the ACLs of topic '{shorten_text(topic_for_subject(subject))}'"
            )
        if denial is not None:
            raise RegistryError(Code.NO_RIGHT, f"{denial}{what}")


def permits_reading_subject(rights: Permissions, subject: str) -> bool:
    """Whether these rights let a client read the subject."""
    return rights.access is None or rights.allows(DESCRIBE, TOPIC, topic_for_subject(subject))


def topic_for_subject(subject: str) -> str:
    """The name under which the ACLs know this subject."""
    topic, _, part = subject.rpartition("-")
    return topic if topic and part in ("key", "value") else subject


def validate_subject_name(subject: str) -> None:
    """Refuse a name that no new record may have."""
    if subject.startswith(CONTEXT):
        raise RegistryError(Code.BAD_SUBJECT, "this registry has only the default context: leave out the context")
    if not 0 < len(subject) <= NAME_MAX or not subject.isprintable():
        raise RegistryError(Code.BAD_SUBJECT, f"a subject has 1 to {NAME_MAX} characters, all of them printable")


def _parse_int(text: str) -> int | None:
    digits = text.removeprefix("-")
    return int(text) if digits.isascii() and digits.isdigit() and len(digits) <= 10 and int(digits) <= ID_MAX else None
