"""``produce --transaction``: publishes files as one transaction, and each only once.

A transaction alone would double a file after a kill between its commit and the command's exit. So it also commits an
offset of a group that is named after the file, as a receipt. That needs no topic of our own, works with Kafka, and
expires by itself. The transactional id is the name of the first new file's receipt. A try fences the ids of all its new
files before it looks, so it ends an earlier try that had another list of files.

A receipt has two possible names. A command reads both, and writes one. It prefers the plain name, which 0.3.0 knows and
which shows no topic to other teams. Only a user who is refused that name writes the name with the topic.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from typing import Any

from logeion.cli.kit.common import CliError, as_cli_error
from logeion.cli.kit.hints import format_cli_command
from logeion.cli.kit.terminal import print_err
from logeion.cli.records.first_pass import Fingerprint
from logeion.cli.records.publishing import Publishing
from logeion.client.admin.probe import fetch_record_end_offsets
from logeion.client.consumer.group_offsets import GroupOffsets
from logeion.client.consumer.scan import for_each_concurrently
from logeion.client.errors import TransactionError
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition
from logeion.client.producer.producer import Producer
from logeion.errors import (
    GroupAuthorizationFailedError,
    InvalidTransactionTimeoutError,
    KafkaError,
    LogeionError,
    TransactionalIdAuthorizationFailedError,
)
from logeion.wire.apis import HeartbeatRequest, HeartbeatResponse
from logeion.wire.receipts import receipt_group_name, receipt_name_with_topic

# After a kill, readers of committed records wait for the timeout or for the second try. So a small input gets a short
# timeout. The longest is what brokers allow by default.
SHORTEST_S, LONGEST_S, BYTES_PER_S, FILES_PER_S = 60, 900, 50_000, 2
_HEARTBEAT = 12


class Once:
    """One try to publish the input with this fingerprint."""

    def __init__(self, topic: str, fingerprint: Fingerprint, timeout_s: int | None) -> None:
        self.committed: bool = False
        self._committing = False
        self._other_names: dict[str, str] = {}  # by the name that this command writes
        self._hidden: set[str] = set()  # names that the user may not describe
        self._topic = topic
        self._fingerprint = fingerprint
        self._first = TopicPartition(topic, 0)
        needed_s = fingerprint.size // BYTES_PER_S + len(fingerprint.files) // FILES_PER_S
        self._timeout_s = timeout_s or min(LONGEST_S, SHORTEST_S + needed_s)

    def format_commit_status(self) -> str:
        """What has become of the input, after an error."""
        if self.committed:
            return "the transaction is committed"
        if self._committing:
            return "the transaction may be committed; a second try doubles nothing"
        return "the transaction is not committed"

    async def publish_unpublished_files(
        self, cluster: Cluster, publishing: Publishing, settings: dict[str, Any]
    ) -> None:
        """Publishes the files that no earlier try has published. Raises CliError and BadLineError."""
        topic_id = (await cluster.topic(self._topic)).topic_id
        own = [receipt_group_name(digest, self._topic, topic_id) for digest in self._fingerprint.files]
        joined = {
            at: receipt_group_name(digest, self._topic, topic_id) for at, digest in self._fingerprint.joined.items()
        }
        if not own:
            return
        settings = settings | {
            "transaction_timeout_ms": self._timeout_s * 1000,
            "max_block_ms": settings["delivery_timeout_ms"],
        }

        async def fence_transactional_id(name: str) -> None:
            async with Producer(cluster, transactional_id=name, **settings) as fencing:
                await fencing.transactions.begin(())

        try:
            other = [receipt_name_with_topic(name, self._topic) for name in own]
            if not await _fence_if_authorized(cluster, joined[len(own) - 1, -1], fence_transactional_id):
                own, other = other, own
            self._other_names = dict(zip(own, other, strict=True))
            found = await self._find_existing_receipts(cluster, own, stable=False)
            unknown = [name for name in own if found.isdisjoint((name, self._other_names[name]))]
            name, *others = dict.fromkeys(unknown or own[:1])
            async with Producer(cluster, transactional_id=name, **settings) as producer:
                await producer.prepare(self._topic)
                await producer.transactions.begin(())  # ends the transaction of an earlier try
                await for_each_concurrently(others, fence_transactional_id)
                if not (new := await self._select_unpublished_files(cluster, publishing, own, joined)):
                    return
                await self._send_files_and_receipts(cluster, producer, publishing, new)
                # A try that begins from now on waits for these receipts. One that began meanwhile must end here.
                await for_each_concurrently(new.keys() - {name}, fence_transactional_id)
                await self._check_not_yet_published(cluster, new, stable=False)
                self._committing = True
                await producer.transactions.commit()
                self.committed = True
        except TransactionError as error:
            cause = error.__cause__
            shown = as_cli_error(cause if isinstance(cause, KafkaError) else error)
            hint = shown.hint
            if isinstance(cause, InvalidTransactionTimeoutError):
                hint = f"the brokers allow less than {self._timeout_s} s: lower --transaction-timeout"
            elif isinstance(cause, KafkaError) and cause.name in _TIMED_OUT:
                hint = (
                    f"unless two commands have the same file, the transaction has taken more than {self._timeout_s} s: "
                    "raise --transaction-timeout, or split the file"
                )
            raise CliError(f"{shown.message}; {self.format_commit_status()}", hint, shown.exit_code) from error

    async def _find_existing_receipts(self, cluster: Cluster, names: Iterable[str], *, stable: bool) -> set[str]:
        """Those of these receipts that exist, under either name. ``stable`` waits for those in open transactions."""
        asked = {either for name in names for either in (name, self._other_names.get(name, name))}
        found = await GroupOffsets(cluster).committed_for_groups(asked - self._hidden, [self._first], stable=stable)
        for name, offsets in found.items():
            if isinstance(offsets, GroupAuthorizationFailedError) and name not in self._other_names:
                self._hidden.add(name)
            elif isinstance(offsets, LogeionError):
                raise offsets
        return {name for name, offsets in found.items() if offsets} - self._hidden

    async def _fetch_receipt_offsets(self, cluster: Cluster) -> dict[TopicPartition, int]:
        """A receipt's offset. Any would do, but a late one shows little lag."""
        return {self._first: (await fetch_record_end_offsets(cluster, [self._first])).get(self._first, 0)}

    async def _select_unpublished_files(
        self, cluster: Cluster, publishing: Publishing, own: list[str], joined: dict[tuple[int, int], str]
    ) -> dict[str, int]:
        """The positions of the new files, by receipt. Renews the other files' receipts, so that these do not expire."""
        if joined[0, -1] in self._hidden:
            joined = {}  # each would be refused too, in a request of its own
        found = await self._find_existing_receipts(cluster, [*own, *joined.values()], stable=True)
        # Earlier versions wrote one receipt for all files of a command.
        shared = [(last, gap, name) for (last, gap), name in joined.items() if name in found]
        new: dict[str, int] = {}
        for at, (name, file) in enumerate(zip(own, publishing.names, strict=True)):
            groups = [*found & {self._other_names[name]}, *(group for last, gap, group in shared if gap != at <= last)]
            if groups or name in found:
                delete = format_cli_command("group delete " + " ".join(dict.fromkeys([name, *groups])))
                what = file if len(own) > 1 else "this input"
                print_err(f"note: {what} is already in {self._topic}; `{delete}` allows it again")
            elif new.setdefault(name, at) != at:
                print_err(f"note: {file} is left out, because it has the same bytes as {publishing.names[new[name]]}")
        if published := set(own) - new.keys():
            calls, offsets = GroupOffsets(cluster), await self._fetch_receipt_offsets(cluster)
            await for_each_concurrently(published, lambda name: calls.commit(name, offsets))
        if new and self._hidden:
            print_err("note: imports with other permissions are not checked: this user may not describe their receipts")
        return new

    async def _send_files_and_receipts(
        self, cluster: Cluster, producer: Producer, publishing: Publishing, new: dict[str, int]
    ) -> None:
        sent = Fingerprint()
        publishing.keep_only_files(list(new.values()))
        publishing.on_read = sent.hash_chunk
        await publishing.run(cluster, producer)
        if sent.files != [self._fingerprint.files[at] for at in new.values()]:
            raise CliError(
                f"the input has changed meanwhile; {self.format_commit_status()}", "wait until the file is written"
            )
        offsets = await self._fetch_receipt_offsets(cluster)
        await self._check_not_yet_published(cluster, new, stable=True)
        for name in new:
            await producer.transactions.send_offsets(offsets, name)

    async def _check_not_yet_published(self, cluster: Cluster, names: Iterable[str], *, stable: bool) -> None:
        if await self._find_existing_receipts(cluster, names, stable=stable):
            raise CliError(
                f"another command has published one of the files meanwhile; {self.format_commit_status()}",
                "run this one again",
            )


async def _fence_if_authorized(cluster: Cluster, name: str, fence: Callable[[str], Awaitable[None]]) -> bool:
    """Whether the user may use this name as a group and as a transactional id. If so, the id is now fenced."""
    # A heartbeat needs the same permission on a group as a commit, but creates no group.
    request = HeartbeatRequest(group_id=name, member_id="none")
    try:
        answer = await GroupOffsets(cluster).call_coordinator(name, _HEARTBEAT, request, HeartbeatResponse)
        if answer.error_code == GroupAuthorizationFailedError.code:
            return False
        await fence(name)
    except LogeionError as error:
        if isinstance(error, _REFUSED) or isinstance(error.__cause__, _REFUSED):
            return False
        raise
    return True


_REFUSED = (GroupAuthorizationFailedError, TransactionalIdAuthorizationFailedError)
_TIMED_OUT = ("PRODUCER_FENCED", "INVALID_PRODUCER_EPOCH", "INVALID_TXN_STATE", "TRANSACTION_ABORTABLE")
