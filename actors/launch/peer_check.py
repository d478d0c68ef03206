"""``serve --check`` asks the other voters whether they would let this node in. It only reads."""

from __future__ import annotations

import asyncio
import contextlib
import os
import ssl
from collections.abc import AsyncIterator, Iterable
from pathlib import Path

from logeion.wire.errors import InvalidConfigError, UnsupportedVersionError

from ..component import Component, handles
from ..controller import history
from ..controller.features import check_node_supports_features
from ..controller.history import History
from ..controller.history_file import HistoryFile
from ..controller.releases import CLOSINGS, Releases, describe_refusal
from ..controller.safety import check_node_file
from ..lanes.cluster_port import NOT_ACCEPTED, connect_and_authenticate
from ..lanes.lane import Lane, LaneClosed, LaneError, open_lane_on_socket
from ..messages import AnyMessage, Committed, Hello, Subscribe
from ..metadata.features import OFFERED, WAY_TO_UPGRADE, format_too_old
from ..metadata.image import MetadataImage
from ..metadata.safety import settings_to_report
from ..runtime.system import System
from ..settings.addresses import format_address
from ..settings.config import Config
from ..storage import identity
from .claim import StartError

# The limit for one visit to a Controller.
VISIT_S = 5.0

_Address = tuple[str, int]


def check_voters_accept_node(config: Config, directory: Path, *, node_runs: bool) -> list[str]:
    """A warning for each voter that does not let this node in. Raises ``StartError`` if all that answer refuse it, or
    if another node runs with its id. ``node_runs``: a node runs on this data directory.

    Nodes start in any order, so a silent voter is no error. If another voter agrees, the one that refuses is at fault.
    """
    return asyncio.run(_check_with_voters(config, directory, node_runs)) if config.cluster.voters else []


async def _check_with_voters(config: Config, directory: Path, node_runs: bool) -> list[str]:
    system = System(asyncio.get_running_loop(), config)
    others = {node: address for node, address in config.voter_addresses().items() if node != config.node.id}
    errors = await asyncio.gather(*(_probe_controller(system, *address) for address in others.values()))
    failures = {node: error for node, error in zip(others, errors, strict=True) if error is not None}
    warnings = []
    for node, error in failures.items():
        if not _is_refusal(error):
            warnings.append(f"voter {node} could not be asked: {error}")
            continue
        warnings.append(f"voter {node} and this node would not connect: {error}")
        if len(failures) == len(others):
            raise StartError(warnings[-1], "give all nodes the same secret or authority, and the same generation")

    asked = [node for node in others if node not in failures]
    answers = await asyncio.gather(*(_fetch_voter_metadata(system, others[node]) for node in asked))
    own = [await _fetch_voter_metadata(system, config.cluster_address())] if node_runs and not others else []
    warnings += await _check_releases(system, {node: others[node] for node in asked}, [*answers, *own])
    stored = identity.read_identity(directory, config.node.id)
    seen = HistoryFile(system, directory, config.cluster.generation).load().history
    agreed: list[MetadataImage] = []
    refusals: list[StartError] = []
    for node, answer in zip(asked, answers, strict=True):
        if isinstance(answer, str):
            warnings.append(f"voter {node} could not be asked for its metadata: {answer}")
        elif refusal := _find_join_error(node, *answer, stored, seen) or _find_file_error(node, answer[0], config):
            refusals.append(refusal)
        elif answer[0].cluster_id:
            agreed.append(answer[0])
    if refusals and not agreed:
        raise refusals[0]
    places = _duplicate_node_addresses(config, agreed, stored if node_runs else None)
    await asyncio.gather(*(_reject_duplicate_node(system, address) for address in places))
    return warnings + [str(refusal) for refusal in refusals]


async def _check_releases(
    system: System, voters: dict[int, _Address], answers: Iterable[tuple[MetadataImage, int] | str]
) -> list[str]:
    """Raises ``StartError`` if a node that is too old serves in the cluster. One that is kept out is a warning."""
    known = [answer for answer in answers if not isinstance(answer, str)]
    image, _ = max(known, key=lambda answer: answer[1], default=(MetadataImage(), 0))
    serving = {
        node: (broker.cluster_host, broker.cluster_port)
        for node, broker in image.brokers.items()
        if node not in image.fenced and node != system.config.node.id and broker.cluster_port
    }
    releases = Releases()

    async def judge(address: _Address) -> None:
        for _ in range(CLOSINGS):
            try:
                async with _connect_to_controller(system, address) as lane:
                    await releases.verify(lane)
                    return
            except LaneClosed:
                continue
            except OSError, LaneError:
                return

    await asyncio.gather(*map(judge, {*voters.values(), *serving.values()}))
    if too_old := releases.too_old & serving.keys() if known else releases.too_old:
        raise StartError(format_too_old(too_old), WAY_TO_UPGRADE)
    return [describe_refusal(node) for node in sorted(releases.too_old)]


def _find_join_error(
    voter: int, image: MetadataImage, end: int, stored: identity.Identity | None, seen: History
) -> StartError | None:
    """Why a voter with this metadata would not take the node's data or its release."""
    if stored is not None and image.cluster_id and stored.cluster_id not in ("", image.cluster_id):
        return StartError(
            f"the data directory belongs to cluster {stored.cluster_id}, but voter {voter} to {image.cluster_id}",
            "correct cluster.voters, or name another data directory",
        )
    if history.from_image(image, end).contradicts(seen):
        return StartError(
            f"voter {voter} has committed other metadata than this node: a voter's disk was rolled back",
            "see docs/internals/reliability.md, 'After a loss'",
        )
    try:
        check_node_supports_features(image, image.node or 0, OFFERED)
    except UnsupportedVersionError as error:
        return StartError(f"voter {voter} would not register this node: {error}", "install the cluster's release")
    return None


def _find_file_error(voter: int, image: MetadataImage, config: Config) -> StartError | None:
    """Why a voter with this metadata would not take the node's settings."""
    try:
        check_node_file(image, config.node.id, settings_to_report(config.topic_defaults()), config.acls.enabled is None)
    except InvalidConfigError as error:
        cause, _, hint = str(error).partition(": ")
        return StartError(f"voter {voter} would not register this node: {cause}", hint)
    return None


def _duplicate_node_addresses(
    config: Config, images: Iterable[MetadataImage], running: identity.Identity | None
) -> set[_Address]:
    """Where another node with this id may run. ``running`` is the node that runs on this data directory."""
    node = config.node.id
    known = [image.brokers[node] for image in images if node in image.brokers]
    if running is not None:
        elsewhere = {
            (broker.cluster_host, broker.cluster_port)
            for broker in known
            if broker.directory_id != running.directory_id
        }
        return elsewhere - {config.cluster_address()}
    places = {(broker.cluster_host, broker.cluster_port) for broker in known}
    return places | {address for voter, address in config.voter_addresses().items() if voter == node}


async def _reject_duplicate_node(system: System, address: _Address) -> None:
    """Only an answer proves that a node runs: a dead one stays registered, and without a quorum also unfenced."""
    node = system.config.node.id
    with contextlib.suppress(OSError, LaneError):
        async with _connect_to_controller(system, address) as lane:
            if lane.peer is not None and lane.peer.node == node:
                raise StartError(
                    f"node {node} runs already, at {format_address(*address)} and with another data directory",
                    "give this node a node.id of its own, or stop the other node first",
                )


class _Subscription(Component):
    """Queues the records that a voter sends."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(loop)
        self.arrived: asyncio.Queue[AnyMessage | LaneError] = asyncio.Queue()

    @handles(Committed)
    def _on_committed_records(self, lane: Lane, request: int, message: Committed) -> None:
        self.arrived.put_nowait(message)


async def _fetch_voter_metadata(system: System, address: _Address) -> tuple[MetadataImage, int] | str:
    """What this voter knows to be committed, and the end of that; else why it does not tell."""
    subscription = _Subscription(system.loop)
    arrived = subscription.arrived
    image, end = MetadataImage(node=system.config.node.id), 0
    try:
        async with _connect_to_controller(system, address) as lane:
            subscription.accept_lane(lane)
            # The request names no history: a voter that sees a fork in it would put this node out of the cluster.
            lane.call(Subscribe(from_offset=0), on_reply=arrived.put_nowait, timeout_s=VISIT_S)
            while isinstance(answer := await arrived.get(), Committed):
                image.apply_all(answer.records)
                end = max(end, answer.known_end)
                if answer.next_offset >= end:
                    return image, answer.next_offset
            return str(answer)
    except (OSError, LaneError) as error:
        return str(error) or "no answer in time"


@contextlib.asynccontextmanager
async def _connect_to_controller(system: System, address: _Address) -> AsyncIterator[Lane]:
    """A lane to a Controller. It is a command's lane, so it counts as no sign of this node's life or end."""
    hello = Hello(actor="check", kind="command", node=0, pid=os.getpid())
    async with asyncio.timeout(VISIT_S):
        sock = await connect_and_authenticate(
            system.loop, *address, "controller", secret=system.cluster_secret(), tls=system.cluster_tls()
        )
        with contextlib.closing(await open_lane_on_socket(system.loop, sock, hello=hello)) as lane:
            yield lane


async def _probe_controller(system: System, host: str, port: int) -> Exception | None:
    try:
        # This question needs the whole handshake, but opens no lane.
        await system.has_remote_process_ended(host, port, "controller")
    except (OSError, LaneError) as error:
        return error
    return None


def _is_refusal(error: Exception) -> bool:
    """A connection that only ends is no refusal: a proxy before a stopped node does that."""
    cause = error.__cause__
    if isinstance(cause, ssl.SSLError):
        return not isinstance(cause, ssl.SSLEOFError | ssl.SSLZeroReturnError | ssl.SSLSyscallError)
    return str(cause) == NOT_ACCEPTED
