"""Messages between Controller, Nodes and Gateways: the metadata log, registrations, heartbeats and leader epochs."""

from __future__ import annotations

import msgspec

from ..metadata.image import LogEnd, MetadataRecord
from .base import Message


class Subscribe(Message, frozen=True, kw_only=True):
    """Node or Gateway to Controller: send the metadata log from this offset, then everything that commits.

    Another node's Controller names its ``cluster``, if it knows the id, and the ``history`` of its metadata.
    A subscriber that serves clients asks for large commits to be ``packed``.
    """

    from_offset: int
    cluster: str = ""
    history: bytes = b""
    packed: bool = False


class Committed(Message, frozen=True, kw_only=True):
    """Controller to a subscriber: committed records, the first at ``offset``; a snapshot replaces all before it.

    ``leader`` is the node that leads the quorum as far as the sender knows, -1 if it knows none. When only the leader
    changes, ``records`` is empty. The answer to ``Subscribe`` may be the first message of several; its ``known_end`` is
    the end of the committed records that the sender knew then. ``packed`` holds further records, in pieces that are
    decoded one by one (``lanes/metadata_lane.py``). ``lane_lost``: the sender has just lost a lane to another
    Controller, which may now take this node for killed.
    """

    offset: int
    next_offset: int
    records: list[MetadataRecord]
    snapshot: bool = False
    leader: int = -1
    known_end: int = -1
    packed: list[bytes] = []
    lane_lost: bool = False


class RegisterNode(Message, frozen=True, kw_only=True):
    """Node to Controller: register this node's broker; the same incarnation keeps its broker epoch.

    ``safety`` is as in ``Heartbeat``. ``lacks_acls``: the node's file turns ACLs neither on nor off.
    """

    node: int
    incarnation: str
    directory_id: str
    host: str
    port: int
    rack: str | None = None
    admin: str = ""
    clean: bool = False
    cluster_host: str = ""
    cluster_port: int = 0
    boot_id: str = ""
    mount_id: str = ""
    features: dict[str, list[int]] = {}
    listener: str = "PLAINTEXT"
    more_listeners: dict[str, tuple[str, int]] = {}
    safety: dict[str, str] = {}
    lacks_acls: bool = False


class NodeRegistered(Message, frozen=True, kw_only=True):
    """Controller to Node: the epoch that every later request of this registration carries."""

    broker_epoch: int
    committed: int


class Reach(msgspec.Struct, frozen=True, kw_only=True):
    """What a node's probes say of the other nodes' cluster ports. A node in neither list is in doubt.

    ``reached`` has broker epochs, because a node may restart behind a new firewall. ``unreachable`` has node ids.
    """

    reached: list[int] = []
    unreachable: list[int] = []


class Heartbeat(Message, frozen=True, kw_only=True):
    """Node to Controller: the node lives, and has applied the metadata log below ``applied`` (KIP-631).

    ``stopping`` asks for a controlled shutdown: the Controller moves the node's leaders to other nodes, then answers
    with ``may_stop``. ``safety`` is what the node's file says of the safety settings.
    """

    node: int
    broker_epoch: int
    applied: int
    stopping: bool = False
    safety: dict[str, str] = {}
    reach: Reach | None = None


class HeartbeatAnswered(Message, frozen=True, kw_only=True):
    """Controller to Node: whether the node is fenced, and whether it may stop."""

    fenced: bool
    may_stop: bool = False


class Drain(Message, frozen=True, kw_only=True):
    """The command to Node: the node is about to be stopped, so hand its leaders over. Node answers Done once it leads
    no partition that another node could lead, at the latest after ``timeout_ms``."""

    timeout_ms: int


class GrantRequest(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One partition whose leader needs a new epoch to start; ``seen_epoch`` is the newest epoch that Node knows."""

    topic_id: str
    partition: int
    seen_epoch: int


class GrantEpochs(Message, frozen=True, kw_only=True):
    """Node to Controller: grant new epochs to these leaders, which are about to start. Each start of a leader appends
    in an epoch of its own."""

    node: int
    broker_epoch: int
    partitions: list[GrantRequest]


class EpochsGranted(Message, frozen=True, kw_only=True):
    """Controller to Node: the new epochs are in the metadata log below ``committed``. The node no longer leads a
    partition that has no new epoch there."""

    committed: int


class DownReplica(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One replica that does not run; ``lost``: its log cannot be used any more (the disk failed). ``damaged``: its log
    lacks some records until it is mended."""

    topic_id: str
    partition: int
    leader_epoch: int
    lost: bool = False
    damaged: bool = False


class LogReport(Message, frozen=True, kw_only=True):
    """Replica to Node, unanswered: how far its log reaches. The replica repeats this until its slice shows the effect.

    ``lost`` are start and end of the committed offsets that this log has and its leader lacks.
    """

    topic_id: str
    partition: int
    leader_epoch: int
    broker_epoch: int
    log: LogEnd
    lost: tuple[int, int] | None = None


class ReplicasDown(Message, frozen=True, kw_only=True):
    """Node to Controller: these replicas do not run and will not run soon, so elect others. A ``lost`` replica leaves
    ISR and ELR. ``logs`` are the reports of replicas that run, but cannot go on without the Controller."""

    node: int
    broker_epoch: int
    replicas: list[DownReplica]
    logs: list[LogReport] = []


class FinishRemoval(Message, frozen=True, kw_only=True):
    """Tiering to Controller: the objects of this pending removal are gone. It may be repeated."""

    tier_id: str


class Recorded(Message, frozen=True, kw_only=True):
    """Controller to the sender of a request: done; the change is visible once ``committed`` is applied."""

    committed: int


AnyControllerMessage = (
    Subscribe
    | Committed
    | RegisterNode
    | NodeRegistered
    | Heartbeat
    | HeartbeatAnswered
    | Drain
    | GrantEpochs
    | EpochsGranted
    | LogReport
    | ReplicasDown
    | FinishRemoval
    | Recorded
)
