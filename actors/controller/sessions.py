"""Which nodes still send heartbeats: the soft state of the controller that leads. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable

# If more than this share of the nodes is silent at once, the cause is more likely an overloaded machine, or this
# controller's own network.
MANY = 0.3
# A node gets ``PATIENCE`` times the longest pause that its heartbeats had lately, but no more than ``LONGEST_S``: what
# an overloaded machine is late with is no sign of death.
PATIENCE = 3.0
LONGEST_S = 10.0
# The maximum factor by which one pause extends a session: a split that has healed must not slow the next failover.
GROWTH = 2.0
# Each heartbeat multiplies the longest pause by this factor.
FADE = 0.95


class Sessions:
    """When each node was last heard of.

    A node lapses after a session without a heartbeat. The session of a node whose heartbeats come late is longer. If
    two or more nodes and more than ``MANY`` of them are silent together, they are given one session more. Time in which
    the controller itself did not run does not count as silence: the heartbeats of that time are still to be read.
    """

    def __init__(self, session_s: float) -> None:
        self.session_s = session_s
        # The slack of this controller's voter (``Voter.timeout_slack_s``). A heartbeat may wait for a CPU at each of
        # two hops.
        self.slack_s: float = 0.0
        self._heard: dict[int, float] = {}
        self._gone: set[int] = set()
        # The longest pause between two heartbeats of a node, of late.
        self._pauses: dict[int, float] = {}
        self._looked: float | None = None
        # The nodes that have started again, and whose registration is put off.
        self.returning: set[int] = set()

    def begin(self, nodes: Iterable[int], now: float, silent: int | None = None) -> None:
        """Begin to lead: every node gets a whole session, but the node of the ``silent`` old leader only half of one.

        For that half its gateways may still rely on an answer of the old leader (docs/internals/replication.md, G6).
        """
        self._heard = {node: now - self.session_s / 2 if node == silent else now for node in nodes}
        self._gone.clear()
        self.returning.clear()
        self._looked = now

    def on_node_registered(self, node: int, now: float) -> None:
        """The node has registered: what its heartbeats were like before counts no more."""
        self._pauses.pop(node, None)
        self.returning.discard(node)
        self._heard[node] = max(now, self._heard.get(node, now))
        self._gone.discard(node)

    def on_heartbeat(self, node: int, now: float) -> None:
        """A heartbeat."""
        before = self._heard.get(node, now)
        pause = min(now - before, GROWTH * self._session_timeout_s(node) / PATIENCE)
        self._pauses[node] = max(pause, FADE * self._pauses.get(node, 0.0))
        self._heard[node] = max(now, before)
        self._gone.discard(node)

    def _session_timeout_s(self, node: int) -> float:
        """How long this node may be silent."""
        needed_s = max(self.session_s + 2 * self.slack_s, PATIENCE * self._pauses.get(node, 0.0))
        return max(self.session_s, min(LONGEST_S, needed_s))

    def gone(self, node: int) -> None:
        """End this node's session at once: its host says that the node does not run."""
        self._gone.add(node)

    def is_alive(self, node: int, now: float) -> bool:
        """Whether this node was heard of within a session."""
        heard = self._heard.get(node)
        return heard is not None and now - heard < self._session_timeout_s(node)

    def find_expired_nodes(self, nodes: Collection[int], now: float) -> list[int]:
        """Those of these nodes whose session has ended; to be called at every ``deadline``."""
        self._extend_after_own_stall(now)
        gone = [node for node in nodes if node in self._gone]
        silent = {node: now - self._heard.setdefault(node, now) for node in nodes if node not in self._gone}
        due = [node for node, silence in silent.items() if silence >= self._session_timeout_s(node)]
        # Nodes that fail together do not all fall silent at the same moment, so half a session of silence counts here.
        together = sum(silence >= self.session_s / 2 for silence in silent.values())
        if due and together >= 2 and together > MANY * len(silent):
            due = [node for node in due if silent[node] >= 2 * self._session_timeout_s(node)]
        return gone + due

    def deadline(self, nodes: Iterable[int], now: float) -> float:
        """When to look again, at the latest."""
        nodes = list(nodes)
        if not self._gone.isdisjoint(nodes):
            return now
        looked = self._looked
        look = (now if looked is None else looked) + self.session_s / 4
        for node in nodes:
            heard, session_s = self._heard.get(node, now), self._session_timeout_s(node)
            due = heard + session_s
            if looked is not None and due <= looked:
                # The node was silent at the last look, and perhaps got one session more.
                due = heard + 2 * session_s
                if due <= looked:
                    continue
            if due < look:
                look = due
        return look

    def _extend_after_own_stall(self, now: float) -> None:
        late = 0.0 if self._looked is None else now - self._looked - self.session_s / 4
        if late > self.session_s / 4:
            for node in self._heard:
                self._heard[node] = min(now, self._heard[node] + late)
        self._looked = now
