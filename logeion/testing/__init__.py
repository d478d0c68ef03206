"""A real broker for tests: pytest fixtures, and ``broker()`` and ``cluster()`` for other programs.

with logeion.testing.broker() as broker:
    my_program(broker.bootstrap)
    broker.assert_produced("orders", value=b"42")
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from .clusters import Actor as Actor
    from .clusters import Cluster as Cluster
    from .clusters import cluster as cluster
    from .faults import Fault as Fault
    from .faults import Faults as Faults
    from .kafka import Kafka as Kafka
    from .kafka import Read as Read
    from .plugin import TopicFactory as TopicFactory
    from .running import Broker as Broker
    from .running import BrokerError as BrokerError
    from .running import Registry as Registry
    from .running import broker as broker
    from .secured import SecuredBroker as SecuredBroker
    from .secured import secured_broker as secured_broker

# Names are loaded when first used: pytest imports this package in every session, whether a test uses it or not.
_HOMES = {
    "Actor": "clusters",
    "Broker": "running",
    "BrokerError": "running",
    "broker": "running",
    "Cluster": "clusters",
    "cluster": "clusters",
    "Fault": "faults",
    "Faults": "faults",
    "Kafka": "kafka",
    "Read": "kafka",
    "Registry": "running",
    "SecuredBroker": "secured",
    "secured_broker": "secured",
    "TopicFactory": "plugin",
}

# Type checkers cannot read a computed list. They follow the imports above.
if not TYPE_CHECKING:
    __all__ = sorted(_HOMES)


def __getattr__(name: str) -> object:
    home = _HOMES.get(name)
    if home is None:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    value: object = getattr(importlib.import_module(f"{__name__}.{home}"), name)
    globals()[name] = value
    return value
