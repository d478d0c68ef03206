"""Findings as lines for a terminal."""

from __future__ import annotations

import textwrap
from collections.abc import Sequence

from rich.text import Text

from logeion.cli.kit.screen import escaped_text_cell
from logeion.cli.kit.terminal import escape_to_single_line
from logeion.progress.findings import Finding, format_command

WIDTH_MIN = 20


def format_findings(
    findings: Sequence[Finding], total: int, options: Sequence[str], width: int, height: int
) -> list[Text]:
    """The first of ``total`` findings, in about ``height`` lines. Details are left out before whole findings are."""
    if not findings:
        return []
    blocks = [_format_finding(finding, options, width, brief=False) for finding in findings]
    for number in reversed(range(len(blocks))):
        if sum(map(len, blocks)) > height:
            blocks[number] = _format_finding(findings[number], options, width, brief=True)
    while len(blocks) > 1 and sum(map(len, blocks)) > height:
        blocks.pop()
    head = "NEEDS ATTENTION" + (f" ({len(blocks)} of {total})" if len(blocks) < total else "")
    return [Text(head, "bold"), *(line for block in blocks for line in block), Text()]


def _format_finding(finding: Finding, options: Sequence[str], width: int, *, brief: bool) -> list[Text]:
    lines = [escaped_text_cell(f"! {finding.title}", "bold red" if finding.level == "error" else "bold yellow")]
    if not brief:
        wrapped = textwrap.wrap(
            escape_to_single_line(finding.detail), max(WIDTH_MIN, width - 2), break_on_hyphens=False
        )
        lines += (Text(f"  {line}") for line in wrapped)
    if finding.command:
        lines.append(
            Text.assemble(("  next: ", "dim"), escaped_text_cell(format_command(finding.command, options), "cyan"))
        )
    return lines
