"""What clients of gateways were told, as a history for ``tests.checker``, the judge of real clients."""

from __future__ import annotations

from logeion.actors.metadata.image import Key as Key
from logeion.wire.integers import int64_at
from tests.checker.history import Op
from tests.checker.judge import judge_ops
from tests.checker.verdict import Config
from tests.sim.world.engine import Violated

# How long an answer took is the world's own matter: its calm ends if somebody waits for ever.
CONFIG = Config(stuck_after_s=1e9)


# A topic's id and the partition's number.


def named(key: Key) -> str:
    return f"{key[0]}-{key[1]}"


class Heard:
    """Acknowledgements, ends that were told, and where readers were told that there is no more."""

    def __init__(self) -> None:
        self.ops: list[Op] = []
        # When each batch was sent first, and as the how manieth: it is one operation, however often it is sent.
        self._sent: dict[bytes, tuple[float, int]] = {}
        # Where each was acknowledged: two answers may say the same.
        self._told: set[tuple[bytes, int]] = set()

    def sending(self, batch: bytes, now: float) -> None:
        """A producer sends this, perhaps again."""
        self._sent.setdefault(batch, (now, len(self._sent)))

    def acknowledged(self, key: Key, proc: str, batch: bytes, offset: int, now: float) -> None:
        """Its first record stands there."""
        if (batch, offset) in self._told:
            return
        self._told.add((batch, offset))
        asked, number = self._sent[batch]
        # Of the batch's header: producer id, its epoch, and the first sequence. Not every batch has them.
        value = batch[43:57].hex() if int64_at(batch, 43) >= 0 else f"batch {number}"
        self._add("send", proc, asked, now, [["send", named(key), [offset, value]]], number)

    def latest(self, key: Key, proc: str, asked: float, now: float, end: int) -> None:
        """ListOffsets."""
        self._add("list_end", proc, asked, now, {named(key): end})

    def reached(self, key: Key, proc: str, asked: float, now: float, end: int) -> None:
        """A Fetch has no more."""
        self._add("reached", proc, asked, now, {named(key): end})

    def _add(self, f: str, proc: str, asked: float, now: float, value: object, number: int = 0) -> None:
        self.ops.append(Op(f, "ok", proc, asked, now, value, i=number))

    def judge(self) -> None:
        """Raises ``Violated`` for the first fault."""
        findings = judge_ops(self.ops, CONFIG).findings
        if findings.strict:
            found = next(finding for finding in findings.kept if finding.anomaly in findings.strict)
            ops = [self.ops[number] for number in found.ops]
            around = "; ".join(f"{op.f} by {op.proc} from {op.t_inv:.4f} to {op.t_ret:.4f}" for op in ops)
            raise Violated(f"the checker finds {found.anomaly} in {found.key}: {found.note} ({around})")
