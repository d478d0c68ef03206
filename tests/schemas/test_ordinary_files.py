"""Files that Java's libraries take, and that the specifications or protoc do not."""

from __future__ import annotations

import contextlib
import json
from random import Random
from typing import Any

import pytest

from logeion.schemas import InvalidSchemaError, PayloadError, SchemaLimitError, parse_schema
from logeion.schemas.json_schema import inclusion
from logeion.schemas.protobuf.options import rewrite_options_for_protoc
from tests.schemas.avro_pairs import pair
from tests.schemas.test_json_schema import DRAFT_2020, rules, schema
from tests.schemas.test_protobuf import proto


def record(name: str, **fields: Any) -> dict[str, Any]:
    return {"type": "record", "name": name, "fields": [{"name": key, "type": kind} for key, kind in fields.items()]}


def test_comments_change_nothing_in_an_avro_schema() -> None:
    for seed in range(100):
        chance, text = Random(seed), pair(seed)[0]
        lines = json.dumps(json.loads(text), indent=1).split("\n")
        noted = "\n".join(line + chance.choice(["", '// a " /*', '/* "\n// **/']) for line in lines)
        assert parse_schema("AVRO", noted).text == parse_schema("AVRO", text).text
    kept = r'{"type":"int","see":"\"// a /* b */"}'
    assert parse_schema("AVRO", kept).text == kept
    with pytest.raises(InvalidSchemaError, match="line 2 column 10"):
        parse_schema("AVRO", '/*\n*/ "int" /* open')


def test_an_avro_type_may_be_used_before_its_definition() -> None:
    unit = {"type": "enum", "name": "Unit", "symbols": ["G"]}
    late = record("a.Box", first=["null", "b.Unit"], second=record("b.Weight", unit=unit))
    early = record("a.Box", first=["null", unit | {"namespace": "b"}], second=record("b.Weight", unit="Unit"))
    assert parse_schema("AVRO", json.dumps(late)).text == parse_schema("AVRO", json.dumps(early)).text
    with pytest.raises(InvalidSchemaError, match="is taken"):
        parse_schema("AVRO", json.dumps(record("Box", a="Unit", b=unit, c=unit)))
    for length in (50, 2_000):
        with pytest.raises(SchemaLimitError, match="nested"):
            parse_schema("AVRO", json.dumps([record(f"R{at}", a=f"R{(at + 1) % length}") for at in range(length)]))


def test_normalizing_sorts_the_keys_within_an_avro_property() -> None:
    text = '{"type":"int","connect.parameters":{"b":[{"y":1,"x":2},0],"a":1}}'
    assert (
        parse_schema("AVRO", text).normalized_text()
        == '{"type":"int","connect.parameters":{"a":1,"b":[{"x":2,"y":1},0]}}'
    )


@pytest.mark.parametrize(
    ("document", "good", "bad"),
    [
        ({"$schema": "http://meta.invalid/1-0-0#", "self": {"name": "a"}, "type": "integer"}, 1, "a"),
        ({"items": {"$id": "a.json", "$schema": "urn:ours", "type": "integer"}}, [1], ["a"]),
        ({"pattern": r"^\$\{\p{L}{2}}$"}, "${äb}", "${a}"),
        ({"pattern": r"^{{[^}]+}}]$"}, "{{a}}]", "{a}]"),
        ({"patternProperties": {"^{a}$": False}}, {"a": 1}, {"{a}": 1}),
        (DRAFT_2020 | {"items": {"$id": "#/items", "type": "integer"}}, [1], ["a"]),
        (DRAFT_2020 | {"$ref": "#n", "$defs": {"a": {"$id": "#n", "type": "integer"}}}, 1, "a"),
    ],
)
def test_a_json_schema_keeps_its_text_and_its_meaning(document: Any, good: Any, bad: Any) -> None:
    parsed = schema(document)
    assert json.loads(parsed.text) == document and parsed.encode(good)
    with pytest.raises(PayloadError):
        parsed.encode(bad)


@pytest.mark.second_tier
@pytest.mark.parametrize("inline", [False, pytest.param(True, marks=pytest.mark.release)])
@pytest.mark.parametrize("tagged", [False, True])
def test_a_tree_with_many_kinds_of_node_can_change(inline: bool, tagged: bool) -> None:
    def tree(kinds: int, size: str) -> Any:
        union = {"oneOf": [{"$ref": f"#/$defs/{at}"} for at in range(kinds)]}
        nodes = {}
        for at in range(kinds):
            own = {"tag": {"const": at}} if tagged else {f"own{at}": {}}
            fields = {"below": {"items": union if inline else {"$ref": "#"}}, **own}
            fields["size"] = {"type": size if at == 7 else "null"}
            nodes[at] = {"type": "object", "properties": fields, "required": list(own), "additionalProperties": False}
        return union | {"$defs": nodes}

    old = tree(30, "integer")
    assert not rules(old, old | {"title": "Tree"}) and not rules(old, tree(31, "number"))
    assert rules(old, tree(30, "string")) and rules(old, tree(29, "integer"))


def linked(types: list[str], links: list[list[int]]) -> Any:
    nodes = {
        at: {"properties": {**{f"to{to}": {"$ref": f"#/$defs/{to}"} for to in links[at]}, "value": {"type": kind}}}
        for at, kind in enumerate(types)
    }
    return {"$ref": "#/$defs/0", "$defs": nodes}


@pytest.mark.second_tier
def test_a_change_is_seen_at_the_end_of_a_long_chain() -> None:
    old, new = (
        linked(["null"] * 499 + [end], [[(at + 1) % 500] for at in range(500)]) for end in ("integer", "number")
    )
    assert (rules(old, new), rules(new, old)) == (set(), {"TYPE_NARROWED"})


def test_a_change_in_a_graph_counts_just_if_it_can_be_reached(monkeypatch: pytest.MonkeyPatch) -> None:
    for seed in range(150):
        chance, reached = Random(seed), [0]
        monkeypatch.setattr(inclusion, "_OPEN_MAX", chance.choice([1, 2, 20]))
        links = [chance.sample(range(8), chance.randint(1, 2)) for _ in range(8)]
        for at in reached:
            reached += set(links[at]) - set(reached)
        new = [*chance.choices(["integer", "number"], k=7), "string"]
        assert bool(rules(linked(["integer"] * 8, links), linked(new, links))) == (7 in reached), seed


OPTIONS = r"""option (a.file) = "x;\"]" 'ä';
    message M {
      option (a.message) = { list: [1, -2.5e-3] /* } */ inner { text: "}" } };
      optional int32 a = 1 [deprecated = true, (a.field).int32.gt = -1, (a.field).(b.c) = YES];
      oneof o { option (a.oneof) = true; bool b = 2; }
      extensions 5 to 9 [(a.range) = 1];
      enum E { option (a.enum) = 1; A = 0 [(a.value) = 1]; }
    }
    service S { option (a.service) = 1; rpc Do(M) returns (M) { option (a.method) = { get: "/{id}" }; } }"""


def test_an_option_without_its_import_is_kept() -> None:
    parsed = proto(OPTIONS, syntax="proto2")
    assert parsed.text.count("(a.") == OPTIONS.count("(a.") and "import" not in parsed.text
    assert "[deprecated = true, (a.field).int32.gt = -1, (a.field).(b.c) = YES]" in parsed.text
    assert parse_schema("PROTOBUF", parsed.serialized_text()).text == parsed.text
    with pytest.raises(InvalidSchemaError, match="line 2"):
        proto("option (a) = 1\nmessage M {}")


def test_a_damaged_option_keeps_the_lines_of_its_text() -> None:
    for seed in range(300):
        chance = Random(seed)
        at = chance.randrange(len(OPTIONS))
        text = OPTIONS[:at] + chance.choice("(){}[]\"'=;,\n") + OPTIONS[at + chance.choice([0, 1, 5, 999]) :]
        assert rewrite_options_for_protoc(text, {}).partition("\nimport")[0].count("\n") == text.count("\n")


def test_confluents_option_needs_no_import_in_any_package() -> None:
    body = 'message M { int32 a = 1 [(confluent.field_meta) = { params: [{ key: "connect.type", value: "int8" }] }]; }'
    bare, whole = (proto(f"package io.confluent.a; {head} {body}") for head in ("", 'import "confluent/meta.proto";'))
    assert bare.file == whole.file == parse_schema("PROTOBUF", bare.text, stored=True).file
    assert "[(confluent.field_meta) = " in bare.text and "int8" in bare.text


def test_an_any_of_an_unknown_type_keeps_its_bytes() -> None:
    kind = "google.protobuf.Any"
    parsed = proto(
        f'import "google/protobuf/any.proto"; message M {{ repeated {kind} a = 1; map<int32, {kind}> b = 2; }}'
    )
    unknown = {"@type": "x/other.T", "value_base64": "CAc="}
    value = {"a": [unknown, {}], "b": {"1": {"@type": "x/M", "a": [unknown], "b": {}}}}
    payload = parsed.encode(value)
    assert payload.count(b"other.T\x12\2\x08\7") == 2 and parsed.decode(payload) == value
    with pytest.raises(PayloadError, match="value_base64"):
        parsed.encode({"a": [{"@type": "x/other.T", "value": "CAc="}]})
    for at in range(len(payload)):
        with contextlib.suppress(PayloadError):
            parsed.decode(payload[:at] + b"\x12" + payload[at + 1 :])
