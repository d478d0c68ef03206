"""The kinds of actors, in one table. A new kind is a module with its shell, and a row here. Pure.

The Supervisor, Node, the workers, the metrics, the log levels and the commands all read this table.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum, auto
from typing import TYPE_CHECKING, NamedTuple

from .restarts import Rule
from .rules.offsets_topic import OFFSETS_TOPIC
from .rules.queues_topic import QUEUES_TOPIC
from .rules.transactions_topic import TRANSACTIONS_TOPIC

if TYPE_CHECKING:
    from .metadata.image import MetadataImage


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
    restart: Rule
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
    # For ``WHILE_NEEDED``: whether this metadata has work for the kind.
    needed: Callable[[MetadataImage], bool] = lambda image: False

    def __post_init__(self) -> None:
        if self.shell.startswith("."):
            self.shell = f"{__package__}{self.shell}"
        self.label = self.label or self.name
        self.logger = self.logger or self.shell.rpartition(".")[0]


# The restart rules. ``Rule`` has the defaults: 4 exits in 30 s are free, then the pause doubles from 0.1 s to 5 s.
TREE = Rule(by="the command", exits_max=10, then="the command then exits")
VITAL = Rule(by="the Supervisor", exits_max=10, then="the whole tree then restarts")
EXTRA = Rule(by="the Supervisor", longest_s=2.0, then="clients are served without it")
# The short period lets an actor that is killed again and again come back at once, but slows down one that crashes as
# soon as it serves. A worker comes back for its actors, so their pauses are its pauses.
BY_NODE = Rule(by="Node", period_s=1.0, failed_starts_max=8, offline_s=30.0, then="it is then offline, and is tried")
# Two things that are restarted are no actors.
MIRROR_JOB = Rule(by="the Mirror", free=0, first_s=5.0, then="the other mirrors go on")
LOCAL_NODE = Rule(by="the parent command", free=2, then="the other nodes go on")

# Processes start in this order, and stop in the reverse order: the gateways stop before the actors that they talk to.
# fmt: off
_ROWS = (
    Kind("supervisor", ".tree.supervisor:Supervisor", ROOT, TREE, logger="logeion.actors.supervisor"),
    Kind("controller", ".controller.actor:ControllerShell", EACH_NODE, VITAL),
    Kind("node", ".node.actor:NodeShell", EACH_NODE, VITAL),
    Kind("worker", ".tree.worker:WorkerShell", POOL, BY_NODE, logger="logeion.actors.tree.worker"),
    Kind("tiering", ".tiering.actor:TieringShell", WHILE_NEEDED, EXTRA,
         preloaded=False, optional=True, needed=lambda image: image.uses_remote_storage),
    Kind("gateway", ".gateway.actor:GatewayShell", EACH_NODE, VITAL),
    Kind("registry", ".registry.actor:RegistryShell", EACH_NODE, VITAL, optional=True),
    Kind("mirror", ".mirror.actor:MirrorShell", WHILE_NEEDED, EXTRA,
         preloaded=False, needed=lambda image: image.uses_mirrors),
    Kind("partition", ".partition.actor:PartitionShell", WITH_REPLICA, BY_NODE),
    Kind("replica", ".replica.actor:ReplicaShell", WITH_REPLICA, BY_NODE),
    Kind("coordinator", ".coordinator.actor:CoordinatorShell", ON_DEMAND, BY_NODE, OFFSETS_TOPIC),
    Kind("index", ".group_index.actor:IndexShell", BESIDE_LEADER, BY_NODE, OFFSETS_TOPIC,
         label="coordinator", logger="logeion.actors.coordinator"),
    # Each transaction waits for two appends. In the leader's worker they wake no other process.
    Kind("transactions", ".transactions.actor:TransactionShell", BESIDE_LEADER, BY_NODE, TRANSACTIONS_TOPIC,
         in_leaders_worker=True, label="coordinator"),
    Kind("queue", ".queues.actor:QueueShell", FOR_SHARE_GROUP, BY_NODE, in_leaders_worker=True, preloaded=False),
    Kind("queuestore", ".queues.store:StoreShell", BESIDE_LEADER, BY_NODE, QUEUES_TOPIC,
         in_leaders_worker=True, label="coordinator", preloaded=False),
)
# fmt: on
KINDS: dict[str, Kind] = {kind.name: kind for kind in _ROWS}
# The topics beside whose leaders the actors of some kind run.
COMPANION_TOPICS = frozenset(kind.topic for kind in _ROWS if kind.topic)


def kinds_with_placement(*placements: Placement) -> tuple[str, ...]:
    """The names of the kinds with one of these placements, in the table's order."""
    return tuple(kind.name for kind in KINDS.values() if kind.placement in placements)


def format_restart_table() -> str:
    """The restart rules in plain words, as the Markdown table that the documents show."""
    rows = [("what exits", "restarted by", "without a pause", "longest pause", "gives up"), ("---",) * 5]
    for rule in (BY_NODE, VITAL, EXTRA, TREE):
        rows.append((", ".join(f"`{kind.name}`" for kind in _ROWS if kind.restart is rule), *rule.describe_policy()))
    rows += [
        ("a task of one mirror", *MIRROR_JOB.describe_policy()),
        ("a node of `logeion up -n`", *LOCAL_NODE.describe_policy()),
    ]
    return "".join(f"| {' | '.join(row)} |\n" for row in rows)


class ActorId(NamedTuple):
    """The parts of an actor's id. Messages, logs and the keys of tables have its text, which ``str`` gives.

    That is the kind and what the actor is for, between slashes: ``gateway/1``, ``partition/orders-0``,
    ``coordinator/mail``, ``queue/orders-0/mail``. Only a group's name may itself hold a slash.
    """

    kind: str
    # The directory of the actor's partition. A Coordinator's id does not name one.
    directory: str = ""
    group: str | None = None
    # Of a process: its node, and after a dot which one it is, if the node has several.
    number: str = ""

    @classmethod
    def parse(cls, text: str) -> ActorId:
        """Any text is accepted, because operators type ids too."""
        name, _, rest = text.partition("/")
        kind = KINDS.get(name)
        if kind is None or kind.placement in OWN_PROCESS:
            return cls(name, number=rest)
        if kind.placement is ON_DEMAND:
            return cls(kind.name, group=rest)
        if kind.placement is FOR_SHARE_GROUP:
            directory, _, group = rest.partition("/")
            return cls(kind.name, directory, group)
        return cls(kind.name, rest)

    def __str__(self) -> str:
        place = self.directory or self.number
        return self.kind + (f"/{place}" if place else "") + ("" if self.group is None else f"/{self.group}")

    @property
    def topic(self) -> str:
        """The topic of ``directory``."""
        return self.directory.rpartition("-")[0]

    @property
    def partition(self) -> int:
        """The partition of ``directory``."""
        return int(self.directory.rpartition("-")[2])


def kind_of(actor: str) -> str:
    """The ``kind`` of this id, where no other part is needed."""
    return actor.partition("/")[0]
