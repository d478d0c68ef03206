"""``logeion transaction``: list, describe and abort transactions."""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import click

from logeion.cli.kit.common import (
    CliError,
    confirm_or_abort,
    connection_options,
    output_option,
    print_json,
    print_table,
    run_with_admin_client,
    yes_option,
)
from logeion.cli.kit.hints import format_cli_command
from logeion.cli.kit.terminal import print_err, print_out
from logeion.cli.kit.units import Duration
from logeion.wording import format_count

if TYPE_CHECKING:
    from logeion.client.admin.admin import Admin
    from logeion.client.admin.transaction_info import HangingTransaction

# The longest transaction timeout that brokers allow by default.
OLDER_THAN_S = 900.0


def older_than_option[F: Callable[..., Any]](command: F) -> F:
    """--older-than, for commands that look for hanging transactions."""
    return click.option(
        "--older-than", "older_than_s", type=Duration(0, math.inf), default=OLDER_THAN_S, show_default=True,
        metavar="SECONDS", help="Count a transaction as hanging only if its last record is this old.",
    )(command)  # fmt: skip


@click.group()
def transaction() -> None:
    """List, describe and abort transactions."""


def hanging_transaction_to_dict(found: HangingTransaction) -> dict[str, object]:
    """A hanging transaction for JSON."""
    from msgspec.structs import asdict

    return {**asdict(found.producer), "transactional_id": found.transactional_id, "reason": found.reason}


def _print_table_or_json(rows: list[dict[str, Any]], columns: list[str], output: str) -> None:
    if output == "json":
        print_json(rows)
    else:
        print_table([name.replace("_", "-") for name in columns], [[row[name] for name in columns] for row in rows])


@transaction.command()
@click.option("--open", "only_open", is_flag=True, help="List only the ids with an open transaction.")
@click.option("--hanging", is_flag=True, help="List the transactions that block readers and that no timeout will end.")
@older_than_option
@output_option
@connection_options
def ls(only_open: bool, hanging: bool, older_than_s: float, output: str, bootstrap: str, timeout_s: float) -> None:
    """List the transactional ids and their states."""
    from msgspec.structs import asdict

    from logeion.client.admin.transaction_info import OPEN_STATES

    if hanging:
        found = run_with_admin_client(
            bootstrap, timeout_s, lambda admin: admin.hanging_transactions(older_than_s=older_than_s)
        )
        columns = ["topic", "partition", "open_from", "producer_id", "reason"]
        _print_table_or_json([hanging_transaction_to_dict(transaction) for transaction in found], columns, output)
    else:
        ids = run_with_admin_client(
            bootstrap, timeout_s, lambda admin: admin.transactions(states=OPEN_STATES if only_open else ())
        )
        _print_table_or_json(
            [asdict(transactional_id) for transactional_id in ids],
            ["transactional_id", "state", "producer_id", "coordinator"],
            output,
        )


@transaction.command()
@click.argument("name", metavar="ID")
@output_option
@connection_options
def describe(name: str, output: str, bootstrap: str, timeout_s: float) -> None:
    """Show the transaction of transactional id ID: state, age and partitions."""
    from msgspec.structs import asdict

    info = run_with_admin_client(bootstrap, timeout_s, lambda admin: admin.transaction(name))
    open_ms = info.open_ms(time.time_ns() // 1_000_000)
    if output == "json":
        print_json({**asdict(info), "open_ms": open_ms, "partitions": [tp._asdict() for tp in info.partitions]})
        return
    age = "" if open_ms is None else f", open for {open_ms / 1000:.1f} s"
    print_out(
        f"{name}: {info.state}{age}, timeout {info.timeout_ms / 1000:g} s, "
        f"producer {info.producer_id} in epoch {info.producer_epoch}, coordinated by node {info.coordinator}"
    )
    if info.partitions:
        print_table(["topic", "partition"], info.partitions)


@transaction.command()
@click.argument("name", metavar="[ID]", required=False)
@click.option("--hanging", is_flag=True, help="Abort the hanging transactions that no coordinator knows.")
@older_than_option
@yes_option
@output_option
@connection_options
def abort(
    name: str | None, hanging: bool, older_than_s: float, yes: bool, output: str, bootstrap: str, timeout_s: float
) -> None:
    """Abort the open transaction of transactional id ID, and fence its producer.

    A transaction whose commit has reached the coordinator stays committed.
    """
    if hanging == (name is not None):
        raise click.UsageError("give either a transactional id or --hanging")
    if name is None:
        _abort_hanging_transactions(older_than_s, yes, output, bootstrap, timeout_s)
        return
    info = run_with_admin_client(bootstrap, timeout_s, lambda admin: admin.transaction(name))
    if info.state != "Ongoing":
        raise CliError(
            f"{name!r} has no transaction to abort: its state is {info.state}",
            f"`{format_cli_command('transaction ls --open')}` lists the open transactions",
        )
    confirm_or_abort(f"Abort the transaction of {name!r} and fence its producer?", yes, unattended=False)
    run_with_admin_client(bootstrap, timeout_s, lambda admin: admin.abort_transaction(name))
    if output == "json":
        print_json({"transactional_id": name, "fenced_producer_id": info.producer_id})
    else:
        print_out(f"fenced the producer of {name}: its uncommitted records are aborted")


def _abort_hanging_transactions(older_than_s: float, yes: bool, output: str, bootstrap: str, timeout_s: float) -> None:
    found = run_with_admin_client(
        bootstrap, timeout_s, lambda admin: admin.hanging_transactions(older_than_s=older_than_s)
    )
    orphans = [transaction for transaction in found if transaction.transactional_id is None]
    for transaction in found:
        print_err(str(transaction))

    async def abort_orphaned_transactions(admin: Admin) -> None:
        for orphan in orphans:
            await admin.abort_hanging_transaction(orphan)

    if orphans:
        confirm_or_abort(f"Abort {format_count(len(orphans), 'hanging transaction')}?", yes, unattended=False)
        run_with_admin_client(bootstrap, timeout_s, abort_orphaned_transactions)
    if output == "json":
        print_json([hanging_transaction_to_dict(orphan) for orphan in orphans])
    else:
        print_out(f"aborted {format_count(len(orphans), 'hanging transaction')}")
    if left := len(found) - len(orphans):
        raise CliError(
            f"{format_count(left, 'transaction')} can only be ended by a coordinator",
            f"`{format_cli_command('cluster health')}` says what the coordinator may be waiting for",
        )
