"""``letters`` and ``redrive``, which ``logeion queue`` and ``logeion group`` share."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from logeion.cli.admin.targets import confirm_previewed_change, yes_or_preview_option
from logeion.cli.kit.common import (
    CliError,
    connection_options,
    output_option,
    print_json,
    print_table,
    run_with_cluster_client,
)
from logeion.cli.kit.hints import format_cli_command
from logeion.cli.kit.terminal import print_err, print_out
from logeion.wording import format_count

if TYPE_CHECKING:
    from logeion.client.letters.listing import DeadLetter
    from logeion.client.letters.redrive import Redriven
    from logeion.client.letters.sources import LetterSource
    from logeion.client.net.cluster import Cluster

_source_option = click.option(
    "--from", "source", metavar="TOPIC", help="The topic of the letters.  [default: NAME's setting, or dlq.NAME]"
)


async def _find_topic(cluster: Cluster, name: str, source: str | None) -> str:
    """The topic of the letters. Raises a CliError with the nearest name if there is no such group or queue."""
    from logeion.cli.kit.names import group_not_found_error, queue_not_found_error
    from logeion.client.letters.admin import Admin
    from logeion.client.letters.sources import find_letters_topic, is_before_first_letter
    from logeion.errors import ConfigError

    admin = Admin(cluster)
    try:
        topic = source or await find_letters_topic(admin, name)
    except ConfigError:
        if any(listed.group == name for listed in await admin.groups()):
            raise
        is_queue = _command_group() == "queue"
        raise await (queue_not_found_error(admin, name) if is_queue else group_not_found_error(cluster, name)) from None
    if source is None and await is_before_first_letter(admin, name, topic):
        print_err(f"there is no topic {topic!r} yet; if the program names another topic, give it with --from TOPIC")
    return topic


def _command_group() -> str:
    """``queue`` or ``group``."""
    parent = click.get_current_context().parent
    assert parent is not None
    return parent.command.name or ""


@click.command()
@click.argument("name")
@_source_option
@click.option(
    "-n",
    "--limit",
    type=click.IntRange(min=1),
    default=20,
    show_default=True,
    metavar="N",
    help="Show at most N letters.",
)
@output_option
@connection_options
def letters(name: str, source: str | None, limit: int, output: str, bootstrap: str, timeout_s: float) -> None:
    """List the newest dead letters of a queue, a group or a processor, with their reasons."""
    import msgspec

    async def fetch_dead_letters(cluster: Cluster) -> list[DeadLetter]:
        from logeion.client.letters.admin import Admin

        return await Admin(cluster).dead_letters(name, limit=limit, source=await _find_topic(cluster, name, source))

    found = run_with_cluster_client(bootstrap, timeout_s, fetch_dead_letters)
    if output == "json":
        print_json(msgspec.to_builtins(found))
        return
    states = {True: "redriven", False: "dead", None: None}
    rows = [
        (row.topic, row.partition, row.offset, row.delivery_count, states[row.redriven], _format_failure_reason(row))
        for row in found
    ]
    print_table(["topic", "partition", "offset", "attempts", "state", "reason"], rows)


def _format_failure_reason(letter: DeadLetter) -> str:
    text, attempt = ": ".join(filter(None, (letter.exception, letter.reason))), letter.reason_delivery_count
    return f"{text} (attempt {attempt})" if text and attempt != letter.delivery_count else text or letter.message


@click.command()
@click.argument("name")
@_source_option
@click.option("--to", "topic", metavar="TOPIC", help="Send the records to this topic.  [default: each one's own]")
@click.option("-n", "--limit", type=click.IntRange(min=1), metavar="N", help="Send at most N records.")
@click.option("--force", is_flag=True, help="Send even if other groups read the topic, or if it is compacted.")
@yes_or_preview_option
@output_option
@connection_options
def redrive(
    name: str,
    source: str | None,
    topic: str | None,
    limit: int | None,
    force: bool,
    yes: bool,
    output: str,
    bootstrap: str,
    timeout_s: float,
) -> None:
    """Send the dead letters of a queue, a group or a processor back as new records.

    The letters stay, and a group marks the sent ones.
    """

    async def plan_redrive(cluster: Cluster) -> tuple[LetterSource, Redriven, list[str]]:
        from logeion.client.letters.admin import Admin
        from logeion.client.letters.redrive import Redrive
        from logeion.client.letters.redrive_harms import find_redrive_side_effects, warn_of_expired_position
        from logeion.client.letters.sources import describe_letter_source

        dead = await describe_letter_source(Admin(cluster), name, await _find_topic(cluster, name, source))
        found = await Redrive(cluster, dead, topic).run(limit, dry_run=True)
        if found.sent:
            await warn_of_expired_position(cluster, dead, warn)
        return dead, found, [] if force else await find_redrive_side_effects(cluster, dead, found.sent, warn)

    async def send_letters(cluster: Cluster, count: int) -> Redriven:
        from logeion.client.letters.redrive import Redrive

        return await Redrive(cluster, dead, topic).run(count, dry_run=False)

    def warn(text: str) -> None:
        print_err(f"warning: {text}")

    dead, result, harms = run_with_cluster_client(bootstrap, timeout_s, plan_redrive)
    noun = dead.noun
    if harms:
        raise CliError(
            f"nothing was sent: {'; '.join(harms)}",
            f"add --force to send anyway, or --to TOPIC for a topic that only {dead.owner} reads",
        )
    if output != "json":
        print_table(["topic", f"{noun}s"], sorted(result.sent.items()))
    if not result.sent and not result.empty:
        print_err(f"{dead.owner} has no new dead letters")
    elif yes := confirm_previewed_change(yes, output, f"Send these {noun}s?", f"send the {noun}s"):
        planned = sum(result.sent.values()) + result.empty
        result = run_with_cluster_client(bootstrap, timeout_s, lambda cluster: send_letters(cluster, planned))
    if output == "json":
        done = yes and bool(result.sent)
        print_json({_command_group(): name, "done": done, "sent": result.sent, "empty": result.empty})
    elif yes and result.sent:
        print_out(f"sent {format_count(sum(result.sent.values()), noun)}")
    if result.empty:
        copying = format_cli_command("queue config", name, "--set", "errors.deadletterqueue.copy.record.enable=true")
        raise CliError(
            f"{format_count(result.empty, 'dead letter')} cannot be sent: "
            f"no copy of the {noun}, and the original is gone",
            f"`{copying}` keeps copies" if dead.is_queue else f"raise max.message.bytes of {dead.topic!r} for copies",
        )
