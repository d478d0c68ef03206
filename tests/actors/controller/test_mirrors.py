"""The Controller's decisions about mirrors, and their records."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from logeion.actors import messages as m
from logeion.actors.controller.entries import pack_snapshot, read_records
from logeion.actors.controller.features import SAFE_DOWNGRADE, UNSAFE_DOWNGRADE
from logeion.actors.controller.mirrors import BYTES_MAX, MIRRORS_MAX, REASON_MAX, REASONS_MAX
from logeion.actors.lanes.traces import summarize_message
from logeion.actors.metadata.features import SUPPORTED
from logeion.actors.metadata.image import MetadataImage, MetadataRecord
from logeion.actors.metadata.mirrors import MirrorStop
from logeion.wire import apis, mirrors
from logeion.wire.copies import MARK, MIRROR_VERSION, RESTORE, SOURCE_ID
from logeion.wire.mirrors import Alter, Create, Delete, MirrorDefinition, Pause, Resume, Secrets, Source
from tests.actors.controller.controller_world import World

SOURCE = Source("source:9092", "SASL_SSL", "PLAIN", "reader")
SECRETS = Secrets({"sasl_plain_password": "hidden"}, {"ssl_keyfile": b"hidden"})


def create(name: str = "east", mirror_id: str = "first", secrets: Secrets = SECRETS, **fields: Any) -> Create:
    return Create(mirror_id, MirrorDefinition(name=name, **({"source": SOURCE} | fields)), secrets)


def refusal(world: World, request: Any) -> str:
    """The reason, or "" if the request was carried out. A refusal must write nothing."""
    before = len(world.log)
    message = m.ChangeMirror(change=request, now_ms=7) if isinstance(request, mirrors.Change) else request
    reply = world.ask(m.decode(m.encode(message)))
    reason = reply.results[0].reason if isinstance(reply, m.TopicsChanged) else getattr(reply, "reason", "")
    assert not reason or len(world.log) == before
    return reason


def promotion(checked: dict[str, int] | None = None, mirror_id: str = "first") -> m.CommitPromotion:
    return m.CommitPromotion(name="east", mirror_id=mirror_id, checked=checked)


def marking(topic: str, mirror: str) -> m.AlterConfigs:
    return m.AlterConfigs(
        resource="topic", name=topic, changes=[m.ConfigChange(key=MARK, operation="set", value=mirror)]
    )


def level(number: int, how: int = 1) -> m.UpdateFeatures:
    return m.UpdateFeatures(changes=[m.FeatureChange(name=MIRROR_VERSION, level=number, upgrade=how)])


def stop(world: World, *states: str, reason: str = "why") -> None:
    topic_id = world.state().topic_id
    stops = [MirrorStop(topic_id=topic_id, partition=at, state=state, reason=reason) for at, state in enumerate(states)]
    assert not refusal(world, m.StopCopies(name="east", stops=stops))


def from_snapshot(world: World) -> MetadataImage:
    return world.image.build_from_snapshot(read_records(pack_snapshot(world.image.snapshot_records(), 0)))


@pytest.fixture
def world() -> World:
    """The mirror ``east`` has the topic ``t`` with two partitions."""
    world = World(1)
    assert not refusal(world, create())
    world.topic("t", [1], [1], logeion_mirror="east", logeion_mirror_source_id="a" * 32)
    return world


def test_a_repeated_creation_changes_nothing_and_a_second_one_is_refused(world: World) -> None:
    assert not refusal(world, Pause("east")) and not refusal(world, create())
    assert world.image.mirrors["east"].state == "paused"
    assert "already exists" in refusal(world, create(mirror_id="second"))


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (create(RESTORE), "dot"),
        (create("a b"), "ASCII"),
        (create("x", source=Source("")), "address"),
        (create("x", source_cluster_id="test"), "this cluster itself"),
        (create("x", topics=("",)), "patterns"),
        (create("x", topics=("t",) * 1001), "patterns"),
        (create("x", secrets=Secrets(SECRETS.texts, {"ssl_cafile": bytes(BYTES_MAX)})), "TLS files"),
        (Alter("east", bytes_per_second=-1), "negative"),
        (Alter("east", (SOURCE, Secrets())), "needs its password"),
        (Pause("west"), "no mirror 'west'"),
        (Delete("west"), "no mirror 'west'"),
    ],
)
def test_a_bad_change_is_refused(world: World, change: mirrors.Change, reason: str) -> None:
    assert reason in refusal(world, change)


def test_the_number_of_mirrors_is_limited(world: World) -> None:
    assert not any(refusal(world, create(f"m{number}")) for number in range(MIRRORS_MAX - 1))
    assert "100 mirrors" in refusal(world, create("last"))


def test_a_new_limit_keeps_the_secrets_and_a_new_source_drops_them(world: World) -> None:
    assert not refusal(world, Alter("east", bytes_per_second=5))
    assert world.image.mirrors["east"].secrets == SECRETS
    assert not refusal(world, Alter("east", (Source("other:9092"), Secrets())))
    mirror = world.image.mirrors["east"]
    assert (mirror.secrets, mirror.definition.bytes_per_second) == (Secrets(), 5)


def test_a_promotion_unmarks_only_its_topics_and_is_final(world: World) -> None:
    world.topic("other", [1], logeion_mirror=RESTORE)
    assert not refusal(world, promotion({"t": 2})) and not refusal(world, promotion({"t": 2}))
    assert world.image.config_overrides("topic", "t").keys() == {SOURCE_ID}
    assert world.image.config_overrides("topic", "other") == {MARK: RESTORE}
    assert b"hidden" not in pack_snapshot(world.image.snapshot_records(), 0)
    assert all("final" in refusal(world, change) for change in (Pause("east"), Resume("east"), Alter("east")))


def test_a_promotion_is_refused_if_its_check_is_out_of_date(world: World) -> None:
    assert "appeared or grew" in refusal(world, promotion({}))
    assert "appeared or grew" in refusal(world, promotion({"t": 1}))
    assert "replaced" in refusal(world, promotion(mirror_id="earlier"))
    stop(world, "truncated")
    assert "has stopped" in refusal(world, promotion({"t": 2}))
    assert not refusal(world, promotion())
    stop(world, "late")
    assert not world.image.mirror_stops


def test_a_late_process_cannot_mark_a_topic_after_the_promotion(world: World) -> None:
    for end in (promotion(), Delete("east")):
        assert not refusal(world, end)
        assert "no such mirror" in refusal(world, marking("t", "east"))
        new = m.TopicToCreate(name="new", configs={MARK: "east"})
        assert "no such mirror" in refusal(world, m.CreateTopics(topics=[new]))


def test_a_mirror_cannot_take_the_topic_of_another(world: World) -> None:
    assert not refusal(world, create("west")) and not refusal(world, marking("t", "east"))
    assert "already has" in refusal(world, marking("t", "west"))


def test_a_deleted_mirrors_topics_stay_marked_until_a_new_one_of_its_name_is_promoted(world: World) -> None:
    assert not refusal(world, Delete("east"))
    assert "stay read-only" in refusal(world, promotion())
    world.configure("t", "retention.ms", "5")
    assert not refusal(world, create(mirror_id="second"))
    assert world.image.mirrors["east"].created_ms == 0
    assert from_snapshot(world).mirrors == world.image.mirrors
    assert not refusal(world, promotion({"t": 2}, "second"))
    assert MARK not in world.image.config_overrides("topic", "t")


@pytest.mark.parametrize("loss", ["truncated", "compacted"])
def test_a_loss_outlives_resume_delete_and_snapshots_but_not_its_topic(world: World, loss: str) -> None:
    stop(world, loss, "unreadable")
    stop(world, "unreadable")
    assert not refusal(world, Resume("east")) and not refusal(world, Delete("east"))
    assert [stopped.state for stopped in from_snapshot(world).mirror_stops.values()] == [loss]
    world.ask(m.DeleteTopics(names=["t"]))
    assert not world.image.mirror_stops


def test_the_reasons_of_stops_take_limited_room(world: World) -> None:
    stop(world, *["recreated"] * (REASONS_MAX + 1), reason="x" * 2 * REASON_MAX)
    *_, kept, dropped = world.image.mirror_stops.values()
    assert (len(kept.reason), dropped.reason) == (REASON_MAX, "recreated")


def test_no_mirror_is_written_while_an_older_node_may_run() -> None:
    world, older = World(1), {name: levels for name, levels in SUPPORTED.items() if name != MIRROR_VERSION}
    assert not refusal(world, level(0, SAFE_DOWNGRADE))
    world.register(2, features=older)
    assert "finalise mirror.version=1" in refusal(world, create())
    assert "node 2" in refusal(world, level(1))
    world.up(2)
    assert not refusal(world, level(1)) and not refusal(world, create())
    assert isinstance(world.register(3, features=older), m.Refused)


def test_there_is_no_safe_downgrade_once_a_mirror_was_created() -> None:
    world = World(1)
    assert not refusal(world, create())
    assert "'east' needs" in refusal(world, level(0, UNSAFE_DOWNGRADE))
    assert not refusal(world, Delete("east"))
    world.machine.reset_to_image(from_snapshot(world), len(world.log))
    assert "only an unsafe" in refusal(world, level(0, SAFE_DOWNGRADE))
    assert not refusal(world, level(0, UNSAFE_DOWNGRADE))


def test_no_repr_or_trace_has_a_secret(world: World) -> None:
    request = apis.MirrorsRequest(command=msgspec.msgpack.encode(create()))
    for holder in (request, m.ChangeMirror(change=create()), world.image.mirrors["east"], SECRETS):
        assert "hidden" not in f"{holder!r} {holder} {summarize_message(holder)}"


def test_the_records_of_data_format_5_stay_readable(world: World) -> None:
    source = {"bootstrap_servers": "source:9092", "security_protocol": "SASL_SSL"}
    source |= {"sasl_mechanism": "PLAIN", "sasl_plain_username": "reader"}
    secrets = {"texts": {"sasl_plain_password": "hidden"}, "files": {"ssl_keyfile": b"hidden"}}
    mirror = {"mirror_id": "first", "definition": {"name": "east", "source": source}, "created_ms": 7}
    written = [
        {"type": "MirrorChanged", **mirror, "state": "paused", "secrets": secrets},
        {"type": "MirrorStop", "topic_id": f"{1:032x}", "partition": 0, "state": "truncated", "reason": "why"},
        {"type": "MirrorDeleted", "name": "east"},
    ]
    assert not refusal(world, Pause("east"))
    stop(world, "truncated")
    assert not refusal(world, Delete("east"))
    assert msgspec.convert(written, list[MetadataRecord]) == world.log[-3:]
