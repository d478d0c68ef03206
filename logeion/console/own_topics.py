"""What is lost with a topic that holds Logeion's own state, the same in the console and in the command. Pure."""

from __future__ import annotations

from fnmatch import fnmatchcase

from logeion.console.jobs import ERRORS_PREFIX, ORDERS_PREFIX, STATUS_PREFIX

_OF_PROCESSOR = "if a stream processor has made it, it holds "
_LOSSES = {
    "_schemas": "it holds all schemas of the registry. Without them, no record with a schema can be decoded",
    f"{STATUS_PREFIX}*": "it holds the reports of a program's runners. A stopped program is forgotten with them",
    f"{ORDERS_PREFIX}*": "it holds the orders for a program, such as a pause or its number of instances",
    f"{ERRORS_PREFIX}*": "it holds the last errors of a program",
    "*-changelog": _OF_PROCESSOR + "the state of a table, which cannot be restored without it",
    "*-checkpoints": _OF_PROCESSOR + "the checkpoints, without which its state cannot be restored",
    "*-repartition": _OF_PROCESSOR + "the records on their way between its tasks",
}


def describe_loss(topic: str) -> str:
    """A warning for the deletion of this topic; empty for an ordinary topic."""
    loss = next((text for pattern, text in _LOSSES.items() if fnmatchcase(topic, pattern)), "")
    return loss and f"the topic {topic} is special: {loss}"
