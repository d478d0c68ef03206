"""The parts that rules are made of. A rule gets a ``Call`` in place of the handler, and returns the response."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from typing import Any, NamedTuple

from logeion.wire.acls import Operation, ResourceType
from logeion.wire.apis import APIS, Struct
from logeion.wire.codec import RequestHeader
from logeion.wire.errors import KafkaError

from ...runtime.cluster.cluster_view import ClusterView
from ...runtime.cluster.permissions import CLUSTER, GROUP, TRANSACTIONAL_ID, Permissions
from ..core.pace import iter_yielding
from ..core.requests import truncated_error_message


class Call(NamedTuple):
    """One request under an authorizer. ``handle()`` runs the handler with ``request`` as the rule has left it."""

    cluster: ClusterView
    header: RequestHeader
    request: Any
    rights: Permissions
    handle: Callable[[], Awaitable[Any]]


Rule = Callable[[Call], Awaitable[Any]]
Check = Callable[[Call], KafkaError | None]
ItemCheck = Callable[[Call, Any], KafkaError | None]
# Makes the response to a refused request, or the result for a refused item of a request.
# A refusal that has a row for each partition or item is a coroutine, and keeps the request's pace.
Refusal = Callable[[Any, KafkaError], Any]


def error_result[S: Struct](kind: type[S], error: KafkaError, **fields: Any) -> S:
    """A response or a result with the error's code, and with its text where the class has room for a text."""
    fields["error_code"] = error.code
    if "error_message" in kind.__struct_fields__:
        fields["error_message"] = truncated_error_message(error)
    return kind(**fields)


async def partition_error_results[S: Struct](
    kind: type[S], error: KafkaError, partitions: Iterable[Any], **fields: Any
) -> list[S]:
    """``error_result`` for each partition, which is a ``partition_index`` or has one."""
    indexes = (partition if isinstance(partition, int) else partition.partition_index for partition in partitions)
    return [error_result(kind, error, partition_index=index, **fields) async for index in iter_yielding(indexes)]


def cluster_acl_check(operation: Operation) -> Check:
    """The check of a right on the cluster."""
    return lambda call: call.rights.authorization_error(operation, CLUSTER)


def group_acl_check(operation: Operation) -> Check:
    """The check of a right on the request's group."""
    return lambda call: call.rights.authorization_error(operation, GROUP, call.request.group_id)


def transactional_id_acl_check(operation: Operation) -> Check:
    """The check of a right on the request's transactional id."""
    return lambda call: call.rights.authorization_error(operation, TRANSACTIONAL_ID, call.request.transactional_id)


def named_item_acl_check(operation: Operation, kind: ResourceType) -> ItemCheck:
    """The check of a right on an item, which is a name or has one."""
    return lambda call, item: call.rights.authorization_error(
        operation, kind, item if isinstance(item, str) else item.name
    )


async def handle_without_authorization(call: Call) -> Any:
    """The rule of an API that needs no right."""
    return await call.handle()


async def authorized_by_handler(call: Call) -> Any:
    """The rule of an API whose handler checks the connection's ``rights`` itself. A mark that is never called."""


async def _build_refusal(refusal: Refusal, asked: Any, error: KafkaError) -> Any:
    result = refusal(asked, error)
    return result if isinstance(result, Struct) else await result


def whole_request_rule(
    *checks: Check, refusal: Refusal | None = None, then: Rule = handle_without_authorization
) -> Rule:
    """A rule that refuses the whole request at the first check that fails; by default with only an error code."""

    async def authorize_request(call: Call) -> Any:
        for check in checks:
            if error := check(call):
                if refusal is None:
                    return error_result(APIS[call.header.api_key].response, error)
                return await _build_refusal(refusal, call.request, error)
        return await then(call)

    return authorize_request


def per_item_rule(
    items: str, check: ItemCheck, results: str, refusal: Refusal, then: Rule = handle_without_authorization
) -> Rule:
    """A rule that takes refused items out of the request's list ``items``, and adds them to the response's ``results``.

    The handler does not run if all items are refused.
    """

    async def authorize_items(call: Call) -> Any:
        kept, refused = [], []
        async for item in iter_yielding(getattr(call.request, items)):
            if error := check(call, item):
                refused.append(await _build_refusal(refusal, item, error))
            else:
                kept.append(item)
        setattr(call.request, items, kept)
        response = APIS[call.header.api_key].response() if refused and not kept else await then(call)
        getattr(response, results).extend(refused)
        return response

    return authorize_items
