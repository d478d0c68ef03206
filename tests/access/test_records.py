"""Users, ACLs and quotas at the Controller, and the arithmetic of quotas."""

from __future__ import annotations

import pytest

from logeion.actors import messages as m
from logeion.actors.controller import security
from logeion.actors.controller.entries import pack_snapshot, read_records
from logeion.actors.gateway.port import quotas
from logeion.actors.metadata.features import SECURITY, SUPPORTED
from logeion.actors.metadata.image import MetadataImage
from logeion.actors.metadata.security import (
    Acl,
    AclChanged,
    CredentialChanged,
    QuotaChanged,
    ScramCredential,
    SecurityImage,
    SecurityRecord,
)
from logeion.actors.rules.authorizer import AclFilter, Authorizer
from tests.actors.controller.controller_world import World
from tests.harness.error_codes import Code

ACL = Acl(2, 3, "orders", "User:ada", "*", 3, 3)
SECRET = ScramCredential(salt=b"secret", iterations=4096, stored_key=b"secret", server_key=b"secret")
RECORDS: list[SecurityRecord] = [
    CredentialChanged(user="ada", mechanism="SCRAM-SHA-256", credential=SECRET),
    AclChanged(acl=ACL),
    QuotaChanged(entity=(("client-id", None), ("user", "ada")), key="producer_byte_rate", value=5.0),
]
EVERY_ACL = AclFilter(1, 1, None, None, None, 1, 1)
OLDER = {name: levels for name, levels in SUPPORTED.items() if name != SECURITY}


def codes(world: World, *records: SecurityRecord) -> list[int]:
    reply = world.ask(m.decode(m.encode(m.AlterSecurity(changes=[[record] for record in records]))))
    return [code for code, _ in reply.results]


def test_a_snapshot_keeps_all_three_and_no_text_shows_a_key() -> None:
    world = World(1)
    assert codes(world, *RECORDS) == [0, 0, 0]
    again = MetadataImage().build_from_snapshot(read_records(pack_snapshot(world.image.snapshot_records(), 0)))
    assert list(again.security.snapshot_records()) == RECORDS
    assert again.security.size == world.image.security.size > 0
    assert "secret" not in repr(world.log)


def test_a_repeated_change_writes_nothing_and_removals_leave_nothing() -> None:
    world = World(1)
    codes(world, *RECORDS)
    length = len(world.log)
    assert codes(world, *RECORDS) == [0, 0, 0] and len(world.log) == length
    assert world.ask(m.DeleteAcls(filters=[EVERY_ACL] * 2)).deleted == [[ACL], [ACL]] and len(world.log) == length + 1
    assert codes(world, *map(SecurityImage().current_record, RECORDS)) == [0, 0, 0]
    assert vars(world.image.security) | {"version": 0} == vars(SecurityImage())


def test_no_part_of_a_commit_has_an_allow_without_its_deny() -> None:
    world, image = World(1), SecurityImage()
    codes(world, AclChanged(acl=ACL), AclChanged(acl=Acl(2, 3, "orders", "User:ada", "*", 3, 2)))
    world.ask(m.DeleteAcls(filters=[EVERY_ACL]))
    for record in world.log[-4:]:
        image.apply(record)
        assert not Authorizer(image, (), False).allows("User:ada", "127.0.0.1", 3, 2, "orders")
    assert [record.removed for record in world.log[-4:]] == [False, False, True, True]


def test_the_first_record_finalises_the_level_for_good() -> None:
    world = World(1)
    assert SECURITY not in world.image.features
    assert codes(world, *RECORDS) == [0, 0, 0]
    assert isinstance(world.register(3, features=OLDER), m.Refused)
    safe_downgrade = m.UpdateFeatures(changes=[m.FeatureChange(name=SECURITY, level=0, upgrade=2)])
    assert isinstance(world.ask(safe_downgrade), m.Refused)


def test_a_full_image_takes_only_removals(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(1)
    codes(world, RECORDS[0])
    monkeypatch.setattr(security, "BYTES_MAX", world.image.security.size)
    assert codes(world, RECORDS[1], SecurityImage().current_record(RECORDS[0]), RECORDS[1]) == [
        Code.POLICY_VIOLATION,
        0,
        0,
    ]


@pytest.mark.parametrize("limit", ["SCANNED_MAX", "DELETED_BYTES_MAX"])
def test_too_large_a_deletion_deletes_nothing(monkeypatch: pytest.MonkeyPatch, limit: str) -> None:
    world = World(1)
    codes(world, *RECORDS)
    monkeypatch.setattr(security, limit, 50)
    assert world.ask(m.DeleteAcls(filters=[EVERY_ACL] * 51)).code == Code.POLICY_VIOLATION
    assert world.image.security.acl_count == 1


@pytest.mark.parametrize(
    ("written", "host", "allowed"),
    [
        ("0:0:0:0:0:0:0:1", "::1", True),
        ("127.0.0.1", "::ffff:127.0.0.1", True),
        ("127.1.0.0/16", "127.1.2.3", True),
        ("127.1.0.0/16", "127.2.2.3", False),
        ("127.0.0.0/8", "::1", False),
        ("localhost", "127.0.0.1", False),
    ],
)
def test_a_host_is_an_address_in_any_spelling_or_a_network(written: str, host: str, allowed: bool) -> None:
    image = SecurityImage()
    image.apply(AclChanged(acl=Acl(2, 3, "orders", "User:ada", written, 3, 3)))
    assert Authorizer(image, (), False).allows("User:ada", host, 3, 2, "orders") == allowed


def test_the_most_specific_quota_applies_and_decides_who_shares_it() -> None:
    ada, shop, any_user, any_id = ("user", "ada"), ("client-id", "shop"), ("user", None), ("client-id", None)
    order = [(shop, ada), (any_id, ada), (ada,), (shop, any_user), (any_id, any_user), (any_user,), (shop,), (any_id,)]
    table = {entity: {"rate": rank} for rank, entity in enumerate(order, 1)}
    for entity in order:
        buckets = quotas.Buckets()
        own = buckets.bucket_for_client(table, "rate", "ada", "shop")
        assert (own is buckets.bucket_for_client(table, "rate", "bob", "shop")) == ("user" not in dict(entity))
        assert (own is buckets.bucket_for_client(table, "rate", "ada", "till")) == ("client-id" not in dict(entity))
        assert buckets.bucket_for_client(table, "another", "ada", "shop") is None
        assert own.rate == table.pop(entity)["rate"]


def test_a_client_that_obeys_its_pauses_gets_its_rate_and_one_burst() -> None:
    bucket, now = quotas.Bucket(1000, 1.0), 500.0
    for _ in range(100):
        bucket.consume(110, now)
        now = max(now, bucket.free_at)
    assert now == pytest.approx(510)


def test_refused_connections_do_not_count() -> None:
    table, buckets = {(("ip", None),): {"connection_creation_rate": 2.0}}, quotas.Buckets()
    assert [sum(buckets.try_admit_connection(table, "::1", now) for _ in range(99)) for now in (0, 1, 2)] == [20, 2, 2]


def test_an_authorizer_that_a_thread_makes_during_a_change_does_not_fit_afterwards(monkeypatch) -> None:
    image, made = SecurityImage(), []
    monkeypatch.setattr(image, "size_change", lambda record: made.append(Authorizer(image, (), False)) or 0)
    image.apply(AclChanged(acl=ACL))
    assert not made[0].is_current_for(image)
