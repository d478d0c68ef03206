"""The REST API of one real node, route by route."""

from __future__ import annotations

import json
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from logeion.actors.registry.rest import BODY_MAX
from logeion.testing import Registry
from tests.harness.registry import Rest, record

pytestmark = pytest.mark.second_tier


@pytest.fixture
def rest(logeion_registry: Registry) -> Rest:
    return Rest(logeion_registry.url)


@pytest.fixture
def subject() -> str:
    """A new subject, which is also a name for a record."""
    return f"s{uuid.uuid4().hex}"


def test_a_registered_schema_is_found_in_every_way(rest: Rest, subject: str) -> None:
    schema = record(subject, "a")
    first = rest.register(subject, json.dumps(json.loads(schema), indent=2))
    assert (first["version"], json.loads(first["schema"])) == (1, json.loads(schema))
    assert rest.register(subject, schema) == first
    assert rest.ok("POST", f"/subjects/{subject}?normalize=False", {"schema": f" {schema}"}) == first
    for version in ("1", "latest", "-1"):
        assert rest.get(f"/subjects/{subject}/versions/{version}") == first
    by_guid = rest.get(f"/schemas/guids/{first['guid']}")
    assert by_guid == {name: first[name] for name in ("id", "guid", "schemaType", "schema")}
    assert rest.get(f"/schemas/ids/{first['id']}") == by_guid | {"subject": subject, "version": 1}
    for path in (f"/schemas/ids/{first['id']}/schema", f"/subjects/{subject}/versions/1/schema"):
        assert rest.get(path) == first["schema"]
    assert rest.register(f"{subject}-2", schema)["id"] == first["id"]
    assert rest.get(f"/schemas/ids/{first['id']}/subjects") == [subject, f"{subject}-2"]
    assert rest.get(f"/schemas/ids/{first['id']}/versions?offset=1") == [{"subject": f"{subject}-2", "version": 1}]
    assert rest.get(f"/subjects?subjectPrefix={subject}&limit=1") == [subject]
    assert rest.get(f"/schemas?subjectPrefix={subject}")[0] == first


def test_an_incompatible_schema_is_refused_by_the_level_of_its_subject(rest: Rest, subject: str) -> None:
    check, breaking = f"/compatibility/subjects/{subject}/versions", {"schema": record(subject, required="price")}
    assert rest.ok("POST", f"{check}/latest", breaking) == {"is_compatible": True}
    assert rest.ask("POST", f"{check}/1", breaking).code == 40401
    rest.register(subject, record(subject))
    refusal = rest.ask("POST", f"/subjects/{subject}/versions", breaking)
    assert (refusal.status, refusal.code) == (409, 40901) and "price" in refusal.body["message"]
    rest.register(subject, record(subject, "price"))
    assert rest.ok("POST", check, breaking) == {"is_compatible": True}
    verdict = rest.ok("POST", f"{check}/1?verbose=true", breaking)
    assert not verdict["is_compatible"] and "price" in verdict["messages"][0]

    assert rest.ask("GET", f"/config/{subject}").code == 40408
    assert rest.get(f"/config/{subject}?defaultToGlobal=true") == {"compatibilityLevel": "BACKWARD"}
    level = {"compatibility": "BACKWARD_TRANSITIVE"}
    assert rest.ok("PUT", f"/config/{subject}", level) == level
    assert rest.ask("POST", f"/subjects/{subject}/versions", breaking).code == 40901
    assert rest.ok("DELETE", f"/config/{subject}") == {"compatibilityLevel": "BACKWARD_TRANSITIVE"}
    assert rest.register(subject, breaking["schema"])["version"] == 3


def test_both_deletes(rest: Rest, subject: str) -> None:
    ids = [rest.register(subject, record(subject, field))["id"] for field in "ab"]
    assert rest.ok("DELETE", f"/subjects/{subject}/versions/latest") == 2
    assert rest.get(f"/subjects/{subject}/versions") == [1]
    assert rest.get(f"/subjects/{subject}/versions?deleted=true") == [1, 2]
    assert rest.get(f"/subjects/{subject}/versions/2?deleted=True")["deleted"]
    assert rest.ask("POST", f"/subjects/{subject}", {"schema": record(subject, "b")}).code == 40403
    assert rest.ok("POST", f"/subjects/{subject}?deleted=true", {"schema": record(subject, "b")})["id"] == ids[1]
    assert rest.ok("DELETE", f"/subjects/{subject}") == [1]
    assert rest.get(f"/subjects?subjectPrefix={subject}") == []
    assert rest.get(f"/subjects?subjectPrefix={subject}&deletedOnly=true") == [subject]
    assert rest.get(f"/schemas/ids/{ids[0]}")["id"] == ids[0]
    assert rest.ok("DELETE", f"/subjects/{subject}?permanent=true") == [1, 2]
    assert rest.ask("GET", f"/schemas/ids/{ids[0]}").code == 40403
    assert rest.register(subject, record(subject, "c"))["id"] > ids[1]


def test_references_may_have_a_slash_in_their_subject(rest: Rest, subject: str) -> None:
    inner = rest.register(f"{subject}%2Fa.avsc", record(subject))
    outer = json.dumps({"type": "array", "items": subject})
    assert rest.ask("POST", f"/subjects/{subject}/versions", {"schema": outer}).code == 42201
    reference = {"name": subject, "subject": f"{subject}/a.avsc", "version": -1}
    added = rest.register(subject, outer, references=[reference])
    assert inner["subject"] == reference["subject"] and added["references"] == [reference | {"version": 1}]
    assert rest.register(subject, outer, references=[reference]) == added
    assert rest.get(f"/subjects/{subject}%2Fa.avsc/versions/1/referencedby") == [added["id"]]
    assert rest.ask("DELETE", f"/subjects/{subject}%2Fa.avsc").code == 42206
    rest.ask("DELETE", f"/subjects/{subject}")
    path = f"/subjects/{subject}%2Fa.avsc/versions/1/referencedby"
    assert (rest.get(path), rest.get(f"{path}?deleted=true")) == ([], [added["id"]])


def test_metadata_and_rules_are_kept_and_make_another_schema(rest: Rest, subject: str) -> None:
    plain = rest.register(subject, record(subject))
    extras = {"metadata": {"properties": {"owner": "ada"}}, "ruleSet": {"domainRules": [{"name": "adult"}]}}
    rich = rest.register(subject, record(subject), **extras)
    assert rich["id"] != plain["id"] and rich["guid"] != plain["guid"]
    assert extras.items() <= rest.get(f"/schemas/ids/{rich['id']}").items()
    assert rest.register(subject, record(subject), metadata={"tags": {}}, ruleSet=None, references=None) == plain


def test_an_imported_schema_keeps_its_id_and_text_and_is_found_in_another_spelling(rest: Rest, subject: str) -> None:
    # Old registries took such a default.
    fields = [{"type": "int", "name": "a", "default": "none"}]
    text = json.dumps({"name": subject, "fields": fields, "type": "record"}, indent=1)
    schema_id, path = rest.register(f"{subject}-x", record(subject))["id"] + 1000, f"/subjects/{subject}/versions"
    assert rest.ask("POST", path, {"schema": text}).code == 42201
    assert rest.ask("POST", path, {"schema": text, "id": schema_id}).code == 42205
    assert rest.ask("GET", f"/mode/{subject}").code == 40409
    assert rest.ok("PUT", f"/mode/{subject}", {"mode": "IMPORT"}) == rest.get(f"/mode/{subject}") == {"mode": "IMPORT"}
    imported = rest.register(subject, text, id=schema_id, version=7)
    assert (imported["id"], imported["version"], imported["schema"]) == (schema_id, 7, text)
    rest.ok("PUT", f"/mode/{subject}", {"mode": "readonly"})
    assert rest.register(subject, json.dumps(json.loads(text))) == imported
    assert rest.ask("POST", path, {"schema": record(subject)}).code == 42205
    rest.ok("DELETE", f"/mode/{subject}")
    assert rest.register(subject, record(subject, "a"))["id"] == schema_id + 1


def test_normalize_finds_a_schema_whose_properties_have_another_order(rest: Rest, subject: str) -> None:
    unsorted, in_order = (json.dumps({"type": "int", **dict.fromkeys(names, subject)}) for names in ("ba", "ab"))
    first = rest.register(subject, unsorted)
    assert rest.ask("POST", f"/subjects/{subject}", {"schema": in_order}).code == 40403
    assert rest.ok("POST", f"/subjects/{subject}/versions?normalize=true", {"schema": in_order}) == first
    rest.ok("PUT", f"/config/{subject}", {"normalize": True})
    assert rest.register(subject, in_order) == first


def test_protobuf_comes_and_leaves_as_text_or_as_a_descriptor(rest: Rest, subject: str) -> None:
    text = f'syntax = "proto3"; message M{subject} {{ int32 a = 1; }}'
    added = rest.register(subject, text, schemaType="PROTOBUF")
    serialized = rest.get(f"/schemas/ids/{added['id']}?format=serialized")["schema"]
    assert "int32 a = 1;" in added["schema"] and " " not in serialized
    body = {"schema": serialized, "schemaType": "PROTOBUF"}
    assert rest.ok("POST", f"/subjects/{subject}/versions", body) == added
    assert rest.ok("POST", f"/subjects/{subject}?format=serialized", body)["schema"] == serialized
    assert rest.get(f"/subjects/{subject}/versions/1?format=serialized")["schema"] == serialized
    assert rest.get(f"/schemas?subjectPrefix={subject}&format=serialized")[0]["schema"] == serialized


def test_the_lenient_policy_lets_an_open_json_object_gain_a_property(rest: Rest, subject: str) -> None:
    old, new = ({"type": "object", "properties": {name: {"type": "string"} for name in names}} for names in ("a", "ab"))
    rest.register(subject, json.dumps(old), schemaType="JSON")
    body = {"schema": json.dumps(new), "schemaType": "JSON"}
    assert rest.ask("POST", f"/subjects/{subject}/versions", body).code == 40901
    rest.ok("PUT", f"/config/{subject}", {"compatibilityPolicy": "LENIENT"})
    assert rest.ok("POST", f"/subjects/{subject}/versions", body)["version"] == 2


def test_a_long_list_arrives_whole(rest: Rest, subject: str) -> None:
    schemas = [json.dumps({"type": "int", "doc": letter * 50_000}, separators=(",", ":")) for letter in "abcd"]
    with ThreadPoolExecutor(len(schemas)) as threads:
        added = list(threads.map(lambda schema: rest.register(subject, schema), schemas))
    assert rest.get(f"/schemas?subjectPrefix={subject}") == sorted(added, key=lambda version: version["version"])
    assert [version["version"] for version in rest.get(f"/schemas?subjectPrefix={subject}&latestOnly=true")] == [4]


@pytest.mark.parametrize(
    ("method", "path", "body", "code"),
    [
        ("GET", "/associations/resources/-/orders", None, 404),
        ("GET", "/associations/resources//orders", None, 404),
        ("PATCH", "/config", None, 405),
        ("GET", "/subjects//versions", None, 40401),
        ("GET", "/subjects/none/versions/0", None, 42202),
        ("GET", "/subjects/none/versions/" + "9" * 5000, None, 42202),
        ("GET", "/subjects?limit=all", None, 400),
        ("GET", "/schemas/ids/2000000000", None, 40403),
        ("GET", "/schemas/ids/one", None, 40403),
        ("GET", "/schemas/guids/none", None, 40403),
        ("DELETE", "/subjects/none", None, 40401),
        ("POST", "/subjects/none", {"schema": '"int"'}, 40401),
        ("POST", "/subjects/none/versions", b"{", 400),
        ("POST", "/subjects/none/versions", b'{"schema": "\xff"}', 400),
        ("POST", "/subjects/none/versions", b'{"schema": "", "metadata": {"a": ' + b"[" * 100_000, 400),
        ("POST", "/subjects/none/versions", {"schema": {"type": "int"}}, 42201),
        ("POST", "/subjects/none/versions", {"schema": "int32"}, 42201),
        ("POST", "/subjects/none/versions", {"schema": '"int"', "schemaType": "XML"}, 42201),
        ("POST", "/subjects/none/versions", {"schema": '"int"', "version": 5}, 42201),
        ("POST", "/subjects/none/versions", {"schema": '"int"', "id": 2**31}, 42202),
        ("POST", "/subjects/none/versions", {"schema": "[" * 5000 + "]" * 5000}, 42209),
        ("POST", "/subjects/none/versions", {"schema": " " * (2**20 + 1)}, 42209),
        ("POST", "/subjects/none/versions", b" " * (BODY_MAX + 1), 42209),
        ("POST", "/subjects/none/versions", b'{"schema": "", "metadata": {"a": %s}}' % (b"[" * 20 + b"]" * 20), 42209),
        ("POST", "/subjects/a%0Ab/versions", {"schema": '"int"'}, 42208),
        ("POST", "/subjects/:.other:a/versions", {"schema": '"int"'}, 42208),
        ("PUT", "/config", {"compatibility": "SIDEWAYS"}, 42203),
        ("PUT", "/config", {"alias": "other"}, 42203),
        ("PUT", "/mode", {"mode": ["IMPORT"]}, 42204),
    ],
    ids=lambda value: str(value)[:24],
)
def test_a_bad_request_gets_confluents_code(rest: Rest, method: str, path: str, body: object, code: int) -> None:
    answer = rest.ask(method, path, body)
    assert (answer.code, answer.status) == (code, int(str(code)[:3])), answer
    assert set(answer.body) == {"error_code", "message"}


def test_a_page_in_a_browser_can_neither_write_nor_read(logeion_registry: Registry, rest: Rest) -> None:
    as_form = Rest(logeion_registry.url, {"Content-Type": "text/plain"})
    assert as_form.ask("POST", "/subjects/none/versions", {"schema": '"int"'}).code == 415
    assert Rest(logeion_registry.url, {"Host": "rebound.example"}).ask("GET", "/subjects").code == 40301
    assert (rest.get("/"), rest.get("/contexts/"), rest.get("/mode")) == ({}, ["."], {"mode": "READWRITE"})
    assert rest.get("/schemas/types") == ["AVRO", "JSON", "PROTOBUF"]
