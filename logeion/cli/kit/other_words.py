"""Our commands and options for those of rpk, as hints. Pure."""

from __future__ import annotations

from collections.abc import Sequence

import click

# rpk's words -> ours. No key begins one of our commands.
COMMANDS = {
    "acl create": "acl allow USER OPERATIONS --topic TOPIC",
    "acl list": "acl ls",
    "acl user": "user create NAME",
    "cluster config edit": "cluster config --set KEY=VALUE",
    "cluster config get": "cluster config",
    "cluster config list": "cluster config",
    "cluster config set": "cluster config --set KEY=VALUE",
    "cluster info": "cluster describe",
    "cluster logdirs": "topic ls",
    "cluster maintenance": "cluster drain NODE",
    "cluster maintenance disable": "cluster undrain NODE",
    "cluster maintenance status": "cluster nodes",
    "cluster metadata": "cluster describe",
    "cluster partitions": "cluster reassign TOPIC --to NODES",
    "cluster partitions balance": "cluster rebalance",
    "cluster quotas": "quota ls",
    "cluster status": "cluster describe",
    "cluster txn": "transaction ls",
    "container": "up -n 3",
    "group list": "group ls",
    "group offset-delete": "group delete-offsets GROUP -t TOPIC",
    "group seek": "group reset GROUP --to-earliest",
    "profile create": "profile set NAME KEY=VALUE",
    "profile current": "profile ls",
    "profile list": "profile ls",
    "profile print": "profile show NAME",
    "redpanda admin brokers": "cluster nodes",
    "redpanda admin brokers decommission": "cluster decommission NODE",
    "redpanda start": "serve --config FILE",
    "registry": "schema ls",
    "registry schema create": "schema register SUBJECT SCHEMA",
    "registry schema get": "schema show SUBJECT",
    "security": "acl ls",
    "security acl create": "acl allow USER OPERATIONS --topic TOPIC",
    "security user": "user ls",
    "security user create": "user create NAME",
    "topic add-partitions": "topic grow TOPIC PARTITIONS",
    "topic alter-config": "topic config TOPIC --set KEY=VALUE",
    "topic consume": "consume TOPIC",
    "topic list": "topic ls",
    "topic produce": "produce TOPIC",
    "topic trim-prefix": "topic trim TOPIC --before-offset N",
    "version": "--version",
}
# rpk's options -> ours. The hint names those that the command has.
OPTIONS: dict[str, tuple[str, ...]] = {
    "--brokers": ("--bootstrap",),
    "--no-confirm": ("--yes",),
    "--num": ("-n",),
    "--offset": ("--from", "--before-offset"),
    "--read-committed": ("--committed",),
    "--replicas": ("--replication-factor",),
    "--to": ("--to-earliest", "--to-latest", "--to-time"),
    "--topic-config": ("--config",),
    "--topics": ("--topic",),
    "-X": ("--bootstrap", "--profile"),
}


class OtherWordsError(click.UsageError):
    """A command of rpk."""

    def __init__(self, message: str, ours: str = "") -> None:
        super().__init__(message)
        self.ours: str = ours


def reject_rpk_command(words: Sequence[str]) -> None:
    """Raises OtherWordsError if the words begin with a command of rpk that has another name here."""
    for length in range(4, 0, -1):
        if (begun := " ".join(words[:length])) in COMMANDS:
            raise OtherWordsError(f"no command {begun!r}", f"logeion {COMMANDS[begun]}")


def hint_for_rpk_usage(error: click.UsageError) -> str:
    """Our words for the words of rpk that caused this error; empty if none did."""
    if isinstance(error, OtherWordsError):
        return error.ours
    if isinstance(error, click.NoSuchOption) and error.ctx is not None:
        known = {name for parameter in error.ctx.command.params for name in parameter.opts}
        if ours := [name for name in OPTIONS.get(error.option_name, ()) if name in known]:
            return f"{' or '.join(ours)} in place of {error.option_name}"
    return ""
