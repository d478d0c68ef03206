"""Finds the coordinator of a group or of a transactional id, and sends requests to it."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, cast

from logeion.wire.apis import APIS, FindCoordinatorRequest, FindCoordinatorResponse
from logeion.wire.errors import (
    CoordinatorNotAvailableError,
    KafkaError,
    NotCoordinatorError,
    OperationNotAttemptedError,
    TransactionalIdAuthorizationFailedError,
    for_code,
)
from logeion.wire.fields import Struct

from ..errors import ClientError, error_from_code
from ..permissions import Operation, add_missing_permission
from .addresses import Address
from .cluster import Cluster

FIND_COORDINATOR = 10
GROUP, TRANSACTION = 0, 1
NOUNS = {GROUP: "group", TRANSACTION: "transactional id"}
# Lists the error codes of an answer, each with the words for what the code is about.
Codes = Callable[[Any], Iterable[tuple[int, str]]]


async def find_coordinator(cluster: Cluster, key_type: int, key: str) -> int:
    """The node id of the coordinator. Does not retry. Raises KafkaError, ClientError."""
    request = FindCoordinatorRequest(key=key, key_type=key_type, coordinator_keys=[key])
    answer = cast(FindCoordinatorResponse, await cluster.call(FIND_COORDINATOR, request))
    found = answer.coordinators[0] if answer.coordinators else answer
    if found.error_code:
        error = error_from_code(found.error_code, f"the coordinator of {NOUNS[key_type]} {key!r}", found.error_message)
        raise add_missing_permission(error, "DESCRIBE", group=key, transactional_id=key)
    cluster.metadata.brokers.setdefault(found.node_id, Address(found.host, found.port))
    return found.node_id


def required_acl_operation(api_key: int) -> Operation:
    """The operation on a group or a topic that this request to a coordinator needs."""
    api = APIS[api_key].name
    if "Describe" in api or api == "OffsetFetch":
        return "DESCRIBE"
    return "DELETE" if "Delete" in api else "WRITE" if api == "AddPartitionsToTxn" else "READ"


def raise_first_error(codes: Iterable[tuple[int, str]]) -> None:
    """Raises the first error. OPERATION_NOT_ATTEMPTED comes last: it only says that another entry was refused."""
    for code, about in sorted(codes, key=lambda item: item[0] == OperationNotAttemptedError.code):
        if code:
            kind = for_code(code)
            raise kind(f"{about}: {kind()}")


class Coordinator:
    """The coordinator of one group or transactional id, wherever it moves. See ``Cluster.call`` for ``purpose``."""

    def __init__(
        self, cluster: Cluster, key_type: int, key: str, *, purpose: str = "", deadline_s: float | None = None
    ) -> None:
        self.node: int = -1
        self.unanswered: int = 0  # counts the requests that may still reach a broker, though they were given up
        self._cluster = cluster
        self._key = key_type, key
        self._name = f"{NOUNS[key_type]} {key!r}"
        self._purpose = purpose
        self._deadline_s = deadline_s

    async def send_request(
        self, api_key: int, request: Struct, codes: Codes | None = None, newest: int | None = None
    ) -> Any:
        """An answer without errors, in a version up to ``newest``. Retries until the deadline. Raises LogeionError."""
        api = APIS[api_key].name

        async def send_once() -> Struct:
            try:
                answer = await self._send_to_coordinator(api_key, request, newest)
                raise_first_error([(answer.error_code, api)] if codes is None else codes(answer))
            except ClientError, NotCoordinatorError, CoordinatorNotAvailableError:
                self.node = -1
                raise
            except KafkaError as error:
                raise self._add_missing_permission(error, api_key, request) from error.__cause__
            return cast(Struct, answer)

        return await self._cluster.retrying(send_once, what=f"{api} for {self._name}", deadline_s=self._deadline_s)

    def _add_missing_permission(self, error: KafkaError, api_key: int, request: Struct) -> KafkaError:
        operation, key = required_acl_operation(api_key), self._key[1]
        if isinstance(error, TransactionalIdAuthorizationFailedError) and operation != "DESCRIBE":
            operation = "WRITE"
        topics = tuple(getattr(request, "subscribed_topic_names", None) or ())
        group, transactional_id = getattr(request, "group_id", key), getattr(request, "transactional_id", key)
        return add_missing_permission(error, operation, topic=topics, group=group, transactional_id=transactional_id)

    async def _send_to_coordinator(self, api_key: int, request: Struct, newest: int | None) -> Any:
        if self.node < 0:
            self.node = await find_coordinator(self._cluster, *self._key)
        connection = await self._cluster.connection(self.node, self._purpose)
        self.unanswered += 1
        answer = await connection.send(api_key, request, timeout_s=self._cluster.request_timeout_s, newest=newest)
        self.unanswered -= 1
        return answer
