"""The requests of clients in a gateway's trace: the header and the size, never the body."""

from __future__ import annotations

from logeion.wire.apis import APIS
from logeion.wire.codec import RequestHeader

from ...lanes.lane import current_actor_hello
from ...lanes.taps import taps
from ...lanes.traces import TEXT_MAX
from ...settings.addresses import format_address


def trace_client_message(kind: str, peer: tuple[str, int], header: RequestHeader, size: int) -> None:
    """Note a request (``in``) or its response (``out``)."""
    trace = taps.traces.get(current_actor_hello().actor)
    if trace is not None:
        name = APIS[header.api_key].name
        text = f"{name} v{header.api_version} client_id={(header.client_id or '')[:TEXT_MAX]}"
        # The size of a login or of a mirror would tell the length of its password.
        shown = 0 if name.startswith(("Sasl", "Mirrors")) else size
        trace.record_message(kind, format_address(*peer), header.correlation_id, text, shown)
