"""The nodes whose old address DNS caches may still hold (docs/design/cluster.md#a-node-with-a-new-address). Pure."""

from __future__ import annotations

from collections.abc import Iterable

from logeion.addresses import is_loopback, parse_ip

from ..metadata.image import BrokerRegistered, MetadataImage


class DnsCaches:
    """Soft state of the controller that leads. A cache keeps an address for at most ``cache_s``."""

    def __init__(self, cache_s: float) -> None:
        self._cache_s = cache_s
        self._expiry: dict[int, float] = {}

    def record_node_starts(self, nodes: Iterable[int], now: float) -> None:
        """These nodes may have got new addresses just now."""
        self._expiry.update(dict.fromkeys(nodes, now + self._cache_s))

    def nodes_with_stale_dns(self, image: MetadataImage, now: float) -> list[int]:
        """The nodes that some clients or followers may not find yet, in the order of their starts."""
        recent = [broker for broker in image.brokers.values() if now < self._expiry.get(broker.node, now)]
        return [
            broker.node for broker in sorted(recent, key=lambda broker: broker.broker_epoch) if _has_dns_name(broker)
        ]


def _has_dns_name(broker: BrokerRegistered) -> bool:
    hosts = (broker.host, broker.cluster_host, *(host for host, _ in broker.more_listeners.values()))
    return any(host and parse_ip(host) is None and not is_loopback(host) for host in hosts)
