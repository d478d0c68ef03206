"""Warns of this node's certificates before they expire, in the log and as findings."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime

from logeion.console.host_facts import certificate_expiry
from logeion.findings.finding import Finding, Level
from logeion.findings.kinds import ERROR_DAYS, WARNING_DAYS
from logeion.wording import format_age

from ....component import Component
from ....runtime.system import System
from ....settings.config import Config

log: logging.Logger = logging.getLogger(__name__)

DAY_S = 86_400
CHECK_S = 600.0
# How long health waits for the files. Then it gets the result of the last check.
READ_S = 0.5


def read_certificate_expiry_times(config: Config) -> dict[str, float | None]:
    """When each file of certificates or authorities expires; None if it is unreadable. Blocking."""
    ends = {
        file: certificate_expiry(file, authorities=True)
        for file in (config.tls.ca_file, config.cluster.ca_file)
        if file
    }
    return ends | {file: certificate_expiry(file) for file in config.cert_files()}


def find_expiring_certificates(node: int, ends: Mapping[str, float | None], now_s: float) -> Iterator[Finding]:
    """A finding for each file that has expired, or soon will."""
    for file, end in ends.items():
        if end is not None and end - now_s <= WARNING_DAYS * DAY_S:
            verb, when = "expires" if end > now_s else "has expired", datetime.fromtimestamp(end, UTC)
            left = f" in {format_age(int(end - now_s) * 1000)}" if end > now_s else ""
            title = f"A certificate of node {node} {verb}{left}"
            detail = f"the certificate {file} of node {node} {verb} on {when:%Y-%m-%d at %H:%M} UTC: renew it"
            level: Level = "error" if end - now_s < ERROR_DAYS * DAY_S else "warning"
            yield Finding("certificate_expires", level, str(node), title, detail, [], "node")


class CertificateWatch(Component):
    """Reads the files every ten minutes, and when health asks. The log repeats a warning once a day."""

    def __init__(self, system: System, config: Config, node: int) -> None:
        super().__init__(system.loop)
        self._system, self._config, self._node = system, config, node
        self._found: list[Finding] = []
        # The present warnings, and when each was logged.
        self._logged_at: dict[str, float] = {}
        self._checking: asyncio.Task[None] | None = None
        if config.cert_files():
            self._on_timer()

    async def find_expiring(self) -> list[Finding]:
        """The present findings."""
        if self._config.cert_files():
            await asyncio.wait([self._start_check()], timeout=READ_S)
        return self._found

    def _on_timer(self) -> None:
        self.start_timer(CHECK_S, self._on_timer)
        self._start_check()

    def _start_check(self) -> asyncio.Task[None]:
        if self._checking is None or self._checking.done():
            self._checking = self.spawn(self._log_expiring_certificates())
        return self._checking

    async def _log_expiring_certificates(self) -> None:
        ends = await asyncio.to_thread(read_certificate_expiry_times, self._config)
        now = self.loop.time()
        recent = {text: at for text, at in self._logged_at.items() if now - at < DAY_S}
        self._found = list(find_expiring_certificates(self._node, ends, self._system.unskewed_now_ms() / 1000))
        found = [finding.detail for finding in self._found]
        self._logged_at = {text: recent.get(text, now) for text in found}
        for text in found:
            if text not in recent:
                log.warning("%s", text)
