"""docs/operate/troubleshooting.md: the test stages each incident, and types the page's commands."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.harness.manual import PAGES
from tests.harness.polling import until
from tests.manual import incidents, pages
from tests.manual.incidents import Names

WAIT_S = 150
SECTIONS = dict(part.split("\n", 1) for part in PAGES["troubleshooting.md"].split("\n## ")[1:])
STAGED: dict[str, tuple[type[incidents.Incident], Names]] = {
    "An unknown producer": (incidents.JunkProducer, Names("events", "")),
    "A missing record": (incidents.LostRecord, Names("orders", "")),
    "A full disk": (incidents.FullDisk, Names("logs", "")),
    "Jobs that die": (incidents.DyingJobs, Names("calls", "webhooks")),
    "Skipped records": (incidents.SkippedRecords, Names("scans", "archive")),
    "A poison record": (incidents.PoisonRecord, Names("payments", "ledger")),
    "Repeated rebalances": (incidents.Rebalances, Names("products", "search")),
    "A stuck member": (incidents.StuckMember, Names("invoices", "billing")),
    "An open transaction": (incidents.OpenTransaction, Names("parcels", "shipping")),
    "A hot partition": (incidents.HotPartition, Names("clicks", "stats")),
    "A queue that piles up": (incidents.PilingQueue, Names("pictures", "thumbnails")),
    "A slow consumer": (incidents.SlowConsumer, Names("sales", "reports")),
    "An absent consumer": (incidents.AbsentConsumer, Names("signups", "mailer")),
}


def list_commands(text: str) -> list[pages.Command]:
    return [step for step in pages.steps(text) if isinstance(step, pages.Command)]


def test_each_incident_is_staged_and_needs_at_most_two_commands() -> None:
    assert SECTIONS.keys() == STAGED.keys()
    for text in SECTIONS.values():
        assert 1 <= len(list_commands(text.partition("**Cause.**")[0])) <= 2 and "**Cure.**" in text


def type_command(bootstrap: str, command: pages.Command) -> None:
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    environment = os.environ | {"PATH": path, "LOGEION_BOOTSTRAP": bootstrap, "COLUMNS": "250", "no_proxy": "*"}

    def prints_output() -> bool:
        done = subprocess.run(
            ["sh", "-c", command.line], env=environment, input="", capture_output=True, text=True, timeout=WAIT_S
        )
        print(f"$ {command.line}\n{done.stdout}{done.stderr}")
        return not done.returncode and pages.is_part_of(command.output, done.stdout)

    until(prints_output, WAIT_S, command, pause_s=2.0)


@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    "titles",
    [
        pytest.param(list(STAGED)[:5], marks=pytest.mark.second_tier, id="quick"),
        pytest.param(list(STAGED), marks=pytest.mark.release, id="all"),
    ],
)
def test_the_commands_find_each_cause_and_cure_it(tmp_path: Path, titles: list[str]) -> None:
    with incidents.stage_incidents(tmp_path, dict(STAGED[title] for title in titles)) as (cluster, staged):
        for title in titles:
            for command in list_commands(SECTIONS[title].partition("**Cure.**")[0]):
                type_command(cluster.bootstrap, command)
        for title, incident in zip(titles, staged, strict=True):
            assert not incident.recovered.is_set(), title
            incident.paused.set()
            for command in (cures := list_commands(SECTIONS[title].partition("**Cure.**")[2])):
                type_command(cluster.bootstrap, command)
            incident.cured.set()
            incident.paused.clear()
            if cures or isinstance(incident, incidents.StuckMember | incidents.PilingQueue):
                assert incident.recovered.wait(WAIT_S), title
