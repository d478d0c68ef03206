"""Waits for one step of a long command, and says what the step waits for."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable

from logeion.cli.kit.common import TIMEOUT, CliError
from logeion.cli.kit.hints import format_cli_command
from logeion.cli.kit.terminal import print_err
from logeion.client.errors import said
from logeion.client.net.retries import retry_advice
from logeion.errors import LogeionError

LOOK_S, TELL_S = 0.2, 10.0


async def poll_until_done(missing: Callable[[], Awaitable[str]], wait_s: float) -> None:
    """Calls ``missing`` until it returns an empty text. Raises CliError with the last text after ``wait_s``."""
    began = shown_at = time.monotonic()
    while True:
        asked = time.monotonic()
        try:
            trouble = await missing()
        except LogeionError as error:
            if not retry_advice(error).retry:
                raise
            trouble = said(error)
        now = time.monotonic()
        if not trouble:
            return
        if now - began > wait_s:
            hint = f"`{format_cli_command('cluster health')}` says whether all is well; --wait TIME waits longer"
            raise CliError(f"after {wait_s:g} s, {trouble}", hint, TIMEOUT)
        if now - shown_at > TELL_S:
            shown_at = now
            print_err(f"waiting for {now - began:.0f} s: {trouble}")
        # A large cluster answers slowly, and is asked less often.
        await asyncio.sleep(min(max(LOOK_S, now - asked), 2.0))
