"""One problem in sentences, with the command to run next. Pure."""

from __future__ import annotations

import math
import shlex
from collections.abc import Iterable, Sequence
from typing import Literal

import msgspec

Level = Literal["error", "warning"]
Subject = Literal["cluster", "node", "topic", "group", "queue", "mirror", "client", "program"]


class Finding(msgspec.Struct, frozen=True, gc=False):
    """One problem. An error needs a person now, and a warning can wait for working hours.

    ``kind`` is a key of ``KINDS``. ``subject`` and ``name`` say what it is about, which decides who may see and mute
    it. The cluster has no name. ``command`` has the words that follow ``logeion``.
    """

    kind: str
    level: Level
    name: str
    title: str
    detail: str
    command: list[str]
    subject: Subject = "group"
    # The records that it concerns, and the time until they may be deleted or refused.
    records: int = 0
    time_left_ms: int | None = None


def finding_to_json(finding: Finding) -> dict[str, object]:
    """The finding for JSON. ``next`` is its command as a line for a shell."""
    return {
        **msgspec.structs.asdict(finding),
        "next": format_command(finding.command) if finding.command else "",
    }


def findings_from_json(rows: Iterable[dict[str, object]]) -> list[Finding]:
    """The findings in a node's answer."""
    return [msgspec.convert(row, Finding) for row in rows]


def sort_by_urgency(findings: Iterable[Finding]) -> list[Finding]:
    """Errors, then warnings. Within each, the quorum and the nodes come before all that depends on them.

    Then come the losses that can still be prevented, by their time left. Topics, programs and readers follow.
    """

    def rank(finding: Finding) -> tuple[bool, int, float, int, int, str]:
        cause = 0 if finding.kind in ("data_lost", "no_controller") else 1 if finding.subject == "node" else 2
        left_ms = math.inf if finding.time_left_ms is None else finding.time_left_ms
        layer = {"topic": 0, "cluster": 1, "program": 2}.get(finding.subject, 3)
        return finding.level != "error", cause, left_ms, layer, -finding.records, finding.name

    return sorted(findings, key=rank)


def format_command(words: Sequence[str], options: Sequence[str] = ()) -> str:
    """The line for a shell, with further options."""
    at = words.index("--") if "--" in words else len(words)
    return shlex.join(["logeion", *words[:at], *options, *words[at:]])


def build_command_args(verb: str, name: str, *options: str) -> list[str]:
    """Clients choose names, and a name must not become an option."""
    return [*verb.split(), *options, "--", name] if name.startswith("-") else [*verb.split(), name, *options]
