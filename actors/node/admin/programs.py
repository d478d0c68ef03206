"""Sends the commands of ``logeion program`` to the runners. The answer does not wait until they are carried out."""

from __future__ import annotations

import contextlib
from typing import Annotated

from msgspec import Meta

from logeion.client.net.cluster import Cluster
from logeion.console import jobs
from logeion.console.job_topics import JobTopics
from logeion.console.routes import Call, HttpError

from ...runtime.cluster.permissions import READ, TOPIC, WRITE
from .kafka import Body, Kafka


class Program(Body, frozen=True, kw_only=True):
    """A program on all its hosts."""

    name: jobs.Name


class OnHost(Program, frozen=True, kw_only=True):
    """A program on one host."""

    host: jobs.Name


class Scaled(Program, frozen=True, kw_only=True):
    """A program, and the number of its instances on each host."""

    instances: Annotated[int, Meta(ge=1, le=jobs.INSTANCES_MAX)]


async def restart_program_on_host(kafka: Kafka, call: Call) -> object:
    """``/api/job/restart``. It takes one host, so that a bad release does not reach all hosts at once."""
    asked = call.parse_body(OnHost)
    runner = next(
        (each for each in await _fetch_live_runners(kafka, call, asked.name) if each.host == asked.host), None
    )
    if runner is None:
        raise HttpError(409, f"the host {asked.host} does not run the program {asked.name}")
    if runner.state == "paused":
        raise HttpError(409, f"the program {asked.name} is paused", "resume it to start its instances")
    order = jobs.Restart(runner.host, runner.run, runner.restart + 1)
    return await _send_command(kafka, call, asked.name, order, "restarted", f" on {runner.host}")


async def pause_program(kafka: Kafka, call: Call) -> object:
    """``/api/job/pause``."""
    return await _send_command(kafka, call, call.parse_body(Program).name, jobs.Pause(True), "paused")


async def resume_program(kafka: Kafka, call: Call) -> object:
    """``/api/job/resume``."""
    return await _send_command(kafka, call, call.parse_body(Program).name, jobs.Pause(False), "resumed")


async def scale_program(kafka: Kafka, call: Call) -> object:
    """``/api/job/scale``."""
    asked = call.parse_body(Scaled)
    if not (runners := await _fetch_live_runners(kafka, call, asked.name)):
        raise HttpError(409, f"no host runs the program {asked.name}")
    for runner in runners:
        if asked.instances > runner.most:
            hint = f"start `logeion run` with --max-instances {asked.instances}"
            raise HttpError(400, f"the runner on {runner.host} allows at most {runner.most}", hint)
    order = jobs.Scale(asked.instances, sorted({runner.given for runner in runners}))
    return await _send_command(kafka, call, asked.name, order, "scaled", f" to {asked.instances} on each host")


def _check_permissions(kafka: Kafka, call: Call, name: str) -> None:
    kafka.users.require_named_permission(call, READ, TOPIC, jobs.STATUS_PREFIX + name)
    kafka.users.require_named_permission(call, WRITE, TOPIC, jobs.ORDERS_PREFIX + name)


async def _fetch_live_runners(kafka: Kafka, call: Call, name: str) -> list[jobs.RunnerStatus]:
    """The runners that take orders."""

    async def fetch_program_status(cluster: Cluster) -> jobs.Job:
        async with contextlib.aclosing(JobTopics(cluster, name)) as topics:
            return await topics.fetch_job_status()

    _check_permissions(kafka, call, name)
    return [runner for runner in (await kafka.run_query(call, fetch_program_status)).runners if runner.alive]


async def _send_command(kafka: Kafka, call: Call, name: str, order: jobs.Order, done: str, how: str = "") -> object:
    async def publish_command(cluster: Cluster) -> None:
        async with contextlib.aclosing(JobTopics(cluster, name)) as topics:
            await topics.publish_runner_command(order)

    _check_permissions(kafka, call, name)
    # The topic hides the event from users who may not see the program.
    await kafka.run_audited_change(
        call, publish_command, f"program_{done}", f"{done} program {name!r}{how}", topic=jobs.STATUS_PREFIX + name
    )
    return {"name": name}
