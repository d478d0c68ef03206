"""The registry's machine and its store, with a list as the log."""

from __future__ import annotations

import hashlib
import json
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from logeion.actors.registry import changes, machine
from logeion.actors.registry.calls import topic_for_subject
from logeion.actors.registry.errors import Code, RegistryError
from logeion.actors.registry.records import ENTRY_SIZE, ID_MAX, Content, Record, Reference
from logeion.actors.registry.sessions import DECOMPRESSED_BYTES, _decode_page
from logeion.actors.registry.store import LATEST, SOURCES_MAX, Store
from logeion.wire.compression import CODECS
from logeion.wire.records import Record as LogRecord
from logeion.wire.records import build_batch


def text(name: str, *references: tuple[str, int]) -> Content:
    return Content("AVRO", name, tuple(Reference(subject, subject, version) for subject, version in references))


class Log:
    def __init__(self, *records: Record) -> None:
        self.records: list[Record] = []
        self.store = Store()
        self.append(*records)

    def append(self, *records: Record) -> None:
        self.records += records
        for record in records:
            self.store.apply_record(*record)

    def change(self, change: changes.Change, size_max: int = 200_000) -> Any:
        """The result, or the code of the refusal."""
        try:
            records, result = machine.decide_change(self.store, change, size_max)
        except RegistryError as error:
            return error.code
        self.append(*records)
        return result

    def register(self, subject: str, content: Content) -> Any:
        """The version and the id, or the code of the refusal."""
        try:
            result = self.change(
                changes.Register(subject, content, machine.compatibility_check_inputs(self.store, subject, content))
            )
        except RegistryError as error:
            return error.code
        return result if isinstance(result, Code) else (result["version"], result["id"])

    def purge(self, subject: str) -> None:
        assert self.change(changes.DeleteSubject(subject)) and self.change(changes.DeleteSubject(subject, True))

    def compacted(self, end: int | None = None) -> Log:
        """A new start after a compaction of the records below ``end``, whose tombstones have expired."""
        head = self.records[:end]
        last = {key: place for place, (key, _) in enumerate(head)}
        kept = [(key, value) for place, (key, value) in enumerate(head) if last[key] == place and value is not None]
        return Log(*kept, *self.records[len(head) :])

    def state(self) -> object:
        store = self.store
        versions = {
            name: [version.json_fields() for version in store.list_versions(name, deleted=True)]
            for name in store.subjects
        }
        return versions, store.configs, store.modes, store.highest_id, store.size


def foreign(subject: str, version: int, schema_id: int, schema: str = '"int"', **more: object) -> Record:
    """A record with spaces, and with another order of the key's fields."""
    key = {"subject": subject, "version": version, "magic": 1, "keytype": "SCHEMA"}
    value = {"subject": subject, "version": version, "id": schema_id, "schema": schema, **more}
    return json.dumps(key).encode(), json.dumps(value).encode()


def plain(keytype: str, subject: str | None, **value: object) -> Record:
    return json.dumps({"keytype": keytype, "subject": subject, "magic": 0}).encode(), json.dumps(value).encode()


def test_equal_content_has_one_id_and_a_new_version_follows_the_deleted_ones() -> None:
    log = Log()
    assert [log.register(*each) for each in (("a", text("x")), ("a", text("y")), ("b", text("y")))] == [
        (1, 1),
        (2, 2),
        (1, 2),
    ]
    assert log.register("a", text("x")) == (1, 1) and len(log.records) == 3
    assert log.change(changes.DeleteVersion("a", LATEST)) == 2
    assert [version.number for version in machine.versions_to_check(log.store, "a")] == [1]
    assert log.register("a", text("y")) == (3, 2)


def test_the_records_are_confluents() -> None:
    log = Log()
    log.register("é", text("x"))
    log.register("b", text("y", ("é", 1)))
    log.change(changes.SetConfig(None, {"compatibilityLevel": "FULL"}))
    log.change(changes.SetMode("é", "READONLY"))
    log.change(changes.DeleteSubject("b"))
    assert [key.decode() for key, _ in log.records] == [
        '{"keytype":"SCHEMA","subject":"é","version":1,"magic":1}',
        '{"keytype":"SCHEMA","subject":"b","version":1,"magic":1}',
        '{"keytype":"CONFIG","subject":null,"magic":0}',
        '{"keytype":"MODE","subject":"é","magic":0}',
        '{"keytype":"DELETE_SUBJECT","subject":"b","magic":0}',
    ]
    schema, *others = (json.loads(value or b"") for _, value in log.records[1:])
    assert schema.pop("guid").replace("-", "") == hashlib.md5("yéé\0\0\0\1".encode()).hexdigest()
    references = [{"name": "é", "subject": "é", "version": 1}]
    assert schema == {
        "subject": "b",
        "version": 1,
        "id": 2,
        "schemaType": "AVRO",
        "references": references,
        "schema": "y",
        "deleted": 0,
    }
    assert others == [
        {"subject": None, "compatibilityLevel": "FULL"},
        {"subject": "é", "mode": "READONLY"},
        {"subject": "b", "version": 1},
    ]


@pytest.mark.parametrize(
    "meanwhile",
    [
        changes.DeleteVersion("a", 2),
        changes.SetConfig(None, {"compatibilityLevel": "FORWARD"}),
        changes.SetConfig("a", {"compatibilityPolicy": "STRICT"}),
    ],
)
def test_a_registration_is_refused_if_what_it_was_compared_with_has_changed(meanwhile: changes.Change) -> None:
    log = Log(foreign("a", 1, 1, "x"), foreign("a", 2, 2, "y"))
    late = changes.Register("a", text("z"), machine.compatibility_check_inputs(log.store, "a", text("z")))
    log.change(meanwhile)
    assert log.change(late) is Code.OUTDATED


def test_a_permanent_delete_needs_a_soft_one_and_neither_can_be_repeated() -> None:
    log = Log(foreign("a", 1, 1, "x"), foreign("a", 2, 2, "y"), plain("CONFIG", "a", compatibilityLevel="NONE"))
    steps = [
        (changes.DeleteVersion("a", 3), Code.NO_VERSION),
        (changes.DeleteVersion("a", 1, True), Code.VERSION_NOT_DELETED),
        (changes.DeleteVersion("a", 1), 1),
        (changes.DeleteVersion("a", 1), Code.VERSION_DELETED),
        (changes.DeleteVersion("a", 1, True), 1),
        (changes.DeleteSubject("a", True), Code.SUBJECT_NOT_DELETED),
        (changes.DeleteSubject("a"), [2]),
        (changes.DeleteConfig("a"), Code.NO_SUBJECT),
        (changes.DeleteSubject("a"), Code.SUBJECT_DELETED),
        (changes.DeleteSubject("a", True), [2]),
        (changes.DeleteSubject("a", True), Code.NO_SUBJECT),
    ]
    assert [(change, log.change(change)) for change, _ in steps] == steps
    # Nothing returns, although the keys were spelled by another registry. Only the highest id is left.
    after = log.compacted()
    assert len(after.records) == 1 and after.register("a", text("z")) == (1, 3)


def test_a_schema_stays_for_as_long_as_another_one_can_be_read_that_refers_to_it() -> None:
    log = Log()
    assert log.register("outer", text("y", ("inner", 1))) is Code.BAD_SCHEMA
    log.register("inner", text("x"))
    log.register("outer", text("y", ("inner", 1)))
    assert (
        log.change(changes.DeleteVersion("inner", 1)) is log.change(changes.DeleteSubject("inner")) is Code.REFERENCED
    )
    assert log.change(changes.DeleteSubject("outer")) == log.change(changes.DeleteSubject("inner")) == [1]
    assert log.register("third", text("z", ("inner", 1))) is Code.BAD_SCHEMA
    assert log.change(changes.DeleteSubject("inner", True)) is Code.REFERENCED
    assert log.change(changes.DeleteSubject("outer", True)) == log.change(changes.DeleteSubject("inner", True)) == [1]


def test_only_the_mode_import_takes_an_id_and_never_one_of_another_schema() -> None:
    log = Log(foreign("a", 1, 5, "x"))
    assert log.change(changes.Import("b", text("y"), 9)) is Code.NOT_PERMITTED
    assert log.change(changes.SetMode(None, "IMPORT")) is Code.NOT_PERMITTED
    log.change(changes.SetMode(None, "IMPORT", force=True))
    assert log.register("b", text("y")) is Code.NOT_PERMITTED
    assert log.change(changes.Import("b", text("y"), 5)) is Code.NOT_PERMITTED
    assert log.change(changes.Import("a", text("y"), 9, 1)) is Code.NOT_PERMITTED
    assert log.change(changes.Import("b", text("y"), 9, 4, text("x").guid())) is Code.BAD_SCHEMA
    assert log.change(changes.Import("b", text("y", ("a", LATEST)), 9)) is Code.BAD_SCHEMA
    first = log.change(changes.Import("b", text("y"), ID_MAX, 4))
    assert log.change(changes.Import("b", text("y"), ID_MAX, 4)) == first and first["version"] == 4
    assert log.change(changes.DeleteMode(None)) == {"mode": "IMPORT"}
    assert log.register("c", text("y")) == (1, ID_MAX) and log.register("c", text("z")) is Code.NOT_PERMITTED


def test_readonly_refuses_all_changes_but_that_of_the_mode() -> None:
    log = Log(foreign("a", 1, 1, "x"), plain("MODE", None, mode="READONLY"))
    refused = (changes.DeleteSubject("a"), changes.DeleteVersion("a", 1), changes.SetConfig("a", {}))
    assert {log.register("a", text("y")), *map(log.change, refused)} == {Code.NOT_PERMITTED}
    log.change(changes.SetMode("a", "READWRITE"))
    assert log.register("a", text("y")) == (2, 2)


def test_a_full_registry_refuses_a_new_version_and_the_config_of_a_new_subject() -> None:
    log = Log(foreign("a", 1, 1, "x" * (200_000 - 2 * ENTRY_SIZE - 3)))
    assert log.register("b", text("yy")) is Code.TOO_LARGE and log.register("b", text("y")) == (1, 2)
    assert log.change(changes.SetConfig("c", {})) is log.change(changes.SetMode("c", "IMPORT")) is Code.TOO_LARGE
    assert log.change(changes.SetConfig("a", {})) is log.change(changes.SetMode(None, "READONLY")) is None


def test_a_compressed_batch_is_passed_on_in_pages_that_fit_a_message() -> None:
    written = [LogRecord(offset=at, key=b"%d" % at, value=bytes(DECOMPRESSED_BYTES // 2)) for at in range(5)]
    batch = memoryview(build_batch(written, base_offset=0, codec=CODECS["zstd"]))
    pages = [_decode_page(batch, offset) for offset in (0, 2, 4)]
    assert [page.next_offset for page in pages] == [2, 4, 5]
    assert [record for page in pages for record in page.records] == [(record.key, record.value) for record in written]


def test_the_log_of_another_registry_is_read_without_a_check() -> None:
    dangling = [{"name": "n", "subject": "gone", "version": 3}]
    log = Log(
        (b'{"keytype":"NOOP","magic":0}', None),
        foreign("a", 7, 30, "no schema", references=dangling, guid="theirs", ts=1),
        foreign("b", 1, 31, deleted=True),
        plain("DELETE_SUBJECT", "unknown", version=2),
        plain("CLEAR_SUBJECT", None),
        plain("CONFIG", "a", compatibilityLevel="FULL", alias=None, compatibilityGroup="major"),
        plain("CONTEXT", None, context=".other"),
        foreign(":.other:a", 1, 30),
        plain("CONFIG", None, compatibilityLevel="SIDEWAYS"),
        (b"\xff", b"{}"),
    )
    store = log.store
    assert (list(store.subjects), store.highest_id, store.skipped) == (["a"], 31, 3)
    assert (
        store.versions_by_identity(30) == store.versions_by_identity("theirs") == [store.require_version("a", LATEST)]
    )
    assert store.effective_config("a") == {"compatibilityLevel": "FULL", "compatibilityGroup": "major"}


def test_sources_stand_behind_their_references_and_have_limits() -> None:
    log = Log(plain("MODE", None, mode="IMPORT"))
    chain = [text(f"t{number}", (f"s{number + 1}", 1)) for number in range(SOURCES_MAX + 1)]
    for number, content in enumerate([*chain, text("last")]):
        log.change(changes.Import(f"s{number}", content, number + 1))
    sources = log.store.collect_schema_sources(text("top", (f"s{SOURCES_MAX}", 1), (f"s{SOURCES_MAX + 1}", 1)))
    assert [(source.text, [place for _, place in source.references]) for source in sources] == [
        ("last", []),
        (f"t{SOURCES_MAX}", [0]),
        ("top", [1, 0]),
    ]
    log.change(changes.Import("circle", text("c", ("circle", 1)), 5_000))
    for content, words in ((chain[0], "may refer to"), (text("c", ("circle", 1)), "refers to itself")):
        with pytest.raises(RegistryError, match=words):
            log.store.collect_schema_sources(content)


def test_a_subject_has_the_rights_of_its_topic() -> None:
    names = ("a-b-value", "a-key", "-key", "value", "a-com.shop.Order")
    assert list(map(topic_for_subject, names)) == ["a-b", "a", "-key", "value", "a-com.shop.Order"]


_subjects, _numbers, _texts = st.sampled_from("ab"), st.integers(1, 3), st.sampled_from("wxyz").map(text)
_steps = st.one_of(
    st.tuples(_subjects, _texts),
    st.tuples(_subjects, _texts),
    st.builds(changes.DeleteVersion, _subjects, _numbers, st.booleans()),
    st.builds(changes.DeleteSubject, _subjects, st.booleans()),
    _subjects,
    st.builds(changes.SetConfig, _subjects, st.just({"compatibilityLevel": "NONE"})),
    st.builds(changes.DeleteConfig, _subjects),
    st.floats(0, 1),
)


@pytest.mark.second_tier
@settings(max_examples=80)
@given(st.lists(_steps, min_size=15, max_size=40))
def test_compaction_changes_nothing_and_no_id_is_given_twice(steps: list[Any]) -> None:
    log, given_ids = Log(), {}
    for step in [*steps, 1.0]:
        if isinstance(step, tuple):
            assert given_ids.setdefault(log.register(*step)[1], step[1]) == step[1]
        elif isinstance(step, str):
            log.purge(step)
        elif isinstance(step, float):
            before, log = log.state(), log.compacted(round(step * len(log.records)))
            assert log.state() == before
        else:
            log.change(step)


_json = st.none() | st.booleans() | st.integers() | st.sampled_from(["a", "", "FULL"]) | st.lists(st.none(), max_size=1)
_names = st.sampled_from(["version", "id", "schema", "references", "mode", "compatibilityLevel", "metadata", "guid"])
_keytypes = st.sampled_from(["SCHEMA", "CONFIG", "MODE", "DELETE_SUBJECT", "CLEAR_SUBJECT", "NOOP"])


@settings(max_examples=80)
@given(_keytypes, st.sampled_from(["a", None, "logeion.highest.id"]), st.dictionaries(_names, _json) | _json)
def test_no_record_stops_the_replay(keytype: str, subject: str | None, value: object) -> None:
    key = json.dumps({"keytype": keytype, "subject": subject, "version": 1}).encode()
    log = Log(foreign("a", 1, 1), (key, json.dumps(value).encode()), (key, None), (key[1:], key))
    assert log.register("b", text("x"))[0] == 1


@pytest.mark.parametrize("guid", ["theirs", None])
@pytest.mark.parametrize("subject", ["a", "new"])
def test_a_record_with_too_deep_tags_only_reserves_its_id(subject: str, guid: str | None) -> None:
    log = Log(foreign("a", 1, 1))
    store = log.store
    old, size = store.require_version("a", 1), store.size
    tags = json.loads('{"t":' * 600 + "1" + "}" * 600)
    log.append(foreign(subject, 1, 2, guid=guid, metadata={"tags": tags}))
    assert (store.skipped, store.subjects, store.size) == (1, {"a": {1: old}}, size)
    assert store.versions_by_identity(1) == [old] and not store.versions_by_identity(2)
    assert log.register("b", text("y")) == (1, 3)
