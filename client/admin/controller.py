"""Sends administrative requests to the controller."""

from __future__ import annotations

from logeion.wire.fields import Struct

from ..net.cluster import Cluster

REQUEST = "an administrative request"


class Controller:
    """The cluster's controller, or any broker if metadata has no address of the controller.

    Any Logeion node passes a request on to the controller. With ``node``, that broker gets all requests.
    """

    def __init__(self, cluster: Cluster, node: int | None = None) -> None:
        self._cluster = cluster
        self._node = node

    @property
    def timeout_ms(self) -> int:
        """The time that a request may give the controller for its work."""
        return int(self._cluster.request_timeout_s * 1000)

    @property
    def target_node_id(self) -> int | None:
        """The broker that gets the requests, or None for any broker. The other brokers hear of a change later."""
        known = self._cluster.metadata
        return known.controller_id if self._node is None and known.controller_id in known.brokers else self._node

    async def call(self, api_key: int, request: Struct, what: str = REQUEST) -> Struct:
        """The answer to a request, which is retried as ``retries.retry_advice`` says. ``what`` names it in errors."""
        return await self._cluster.retrying(lambda: self.call_once(api_key, request), what=what)

    async def call_once(self, api_key: int, request: Struct) -> Struct:
        """The answer to a request. Does not retry."""
        timeout_s = self._cluster.request_timeout_s + 1.0
        return await self._cluster.call(api_key, request, node=self.target_node_id, timeout_s=timeout_s)
