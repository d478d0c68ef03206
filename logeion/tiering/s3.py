"""An S3 bucket as an object store, by obstore. A process must not fork after its first request: the child would hang.

obstore's errors quote the server's answer, which may repeat keys and tokens. So their text is never passed on.
"""

from __future__ import annotations

import re
import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from typing import TYPE_CHECKING, Any

from logeion.wire.errors import ConfigError

from .stores import ConflictError, Listed, MissingObjectError, Stored, StoreError
from .threaded import ThreadedStore

if TYPE_CHECKING:
    import obstore.store

NO_EXTRA = "an S3 bucket needs the extra 's3': pip install 'logeion[s3]'"
_REGION = "the bucket may be in another region; check tiering.region"
# What S3's error codes mean for an operator.
MEANINGS = {
    "NoSuchBucket": "the bucket does not exist; create it, or correct tiering.url",
    "InvalidAccessKeyId": "the store does not know the access key; check the keys",
    "SignatureDoesNotMatch": "the secret key is wrong; check the keys",
    "ExpiredToken": "the session token has expired; renew the keys",
    "AccessDenied": "access is denied; the keys must allow GetObject, PutObject, DeleteObject and ListBucket",
    "AuthorizationHeaderMalformed": _REGION,
    "RequestTimeTooSkewed": "this host's clock differs from the store's; run NTP",
}
# The same for words in errors that have no code.
SIGNS = {
    "redirect without LOCATION": _REGION,
    "InvalidCertificate": "the store's certificate is not accepted; check tiering.ca_file and tiering.endpoint",
    "InvalidContentType": "the store does not speak TLS; check tiering.endpoint",
    "ConnectionRefused": "the connection is refused; check that the store runs, and tiering.endpoint",
    "dns error": "the store's host name is not found; check tiering.endpoint",
    "TimedOut": "no answer in time",
    "BadSegment": "another program's object has a name that cannot be listed; give tiering.url a prefix of its own",
    "EmptySegment": "another program's object has a name that cannot be listed; give tiering.url a prefix of its own",
    "MissingEtag": "the store's answer has no ETag, so it cannot do conditional writes; use another store",
    "HttpError": "the connection failed",
}


@dataclass(frozen=True)
class Keys:
    """The credentials for a bucket."""

    access_key: str = field(repr=False)
    secret_key: str = field(repr=False)
    token: str | None = field(default=None, repr=False)


@dataclass(frozen=True)
class Access:
    """How to reach a bucket. Without ``keys``, obstore asks the cloud's metadata service for some."""

    keys: Keys | None
    endpoint: str = ""
    region: str = ""
    authorities: bytes = b""


class S3Store(ThreadedStore):
    """The ``ObjectStore`` for ``s3://BUCKET[/PREFIX]``.

    ``access`` is called for each request, so that keys can change. It may raise ``ConfigError``.
    """

    def __init__(self, url: str, access: Callable[[], Access], timeout_s: float = 30.0) -> None:
        super().__init__(url.rstrip("/"), timeout_s)
        self._bucket, _, self._prefix = f"{self.url}/".removeprefix("s3://").partition("/")
        self._access = access
        self._made: dict[bool, tuple[Access, obstore.store.S3Store]] = {}
        self._making = threading.Lock()

    def _call_translating_errors[T](self, call: Callable[[], T]) -> T:
        try:
            import obstore  # noqa: F401  # ARCHITECTURE.md#late-imports
            from obstore.exceptions import AlreadyExistsError, BaseError, PreconditionError
        except ModuleNotFoundError:
            raise StoreError(NO_EXTRA) from None
        try:
            return call()
        except ConfigError as error:
            failure = StoreError(str(error))
        except (BaseError, OSError, ValueError) as error:
            failure = _to_store_error(error, conflict=isinstance(error, AlreadyExistsError | PreconditionError))
        # Raised only here, so that obstore's error is not its context.
        raise failure

    def _get(self, key: str, bytes_max: int) -> Stored:
        answer = self._get_or_create_client().get(self._prefix + key)
        meta = answer.meta
        self._check_size(meta["size"], bytes_max)
        return Stored(memoryview(answer.bytes()), meta["e_tag"] or "")

    def _put(self, key: str, data: bytes) -> None:
        self._get_or_create_client().put(self._prefix + key, data, use_multipart=False)

    def _put_if_version(self, key: str, data: bytes, version: str | None) -> str:
        if version is not None:
            # MinIO ignores If-Match if the object is missing.
            try:
                self._call_translating_errors(
                    lambda: self._get_or_create_client().get_range(self._prefix + key, start=0, end=1)
                )
            except MissingObjectError:
                raise ConflictError("the object is gone") from None
        mode: Any = "create" if version is None else {"e_tag": version}
        # MinIO closes the connection of a refused write, and obstore does not repeat a conditional write after a reset.
        return (
            self._get_or_create_client(pooled=False).put(self._prefix + key, data, mode=mode, use_multipart=False)[
                "e_tag"
            ]
            or ""
        )

    def _delete(self, keys: Sequence[str]) -> None:
        self._get_or_create_client().delete([self._prefix + key for key in keys])

    def _list(self, prefix: str, after: str, limit: int) -> Sequence[Listed]:
        offset = self._prefix + after if after > prefix else None
        pages = self._get_or_create_client().list(self._prefix + prefix or None, offset=offset, chunk_size=limit)
        return [
            Listed(meta["path"][len(self._prefix) :], meta["size"], int(meta["last_modified"].timestamp() * 1000))
            for meta in next(pages, ())
        ]

    def _get_or_create_client(self, *, pooled: bool = True) -> obstore.store.S3Store:
        """Unless ``pooled``, each request has a connection of its own."""
        with self._making:
            access = self._access()
            if pooled not in self._made or self._made[pooled][0] != access:
                client = _create_client(self._bucket, access, timedelta(seconds=self._timeout_s), pooled=pooled)
                self._made[pooled] = access, client
            return self._made[pooled][1]


def _create_client(bucket: str, access: Access, timeout: timedelta, *, pooled: bool) -> obstore.store.S3Store:
    from obstore.store import S3Store as Client

    # obstore takes from AWS_* variables what is not given here.
    config: Any = {"conditional_put": "etag", "skip_signature": False}
    options: Any = {"timeout": timeout, "allow_http": access.endpoint.startswith("http://")}
    options["allow_invalid_certificates"] = False
    if not pooled:
        options["pool_max_idle_per_host"] = "0"
    if access.endpoint:
        config |= {"endpoint": access.endpoint, "aws_endpoint_url_s3": access.endpoint}
    if access.region:
        config["region"] = access.region
    if access.authorities:
        options["root_certificate"] = access.authorities
    provider: Any = None
    if keys := access.keys:
        # Unlike keys in the configuration, these are never mixed with a token from the environment.
        given = {"access_key_id": keys.access_key, "secret_access_key": keys.secret_key, "token": keys.token}
        provider = (given | {"expires_at": None}).copy
    # One more attempt replaces a connection that the server has closed. The callers do all other retries.
    retries: Any = {"max_retries": 1, "retry_timeout": timeout / 2}
    return Client(bucket, config=config, client_options=options, retry_config=retries, credential_provider=provider)


def _to_store_error(error: Exception, *, conflict: bool) -> StoreError:
    text = str(error)
    named = re.search(r'(?:<Code>|\bcode: ")([A-Za-z]{1,60})[<"]', text)
    code = named[1] if named else ""
    if code == "AccessDenied" and re.search(r"\bkms:[A-Z]", text):
        return StoreError(f"the bucket's KMS key is denied; allow kms:GenerateDataKey and kms:Decrypt on it ({code})")
    if code in MEANINGS:
        return StoreError(f"{MEANINGS[code]} ({code})")
    if code == "InvalidRequest" and re.search(r"(?i)content-md5|checksum", text):
        return StoreError("the bucket demands a checksum; set AWS_CHECKSUM_ALGORITHM=sha256 (InvalidRequest)")
    if conflict:
        return ConflictError("the object has another version")
    # A bare 404 may come from a proxy, and says nothing about the object.
    if code == "NoSuchKey":
        return MissingObjectError("there is no such object")
    if status := re.search(r"status code: (\d{3})", text):
        code = f"HTTP {status[1]} {code}".rstrip()
    if code:
        return StoreError(f"the server answers {code}")
    unknown = f"the request failed ({type(error).__name__}); check the settings in [tiering]"
    return StoreError(next((meaning for sign, meaning in SIGNS.items() if sign in text), unknown))
