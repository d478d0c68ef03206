"""Findings as lines for a terminal."""

from __future__ import annotations

import textwrap
from collections.abc import Sequence

from rich.text import Text

from logeion.cli.kit.screen import escaped_text_cell
from logeion.cli.kit.terminal import escape_to_single_line
from logeion.findings.finding import Finding, format_command

HEAD = "NEEDS ATTENTION"
WIDTH_MIN = 20


def format_findings(
    findings: Sequence[Finding], total: int, options: Sequence[str], width: int, height: int, head: str = HEAD
) -> list[Text]:
    """The first of ``total`` findings, in about ``height`` lines. Each has its cause; the rest are only named."""
    if not findings:
        return []
    blocks = [_format_finding(finding, options, width) for finding in findings]
    while len(blocks) > 1 and sum(map(len, blocks)) + (len(blocks) < total) > height:
        blocks.pop()
    lines = [line for block in blocks for line in block]
    if len(blocks) < total:
        head += f" ({len(blocks)} of {total})"
    if rest := findings[len(blocks) :]:
        head += f"; `{format_command(['top', '--once'], options)}` has more"
        shown = set(map(_name_subject, findings[: len(blocks)]))
        names = ", ".join(sorted(dict.fromkeys(map(_name_subject, rest)), key=shown.__contains__))
        lines.append(escaped_text_cell(f"! also {names}", "yellow"))
        lines[-1].truncate(width, overflow="ellipsis")
    return [escaped_text_cell(head, "bold"), *lines, Text()]


def _name_subject(finding: Finding) -> str:
    return f"node {finding.name}" if finding.subject == "node" else finding.name or finding.kind.replace("_", " ")


def _format_finding(finding: Finding, options: Sequence[str], width: int) -> list[Text]:
    mark, style = ("", "bold red") if finding.level == "error" else (" (warning)", "bold yellow")
    lines = [escaped_text_cell(f"! {finding.title}{mark}", style)]
    wrapped = textwrap.wrap(escape_to_single_line(finding.detail), max(WIDTH_MIN, width - 2), break_on_hyphens=False)
    lines += (Text(f"  {line}") for line in wrapped)
    if finding.command:
        lines.append(
            Text.assemble(("  next: ", "dim"), escaped_text_cell(format_command(finding.command, options), "cyan"))
        )
    return lines
