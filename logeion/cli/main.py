"""``logeion``: the command line. A command's module is loaded only when the command runs, so ``--help`` is instant."""

from __future__ import annotations

import errno
import sys

import click

from logeion.cli.kit import garbage
from logeion.cli.kit.common import FAILED, INTERRUPTED, OK, USAGE, CliError, exit_on_broken_pipe, profile_option
from logeion.cli.kit.examples import FIRST_STEPS, format_examples
from logeion.cli.kit.lazy import LazyGroup
from logeion.cli.kit.other_words import hint_for_rpk_usage
from logeion.cli.kit.terminal import (
    OutputError,
    escape_unencodable_output,
    exit_discarding_stdout,
    flush_stdout,
    print_err,
)

# Command -> (module, what --help says). The command in the module has the command's name.
COMMANDS = {
    "up": ("logeion.cli.node.up", "Run a node, or a cluster on this machine, until Ctrl-C or SIGTERM."),
    "serve": ("logeion.cli.node.serve", "Run one node of a cluster of several hosts until SIGTERM."),
    "topic": ("logeion.cli.admin.topic", "Create, list, describe, configure, grow, trim and delete topics."),
    "produce": ("logeion.cli.records.produce", "Publish lines, JSON records or CSV to a topic."),
    "consume": ("logeion.cli.records.consume", "Read the records of topics."),
    "export": ("logeion.cli.exports.export", "Write the records of a topic into Parquet files."),
    "cluster": ("logeion.cli.admin.cluster", "Show health and nodes; rebalance, drain, restart, upgrade."),
    "group": ("logeion.cli.admin.group", "List, describe, watch, reset and delete consumer groups."),
    "queue": ("logeion.cli.admin.queue", "Show and manage queues (share groups), and send dead letters back."),
    "run": ("logeion.cli.jobs.run", "Run a consumer program, and keep its instances running."),
    "program": ("logeion.cli.jobs.job", "List, restart, pause, resume and scale supervised programs."),
    "transaction": ("logeion.cli.admin.transaction", "List, describe and abort transactions."),
    "schema": ("logeion.cli.schemas.schema", "List, show, register, check, compare, delete and import schemas."),
    "backup": ("logeion.cli.backups.backup", "Save topics or a whole cluster into a folder, and restore them."),
    "tiering": ("logeion.cli.tiering.tiering", "List the topics in an object store, and restore them from it."),
    "mirror": ("logeion.cli.admin.mirror", "Copy topics from Kafka or another cluster, with every offset kept."),
    "recover": ("logeion.cli.node.recover", "Bring a cluster back after most voters are lost."),
    "shell": ("logeion.cli.shells.shell", "Run commands at a prompt, with completion from the live cluster."),
    "console": ("logeion.cli.node.console", "Print the address of the web console."),
    "top": ("logeion.cli.actors.top", "Show rates, lag and restarts on one screen."),
    "mute": ("logeion.cli.admin.mute", "Mute the findings and alerts of a group, topic or node."),
    "tree": ("logeion.cli.actors.tree", "Show the actor tree of all nodes, with restarts and last errors."),
    "actor": ("logeion.cli.actors.actor", "Show one actor or its log; move, restart, kill or pause it."),
    "trace": ("logeion.cli.actors.trace", "Show live what an actor receives and sends."),
    "chaos": ("logeion.cli.actors.chaos", "Cause faults on purpose, one by one or from a scenario."),
    "user": ("logeion.cli.admin.user", "Create, list and delete users, and change their passwords."),
    "acl": ("logeion.cli.admin.acl", "Allow and deny operations on topics, groups and the cluster."),
    "quota": ("logeion.cli.admin.quota", "Limit the bytes, request time and connections of clients."),
    "actors": ("logeion.cli.actors.actors", "Show the actors of every node."),
    "profile": ("logeion.cli.admin.profile", "Keep the addresses and credentials of clusters."),
    "doctor": ("logeion.cli.node.doctor", "Check this host and the cluster, and say what to do."),
    "compile": ("logeion.cli.node.compile", "Compile this installation, so that its nodes need less CPU."),
    "debug": ("logeion.cli.node.debug", "Collect what a bug report needs."),
    "config": ("logeion.cli.node.config", "Show the settings of a node and where each comes from."),
    "log": ("logeion.cli.node.log", "Read, check or repair a partition's files, without a broker."),
    "generate": ("logeion.cli.generate.generate", "Write certificates, and files for other tools."),
    "completion": ("logeion.cli.completion", "Print the script for completion in bash, zsh or fish."),
    "demo": ("logeion.cli.node.demo", "Publish Python's standard library, kill a leader, and count what is lost."),
}

# The exception that click (since 8.2) raises for a command without its subcommand. Its message is the help text.
_BARE_COMMAND = getattr(click.exceptions, "NoArgsIsHelpError", ())


@click.group(
    cls=LazyGroup,
    table=COMMANDS,
    epilog=format_examples("First steps", FIRST_STEPS.strip().splitlines()),
    context_settings={"help_option_names": ["-h", "--help"]},
)
@click.version_option(package_name="logeion", message="logeion %(version)s")
@profile_option
def cli() -> None:
    """A replicated, partitioned commit log that speaks Kafka's protocol."""


def main(arguments: list[str] | None = None) -> None:
    """The entry point.

    Exit codes: 0 ok, 1 failed, 2 usage, 3 not found, 4 timeout, 5 cannot connect, 6 not authorised, 10 unhealthy,
    130 Ctrl-C. If the reader of stdout has gone, the command exits with 0 and without a message.
    """
    if arguments is None:  # the process is ours
        garbage.put_off_first_collection()
    escape_unencodable_output()
    try:
        code = cli.main(arguments, prog_name="logeion", standalone_mode=False)
        flush_stdout()
    except click.UsageError as error:
        if isinstance(error, _BARE_COMMAND):
            error.show()
            sys.exit(USAGE)
        print_err(f"error: {error.format_message()}")
        path = error.ctx.command_path if error.ctx is not None else "logeion"
        click.echo(f"try: {hint_for_rpk_usage(error) or f'{path} --help'}", err=True)
        sys.exit(USAGE)
    except CliError as error:
        error.show()
        sys.exit(error.exit_code)
    except click.ClickException as error:
        error.show()
        sys.exit(error.exit_code)
    except click.Abort, KeyboardInterrupt:
        sys.exit(INTERRUPTED)
    except BrokenPipeError:
        exit_on_broken_pipe()
    except OutputError as error:
        print_err(f"error: {error}")
        exit_discarding_stdout(FAILED)
    except OSError as error:
        # click itself writes some output, such as help, so a full disk can also show up as a plain OSError.
        if error.filename is not None or error.errno not in (errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO):
            raise
        print_err(f"error: cannot write: {error.strerror}")
        exit_discarding_stdout(FAILED)
    else:
        sys.exit(code if isinstance(code, int) else OK)
    finally:
        if arguments is None:
            garbage.skip_last_collections()
