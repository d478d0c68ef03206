"""The request Mirrors. The Controller makes the changes, and this node's mirror process knows the progress."""

from __future__ import annotations

import asyncio

import msgspec

from logeion.wire import apis, errors, mirrors
from logeion.wire.mirrors import PROMOTED, MirrorDescription, PromotionReport, Result

from ... import messages as m
from ...lanes.lane import LaneError, socket_path
from ...metadata.image import MetadataImage
from ...rules.mirrors import check_feature_level, mirrored_topics, require_mirror
from ...runtime.cluster.cluster_view import ClusterView
from ...runtime.cluster.permissions import ALTER, CLUSTER, DESCRIBE
from ..core.lane_errors import MIRROR, check_reply_type, to_kafka_error
from ..core.requests import (
    AGAIN_S,
    LONGEST_S,
    Deadline,
    call_controller,
    commit_and_wait_applied,
    truncated_error_message,
    wait_until_applied,
)
from ..port.connection import Exchange

COMMAND_BYTES_MAX = 1024 * 1024
# The part of a request's time that the mirror process gets. The rest is for the commit and the answer.
PROCESS_SHARE = 0.8
# The longest timeout of a promotion, whose check grows with the numbers of groups and partitions.
PROMOTION_S = 3600.0

_commands: msgspec.msgpack.Decoder[mirrors.Command] = msgspec.msgpack.Decoder(mirrors.Command)


async def handle_mirrors_request(
    cluster: ClusterView, exchange: Exchange, request: apis.MirrorsRequest
) -> apis.MirrorsResponse:
    """Carry out one command. Reading needs DESCRIBE on the cluster, and all else ALTER."""
    try:
        command = _decode_command(request.command)
        right = DESCRIBE if isinstance(command, mirrors.Describe | mirrors.ListAll) else ALTER
        if denial := exchange.connection.rights.authorization_error(right, CLUSTER):
            raise denial
        longest_s = PROMOTION_S if isinstance(command, mirrors.Promote) else LONGEST_S
        result = await _execute_command(cluster, command, Deadline.from_request_timeout(request.timeout_ms, longest_s))
    except errors.KafkaError as error:
        return apis.MirrorsResponse(error_code=error.code, error_message=truncated_error_message(error))
    return apis.MirrorsResponse(result=msgspec.msgpack.encode(result))


def _decode_command(command: bytes) -> mirrors.Command:
    if len(command) > COMMAND_BYTES_MAX:
        raise errors.InvalidRequestError(f"a mirror may take {COMMAND_BYTES_MAX} bytes with its TLS files")
    try:
        return _commands.decode(command)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        # The decoder's own text may quote a secret.
        raise errors.InvalidRequestError(
            "the command about mirrors cannot be read: check the types of its values, and the node's release"
        ) from None


async def _execute_command(cluster: ClusterView, command: mirrors.Command, deadline: Deadline) -> Result:
    # The client's last change may have gone through another node. Without a quorum, what is known here must do.
    await cluster.confirmation.wait_for_confirmation(min(1.0, deadline.remaining_s / 4), began=cluster.loop.time())
    check_feature_level(cluster.image)
    match command:
        case mirrors.ListAll():
            return Result([_mirror_summary(cluster.image, name) for name in sorted(cluster.image.mirrors)])
        case mirrors.Describe():
            return Result([await _describe_mirror(cluster, command.name, deadline)])
        case mirrors.Promote():
            return Result(report=await _promote_mirror(cluster, command, deadline))
        case _:
            change = m.ChangeMirror(change=command, now_ms=cluster.system.now_ms())
            try:
                reply = await call_controller(cluster, change, m.Recorded, deadline)
            except errors.NotControllerError as error:
                # This code tells the client that the change may have been made.
                raise errors.RequestTimedOutError(str(error)) from error
            await wait_until_applied(cluster, reply.committed, deadline)
            return Result()


def _mirror_summary(image: MetadataImage, name: str) -> MirrorDescription:
    mirror, topics = require_mirror(image, name), sorted(topic.name for topic in mirrored_topics(image, name))
    return MirrorDescription(definition=mirror.definition, state=mirror.state, topics=topics)


async def _describe_mirror(cluster: ClusterView, name: str, deadline: Deadline) -> MirrorDescription:
    if require_mirror(cluster.image, name).state == PROMOTED:
        return _mirror_summary(cluster.image, name)
    try:
        question = m.DescribeMirror(name=name, applied=cluster.applied)
        return (
            await _call_mirror_process(cluster, question, m.MirrorDescribed, Deadline(deadline.remaining_s / 2))
        ).description
    except errors.RequestTimedOutError as error:
        return msgspec.structs.replace(
            _mirror_summary(cluster.image, name), problems=[f"the progress is unknown: {error}"]
        )


async def _promote_mirror(cluster: ClusterView, command: mirrors.Promote, deadline: Deadline) -> PromotionReport:
    name = command.name
    if require_mirror(cluster.image, name).state == PROMOTED:
        # This may be the retry of a client that never got the report.
        done = f"mirror {name} was promoted before"
        if command.force:
            return PromotionReport(problems=[f"{done}; if by force, the nodes' logs say what may be missing"])
        return PromotionReport(notes=[done])
    timeout_ms = int(deadline.remaining_s * PROCESS_SHARE * 1000)
    question = m.PreparePromotion(name=name, force=command.force, applied=cluster.applied, timeout_ms=timeout_ms)
    prepared = await _call_mirror_process(cluster, question, m.PromotionPrepared, deadline)
    commit = m.CommitPromotion(name=name, mirror_id=prepared.mirror_id, checked=prepared.checked)
    await commit_and_wait_applied(cluster, commit, m.Recorded, deadline)
    return prepared.report


async def _call_mirror_process[Reply: m.Message](
    cluster: ClusterView, question: m.DescribeMirror | m.PreparePromotion, expected: type[Reply], deadline: Deadline
) -> Reply:
    """The answer of this node's mirror process, which may be starting. Raises ``KafkaError``."""
    while deadline.remaining_s > AGAIN_S and require_mirror(cluster.image, question.name).state != PROMOTED:
        try:
            async with asyncio.timeout(deadline.remaining_s):
                lane = await cluster.system.dial(socket_path(cluster.data_dir / "run", m.MIRROR))
        except OSError, LaneError:
            await asyncio.sleep(AGAIN_S)
            continue
        try:
            return check_reply_type(
                await lane.request(question, timeout_s=max(deadline.remaining_s, AGAIN_S)), expected
            )
        except LaneError as error:
            raise to_kafka_error(error, MIRROR) from error
        finally:
            lane.close()
    raise errors.RequestTimedOutError(f"mirror/{cluster.node} does not answer: see `logeion actors`")
