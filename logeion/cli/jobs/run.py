"""``logeion run``: run the instances of a program on this host."""

from __future__ import annotations

import os
import secrets
import shutil
import socket
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import click

from logeion.builds import kept
from logeion.cli.jobs.directory import environment_for_directory, logical_working_directory, path_via_symlinks
from logeion.cli.jobs.instrumented import instance_environment
from logeion.cli.kit.common import CliError, check_platform_supported, connection_options, create_cluster_client
from logeion.cli.kit.paths import UserPath, expand_user_path
from logeion.cli.kit.units import Duration, Size
from logeion.console.jobs import INSTANCES_MAX, NAME

DAY_S = 86_400.0
# What follows the first word of COMMAND belongs to COMMAND, also without ``--``.
SETTINGS = {"allow_interspersed_args": False}


def validate_name(context: click.Context, parameter: click.Parameter, name: str | None) -> str | None:
    """The name of a program or a host."""
    if name is not None and not NAME.fullmatch(name):
        raise click.BadParameter(f"{name!r}: write up to 100 letters, digits, '_' and '-', without dots")
    return name


def run_options[F: Callable[..., Any]](command: F) -> F:
    """The options of ``logeion run``, which ``generate systemd run`` takes too."""
    instances = click.IntRange(1, INSTANCES_MAX)
    options: list[Callable[[F], F]] = [
        click.option("--name", required=True, callback=validate_name, help="The program's name on all its hosts."),
        click.option(
            "-n", "--instances", type=instances, default=1, show_default=True, help="How many run on this host."
        ),
        click.option("--max-instances", type=instances, help="The limit of `program scale`.  [default: -n]"),
        click.option(
            "--max-restarts", type=click.IntRange(0, 10_000),
            help="An instance that crashes more often within a minute is given up.  [default: no limit]",
        ),
        click.option(
            "--hung-after", type=Duration(0, 30 * DAY_S),
            help="Kill an instance whose progress stops for this time; 0: never.  [default: max_poll_interval_ms]",
        ),
        click.option("--max-memory", type=Size(), help="Kill an instance that holds more, such as 500MB."),
        click.option(
            "--stop-timeout", type=Duration(0, DAY_S), default="30s", show_default=True,
            help="The time from SIGTERM to SIGKILL.",
        ),
        click.option(
            "--stop-target", type=click.Choice(["group", "program"]), default="group", show_default=True,
            help="Who gets SIGTERM: the whole process group, or the program, so that its running commands can finish.",
        ),
        click.option(
            "--chdir", type=UserPath(exists=True, file_okay=False, path_type=Path),
            help="The instances' working directory. Each start follows its links anew.  [default: this directory]",
        ),
        click.option("--host", callback=validate_name, help="This host's name in ids.  [default: its host name]"),
        click.option(
            "--state-dir", type=UserPath(file_okay=False, path_type=Path),
            help="Where the instances have their folders.  [default: ~/.local/state/logeion]",
        ),
        connection_options,
        click.argument("command", nargs=-1, required=True),
    ]  # fmt: skip
    for option in reversed(options):
        command = option(command)
    # A runner waits for its cluster without a limit.
    parameters = vars(command)["__click_params__"]
    parameters[:] = [parameter for parameter in parameters if parameter.name != "timeout_s"]
    return command


def resolve_max_instances(options: dict[str, Any]) -> int:
    """The limit of ``program scale``. Raises a usage error."""
    most: int = options["max_instances"] or options["instances"]
    if most < options["instances"]:
        raise click.UsageError(f"--max-instances {most} is less than -n {options['instances']}")
    return most


def resolve_executable(command: tuple[str, ...], directory: Path) -> str:
    """The absolute path of the program, for a command that is run in ``directory``. Raises a usage error."""
    if (found := shutil.which(str(directory / command[0]) if os.sep in command[0] else command[0])) is None:
        raise click.UsageError(f"{command[0]!r} is no program that can be run; for a script write: -- python SCRIPT")
    return path_via_symlinks(str(Path(found).absolute()), directory)


@click.command(context_settings=SETTINGS)
@run_options
def run(name: str, command: tuple[str, ...], bootstrap: str, **options: Any) -> None:
    """Run COMMAND several times on this host, and keep it running until Ctrl-C or SIGTERM.

    An instance that crashes or hangs is started again, and its group does not wait for a timeout. An instance that
    exits with 0 has finished, and one that exits with 78 is given up. Give a job that ends --max-restarts, so that it
    can fail. Run the same command on more hosts, and control them all with `logeion program`.
    """
    check_platform_supported()
    directory = logical_working_directory(options["chdir"])
    # Taken before the imports below, which add variables of their own.
    environment = environment_for_directory(directory, instance_environment())
    most = resolve_max_instances(options)
    resolve_executable(command, directory)
    kept.keep_code()

    from logeion.actors.launch.claim import StartError
    from logeion.client.net.cluster import Cluster
    from logeion.errors import ConfigError
    from logeion.runner.command import Runner
    from logeion.runner.machine import Limits
    from logeion.runner.plan import Plan

    try:
        # This only checks the address and the profile. The Agent connects, and waits for a cluster that is down.
        cluster = create_cluster_client(bootstrap, 0)
    except ConfigError as error:
        raise click.UsageError(str(error)) from error
    host = options["host"] or "-".join(NAME.findall(socket.gethostname()))[:100] or "host"
    home = options["state_dir"] or expand_user_path(os.environ.get("XDG_STATE_HOME") or "~/.local/state") / "logeion"
    plan = Plan(
        name=name,
        host=host,
        run=secrets.token_hex(8),
        command=(path_via_symlinks(command[0], directory), *command[1:]),
        directory=directory,
        stops_group=options["stop_target"] == "group",
        environment=environment,
        folder=(home / f"{name}.{host}").absolute(),
        limits=Limits(
            instances=options["instances"],
            most=most,
            max_restarts=options["max_restarts"],
            hung_s=options["hung_after"],
            memory=options["max_memory"] or 0,
            stop_s=options["stop_timeout"],
        ),
        bootstrap=bootstrap,
        connect=partial(Cluster, bootstrap, client_id=cluster.client_id, security=cluster.security),
    )
    try:
        Runner(plan).run()
    except StartError as error:
        raise CliError(str(error), error.hint.replace("--data", "--state-dir")) from error
