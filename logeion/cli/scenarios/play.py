"""Plays the steps of a scenario under load, and leaves the cluster as it was."""

from __future__ import annotations

import contextlib
import secrets
import time
from collections.abc import Callable

from msgspec.structs import replace

import logeion
from logeion.admin_api.steering import Fault, Order
from logeion.cli.kit import profiles
from logeion.cli.kit.common import CliError, as_cli_error
from logeion.cli.kit.terminal import print_err
from logeion.client.blocking.client import Client
from logeion.errors import LogeionError

from .file import Scenario, ScenarioStep
from .load import Load
from .report import Played, ScenarioReport, make_report

Inject = Callable[[Order], Fault]

RECOVER_S = 60.0
# The load runs this long before the first fault, and must stay well for this long after a fault.
CALM_S = 1.0
LOOK_S = 0.05
# A client turns away from a hung node only after its request has timed out.
REQUEST_TIMEOUT_MS = 5_000


def run_scenario(scenario: Scenario, bootstrap: str, inject: Inject) -> ScenarioReport:
    """Raises CliError if the scenario cannot begin."""
    name, settings = f"chaos-{secrets.token_hex(2)}", scenario.load
    config = {
        "request_timeout_ms": REQUEST_TIMEOUT_MS,
        **profiles.current_profile().client_settings(),
        "bootstrap_servers": bootstrap,
    }
    try:
        with logeion.connect(config=config) as client:
            client.admin.create_topic(name, partitions=settings.partitions, replication_factor=settings.replicas or -1)
            try:
                return _Player(client, name, scenario, inject).run()
            finally:
                _delete_group_and_topic(client, name)
    except LogeionError as error:
        raise as_cli_error(error) from error


def _delete_group_and_topic(client: Client, name: str) -> None:
    with contextlib.suppress(LogeionError):
        client.admin.delete_group(name)
    try:
        client.admin.delete_topic(name)
    except LogeionError as error:
        print_err(f"warning: the topic {name} is left behind: {error}")


class _Player:
    def __init__(self, client: Client, name: str, scenario: Scenario, inject: Inject) -> None:
        self._admin = client.admin
        self._name = name
        self._scenario = scenario
        self._inject = inject
        self._load = Load(client, name, scenario.load)
        self._brokers = len(client.admin.cluster().brokers)
        self._played: list[Played] = []
        self._problems: list[str] = []
        # When the last fault ends by itself.
        self._faults_end = 0.0

    def run(self) -> ScenarioReport:
        with self._load as load:
            self._played.append(Played(self._wait_for_recovery(), "none"))
            # A wrong name in the last step is reported before the first fault.
            for step in self._scenario.step:
                self._inject(replace(step.to_fault_order(self._name), dry_run=True))
            try:
                self._run_all_steps()
            except CliError as error:
                self._problems.append(error.message)
            ended = time.monotonic()
        load.reread_topic()
        report = make_report(self._played, load.seen, load.errors, ended, self._scenario.max_gap_ms)
        report.problems[:0] = self._problems
        return report

    def _run_all_steps(self) -> None:
        try:
            for step in self._scenario.step:
                self._run_step(step)
        finally:
            if time.monotonic() < self._faults_end:
                self._inject(Order(verb="heal"))
        if self._played[-1].recovered_s is None:
            self._wait_for_recovery()

    def _run_step(self, step: ScenarioStep) -> None:
        began, others_end = time.monotonic(), self._faults_end
        # Ctrl-C may come between the fault and its answer.
        self._faults_end = max(others_end, began + step.seconds)
        fault = self._inject(step.to_fault_order(self._name))
        self._faults_end = 0.0 if step.do == "heal" else max(others_end, time.monotonic() + fault.seconds)
        print_err(f"step {len(self._played)}: {fault.text}")
        self._played.append(Played(began, fault.text))
        time.sleep(max(0.0, self._faults_end - time.monotonic()) if step.wait is None else step.wait)
        if step.wait is None:
            self._played[-1].recovered_s = round(self._wait_for_recovery() - began, 3)

    def _wait_for_recovery(self) -> float:
        """Wait until the load flows and all replicas are in sync. Returns since when that holds. Raises CliError."""
        began = time.monotonic()
        since: float | None = None
        while (now := time.monotonic()) < began + RECOVER_S:
            if not (self._all_replicas_in_sync() and self._load.has_traffic_since(began + LOOK_S)):
                since = None
            elif since is None:
                since = now
            elif self._load.has_traffic_since(since + CALM_S):
                return since
            time.sleep(LOOK_S)
        last = "".join(f"; clients saw {name}" for _, name in self._load.errors[-1:])
        raise CliError(f"the cluster was not well within {RECOVER_S:.0f} s{last}", "see `logeion cluster health`")

    def _all_replicas_in_sync(self) -> bool:
        with contextlib.suppress(LogeionError):
            partitions = self._admin.topic(self._name).partitions
            whole = all(
                partition.leader >= 0 and len(partition.in_sync) == len(partition.replicas) for partition in partitions
            )
            return whole and len(self._admin.cluster().brokers) >= self._brokers
        return False
