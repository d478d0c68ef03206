"""The requests of Confluent's clients, and what they count on in the answers."""

from __future__ import annotations

import hashlib
import json
import re
import subprocess
import sys
import uuid
from typing import Any

import pytest

import logeion
from logeion.actors.messages import SchemaSource
from logeion.actors.registry import changes, machine
from logeion.actors.registry.errors import Code, RegistryError
from logeion.actors.registry.jobs import Decode
from logeion.actors.registry.records import SCHEMA, Content, Key
from logeion.actors.registry.store import Store
from logeion.actors.registry.validation import FindNames
from logeion.client.codecs import SchemaDefinition, create_schema_codec
from logeion.schemas import parse_schema
from logeion.schemas.framing import encode_schema_prefix, parse_wire_format
from logeion.testing import Registry
from tests.actors.registry.test_rest import rest, subject  # noqa: F401
from tests.harness.protos import message_class
from tests.harness.registry import Rest, record

pytestmark = pytest.mark.second_tier

# ruff: noqa: F811

NESTED = "message On { int32 watts = 1; } message Off { string why = 1; }"
ENTRY = "message TagsEntry { option map_entry = true; string key = 1; bool value = 2; }"
FILE = f'syntax = "proto3"; message Lamp {{ map<string, bool> tags = 1; {NESTED} }}'
JAVAS = f'syntax = "proto3"; message Lamp {{ repeated .Lamp.TagsEntry tags = 1; {ENTRY} {NESTED} }}'
# As earlier releases stored both.
EARLIER = """syntax = "proto3";

message Lamp {
  map<string, bool> tags = 1;
  message On {
    int32 watts = 1;
  }
  message Off {
    string why = 1;
  }
}
"""


def protobuf(text: str) -> dict[str, str]:
    return {"schema": text, "schemaType": "PROTOBUF"}


def declared(answer: Any) -> list[str]:
    """The nested messages, as Java's deserializer counts them."""
    return re.findall(r"message (\w+)", answer["schema"])[1:]


def served(rest: Rest, answer: Any) -> Any:
    """The schema as our readers get it."""
    return parse_schema("PROTOBUF", rest.get(f"/schemas/ids/{answer['id']}?format=serialized")["schema"], stored=True)


def imported(rest: Rest, subject: str, text: str) -> Any:
    free = rest.register(f"{subject}-x", record(subject))["id"] + 1
    rest.ok("PUT", f"/mode/{subject}", {"mode": "IMPORT"})
    answer = rest.register(subject, text, schemaType="PROTOBUF", id=free)
    rest.ok("DELETE", f"/mode/{subject}")
    return answer


def read_as_off(schema: Any, framed: bytes) -> Any:
    codec = create_schema_codec(type(schema._new_message(schema.message_indexes_of("Lamp.Off"))), "protobuf")
    return codec.build_decoder(SchemaDefinition("PROTOBUF", schema.serialized_text()))(framed)


def test_all_clients_agree_on_the_positions_behind_a_map(rest: Rest, subject: str) -> None:
    path = f"/subjects/{subject}"
    first = rest.ok("POST", f"{path}/versions", protobuf(FILE))
    ours = served(rest, first)
    assert declared(first) == ["TagsEntry_Placeholder", "On", "Off"] and ours.record_name((0, 1)) == "Lamp.On"
    for text in (FILE, JAVAS, ours.serialized_text()):
        assert rest.ok("POST", path, protobuf(text)) == first
    assert rest.ok("POST", f"{path}?normalize=true", protobuf(ours.serialized_text())) == first
    with pytest.raises(ValueError, match=r"holds Lamp\.On"):
        read_as_off(ours, b"\4\0\2\x08\1")

    # With normalize.schemas, Java does not count the entries.
    assert rest.ask("POST", f"{path}?normalize=true", protobuf(JAVAS)).code == 40403
    second = rest.ok("POST", f"{path}/versions?normalize=true", protobuf(JAVAS))
    assert declared(second) == ["On", "Off"] and served(rest, second).record_name((0, 1)) == "Lamp.Off"
    assert rest.ok("POST", f"{path}?normalize=true", protobuf(JAVAS)) == second
    rest.ok("PUT", f"/config/{subject}", {"normalize": True})
    assert rest.ok("POST", path, protobuf(JAVAS)) == first


def test_a_text_of_an_earlier_release_is_read_as_before(rest: Rest, subject: str) -> None:
    old, path = imported(rest, subject, EARLIER), f"/subjects/{subject}"
    ours = served(rest, old)
    assert [ours.record_name((0, at)) for at in range(3)] == ["Lamp.On", "Lamp.On", "Lamp.Off"]
    ours.validate_payload(b"\x0a\1x", (0, 1))
    assert read_as_off(ours, b"\4\0\2\x0a\1x").why == read_as_off(ours, b"\4\0\4\x0a\1x").why == "x"
    assert rest.ok("POST", f"{path}/versions", protobuf(FILE)) == old
    assert rest.ok("POST", path, protobuf(ours.serialized_text())) == old
    assert rest.ok("POST", path, protobuf(JAVAS)) == old
    new = rest.ok("POST", f"{path}/versions", protobuf(JAVAS))
    assert (
        declared(new) == ["TagsEntry_Placeholder", "On", "Off"]
        and rest.ok("POST", path, protobuf(ours.serialized_text())) == new
    )


def test_in_the_text_of_another_registry_the_declarations_count(rest: Rest, subject: str) -> None:
    ours = served(rest, old := imported(rest, subject, FILE))
    assert [ours.record_name((0, at)) for at in range(3)] == ["Lamp.On", "Lamp.Off", "Lamp.Off"]
    codec = create_schema_codec(type(ours._new_message((0, 0))), "protobuf")
    source = SchemaDefinition("PROTOBUF", ours.serialized_text())
    assert ours.message_indexes_of("Lamp.On") == codec.build_payload_converter(source).indexes == (0, 0)
    assert codec.build_decoder(source)(b"\4\0\2\x08\7").watts == 7  # as Python has written it
    assert rest.ok("POST", f"/subjects/{subject}", protobuf(codec.source.text)) == old
    assert "register it once" in rest.ask("POST", f"/subjects/{subject}", protobuf(JAVAS)).body["message"]


def test_a_producer_of_an_older_version_adds_no_copy_of_it(rest: Rest, subject: str) -> None:
    old = imported(rest, subject, EARLIER)
    rest.register(subject, FILE + "message Later {}", schemaType="PROTOBUF")
    for text in (JAVAS, served(rest, old).serialized_text()):
        assert rest.register(subject, text, schemaType="PROTOBUF") == old


@pytest.mark.parametrize("text", [FILE, EARLIER], ids=["of another registry", "of an earlier release"])
def test_an_ambiguous_path_is_read_rightly_or_with_a_warning(text: str, caplog: pytest.LogCaptureFixture) -> None:
    schema = parse_schema("PROTOBUF", text, stored=True)
    assert [schema.decode(payload, (0, 1)) for payload in (b"\x08\7", b"\x0a\1x")] == [{"watts": 7}, {"why": "x"}]
    assert not caplog.messages
    assert schema.decode(b"", (0, 1)) == schema.decode(b"", (0, 1))
    read_as_off(schema, b"\4\0\2")
    assert ["Lamp.On" in each and "Lamp.Off" in each for each in caplog.messages] == [True, True]
    sources = [SchemaSource(type="PROTOBUF", text=text, references=[])]
    assert all((0, 1) in FindNames(sources, {name}).run()[0] for name in ("Lamp.On", "Lamp.Off"))


def test_consume_and_the_console_show_the_warning(rest: Rest, logeion_registry: Registry, logeion_topic: Any) -> None:
    topic = logeion_topic()
    start = encode_schema_prefix(imported(rest, topic.replace("-", "_"), FILE)["id"], (0, 1))
    with logeion.connect(logeion_registry.bootstrap) as client, client.producer() as producer:
        producer.send(topic, start)
    command = [sys.executable, "-m", "logeion", "consume", topic, "-n", "1", "-b", logeion_registry.bootstrap]
    assert "may hold Lamp.On" in subprocess.run(command, capture_output=True, text=True, check=True).stderr
    ((text, warning),) = Decode(
        [SchemaSource(type="PROTOBUF", text=FILE, references=[])], 1, [parse_wire_format(start).rest], 99
    ).run()
    assert text == '{"why": ""}' and "may hold Lamp.On" in warning


def test_protoc_takes_the_printed_text_and_its_class_finds_the_version(rest: Rest, subject: str) -> None:
    first = rest.register(subject, FILE, schemaType="PROTOBUF")
    codec = create_schema_codec(
        message_class("Lamp.Off", {"lamp.proto": first["schema"].partition(";")[2]}), "protobuf"
    )
    assert codec.indexes == served(rest, first).message_indexes_of("Lamp.Off") == (0, 2)
    for text in (first["schema"] + " ", codec.source.text):
        for query in ("", "?normalize=true"):
            assert rest.ok("POST", f"/subjects/{subject}/versions{query}", protobuf(text)) == first


@pytest.mark.parametrize(
    "body",
    [
        "map<bool, A> a = 1; message A { map<bool, A> b = 1; message B {} } map<bool, A> c = 2; message C {} "
        "map<bool, C> d = 3;",
        "map<bool, A> a = 1; optional group G = 2 {} message A {}",
        "message AEntry_Placeholder {} map<bool, A> a = 1; message A {}",
    ],
)
def test_the_printed_text_keeps_all_positions(body: str) -> None:
    first = parse_schema("PROTOBUF", f'syntax = "proto2"; message M {{ {body} }}')
    again = parse_schema("PROTOBUF", first.text, stored=True)
    assert (again.text, again.serialized_text()) == (first.text, first.serialized_text())


def test_a_map_with_features_can_be_written_out() -> None:
    field = "map<string, string> tags = 1 [features.utf8_validation = NONE]; message TagsEntry_Placeholder {}"
    text = parse_schema("PROTOBUF", f'edition = "2023"; message Lamp {{ {field} {NESTED} }}').text
    assert "utf8_validation" in text and parse_schema("PROTOBUF", text, stored=True).text == text


def test_a_generated_class_finds_its_avro_files(rest: Rest, subject: str) -> None:
    inner = json.loads(record("Inner", "a"))
    rest.register(f"{subject}-inner", json.dumps(inner | {"doc": None}))
    references = [{"name": "Inner", "subject": f"{subject}-inner", "version": 1}]
    file = [{"type": "map", "values": "Inner", "doc": "by name"}, {"type": "int", "doc": "or a count"}]
    first = rest.register(subject, json.dumps(file), references=references)
    body = {"schema": json.dumps([{"type": "map", "values": inner}, "int"])}
    for path in ("", "?normalize=true", "/versions"):
        assert rest.ok("POST", f"/subjects/{subject}{path}", body) == first
    assert rest.ask("POST", f"/subjects/{subject}", {"schema": body["schema"].replace('"a"', '"b"')}).code == 40403


def test_a_schema_alone_keeps_the_subjects_metadata_and_rules(rest: Rest, subject: str) -> None:
    rules, metadata = {"domainRules": [{"name": "adult"}]}, {"properties": {"owner": "ada", "confluent:version": "1"}}
    first = rest.register(subject, record(), metadata=metadata, ruleSet=rules)
    assert rest.register(subject, record()) == rest.ok("POST", f"/subjects/{subject}", {"schema": record()}) == first
    second = rest.register(subject, record("Order", "a"))
    assert (second["metadata"], second["ruleSet"]) == ({"properties": {"owner": "ada"}}, rules)
    third = rest.register(subject, record("Order", "a"), metadata={})
    assert (third["version"], third.get("metadata"), third["ruleSet"]) == (3, None, rules)


def test_the_writer_notices_metadata_that_came_meanwhile() -> None:
    store, content = Store(), Content("AVRO", '"long"')
    store.configs[None] = {"compatibilityLevel": "NONE"}
    change = changes.Register(
        "s",
        content,
        machine.compatibility_check_inputs(store, "s", content),
        0,
        machine.inherited_metadata_and_rules(store, "s"),
    )
    store.apply_record(*Key(SCHEMA, "s", 1).to_record({"id": 1, "schema": '"int"', "metadata": {"sensitive": ["a"]}}))
    with pytest.raises(RegistryError) as refusal:
        machine.decide_change(store, change, 2**20)
    assert refusal.value.code == Code.OUTDATED


@pytest.mark.parametrize(
    ("extras", "confluents", "earlier"),
    [
        ({"metadata": {}}, b"\1", b""),
        (
            {"metadata": {"properties": {"p": "q"}, "sensitive": ["s"], "tags": {"f": ["B", "A"]}}},
            b"\1fABpqs",
            b'{"properties":{"p":"q"},"sensitive":["s"],"tags":{"f":["B","A"]}}',
        ),
        (
            {"ruleSet": {"domainRules": [{"disabled": True, "name": "n", "type": "CEL"}]}},
            b"\1nTRANSFORMWRITEREADCEL\1",
            b'{"domainRules":[{"disabled":true,"name":"n","type":"CEL"}]}',
        ),
    ],
)
def test_a_takeover_keeps_confluents_guid_and_our_earlier_one(extras: Any, confluents: bytes, earlier: bytes) -> None:
    store, key = Store(), Key(SCHEMA, "s", 1)
    guids = [str(uuid.UUID(hashlib.md5(b'"int"' + end).hexdigest())) for end in (confluents, earlier)]
    store.apply_record(*key.to_record({"id": 1, "schema": '"int"', **extras}))
    assert [version.guid for guid in guids for version in store.versions_by_identity(guid)] == [guids[0]] * 2
    store.apply_record(key.encode(), None)
    assert not any(map(store.versions_by_identity, guids))


def test_metadata_that_hashes_alike_gets_two_guids(rest: Rest, subject: str) -> None:
    for properties in ({"ab": "c"}, {"a": "bc"}):
        added = rest.register(subject, record(subject), metadata={"properties": properties})
        assert rest.get(f"/schemas/guids/{added['guid']}")["metadata"] == {"properties": properties}


def test_validate_new_schemas_can_be_turned_off(rest: Rest, subject: str) -> None:
    body = {"schema": record("Order", "a").replace("0", "null")}
    for validates, code in ((True, 42201), (False, 200)):
        rest.ok("PUT", f"/config/{subject}", {"compatibility": "FULL", "validateNewSchemas": validates})
        assert rest.get(f"/config/{subject}")["validateNewSchemas"] is validates
        assert rest.ask("POST", f"/subjects/{subject}/versions", body).code == code


def test_the_routes_that_tools_ask(rest: Rest, subject: str, logeion_registry: Registry) -> None:
    first, highest = (rest.register(subject, record(subject, field))["id"] for field in "ab")
    rest.register(f"{subject}-2", record(subject, "a"))
    answer = rest.get(f"/schemas/ids/{first}?fetchMaxId=true&subject={subject}-2")
    assert (answer["maxId"], answer["subject"], answer["version"]) == (highest, f"{subject}-2", 1)
    with logeion.connect(logeion_registry.bootstrap) as client:
        assert rest.get("/v1/metadata/id")["scope"]["clusters"]["kafka-cluster"] == client.admin.cluster().cluster_id
    assert rest.get("/v1/metadata/version")["version"][0].isdigit()


def test_a_message_is_confluents_or_begins_with_its_phrase(rest: Rest, subject: str) -> None:
    rest.register(subject, '"int"')
    path = f"/subjects/{subject}"
    for method, where, body, phrase in [
        ("GET", "/subjects/%7Bno%7D/versions", None, "Subject '{no}' not found."),
        ("GET", f"{path}/versions/9", None, "Version 9 not found."),
        ("GET", "/schemas/ids/2000000000", None, "Schema 2000000000 not found"),
        ("POST", path, {"schema": '"null"'}, "Schema not found"),
        ("GET", f"/mode/{subject}", None, f"Subject '{subject}' does not have subject-level mode configured"),
    ]:
        assert rest.ask(method, where, body).body["message"] == phrase
    for method, where, body, phrase in [
        ("GET", f"{path}/versions/x", None, "The specified version 'x' is not a valid version id. Allowed values"),
        ("PUT", f"/config/{subject}", {"compatibility": "x"}, "Invalid compatibility level. Valid values are none"),
        ("POST", f"{path}/versions", {"schema": '"null"'}, "Schema being registered is incompatible"),
        ("POST", f"{path}/versions", {"schema": "?"}, "Invalid schema"),
        ("POST", f"{path}/versions", {"schema": '"null"', "id": 2**30}, f"Subject {subject} is not in import mode"),
        ("DELETE", f"{path}/versions/1?permanent=true", None, f"Subject '{subject}' Version 1 was not deleted first"),
    ]:
        assert rest.ask(method, where, body).body["message"].startswith(phrase)
    bare = {code for code in Code if RegistryError(code, "why").format_message({}) == "why"}
    assert bare == {Code.NO_ROUTE, Code.NOT_PERMITTED, Code.OUTDATED}
