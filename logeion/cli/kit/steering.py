"""Questions and orders to the admin HTTP. Any one node answers for the whole cluster."""

from __future__ import annotations

import contextlib
from urllib.parse import urlencode

import msgspec

from logeion.admin_api.steering import Fault, Order
from logeion.cli.kit.admin_http import AdminNode, discover_admin_nodes
from logeion.cli.kit.common import CliError, confirm_or_abort, print_json, print_target_cluster
from logeion.cli.kit.terminal import escape_to_single_line, print_out

# How long a node may take to show that it runs, before the next node is tried.
PROBE_S = 1.0
# How long the other brokers may take to tell their addresses, after the first one.
OTHERS_S = 0.2
READ_S = 10.0


class AnyNode:
    """Talks to one node, and turns to another node when that one goes away. The methods raise CliError."""

    def __init__(self, bootstrap: str, timeout_s: float) -> None:
        self._bootstrap = bootstrap
        self._timeout_s = timeout_s
        self._nodes: list[AdminNode] = []

    def get_json[T](self, path: str, shape: type[T], **query: object) -> T:
        """The answer to a question."""
        asked = f"{path}?{urlencode(query, errors='replace')}"
        return _decode_response(self._find_live_node().request(asked, timeout_s=min(READ_S, self._timeout_s)), shape)

    def post_fault_order(self, path: str, order: Order) -> Fault:
        """Have the order carried out. An order is never sent twice."""
        return _decode_response(self.post(path, order), Fault)

    def post(self, path: str, body: msgspec.Struct) -> bytes:
        """Send the body once, and return the answer."""
        return self._find_live_node().request(path, msgspec.to_builtins(body))

    def _find_live_node(self) -> AdminNode:
        if not self._rotate_to_live_node():
            self._nodes = discover_admin_nodes(self._bootstrap, self._timeout_s, patience_s=OTHERS_S)
            self._rotate_to_live_node()
        return self._nodes[0]

    def _rotate_to_live_node(self) -> bool:
        """Put a node that answers first. False if none answers."""
        for _ in range(len(self._nodes)):
            with contextlib.suppress(CliError):
                self._nodes[0].request("/livez", timeout_s=PROBE_S)
                return True
            self._nodes.append(self._nodes.pop(0))
        return False


def _decode_response[T](answer: bytes, shape: type[T]) -> T:
    try:
        return msgspec.json.decode(answer, type=shape)
    except msgspec.DecodeError as error:
        raise CliError(f"the node's answer is not understood: {error}", "use the node's release of logeion") from error


def confirm_and_execute(path: str, order: Order, yes: bool, output: str, bootstrap: str, timeout_s: float) -> None:
    """Ask for confirmation unless ``yes`` is set, have the order carried out, and print what was done."""
    cluster = AnyNode(bootstrap, timeout_s)
    print_target_cluster()
    if not yes:
        planned = cluster.post_fault_order(path, msgspec.structs.replace(order, dry_run=True))
        confirm_or_abort(
            escape_to_single_line(f"{planned.text[0].upper()}{planned.text[1:]}?"), False, unattended=False
        )
        # A leader may move meanwhile. The order goes only to the confirmed targets.
        order = msgspec.structs.replace(order, targets=[target.qualified_name for target in planned.targets])
    fault = cluster.post_fault_order(path, order)
    if output == "json":
        print_json(msgspec.to_builtins(fault))
    else:
        print_out(f"done: {fault.text}")
