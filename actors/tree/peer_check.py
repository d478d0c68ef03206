"""``serve --check`` asks the other voters whether they would let this node in."""

from __future__ import annotations

import asyncio
import ssl

from ..config import Config
from ..lanes.cluster_port import NOT_ACCEPTED
from ..lanes.lane import LaneError
from ..runtime.system import System
from .claim import StartError


def check_peers(config: Config) -> list[str]:
    """A warning for each voter that does not let this node in. Raises ``StartError`` if all that answer refuse it.

    Nodes start in any order, so a silent voter is no error. If another voter agrees, the one that refuses is at fault.
    """
    others = {node: address for node, address in config.voters().items() if node != config.node.id}

    async def ask_all() -> list[Exception | None]:
        system = System(asyncio.get_running_loop(), config)
        return await asyncio.gather(*(_failure(system, *address) for address in others.values()))

    failures = {node: error for node, error in zip(others, asyncio.run(ask_all()), strict=True) if error is not None}
    warnings = []
    for node, error in failures.items():
        if not _is_refusal(error):
            warnings.append(f"voter {node} could not be asked: {error}")
            continue
        warnings.append(f"voter {node} and this node would not connect: {error}")
        if len(failures) == len(others):
            raise StartError(warnings[-1], "give all nodes the same secret or authority, and the same generation")
    return warnings


async def _failure(system: System, host: str, port: int) -> Exception | None:
    try:
        # This question needs the whole handshake, but opens no lane.
        await system.has_ended(host, port, "controller")
    except (OSError, LaneError) as error:
        return error
    return None


def _is_refusal(error: Exception) -> bool:
    """A connection that only ends is no refusal: a proxy before a stopped node does that."""
    cause = error.__cause__
    if isinstance(cause, ssl.SSLError):
        return not isinstance(cause, ssl.SSLEOFError | ssl.SSLZeroReturnError | ssl.SSLSyscallError)
    return str(cause) == NOT_ACCEPTED
