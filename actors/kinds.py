"""The kinds of actors, in one table. A new kind is a module with its shell, and a row here. Pure.

An actor's id is the name of its kind, a slash, and what the actor is for: ``gateway/1``, ``partition/orders-0``. The
Supervisor, Node, the workers, the metrics, the log levels and the commands all read this table.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto

from .rules.offsets_topic import OFFSETS_TOPIC
from .rules.queues_topic import QUEUES_TOPIC
from .rules.transactions_topic import TRANSACTIONS_TOPIC


class Placement(Enum):
    """Where the actors of a kind run, and who starts them."""

    # The node's command starts it.
    ROOT = auto()
    # On each node. The Supervisor starts it, and restarts it.
    EACH_NODE = auto()
    # The same, but only while Node finds work for it in the metadata log. Its crashes never end the node.
    WHILE_NEEDED = auto()
    # As many as the other actors need. Node asks the Supervisor for them.
    POOL = auto()
    # With each replica of a partition, as the metadata log says.
    WITH_REPLICA = auto()
    # Beside each leader of the kind's topic, for one leader epoch.
    BESIDE_LEADER = auto()
    # One for each group in use, beside the leader of the group's partition of the kind's topic.
    ON_DEMAND = auto()
    # One for each share group that fetches from a partition, beside that partition's leader.
    FOR_SHARE_GROUP = auto()


ROOT, EACH_NODE, WHILE_NEEDED, POOL, WITH_REPLICA, BESIDE_LEADER, ON_DEMAND, FOR_SHARE_GROUP = Placement
# An actor with one of these placements is a process of its own. All other actors share the workers.
OWN_PROCESS = (ROOT, EACH_NODE, WHILE_NEEDED, POOL)
IN_WORKER = (WITH_REPLICA, BESIDE_LEADER, ON_DEMAND, FOR_SHARE_GROUP)


@dataclass
class Kind:
    """One kind of actor. ``shell`` is the import path of its class, because the actors import this table."""

    name: str
    shell: str
    placement: Placement
    # The topic beside whose leaders the actors run.
    topic: str = ""
    # Whether an actor should run in the same worker as that leader.
    in_leaders_worker: bool = False
    # The kind that lists of actors and titles of processes show; by default the name.
    label: str = ""
    # The logger whose level operators can set; by default that of the shell's package.
    logger: str = ""
    # Whether a node imports the shell at its start. Otherwise a process imports it for its first actor of the kind.
    preloaded: bool = True
    # Whether the kind runs only where the settings' section of its name turns it on. Elsewhere it is not even imported.
    optional: bool = False

    def __post_init__(self) -> None:
        self.label = self.label or self.name
        self.logger = self.logger or self.shell.rpartition(".")[0]


# Processes start in this order, and stop in the reverse order: the gateways stop before the actors that they talk to.
_ROWS = (
    Kind("supervisor", "logeion.actors.tree.supervisor:Supervisor", ROOT, logger="logeion.actors.supervisor"),
    Kind("controller", "logeion.actors.controller.actor:ControllerShell", EACH_NODE),
    Kind("node", "logeion.actors.node.actor:NodeShell", EACH_NODE),
    Kind("worker", "logeion.actors.tree.worker:WorkerShell", POOL, logger="logeion.actors.tree.worker"),
    Kind("tiering", "logeion.actors.tiering.actor:TieringShell", WHILE_NEEDED, preloaded=False),
    Kind("gateway", "logeion.actors.gateway.actor:GatewayShell", EACH_NODE),
    Kind("registry", "logeion.actors.registry.actor:RegistryShell", EACH_NODE, optional=True),
    Kind("mirror", "logeion.actors.mirror.actor:MirrorShell", WHILE_NEEDED, preloaded=False),
    Kind("partition", "logeion.actors.partition.actor:PartitionShell", WITH_REPLICA),
    Kind("replica", "logeion.actors.replica.actor:ReplicaShell", WITH_REPLICA),
    Kind("coordinator", "logeion.actors.coordinator.actor:CoordinatorShell", ON_DEMAND, OFFSETS_TOPIC),
    Kind(
        "index", "logeion.actors.coordinator.index_actor:IndexShell", BESIDE_LEADER, OFFSETS_TOPIC, label="coordinator"
    ),
    Kind(
        "transactions",
        "logeion.actors.transactions.actor:TransactionShell",
        BESIDE_LEADER,
        TRANSACTIONS_TOPIC,
        in_leaders_worker=True,  # each transaction waits for two appends, which then wake no other process
        label="coordinator",
    ),
    Kind("queue", "logeion.actors.queues.actor:QueueShell", FOR_SHARE_GROUP, in_leaders_worker=True, preloaded=False),
    Kind(
        "queuestore",
        "logeion.actors.queues.store:StoreShell",
        BESIDE_LEADER,
        QUEUES_TOPIC,
        in_leaders_worker=True,
        label="coordinator",
        preloaded=False,
    ),
)
KINDS: dict[str, Kind] = {kind.name: kind for kind in _ROWS}
# The topics beside whose leaders the actors of some kind run.
COMPANION_TOPICS = frozenset(kind.topic for kind in _ROWS if kind.topic)


def placed(*placements: Placement) -> tuple[str, ...]:
    """The names of the kinds with one of these placements, in the table's order."""
    return tuple(kind.name for kind in KINDS.values() if kind.placement in placements)


def kind_of(actor: str) -> str:
    """The name of the kind in this actor's id."""
    return actor.partition("/")[0]
