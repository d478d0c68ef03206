"""The administration of mirrors. Only Logeion has these operations."""

from __future__ import annotations

import asyncio
import contextlib
import uuid
from typing import cast

import msgspec

from logeion.wire import apis, errors, mirrors
from logeion.wire.mirrors import Command, MirrorDefinition, MirrorDescription, PromotionReport, Result, Secrets, Source

from .. import clock
from ..net.retries import retry_advice
from ..permissions import add_missing_permission
from .base import AdminBase
from .copies import wait_for_mark_removal

MIRRORS = 32_001
# How long a promotion waits until all leaders know of it.
LEADERS_S = 10.0
NO_MIRRORS = "this cluster has no mirrors: they need Logeion, and `logeion cluster features --set mirror.version=1`"


class Mirrors(AdminBase):
    """Changes need ALTER on the cluster, and reading needs DESCRIBE. An unknown name raises ResourceNotFoundError."""

    async def create_mirror(self, definition: MirrorDefinition, secrets: Secrets | None = None) -> None:
        """Stores a mirror, and the cluster begins to copy. Raises DuplicateResourceError.

        Unlike ``logeion mirror create``, this does not try the source first. The types are in ``logeion.wire.mirrors``.
        """
        new_options = bool(definition.exclude or definition.follow_start)
        await self._send_command(mirrors.Create(uuid.uuid4().hex, definition, secrets or Secrets(), new_options))

    async def alter_mirror(
        self,
        name: str,
        *,
        source: Source | None = None,
        secrets: Secrets | None = None,
        bytes_per_second: int | None = None,
        follow_start: bool | None = None,
    ) -> None:
        """Changes how the source is reached, the limit (0 for none), or whether the source's deletions follow.

        A new ``source`` drops the stored secrets.
        """
        if secrets is not None and source is None:
            raise errors.ConfigError("a mirror's secrets change only together with its source: give both")
        access = None if source is None else (source, secrets or Secrets())
        await self._send_command(mirrors.Alter(name, access, bytes_per_second, follow_start))

    async def mirrors(self) -> list[MirrorDescription]:
        """All mirrors, sorted by name, without their progress."""
        return (await self._send_command(mirrors.ListAll())).mirrors

    async def describe_mirror(self, name: str) -> MirrorDescription:
        """A mirror with the progress of each partition."""
        return (await self._send_command(mirrors.Describe(name))).mirrors[0]

    async def pause_mirror(self, name: str) -> None:
        """Stops copying. The topics stay read-only."""
        await self._send_command(mirrors.Pause(name))

    async def resume_mirror(self, name: str) -> None:
        """Copies again. Stopped partitions are checked again, unless their source was truncated or compacted."""
        await self._send_command(mirrors.Resume(name))

    async def promote_mirror(self, name: str, *, force: bool = False) -> PromotionReport:
        """Ends a mirror for good, and makes its topics writable. Raises PolicyViolationError unless all is copied.

        ``force`` works without the source, and aborts the open transactions.
        """
        report = (await self._send_command(mirrors.Promote(name, force))).report
        try:
            async with clock.timeout(LEADERS_S):
                await wait_for_mark_removal(self._cluster, name, report.topics)
        except errors.LogeionError, TimeoutError:
            # The promotion is committed, so its report must not be lost.
            report.notes.append("not every leader has confirmed the promotion, so the first writes may be refused")
        return report

    async def delete_mirror(self, name: str) -> None:
        """Removes a mirror. Its topics are kept, and stay read-only unless it was promoted."""
        await self._send_command(mirrors.Delete(name))

    async def _send_command(self, command: Command) -> Result:
        request = apis.MirrorsRequest(self._controller.timeout_ms, msgspec.msgpack.encode(command))
        maybe_done = False

        async def request_once() -> Result:
            nonlocal maybe_done
            try:
                answer = cast(apis.MirrorsResponse, await self._controller.call_once(MIRRORS, request))
                if answer.error_code:
                    raise errors.for_code(answer.error_code)(answer.error_message or "")
            except errors.UnsupportedVersionError as error:
                raise errors.UnsupportedVersionError(NO_MIRRORS) from error
            except errors.ClusterAuthorizationFailedError as error:
                only_reads = isinstance(command, mirrors.Describe | mirrors.ListAll)
                raise add_missing_permission(error, "DESCRIBE" if only_reads else "ALTER") from None
            except errors.LogeionError as error:
                gone = isinstance(error, errors.ResourceNotFoundError)
                if gone and maybe_done and isinstance(command, mirrors.Delete):
                    return Result()
                maybe_done |= retry_advice(error).maybe_done
                raise
            return msgspec.msgpack.decode(answer.result, type=Result)

        return await self._cluster.retrying(request_once, what="a request about mirrors")


async def describe_all_mirrors(admin: Mirrors) -> list[MirrorDescription]:
    """All mirrors with their progress, sorted by name."""

    async def describe_listed_mirror(listed: MirrorDescription) -> MirrorDescription:
        with contextlib.suppress(errors.ResourceNotFoundError):  # it has just been deleted
            return await admin.describe_mirror(listed.definition.name)
        return listed

    return await asyncio.gather(*map(describe_listed_mirror, await admin.mirrors()))
