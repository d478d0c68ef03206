"""``logeion program``: list and control the programs that ``logeion run`` runs."""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections.abc import AsyncIterator, Callable, Coroutine
from typing import TYPE_CHECKING, Any

import click
import msgspec

from logeion.cli.jobs.run import validate_name
from logeion.cli.kit.common import (
    NOT_FOUND,
    TIMEOUT,
    USAGE,
    CliError,
    connection_options,
    output_option,
    print_json,
    print_table,
    run_with_cluster_client,
)
from logeion.cli.kit.hints import format_cli_command
from logeion.cli.kit.terminal import print_out
from logeion.console.jobs import INSTANCES_MAX, Figures, Job, Pause, Restart, RunnerStatus, Scale, job_name_from_topic
from logeion.wording import format_count

if TYPE_CHECKING:
    from logeion.client.net.cluster import Cluster
    from logeion.console.job_topics import JobTopics

Row = tuple[list[object], Figures | None]

LOOK_S = 0.25
FIGURES: dict[str, Callable[[Figures], float | None]] = {
    "in/s": lambda figures: math.ceil(figures.in_per_s),
    "out/s": lambda figures: math.ceil(figures.out_per_s),
    "lag": lambda figures: figures.lag,
    "failed": lambda figures: figures.failed,
    "retries": lambda figures: figures.retries or None,
    "dead-letters": lambda figures: figures.dead_letters or None,
    "outage-s": lambda figures: figures.outage_s or None,
    "outbox-s": lambda figures: figures.outbox_s or None,
    "handler-ms": lambda figures: figures.handler_ms,
    "late": lambda figures: figures.late or None,
    "restoring": lambda figures: figures.restoring or None,
}
_name = click.argument("name", callback=validate_name)


@click.group()
def program() -> None:
    """List and control the programs that `logeion run` runs."""


@contextlib.asynccontextmanager
async def _open_job_topics(cluster: Cluster, name: str) -> AsyncIterator[JobTopics]:
    from logeion.console.job_topics import JobTopics
    from logeion.errors import UnknownTopicOrPartitionError

    try:
        async with contextlib.aclosing(JobTopics(cluster, name)) as topics:
            yield topics
    except UnknownTopicOrPartitionError as error:
        hint = f"`{format_cli_command('program ls')}` lists the programs"
        raise CliError(f"there is no program {name}", hint, NOT_FOUND) from error


@program.command()
@click.argument("name", required=False, callback=validate_name)
@output_option
@connection_options
def ls(name: str | None, output: str, bootstrap: str, timeout_s: float) -> None:
    """List the programs, or the instances of the program NAME.

    Rates cover the last 5 seconds. The failures of an instance outlive its restarts, but not its removal by
    `program scale`.
    """

    async def fetch_programs(cluster: Cluster) -> list[Job]:
        from logeion.client.admin.admin import Admin
        from logeion.errors import TopicAuthorizationFailedError

        names = [name] if name else [job_name_from_topic(topic.name) for topic in await Admin(cluster).topics()]
        found = []
        for each in filter(None, names):
            # The list leaves out the programs that the user may describe, but not read.
            with contextlib.suppress(*([] if name else [TopicAuthorizationFailedError])):
                async with _open_job_topics(cluster, each) as topics:
                    found.append(await topics.fetch_job_status())
        return found

    jobs = run_with_cluster_client(bootstrap, timeout_s, fetch_programs)
    if output == "json":
        print_json(msgspec.to_builtins(jobs[0] if name else jobs))
    elif name:
        rows = [row for runner in jobs[0].runners for row in _instance_rows(name, runner)]
        _print_table_with_metrics(["instance", "state", "pid", "restarts", "last-error"], rows)
        if jobs[0].problem:
            print_out(f"problem: {jobs[0].problem}")
    else:
        rows = [(_job_row(found), found.figures) for found in jobs]
        _print_table_with_metrics(["program", "state", "hosts", "running", "restarts", "problem"], rows)


def _print_table_with_metrics(heads: list[str], rows: list[Row]) -> None:
    """The figures that any row has stand before the last column, which is free text."""
    shown = {head: cell for head, cell in FIGURES.items() if any(its and cell(its) is not None for _, its in rows)}
    print_table(
        [*heads[:-1], *shown, heads[-1]],
        ([*cells[:-1], *(its and cell(its) for cell in shown.values()), cells[-1]] for cells, its in rows),
    )


def _job_row(found: Job) -> list[object]:
    hosts = sum(runner.alive for runner in found.runners)
    return [found.name, found.state, hosts, f"{found.running}/{found.wanted}", found.restarts, found.problem or None]


def _instance_rows(name: str, runner: RunnerStatus) -> list[Row]:
    return [
        (
            [
                f"{name}.{runner.host}.{instance.number}",
                "lost" if runner.state == "lost" else instance.state,
                instance.pid or None,
                instance.restarts,
                instance.last_error or None,
            ],
            None if runner.state == "lost" else instance.figures,
        )
        for instance in runner.instances
    ]


def _run_with_live_runners(
    name: str,
    bootstrap: str,
    timeout_s: float,
    work: Callable[[JobTopics, list[RunnerStatus]], Coroutine[Any, Any, None]],
) -> None:
    """Run ``work`` with the program's topics and the runners that are alive."""

    async def open_topics_and_run(cluster: Cluster) -> None:
        async with _open_job_topics(cluster, name) as topics:
            await work(topics, [runner for runner in (await topics.fetch_job_status()).runners if runner.alive])

    run_with_cluster_client(bootstrap, timeout_s, open_topics_and_run)


async def _wait_for_runner_status(
    topics: JobTopics, runner: RunnerStatus, timeout_s: float | None, done: Callable[[RunnerStatus], bool]
) -> RunnerStatus:
    """The first report of this runner that says ``done``. Raises CliError."""
    began = time.monotonic()
    while True:
        now = next(
            (other for other in (await topics.fetch_job_status()).runners if other.record_key == runner.record_key),
            None,
        )
        if now is not None and done(now):
            return now
        if now is None or not now.alive:
            raise CliError(f"the runner on {runner.host} has ended", "see that runner's output")
        if timeout_s is not None and time.monotonic() - began > timeout_s:
            message = f"the runner on {runner.host} has not carried out the command within {timeout_s:g} s"
            raise CliError(
                message, now.problem or "the command stays in effect; --timeout SECONDS waits longer", TIMEOUT
            )
        await asyncio.sleep(LOOK_S)


def _require_runners(name: str, runners: list[RunnerStatus]) -> list[RunnerStatus]:
    if not runners:
        raise CliError(f"no host runs the program {name}", f"start it with `logeion run --name {name} -- COMMAND`")
    return runners


@program.command()
@_name
@click.option("--host", help="Restart only the instances of this host.  [default: one host after the other]")
@connection_options
def restart(name: str, host: str | None, bootstrap: str, timeout_s: float) -> None:
    """Restart the instances one at a time, also those that have failed.

    Stops if a restarted instance crashes, or if all calls of its handlers fail.
    """

    async def restart_on_host(topics: JobTopics, runner: RunnerStatus) -> None:
        number = runner.restart + 1
        await topics.publish_runner_command(Restart(runner.host, runner.run, number))
        await _wait_for_runner_status(topics, runner, timeout_s, lambda now: now.restart >= number)
        # The runner has its own limits for each instance.
        after = await _wait_for_runner_status(topics, runner, None, lambda now: not now.restarting)
        if after.restart_error:
            raise CliError(f"{runner.host}: {after.restart_error}", "fix the program, and restart again")
        if after.state != "running":
            raise CliError(f"the runner on {runner.host} was {after.state} during the restart")
        print_out(f"restarted {format_count(after.wanted, 'instance')} on {runner.host}")

    async def restart_runners(topics: JobTopics, runners: list[RunnerStatus]) -> None:
        if any(runner.state == "paused" for runner in runners):
            raise CliError(
                f"the program {name} is paused",
                f"`{format_cli_command('program resume', name)}` starts its instances",
            )
        if not (chosen := [runner for runner in _require_runners(name, runners) if host in (None, runner.host)]):
            hint = f"its hosts are {', '.join(runner.host for runner in runners)}"
            raise CliError(f"the host {host} does not run the program {name}", hint, NOT_FOUND)
        for runner in chosen:
            await restart_on_host(topics, runner)

    _run_with_live_runners(name, bootstrap, timeout_s, restart_runners)


def _pause_or_resume_program(name: str, paused: bool, bootstrap: str, timeout_s: float) -> None:
    def has_reached_state(now: RunnerStatus) -> bool:
        busy = any(instance.state in ("waiting", "starting", "running", "stopping") for instance in now.instances)
        return now.state == "paused" and not busy if paused else now.state == "running"

    async def send_and_wait(topics: JobTopics, runners: list[RunnerStatus]) -> None:
        await topics.publish_runner_command(Pause(paused))
        for runner in runners:
            await _wait_for_runner_status(topics, runner, timeout_s, has_reached_state)
        print_out(f"{'paused' if paused else 'resumed'} {name} on {format_count(len(runners), 'host')}")

    _run_with_live_runners(name, bootstrap, timeout_s, send_and_wait)


@program.command()
@_name
@connection_options
def pause(name: str, bootstrap: str, timeout_s: float) -> None:
    """Stop all instances until `program resume`. A runner that starts meanwhile is paused too."""
    _pause_or_resume_program(name, True, bootstrap, timeout_s)


@program.command()
@_name
@connection_options
def resume(name: str, bootstrap: str, timeout_s: float) -> None:
    """Start the instances of a paused program."""
    _pause_or_resume_program(name, False, bootstrap, timeout_s)


@program.command()
@_name
@click.argument("instances", type=click.IntRange(1, INSTANCES_MAX))
@connection_options
def scale(name: str, instances: int, bootstrap: str, timeout_s: float) -> None:
    """Set the number of INSTANCES on each host. This holds until `logeion run` is started with another -n."""

    async def scale_runners(topics: JobTopics, runners: list[RunnerStatus]) -> None:
        for runner in _require_runners(name, runners):
            if instances > runner.most:
                message = f"the runner on {runner.host} allows at most {format_count(runner.most, 'instance')}"
                raise CliError(message, f"start `logeion run` with --max-instances {instances}", USAGE)
        await topics.publish_runner_command(Scale(instances, sorted({runner.given for runner in runners})))
        for runner in runners:
            await _wait_for_runner_status(
                topics, runner, timeout_s, lambda now: now.wanted == len(now.instances) == instances
            )
        print_out(
            f"scaled {name} to {format_count(instances, 'instance')} on each of {format_count(len(runners), 'host')}"
        )

    _run_with_live_runners(name, bootstrap, timeout_s, scale_runners)
