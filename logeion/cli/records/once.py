"""``produce --transaction``: publishes files as one transaction, and each only once.

A transaction alone would double a file after a kill between its commit and the command's exit. So it also commits an
offset of a group that is named after the file, as a receipt. That needs no topic of our own, works with Kafka, and
expires by itself. The transactional id is the name of the first new file's receipt. A try fences the ids of all its new
files before it looks, so it ends an earlier try that had another list of files.

Up to 0.3.0 a receipt's name lacked the topic. Such receipts are read, and written as copies, where the user may do so.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from typing import Any

from logeion.cli.kit.common import CliError, as_cli_error
from logeion.cli.kit.hints import again
from logeion.cli.kit.terminal import note
from logeion.cli.records.first_pass import Fingerprint
from logeion.cli.records.publishing import Publishing
from logeion.client.admin.probe import records_ends
from logeion.client.consumer.group_offsets import GroupOffsets
from logeion.client.consumer.scan import for_each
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
from logeion.wire.receipts import old_receipt_name, receipt_name

# After a kill, readers of committed records wait for the timeout or for the second try. So a small input gets a short
# timeout. The longest is what brokers allow by default.
SHORTEST_S, LONGEST_S, BYTES_PER_S, FILES_PER_S = 60, 900, 50_000, 2


class Once:
    """One try to publish the input with this fingerprint."""

    def __init__(self, topic: str, fingerprint: Fingerprint, timeout_s: int | None) -> None:
        self.committed: bool = False
        self._committing = False
        self._sees_old_receipts = True
        self._topic = topic
        self._fingerprint = fingerprint
        self._first = TopicPartition(topic, 0)
        needed_s = fingerprint.size // BYTES_PER_S + len(fingerprint.files) // FILES_PER_S
        self._timeout_s = timeout_s or min(LONGEST_S, SHORTEST_S + needed_s)

    def summary(self) -> str:
        """What has become of the input, after an error."""
        if self.committed:
            return "the transaction is committed"
        if self._committing:
            return "the transaction may be committed; a second try doubles nothing"
        return "the transaction is not committed"

    async def publish(self, cluster: Cluster, publishing: Publishing, settings: dict[str, Any]) -> None:
        """Publishes the files that no earlier try has published. Raises CliError and BadLineError."""
        topic_id = (await cluster.topic(self._topic)).topic_id
        own = [receipt_name(digest, self._topic, topic_id) for digest in self._fingerprint.files]
        joined = {
            at: old_receipt_name(receipt_name(digest, self._topic, topic_id))
            for at, digest in self._fingerprint.joined.items()
        }
        if not own:
            return
        settings = settings | {
            "transaction_timeout_ms": self._timeout_s * 1000,
            "max_block_ms": settings["delivery_timeout_ms"],
        }

        async def fence(name: str) -> None:
            async with Producer(cluster, transactional_id=name, **settings) as fencing:
                await fencing.transactions.begin(())

        async def fence_old(name: str) -> None:
            try:
                await fence(name)
            except LogeionError as error:
                if not isinstance(error.__cause__ or error, TransactionalIdAuthorizationFailedError):
                    raise

        found = await self._receipts(cluster, own, stable=False)
        unknown = [name for name in own if found.isdisjoint((name, old_receipt_name(name)))]
        name, *others = dict.fromkeys(unknown or own[:1])
        try:
            async with Producer(cluster, transactional_id=name, **settings) as producer:
                await producer.prepare(self._topic)
                await producer.transactions.begin(())  # ends the transaction of an earlier try
                await for_each(others, fence)
                if self._sees_old_receipts:
                    await for_each({*map(old_receipt_name, (name, *others)), joined[len(own) - 1, -1]}, fence_old)
                if not (new := await self._choose(cluster, publishing, own, joined)):
                    return
                await self._send(cluster, producer, publishing, new)
                # A try that begins from now on waits for these receipts. One that began meanwhile must end here.
                await for_each(new.keys() - {name}, fence)
                await self._check_new(cluster, new, stable=False)
                self._committing = True
                await producer.transactions.commit()
                self.committed = True
                # The files are in, so a failure of these copies must not fail the command.
                with contextlib.suppress(LogeionError):
                    await self._copy_receipts(cluster, new)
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
            raise CliError(f"{shown.message}; {self.summary()}", hint, shown.exit_code) from error

    async def _receipts(self, cluster: Cluster, names: Iterable[str], *, stable: bool) -> set[str]:
        """Those of these receipts that exist, under either name. ``stable`` waits for those in open transactions."""
        asked = set(names)
        old = set(map(old_receipt_name, asked))
        asked = asked | old if self._sees_old_receipts else asked - old
        found = await GroupOffsets(cluster).committed_of(asked, [self._first], stable=stable)
        denied = {name for name in old if isinstance(found.get(name), GroupAuthorizationFailedError)}
        if denied == old:
            self._sees_old_receipts = False
        for name, offsets in found.items():
            if isinstance(offsets, LogeionError) and name not in denied:
                raise offsets
        return {name for name, offsets in found.items() if offsets} - denied

    async def _copy_receipts(self, cluster: Cluster, names: Iterable[str]) -> set[str]:
        """Writes these receipts under their old names, if the user may. Returns the written names."""
        if not self._sees_old_receipts:
            return set()
        calls, offsets, written = GroupOffsets(cluster), await self._offsets(cluster), set[str]()

        async def write(name: str) -> None:
            with contextlib.suppress(GroupAuthorizationFailedError):
                await calls.commit(name, offsets)
                written.add(name)

        await for_each(set(map(old_receipt_name, names)), write)
        return written

    async def _offsets(self, cluster: Cluster) -> dict[TopicPartition, int]:
        """A receipt's offset. Any would do, but a late one shows little lag."""
        return {self._first: (await records_ends(cluster, [self._first])).get(self._first, 0)}

    async def _choose(
        self, cluster: Cluster, publishing: Publishing, own: list[str], joined: dict[tuple[int, int], str]
    ) -> dict[str, int]:
        """The positions of the new files, by receipt. Renews the other files' receipts, so that these do not expire."""
        found = await self._receipts(cluster, [*own, *joined.values()], stable=True)
        # Earlier versions wrote one receipt for all files of a command.
        shared = [(last, gap, name) for (last, gap), name in joined.items() if name in found]

        def receipts_of(at: int) -> list[str]:
            single = [name for name in (own[at], old_receipt_name(own[at])) if name in found]
            return single + [group for last, gap, group in shared if gap != at <= last]

        if published := {name for at, name in enumerate(own) if receipts_of(at)}:
            calls, offsets = GroupOffsets(cluster), await self._offsets(cluster)
            await for_each(published, lambda name: calls.commit(name, offsets))
            found |= published | await self._copy_receipts(cluster, published)
        new: dict[str, int] = {}
        for at, (name, file) in enumerate(zip(own, publishing.names, strict=True)):
            if name in published:
                delete = again("group delete " + " ".join(dict.fromkeys(receipts_of(at))))
                what = file if len(own) > 1 else "this input"
                note(f"note: {what} is already in {self._topic}; `{delete}` allows it again")
            elif new.setdefault(name, at) != at:
                note(f"note: {file} is left out, because it has the same bytes as {publishing.names[new[name]]}")
        if new and not self._sees_old_receipts:
            note("note: imports by Logeion 0.3.0 or earlier are not checked: this user may not describe their receipts")
        return new

    async def _send(self, cluster: Cluster, producer: Producer, publishing: Publishing, new: dict[str, int]) -> None:
        sent = Fingerprint()
        publishing.keep(list(new.values()))
        publishing.on_read = sent.add
        await publishing.run(producer)
        if sent.files != [self._fingerprint.files[at] for at in new.values()]:
            raise CliError(f"the input has changed meanwhile; {self.summary()}", "wait until the file is written")
        offsets = await self._offsets(cluster)
        await self._check_new(cluster, new, stable=True)
        for name in new:
            await producer.transactions.send_offsets(offsets, name)

    async def _check_new(self, cluster: Cluster, names: Iterable[str], *, stable: bool) -> None:
        if await self._receipts(cluster, names, stable=stable):
            raise CliError(
                f"another command has published one of the files meanwhile; {self.summary()}", "run this one again"
            )


_TIMED_OUT = ("PRODUCER_FENCED", "INVALID_PRODUCER_EPOCH", "INVALID_TXN_STATE", "TRANSACTION_ABORTABLE")
