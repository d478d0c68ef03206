"""Joins the findings of a reader with those of its program, and of its failing jobs. Pure."""

from __future__ import annotations

from collections.abc import Container, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from logeion.findings.finding import Finding
from logeion.wire.reasons import to_printable_line

# The findings that only see offsets, and so guess their cause.
_GUESSES = ("stuck", "no_progress", "falling_behind", "hot_partition")
# The findings that name a reader's error, if they know it.
_FAILURES = ("dead_letters", "jobs_fail", "jobs_die")
ERROR_BYTES = 260
LAST_ERROR = " The last error: "


class Cause(NamedTuple):
    """The finding of a reader's program, and its error as the viewer may read it."""

    finding: Finding
    error: str


def format_error(name: str, text: str) -> str:
    """An error's class and text, either of which may be empty, as a part of a sentence."""
    return to_printable_line(": ".join(filter(None, (name, text))), ERROR_BYTES).replace("`", "'").rstrip(".")


def format_last_error(error: str) -> str:
    """The sentence that follows another; empty without an error."""
    return f"{LAST_ERROR}{error}." if error else ""


def _explains(cause: str, kind: str) -> bool:
    if kind in ("no_consumer", "no_worker"):
        return cause in ("program_failed", "program_crashes")
    if cause == "job_hangs":  # slow calls are also the usual reason for the other guesses, whose advice then fits
        return kind == "stuck"
    return kind in _GUESSES and cause != "records_given_up"


def explain_findings(
    findings: list[Finding], causes: Mapping[str, Cause], excused: Container[tuple[str, str]]
) -> list[Finding]:
    """``causes`` are by reader. ``excused`` has the (kind, group) that are what their programs have asked for."""
    lettered = {finding.name for finding in findings if finding.kind == "dead_letters"}
    repeats = [cause.finding for name, cause in causes.items() if name in lettered]
    failing = (finding for finding in findings if (finding.kind, finding.level) == ("jobs_fail", "error"))
    causes = {**{its.name: Cause(its, its.detail.partition(LAST_ERROR)[2][:-1]) for its in failing}, **causes}
    explained = []
    for finding in findings:
        cause = causes.get(finding.name) if finding.subject in ("group", "queue") else None
        if (finding.kind, finding.name) in excused or (finding.kind == "records_given_up" and finding in repeats):
            continue
        if cause and _explains(cause.finding.kind, finding.kind):
            detail = f"{cause.finding.title}.{format_last_error(cause.error)} Its lag is {finding.records:,}."
            explained.append(replace(finding, detail=detail, command=cause.finding.command))
        elif cause and finding.kind in _FAILURES and LAST_ERROR not in finding.detail:
            explained.append(replace(finding, detail=finding.detail + format_last_error(cause.error)))
        else:
            explained.append(finding)
    return explained
