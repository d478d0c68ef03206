"""Hints after an error: the command to try next, with the options that the user gave."""

from __future__ import annotations

import click
from click.core import ParameterSource

from logeion.cli.kit import profiles

# Hints by the error's name in Kafka's protocol. They replace the error's own hint where that is meant for programs, or
# for another case of the same code. A pair is a command and what it does. An empty text means no hint.
HINTS: dict[str, str | tuple[str, str]] = {
    "BROKER_ID_NOT_REGISTERED": ("cluster nodes", "lists the nodes"),
    "CLUSTER_AUTHORIZATION_FAILED": "ask an administrator for `logeion acl allow USER OPERATION --cluster`",
    "COORDINATOR_NOT_AVAILABLE": ("cluster health", "says what is missing"),
    "FEATURE_UPDATE_FAILED": ("cluster features", "shows what each node supports"),
    "GROUP_AUTHORIZATION_FAILED": "ask an administrator for `logeion acl allow USER OPERATION --group GROUP`",
    "GROUP_ID_NOT_FOUND": ("group ls", "lists the groups"),
    "INVALID_CONFIG": ("topic config TOPIC", "shows the topic's settings"),
    "INVALID_PARTITIONS": "choose another number: a topic can only grow",
    "INVALID_REPLICA_ASSIGNMENT": ("cluster nodes", "lists the nodes; a node has at most one replica of a partition"),
    "INVALID_REPLICATION_FACTOR": ("cluster nodes", "lists the nodes; a node has at most one replica of a partition"),
    "INVALID_TOPIC_EXCEPTION": "choose another name",
    "INVALID_UPDATE_VERSION": ("cluster features", "shows the features and their levels"),
    "LEADER_NOT_AVAILABLE": ("cluster health", "says what is missing"),
    "NON_EMPTY_GROUP": "stop the group's members first",
    "NOT_CONTROLLER": ("cluster health", "says what is missing"),
    "NO_REASSIGNMENT_IN_PROGRESS": ("cluster reassign", "shows what is being moved"),
    "OFFSET_OUT_OF_RANGE": "--from start begins at the oldest record, --from -10 with the last ten",
    "POLICY_VIOLATION": ("cluster nodes", "lists the nodes"),
    "REQUEST_TIMED_OUT": "check whether the change was made; if not, try again with a longer --timeout",
    "TOPIC_ALREADY_EXISTS": ("topic ls", "lists the topics"),
    "TRANSACTIONAL_ID_AUTHORIZATION_FAILED": (
        "ask an administrator for `logeion acl allow USER OPERATION --transactional-id ID`"
    ),
    "TRANSACTIONAL_ID_NOT_FOUND": ("transaction ls", "lists the transactional ids"),
    "TOPIC_AUTHORIZATION_FAILED": "ask an administrator for `logeion acl allow USER OPERATION --topic TOPIC`",
    "UNKNOWN_TOPIC_OR_PARTITION": ("topic ls", "lists the topics and how many partitions each has"),
    "UNSUPPORTED_VERSION": "this broker does not support the command; `logeion up` runs a broker that does",
}
# The hints for INVALID_CONFIG in the families of commands whose settings are not those of a topic.
SETTINGS_OF_FAMILIES: dict[str | None, tuple[str, str]] = {
    "queue": ("queue config QUEUE", "shows the queue's settings"),
    "group": ("group config GROUP", "shows the group's settings"),
    "cluster": ("cluster config", "shows the cluster's settings"),
}


def hint_for_error(name: str, otherwise: str) -> str:
    """The hint for the error of this name, or else ``otherwise``, the error's own hint."""
    found = HINTS.get(name, otherwise)
    context = click.get_current_context(silent=True)
    family = context.parent.info_name if context and context.parent else None
    if name == "INVALID_CONFIG" and family in SETTINGS_OF_FAMILIES:
        found = SETTINGS_OF_FAMILIES[family]
    return found if isinstance(found, str) else f"`{format_cli_command(found[0])}` {found[1]}"


def format_cli_command(command: str, name: str | None = None, *options: str) -> str:
    """``logeion COMMAND NAME OPTIONS`` for the same brokers: with -b and --profile if the user gave them.

    ``command`` is split at its spaces, so a name of the user's goes into ``name``.
    """
    from logeion.findings.finding import build_command_args, format_command

    words = command.split() if name is None else build_command_args(command, name, *options)
    return format_command(words, given_connection_flags())


def given_connection_flags() -> list[str]:
    """The options by which the user has chosen the cluster."""
    words = []
    if _is_bootstrap_from(ParameterSource.COMMANDLINE):
        words += ["-b", click.get_current_context().params["bootstrap"]]
    if source := profiles.current_profile().source:
        words += ["--profile", source]
    return words


def hint_for_no_connection(otherwise: str) -> str:
    """The hint ``otherwise``, which also says where an address comes from that the user has not typed."""
    from logeion.client.net.connection import CHECK_THE_BROKER, START_A_BROKER

    profile, used = profiles.current_profile(), profiles.active_profile_name()
    if profile.bootstrap:
        # A profile names an existing cluster. `logeion up` would start another one.
        otherwise = otherwise.replace(START_A_BROKER, CHECK_THE_BROKER)
    otherwise = otherwise.replace(START_A_BROKER, f"{START_A_BROKER} with -b HOST:PORT")
    if _is_bootstrap_from(ParameterSource.ENVIRONMENT) and not profile.bootstrap:
        return f"{otherwise}; LOGEION_BOOTSTRAP in the environment names this address"
    if used and _is_bootstrap_from(ParameterSource.COMMANDLINE) and not profile.source:
        return f"{otherwise}; at this address, the profile in use counts only with --profile {used}"
    if used and _is_bootstrap_from(ParameterSource.DEFAULT) and profile.source == used:
        return f"{otherwise}; the profile in use, {used}, names this address"
    return otherwise


def _is_bootstrap_from(source: ParameterSource) -> bool:
    context = click.get_current_context(silent=True)
    return context is not None and context.get_parameter_source("bootstrap") is source
