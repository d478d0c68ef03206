"""JSON Schema: each rule with a pair that passes and one that fails, and verdicts against real values."""

from __future__ import annotations

import contextlib
import json
import select
import socket
from pathlib import Path
from random import Random
from typing import Any

import jsonschema
import pytest

from logeion.schemas import (
    InvalidSchemaError,
    PayloadError,
    Schema,
    SchemaLimitError,
    find_incompatibilities,
    parse_schema,
)

INTEGER, STRING, NUMBER = {"type": "integer"}, {"type": "string"}, {"type": "number"}
DRAFT_4 = {"$schema": "http://json-schema.org/draft-04/schema#"}
DRAFT_2020 = {"$schema": "https://json-schema.org/draft/2020-12/schema"}


def schema(document: Any, references: dict[str, Schema] | None = None) -> Schema:
    return parse_schema("JSON", json.dumps(document), references)


def rules(old: Any, new: Any, lenient: bool = False) -> set[str]:
    return {
        reason.rule for reason in find_incompatibilities("BACKWARD", schema(new), [(1, schema(old))], lenient=lenient)
    }


def opened(**properties: Any) -> dict[str, Any]:
    return {"type": "object", "properties": properties}


def closed(**properties: Any) -> dict[str, Any]:
    return opened(**properties) | {"additionalProperties": False}


def tree(leaf: Any) -> dict[str, Any]:
    return closed(value=leaf, children={"type": "array", "items": {"$ref": "#"}})


# The rule, a strict schema and a loose one. From strict to loose passes, and the way back breaks the rule.
PAIRS = [
    ("TYPE_NARROWED", INTEGER, NUMBER),
    ("TYPE_NARROWED", STRING, {"anyOf": [STRING, {"type": "null"}]}),
    ("TYPE_NARROWED", tree(INTEGER), tree(NUMBER)),
    ("TYPE_NARROWED", {"items": INTEGER}, {"items": NUMBER}),
    ("TYPE_NARROWED", {"items": [STRING, INTEGER]}, DRAFT_2020 | {"prefixItems": [STRING, NUMBER]}),
    ("TYPE_NARROWED", {"additionalProperties": INTEGER}, {"additionalProperties": NUMBER}),
    ("TYPE_NARROWED", {"patternProperties": {"^x": INTEGER}}, {"patternProperties": {"^x": NUMBER}}),
    ("TYPE_NARROWED", {"allOf": [NUMBER, INTEGER]}, {"allOf": [NUMBER]}),
    ("ENUM_NARROWED", {"const": "a"}, {"enum": ["a", "b"]}),
    ("ENUM_NARROWED", {"enum": [1]}, {"enum": [1.0, True]}),
    ("VALUES_RESTRICTED", STRING | {"enum": ["a"]}, STRING | {"maxLength": 1}),
    (
        "VALUES_RESTRICTED",
        {"items": [STRING], "additionalItems": False},
        {"items": [STRING], "additionalItems": STRING},
    ),
    ("MINIMUM_NARROWED", {"minimum": 2}, {"minimum": 1}),
    ("MAXIMUM_NARROWED", {"maximum": 1}, {"exclusiveMaximum": 2}),
    ("EXCLUSIVE_MINIMUM_NARROWED", DRAFT_4 | {"minimum": 1, "exclusiveMinimum": True}, {"minimum": 1}),
    ("EXCLUSIVE_MAXIMUM_NARROWED", {"exclusiveMaximum": 1}, {"maximum": 1}),
    ("MULTIPLE_OF_NARROWED", {"multipleOf": 0.3}, {"multipleOf": 0.1}),
    ("MIN_LENGTH_NARROWED", {"minLength": 2}, {"minLength": 1}),
    ("MAX_LENGTH_NARROWED", {"maxLength": 2}, {}),
    ("PATTERN_NARROWED", {"pattern": "^(?=a)"}, {}),
    ("MIN_ITEMS_NARROWED", {"minItems": 1}, {}),
    ("MAX_ITEMS_NARROWED", {"maxItems": 1}, {"maxItems": 2}),
    ("UNIQUE_ITEMS_NARROWED", {"uniqueItems": True}, {"uniqueItems": False}),
    ("MIN_PROPERTIES_NARROWED", {"minProperties": 1}, {}),
    ("MAX_PROPERTIES_NARROWED", {"maxProperties": 1}, {"maxProperties": 2}),
    ("MAX_LENGTH_NARROWED", {"propertyNames": {"maxLength": 1}}, {"propertyNames": {"maxLength": 2}}),
    ("REQUIRED_PROPERTY_ADDED", opened(a=STRING) | {"required": ["a"]}, opened(a=STRING)),
    ("DEPENDENCY_ADDED", {"dependencies": {"a": ["b", "c"]}}, DRAFT_2020 | {"dependentRequired": {"a": ["b"]}}),
    ("PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", opened(a=STRING, b=STRING), opened(a=STRING)),
    ("PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL", closed(a=STRING), closed(a=STRING, b=STRING)),
    ("ADDITIONAL_PROPERTIES_REMOVED", closed(a=STRING), opened(a=STRING)),
    ("ADDITIONAL_PROPERTIES_REMOVED", DRAFT_2020 | {"unevaluatedProperties": False}, {}),
    ("BRANCH_MISSING", {"oneOf": [STRING, INTEGER]}, {"oneOf": [INTEGER, STRING, {"type": "null"}]}),
    ("KEYWORD_CHANGED", {"not": STRING}, {}),
    ("KEYWORD_CHANGED", {"if": STRING, "then": {"minLength": 1}}, {}),
    ("KEYWORD_CHANGED", {"contains": STRING}, {}),
    ("KEYWORD_CHANGED", {"dependencies": {"a": {"required": ["b"]}}}, {}),
    ("KEYWORD_CHANGED", DRAFT_2020 | {"allOf": [opened(a=True)], "unevaluatedProperties": False}, opened(a=True)),
]


@pytest.mark.parametrize(("rule", "strict", "loose"), PAIRS, ids=[pair[0] for pair in PAIRS])
def test_each_rule_has_a_pair_that_passes_and_one_that_fails(rule: str, strict: Any, loose: Any) -> None:
    assert rules(strict, loose) == rules(strict, strict) == rules(loose, loose) == set()
    assert rules(loose, strict) == {rule}


def test_a_newly_required_property_passes_with_a_default() -> None:
    assert rules(closed(), closed(a=STRING | {"default": ""}) | {"required": ["a"]}) == set()


def test_lenient_lets_any_object_gain_and_lose_optional_properties_and_nothing_else() -> None:
    assert rules(opened(), opened(a=STRING), lenient=True) == rules(closed(a=STRING), closed(), lenient=True) == set()
    assert rules(opened(a=STRING), opened(a=INTEGER), lenient=True) == {"TYPE_NARROWED"}
    assert rules(opened(), opened(a=STRING) | {"required": ["a"]}, lenient=True) == {"REQUIRED_PROPERTY_ADDED"}


def test_a_refusal_names_the_field_the_rule_and_the_remedy() -> None:
    old, new = (schema(opened(lines={"items": line})) for line in (opened(), opened(price=NUMBER)))
    (reason,) = map(str, find_incompatibilities("BACKWARD", new, [(1, old)]))
    assert all(words in reason for words in ("field lines[].price:", "OPEN_CONTENT_MODEL", "LENIENT"))


def test_a_verdict_that_rested_on_a_failed_guess_about_a_recursive_type_is_not_kept() -> None:
    def linked(leaf: Any) -> dict[str, Any]:
        first = {"properties": {"next": {"$ref": "#/definitions/second"}, "value": leaf}}
        return {"definitions": {"first": first, "second": {"properties": {"back": {"$ref": "#/definitions/first"}}}}}

    def to(name: str) -> dict[str, Any]:
        return {"$ref": f"#/definitions/{name}"}

    old = linked(NUMBER) | opened(a=to("first"), b=to("second"))
    new = linked(INTEGER) | opened(a=to("first"), b=to("second"))
    fields = {reason.field for reason in find_incompatibilities("BACKWARD", schema(new), [(1, schema(old))])}
    assert {"a.value", "b.back.value"} <= fields


def random_schema(chance: Random, depth: int) -> Any:
    def inner() -> Any:
        return chance.choice([random_schema(chance, depth - 1)] * 6 + [False, {"$ref": "#"}])

    pick, small = chance.choice, chance.randrange(3)
    plain = {
        "type": lambda: chance.sample(["null", "boolean", "integer", "number", "string", "array", "object"], small + 1),
        "enum": lambda: chance.sample(SCALARS, 3),
        "pattern": lambda: pick(["^a", "b$"]),
        "multipleOf": lambda: pick([0.5, 1, 2]),
        "uniqueItems": lambda: True,
        "required": lambda: chance.sample(["a", "b"], small),
        "dependencies": lambda: {"a": [pick(["b", "xa"])]},
        **dict.fromkeys(("minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum"), lambda: pick([0, 0.5, 1, 2])),
        **{end + what: lambda: small for end in ("min", "max") for what in ("Length", "Items", "Properties")},
    }
    nested = {
        "properties": lambda: {name: inner() for name in chance.sample(["a", "b", "xa"], small)},
        "patternProperties": lambda: {pick(["^x", "a$"]): inner()},
        "items": lambda: pick([inner() or {"not": {}}, [inner()]]),
        "not": lambda: random_schema(chance, 0),
        **dict.fromkeys(("additionalProperties", "additionalItems", "propertyNames"), inner),
        **dict.fromkeys(("anyOf", "allOf"), lambda: [random_schema(chance, depth - 1) for _ in range(2)]),
    }
    makers = [*plain.items(), *([*nested.items()] * 3 if depth else ())]
    return {keyword: make() for keyword, make in chance.sample(makers, chance.randint(1, 3))}


def changed(document: dict[str, Any], chance: Random) -> dict[str, Any]:
    keyword = chance.choice(list(document))
    value, how = document[keyword], chance.random()
    if keyword in ("anyOf", "allOf"):
        return document | {keyword: [changed(value[0], chance), value[1]]}
    if (
        keyword in ("items", "additionalProperties", "not")
        and isinstance(value, dict)
        and value
        and "$ref" not in value
    ):
        return document | {keyword: changed(value, chance)}
    rest = {key: document[key] for key in document if key != keyword or how < 0.3}
    return rest | (random_schema(chance, 1) if how < 0.6 else {})


SCALARS = [None, True, False, -1, 0, 0.25, 0.5, 1, 1.5, 2, 3, "", "a", "b", "ab", "bab"]


def values() -> list[Any]:
    chance, found = Random(0), [*SCALARS, [], {}, [1, 1]]
    for _ in range(30):
        found.append(chance.choices(found[:30], k=chance.randint(1, 3)))
        found.append(
            {
                name: chance.choice(found[:30])
                for name in chance.sample(["a", "b", "xa", "xb", "c"], chance.randint(1, 3))
            }
        )
    return found


@pytest.mark.oracle
@pytest.mark.parametrize(
    "seeds", [range(40), pytest.param(range(40, 600), marks=pytest.mark.release)], ids=["seeds", "seeds-more"]
)
def test_a_schema_that_passes_takes_every_value_that_the_old_one_took(seeds: range) -> None:
    passed = refused = shown = 0
    instances = values()
    for seed in seeds:
        chance = Random(seed)
        schema = random_schema(chance, 2)
        other = changed(schema, chance)
        assert rules(schema, schema) == set(), schema
        took = [set(), set()]
        for taken, document in zip(took, (schema, other), strict=True):
            validator = jsonschema.Draft7Validator(document)
            taken.update(at for at, value in enumerate(instances) if validator.is_valid(value))
        for old, new, lost in ((schema, other, took[0] - took[1]), (other, schema, took[1] - took[0])):
            if rules(old, new):
                refused, shown = refused + 1, shown + bool(lost)
            else:
                passed += 1
                assert not lost, (old, new, instances[min(lost)])
    print(f"{passed} passed, {refused} refused, {shown} of these with a value that shows why")
    assert min(passed, refused) > 0.5 * len(seeds)
    assert shown > 0.7 * refused


def test_references_are_found_by_name_by_id_and_by_anchor() -> None:
    def order(cents: Any) -> Schema:
        money = schema(DRAFT_2020 | {"$defs": {"x": {"$anchor": "cents", **cents}}})
        line = schema(DRAFT_2020 | opened(price={"$ref": "money.json#cents"}), {"money.json": money})
        document = DRAFT_2020 | {"$id": "https://shop.example/order.json"} | opened(line={"$ref": "parts/line.json"})
        return schema(document, {"parts/line.json": line})

    with pytest.raises(PayloadError, match=r'field line\.price: 0\.5 is not of type "integer"'):
        order(INTEGER).validate_payload(b'{"line": {"price": 0.5}}')
    assert [reason.field for reason in find_incompatibilities("BACKWARD", order(INTEGER), [(1, order(NUMBER))])] == [
        "line.price"
    ]


@pytest.mark.parametrize("keyword", ["$ref", "$schema", "$dynamicRef", "hidden"])
def test_a_reference_opens_no_file_and_no_address(tmp_path: Path, keyword: str) -> None:
    file = tmp_path / "other.json"
    file.write_text(json.dumps(STRING))
    with socket.create_server(("127.0.0.1", 0)) as server:
        for address in (file.as_uri(), str(file), f"http://127.0.0.1:{server.getsockname()[1]}/other.json"):
            # Only the library looks at a definition that nothing uses.
            document = {"$defs": {"unused": {"$ref": address}}} if keyword == "hidden" else {keyword: address}
            with contextlib.nullcontext() if keyword == "$schema" else pytest.raises(InvalidSchemaError):
                schema(DRAFT_2020 | document)
        assert select.select([server], [], [], 0)[0] == []


@pytest.mark.parametrize(
    ("document", "words"),
    [
        (opened(a={"type": "text"}), r"field properties\.a\.type"),
        ({"properties": 7}, "field properties"),
        ({"pattern": "("}, "regex"),
        ({"$ref": "#/definitions/none"}, "leads nowhere"),
        ({"anyOf": [STRING, {"$ref": "#"}]}, "leads back to itself"),
        ([], "is no JSON Schema"),
    ],
)
def test_a_wrong_schema_is_refused_with_its_place(document: Any, words: str) -> None:
    with pytest.raises(InvalidSchemaError, match=words):
        schema(document)


def test_a_schema_without_a_known_draft_is_of_draft_7() -> None:
    for address, stored in (("http://json-schema.org/schema#", False), ("urn:our:own", True)):
        with pytest.raises(PayloadError, match=r"field \[0\]"):
            parse_schema("JSON", json.dumps({"$schema": address, "items": [STRING]}), stored=stored).validate_payload(
                b"[1]"
            )


def test_what_other_validators_take_in_patterns_and_references_works() -> None:
    boxed = schema({"$ref": "#/definitions/Box<String>", "definitions": {"Box<String>": {"pattern": r"^[\w-.]+$"}}})
    boxed.validate_payload(b'"a-b.c"')
    with pytest.raises(PayloadError, match="does not match"):
        boxed.validate_payload(b'"a,b"')


@pytest.mark.parametrize("name", ["default", "enum", "const", "examples", "properties"])
def test_a_keyword_as_a_name_hides_no_pattern_and_data_stays_as_it_is(name: str) -> None:
    word = {"pattern": r"^[\w-.]+$"}
    referring = [
        opened(**{name: {"$ref": f"#/{key}/{name}"}}) | {key: {name: word}} for key in ("definitions", "$defs")
    ]
    for named in map(schema, (opened(**{name: word}), *referring)):
        named.validate_payload(json.dumps({name: "a-b.c"}).encode())
        with pytest.raises(PayloadError, match="does not match"):
            named.validate_payload(json.dumps({name: "a,b"}).encode())
    schema(opened(**{name: {"const": word}})).validate_payload(json.dumps({name: word}).encode())


def test_a_damaged_schema_is_refused_or_can_be_compared() -> None:
    junk = [None, True, -1, 1.5, 10**30, "", "#", "#/x", "http://[", [], [[]], [1], {}, {"a": 1}, {"a": [{}]}]
    keywords = "$ref $id type enum const items required properties patternProperties anyOf dependencies multipleOf "
    keywords += "minimum exclusiveMinimum maxItems minLength pattern prefixItems dependentRequired not title"
    for seed in range(400):
        chance = Random(seed)
        damaged = random_schema(chance, 1) | {chance.choice(keywords.split()): chance.choice(junk)}
        # A reference can lead to a place that no keyword declares to be a schema.
        hidden = {"$ref": "#/hidden", "hidden": damaged}
        document = chance.choice([{}, DRAFT_4, DRAFT_2020]) | chance.choice([damaged, hidden])
        with contextlib.suppress(InvalidSchemaError):
            rules({}, document), rules(document, document)


@pytest.mark.second_tier
def test_alternatives_that_multiply_are_refused_by_the_limit_of_steps() -> None:
    document = {"allOf": [{"anyOf": [{"minimum": at}, {"maximum": -at}]} for at in range(40)]}
    assert not rules(document, document | {"description": "only this is new"})
    with pytest.raises(SchemaLimitError, match="200,000 steps"):
        rules(document, {"allOf": document["allOf"][1:]})


@pytest.mark.parametrize(
    ("payload", "words"),
    [
        (b'{"lines": [{"sku": "a"}, {"sku": 1}]}', r'field lines\[1\].sku: 1 is not of type "string"'),
        (b'{"lines": [{}]}', r"field lines\[0\].sku: .* required"),
        (b'{"lines": [{"sku": "a!"}]}', r"field lines\[0\].sku: .* does not match"),
        (b'{"lines": NaN}', "not JSON"),
        (b'"\xff"', "not JSON"),
        (b"[" * 101 + b"]" * 101, "nested more than 100"),
        (b"[" * 100_000, "nested more than 100"),
    ],
    ids=range(7),
)
def test_a_wrong_payload_is_refused_with_its_field(payload: bytes, words: str) -> None:
    line = opened(sku=STRING | {"pattern": r"^(a+)+\1?$"}) | {"required": ["sku"]}
    with pytest.raises(PayloadError, match=words):
        schema(opened(lines={"items": {"anyOf": [{"type": "null"}, line]}})).validate_payload(payload)


def test_a_value_for_which_a_pattern_backtracks_too_much_is_refused() -> None:
    line, payload = opened(sku=STRING | {"pattern": r"^(a+)+\1?$"}), b'{"line": {"sku": "' + b"a" * 40 + b'!"}}'
    with pytest.raises(PayloadError, match=r"field line\.sku: .*backtracking"):
        schema(opened(line=line)).validate_payload(payload)
    # From 0.68 on, jsonschema-rs names only the field that has the alternatives.
    with pytest.raises(PayloadError, match=r"field line(\.sku)?: .*backtracking"):
        schema(opened(line={"anyOf": [{"type": "null"}, line]})).validate_payload(payload)


def test_a_value_is_checked_when_it_is_written_and_shown_even_if_it_does_not_fit() -> None:
    assert schema(opened(a=STRING)).encode({"a": "ä"}) == '{"a":"ä"}'.encode()
    with pytest.raises(PayloadError, match="field a"):
        schema(opened(a=STRING)).encode({"a": 1})
    assert schema(opened(a=STRING)).decode(b'{"a": 1}') == {"a": 1}


def test_only_the_normalized_text_ignores_the_order_of_keys() -> None:
    first, second = (
        parse_schema("JSON", '{ "title": "A", "type": "object" }'),
        parse_schema("JSON", '{"type":"object","title":"A"}'),
    )
    assert first.text == first.normalized_text() == second.normalized_text() != second.text
    assert first.record_name() == "A"
