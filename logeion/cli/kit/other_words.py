"""Our commands and options for those of rpk, kcat and Kafka's tools, as hints. Pure."""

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
    "get topics": "topic ls",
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
    "topic alter": "topic config TOPIC --set KEY=VALUE",
    "topic list": "topic ls",
    "topic produce": "produce TOPIC",
    "topic purge": "topic trim TOPIC --before-time TIME",
    "topic trim-prefix": "topic trim TOPIC --before-offset N",
    "version": "--version",
}
# Their options -> ours. The hint names those that the command has.
OPTIONS: dict[str, tuple[str, ...]] = {
    "--add-config": ("--set",),
    "--bootstrap-server": ("--bootstrap",),
    "--broker-list": ("--bootstrap",),
    "--compression-codec": ("--compression",),
    "--consumer.config": ("--profile",),
    "--delete-config": ("--unset",),
    "--execute": ("--yes",),
    "--null-value": ("--tombstone KEY",),
    "--producer.config": ("--profile",),
    "--to-datetime": ("--to-time",),
    "-F": ("--profile",),
    "--brokers": ("--bootstrap",),
    "--filter": ("--contains", "--key", "--field"),
    "--from-beginning": ("--from start",),
    "--grep": ("--contains",),
    "--isolation-level": ("--committed", "--uncommitted"),
    "--json": ("--output json",),
    "--last": ("--tail",),
    "--max-messages": ("--count",),
    "--no-confirm": ("--yes",),
    "--num": ("-n",),
    "--offset": ("--from", "--before-offset"),
    "--read-committed": ("--committed",),
    "--replicas": ("--replication-factor",),
    "--to": ("--to-earliest", "--to-latest", "--to-time"),
    "--topic-config": ("--config",),
    "--topics": ("--topic",),
    "-J": ("--output json",),
    "-X": ("--bootstrap", "--profile"),
}
# Their options that ``consume`` does not need, or has under a name that means something else in other commands.
OF_CONSUME = {
    "--exit": "leave out --exit: without --follow, the command ends at the last record",
    "--formatter-property": r"--format '%k %v\n' in place of --formatter-property",
    "--print-keys": r"--format '%k %v\n' in place of --print-keys",
    "--property": r"--format '%k %v\n' in place of --property",
    "--topic": "logeion consume TOPIC",
    "-C": "logeion consume TOPIC",
    "-G": "--group in place of -G",
    "-K": r"--format '%k:%v\n' in place of -K",
    "-c": "--count in place of -c",
    "-e": "leave out -e: without --follow, the command ends at the last record",
    "-t": "logeion consume TOPIC",
}
_KEYS = "-K : reads lines of a key, a colon and a value"
OF_PRODUCE = {
    "--format": _KEYS,
    "--property": f"{_KEYS}; with -Z, a line without a value is a tombstone",
    "--reader-property": f"{_KEYS}; with -Z, a line without a value is a tombstone",
    "--timestamp-column": "rows get the present time; --input json takes a timestamp, and a processor takes time=",
    "--topic": "logeion produce TOPIC",
    "-P": "logeion produce TOPIC",
    "-X": "--partitioner, --acks or --profile in place of -X",
    "-f": _KEYS,
    "-l": "logeion produce TOPIC FILE",
    "-t": "logeion produce TOPIC",
}
# kcat and Kafka's tools choose the action by an option.
OF_COMMANDS = {
    "consume": OF_CONSUME,
    "produce": OF_PRODUCE,
    "cli": {"-C": "logeion consume TOPIC", "-L": "logeion topic ls", "-P": "logeion produce TOPIC"}
    | dict.fromkeys(("-b", "--bootstrap-server", "--brokers"), "-b after the command: logeion topic ls -b HOST:PORT"),
    "topic": {
        "--alter": "logeion topic config TOPIC --set KEY=VALUE, or logeion topic grow TOPIC PARTITIONS",
        "--create": "logeion topic create TOPIC",
        "--delete": "logeion topic delete TOPIC",
        "--describe": "logeion topic describe TOPIC",
        "--list": "logeion topic ls",
    },
    "group": {
        "--delete": "logeion group delete GROUP",
        "--describe": "logeion group describe GROUP",
        "--list": "logeion group ls",
        "--reset-offsets": "logeion group reset GROUP --to-earliest",
    },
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
        if hint := OF_COMMANDS.get(error.ctx.command.name or "", {}).get(error.option_name):
            return hint
        known = {name for parameter in error.ctx.command.params for name in parameter.opts}
        if ours := [name for name in OPTIONS.get(error.option_name, ()) if name.split()[0] in known]:
            return f"{' or '.join(ours)} in place of {error.option_name}"
        is_name = error.option_name in ("--topic", "--group")
        if is_name and error.ctx.parent is not None and error.ctx.parent.command.name == error.option_name[2:]:
            return f"{error.ctx.command_path} NAME, without {error.option_name}"
    is_of_consume = error.ctx is not None and error.ctx.command.name == "consume"
    if is_of_consume and isinstance(error, click.BadParameter) and error.param and error.param.name == "output":
        return "-o says how to print; --from start, --from end or --from -10 says where to begin"
    return ""
