"""The requests to a schema registry, with their retries and errors."""

from __future__ import annotations

import logging
import ssl
from typing import Any
from urllib.parse import SplitResult, quote

import msgspec

import logeion.schemas  # noqa: F401  # ARCHITECTURE.md#late-imports
from logeion.schemas.errors import shorten_text
from logeion.schemas.limits import REFERENCES_MAX

from .. import clock
from ..codecs import SchemaDefinition
from ..errors import RegistryError, RegistryUnavailableError
from ..net.cluster import Cluster
from ..net.retries import backoff_s
from .access import Access, format_url_without_login
from .http import request

log: logging.Logger = logging.getLogger("logeion.client")

NO_SUBJECT, NO_VERSION, NO_SCHEMA = 40401, 40402, 40403
_TYPE = "application/vnd.schemaregistry.v1+json"
_HINTS = {
    401: 'set basic_auth_user_info or bearer_auth_token, or basic_auth_credentials_source="SASL_INHERIT"',
    403: "ask an administrator for permissions on the subject",
    409: "`logeion schema check` tests a schema before it is used",
}
_CHECK_URL = "check the registry's URL"


class Reference(msgspec.Struct, frozen=True):
    """A schema that another schema knows by ``name``."""

    name: str
    subject: str
    version: int


class Stored(msgspec.Struct, frozen=True):
    """What a registry tells of a schema. Most requests get only some of these fields."""

    id: int = 0
    subject: str = ""
    version: int = 0
    guid: str | None = None
    format: str = msgspec.field(name="schemaType", default="AVRO")
    text: str = msgspec.field(name="schema", default="")
    references: list[Reference] | None = None


class _Refusal(msgspec.Struct):
    error_code: int
    message: str = ""


def subject_path(subject: str) -> str:
    """The path of a subject, whose name may hold any character."""
    return f"/subjects/{quote(subject, safe='')}"


def config_path(subject: str) -> str:
    """The path of a subject's settings."""
    return f"/config/{quote(subject, safe='')}"


def schema_request_body(format: str, text: str, references: list[Reference]) -> dict[str, Any]:
    """A schema as the registry takes it."""
    return {"schemaType": format, "schema": text, "references": references}


class Registry:
    """A schema registry. Each call raises RegistryError, or ConfigError for settings that cannot be used.

    A call is repeated for ``deadline_s`` while the registry is away. Unless it is ``patient``, a call ends as soon as
    no URL takes a connection.
    """

    def __init__(self, cluster: Cluster, deadline_s: float, *, patient: bool = True) -> None:
        """Raises ConfigError."""
        self._cluster = cluster
        self._access = Access(cluster)
        self._deadline_s = deadline_s
        self._patient = patient
        self._urls: list[SplitResult] = []  # those that have not failed in this round

    async def request_with_retries[T](self, method: str, path: str, shape: type[T], body: object = None) -> T:
        """The answer to one request, as ``shape``."""
        data = b"" if body is None else msgspec.json.encode(body)
        last = RegistryUnavailableError(f"the schema registry gave no answer within {self._deadline_s:g} s", _CHECK_URL)
        rounds = 0
        try:
            async with clock.timeout(self._deadline_s):
                while True:
                    try:
                        return await self._try_next_url(method, path, shape, data)
                    except RegistryUnavailableError as error:
                        last = error
                    if self._urls:
                        continue
                    if not self._patient and not last.status:
                        raise last
                    rounds += 1
                    if rounds == 1 and self._patient:
                        log.warning("%s; trying again for %g s", last.message, self._deadline_s)
                    await clock.sleep(backoff_s(rounds))
        except TimeoutError as cause:
            del self._urls[:1]  # the next call begins with another URL
            raise last from last.__cause__ or cause

    async def _try_next_url[T](self, method: str, path: str, shape: type[T], data: bytes) -> T:
        self._urls = self._urls or await self._access.discover_urls()
        url = self._urls[0]
        try:
            return await self._send_request(url, method, path, shape, data)
        except RegistryUnavailableError:
            self._urls = [other for other in self._urls if other != url]
            raise

    async def _send_request[T](self, url: SplitResult, method: str, path: str, shape: type[T], data: bytes) -> T:
        cluster, where = self._cluster, f"the schema registry at {format_url_without_login(url)}"
        headers = {
            "accept": f"{_TYPE}, application/json",
            "content-type": _TYPE,
            **await self._access.auth_headers(url),
        }
        tls = await self._access.tls_context_for(url)
        try:
            async with clock.timeout(cluster.request_timeout_s):
                status, body = await request(url, method, path, headers, data, tls, cluster.connect_timeout_s)
        except ssl.SSLCertVerificationError as cause:
            hint = "name its authority by schema_registry_ssl_cafile"
            raise RegistryError(f"{where} is not trusted: {cause.verify_message}", hint) from cause
        except OSError as cause:
            reason = cause.strerror or str(cause) or "no answer in time"
            raise RegistryUnavailableError(f"{where} cannot be reached: {reason}", _CHECK_URL) from cause
        try:
            if 200 <= status < 300:
                return msgspec.json.decode(body, type=shape)
            refusal = msgspec.json.decode(body, type=_Refusal)
            text, code, hint = shorten_text(refusal.message, 4000), refusal.error_code, ""
        except ValueError, RecursionError:
            text, code, hint = f"{where} answers {status}: {shorten_text(body.decode(errors='replace'))}", 0, _CHECK_URL
        if status >= 500 or status in (408, 429):
            raise RegistryUnavailableError(f"{where} cannot answer now: {text}" if code else text, "", status, code)
        raise RegistryError(f"{where} refuses: {text}" if code else text, _HINTS.get(status, hint), status, code)

    async def fetch_version(self, subject: str, version: int | str = "latest", *, serialized: bool = False) -> Stored:
        """One version of a subject. ``serialized`` asks for Protobuf's descriptor in place of its text."""
        query = "?format=serialized" if serialized else ""
        return await self.request_with_retries("GET", f"{subject_path(subject)}/versions/{version}{query}", Stored)

    async def fetch_schema(self, schema_id: int | str) -> Stored:
        """The schema of this id or GUID; for Protobuf its descriptor."""
        kind = "ids" if isinstance(schema_id, int) else "guids"
        return await self.request_with_retries("GET", f"/schemas/{kind}/{schema_id}?format=serialized", Stored)

    async def resolve_references(
        self, stored: Stored, known: dict[tuple[str, int], SchemaDefinition | None] | None = None
    ) -> SchemaDefinition:
        """The schema with all that it refers to. ``known`` has the references that were asked for."""
        known = {} if known is None else known
        imports = []
        for reference in stored.references or ():
            place = reference.subject, reference.version
            if place not in known and len(known) < REFERENCES_MAX:
                known[place] = None
                # Old records may need a version that was deleted since.
                path = f"{subject_path(reference.subject)}/versions/{reference.version}?format=serialized&deleted=true"
                known[place] = await self.resolve_references(
                    await self.request_with_retries("GET", path, Stored), known
                )
            if (imported := known.get(place)) is None:
                raise RegistryError(f"a schema refers to itself, or to more than {REFERENCES_MAX} other schemas")
            imports.append((reference.name, imported))
        return SchemaDefinition(stored.format, stored.text, tuple(imports))

    async def build_schema_body(
        self, source: SchemaDefinition, *, register: bool, known: dict[str, int] | None = None
    ) -> dict[str, Any]:
        """The schema as the registry takes it. Each import is found under its own name, or registered there."""
        known = {} if known is None else known
        for name, imported in source.imports:
            if name not in known:
                body = await self.build_schema_body(imported, register=register, known=known)
                if register:
                    await self.register_schema(name, body)
                known[name] = (await self.find_version(name, body)).version
        references = [Reference(name, name, known[name]) for name, _ in source.imports]
        return schema_request_body(source.format, source.text, references)

    async def register_schema(self, subject: str, body: dict[str, Any]) -> int:
        """Registers a schema, unless the subject has it already. Returns the schema's id."""
        return require_valid_id(
            await self.request_with_retries("POST", f"{subject_path(subject)}/versions", Stored, body)
        ).id

    async def find_version(self, subject: str, body: dict[str, Any]) -> Stored:
        """The version of the subject that has this schema."""
        return require_valid_id(await self.request_with_retries("POST", subject_path(subject), Stored, body))


def require_valid_id(stored: Stored) -> Stored:
    """The same answer. Raises RegistryError if a record could not name its id."""
    if not 0 < stored.id < 2**31:
        raise RegistryError("the schema registry's answer has no valid id", _CHECK_URL)
    return stored
