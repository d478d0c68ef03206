"""A JSON Schema as a graph: each ``$ref`` leads to its target, and all drafts have the keywords of 2020-12. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from typing import Any, NamedTuple
from urllib.parse import quote, unquote, urldefrag, urljoin

import jsonschema_rs

from ..errors import InvalidSchemaError, format_json_preview

# The address of a schema without an "$id". Nothing is ever fetched, from here or from elsewhere.
BASE = "https://schema.invalid/"
_DRAFTS = {
    4: "http://json-schema.org/draft-04/schema",
    6: "http://json-schema.org/draft-06/schema",
    7: "http://json-schema.org/draft-07/schema",
    2019: "https://json-schema.org/draft/2019-09/schema",
    2020: "https://json-schema.org/draft/2020-12/schema",
}

# The keywords that restrict a value, by the first draft that has them.
_SINCE = {
    4: "type enum multipleOf minimum maximum exclusiveMinimum exclusiveMaximum minLength maxLength pattern items "
    "minItems maxItems uniqueItems properties patternProperties additionalProperties required minProperties "
    "maxProperties allOf anyOf oneOf not",
    6: "const contains propertyNames",
    7: "if then else",
    2019: "dependentRequired dependentSchemas minContains maxContains unevaluatedItems unevaluatedProperties "
    "$recursiveRef",
    2020: "prefixItems $dynamicRef",
}
_FIRST_DRAFT = {keyword: draft for draft, keywords in _SINCE.items() for keyword in keywords.split()}
_ONE = {"items", "additionalProperties", "not", "contains", "propertyNames", "if", "then", "else"}
_ONE |= {"unevaluatedItems", "unevaluatedProperties"}
_LIST = {"allOf", "anyOf", "oneOf", "prefixItems"}
_BY_NAME = {"properties", "patternProperties", "dependentSchemas"}
_IN_PLACE = {"allOf", "anyOf", "oneOf", "not", "if", "then", "else", "dependentSchemas"}
_DATA = {"enum", "const", "default", "examples"}
# The keys below these keywords are names, even if they are spelled like a keyword.
_NAMING = _BY_NAME | {"definitions", "$defs", "dependencies"}
_PATTERN_PART = re.compile(r"\\[pPux]\{[\w=]*\}|\\.|\[(?:\[:\w+:\]|[^\]\\]|\\.)*\]?|\{\d+(?:,\d*)?\}|[{}\]]", re.DOTALL)


@dataclass(eq=False, repr=False, slots=True)
class Node:
    """A schema's restrictions. Its subschemas are nodes, and a ``$ref`` is a part of ``allOf``."""

    keywords: dict[str, Any] = field(default_factory=dict)
    has_default: bool = False
    format: str = ""  # such as "date-time": it describes a string, but is no restriction here


ANYTHING, NOTHING = Node(), Node({"enum": []})


class _Place(NamedTuple):
    schema: Any
    base: str
    draft: int


def normalize_for_validator(value: Any, draft: int = 7) -> Any:
    """A copy without the habits of other validators that the library refuses, such as ``#/Box<String>``."""
    if isinstance(value, list):
        return [normalize_for_validator(inner, draft) for inner in value]
    if not isinstance(value, dict):
        return value
    copy = dict(value)
    if "$schema" in copy:
        # An address that is no draft's, such as that of a company's own meta-schema, changes nothing.
        declared = str(copy["$schema"]).partition(":")[2].removesuffix("#")
        draft = next((known for known, address in _DRAFTS.items() if address.partition(":")[2] == declared), draft)
        copy["$schema"] = _DRAFTS[draft]
    for key, inner in copy.items():
        if key in _NAMING and isinstance(inner, dict):
            copy[key] = {name: normalize_for_validator(named, draft) for name, named in inner.items()}
        elif key not in _DATA:
            copy[key] = normalize_for_validator(inner, draft)
    if isinstance(copy.get("$ref"), str):
        address, mark, fragment = copy["$ref"].partition("#")
        copy["$ref"] = address + mark + quote(fragment, safe="/%$")
    if isinstance(own := copy.get("$id"), str) and (own.startswith("#/") or (draft >= 2019 and "#" in own[:-1])):
        # Generators write a subschema's place as its "$id". Up to draft 7, an anchor stood there, too.
        del copy["$id"]
        if anchor := re.fullmatch(r"#([A-Za-z][\w.-]*)", own, re.ASCII):
            copy.setdefault("$anchor", anchor[1])
    if isinstance(copy.get("pattern"), str):
        copy["pattern"] = _escape_lenient_pattern(copy["pattern"])
    if isinstance(patterns := copy.get("patternProperties"), dict):
        strict = {_escape_lenient_pattern(pattern): inner for pattern, inner in patterns.items()}
        copy["patternProperties"] = strict if len(strict) == len(patterns) else patterns
    return copy


def _escape_lenient_pattern(pattern: str) -> str:
    r"""With a backslash for each bracket that opens or closes nothing, and for the hyphen in ``[\w-.]``."""

    def escape_regex_token(token: re.Match[str]) -> str:
        if token[0].startswith("["):
            return re.sub(r"(\\[wds])-(?!\])|\\.", lambda m: rf"{m[1]}\-" if m[1] else m[0], token[0])
        return f"\\{token[0]}" if len(token[0]) == 1 else token[0]

    return _PATTERN_PART.sub(escape_regex_token, pattern)


def detect_draft_version(document: Any, otherwise: int = 7) -> int:
    """Confluent's clients leave ``$schema`` out and mean draft 7."""
    declared = document.get("$schema") if isinstance(document, dict) else None
    return next((draft for draft, address in _DRAFTS.items() if address == declared), otherwise)


def base_uri_of(schema: Any, outer: str, draft: int) -> str:
    """The address against which the references within this schema are resolved."""
    own = schema.get("id" if draft == 4 else "$id") if isinstance(schema, dict) else None
    return resolve_reference_uri(outer, own)[0] if isinstance(own, str) else outer


def resolve_reference_uri(base: str, reference: str) -> tuple[str, str]:
    """The address and the fragment that a reference means."""
    try:
        address, fragment = urldefrag(reference)
        return urljoin(base, address), unquote(fragment)
    except ValueError:
        raise InvalidSchemaError(f"{format_json_preview(reference)} is no valid address of a schema") from None


def build_schema_graph(document: Any, referenced: Mapping[str, Any]) -> Node:
    """The root's node. ``referenced`` has the other documents, by their addresses.

    Raises InvalidSchemaError, or the library's ValidationError for a keyword with a wrong value.
    """
    return _Graph(document, referenced).root


class _Graph:
    def __init__(self, document: Any, referenced: Mapping[str, Any]) -> None:
        self._named: dict[tuple[str, str], _Place] = {}
        self._nodes: dict[int, Node] = {}
        self._empty: list[tuple[Node, _Place]] = []
        draft = detect_draft_version(document)
        for address, other in (*referenced.items(), (BASE, document)):
            place = self._named[address, ""] = _subschema_location(
                _Place(None, address, detect_draft_version(other, draft)), other
            )
            self._register_ids_and_anchors(place)
        self.root = self._validate_and_get_node(self._named[BASE, ""])
        while self._empty:
            self._fill_keywords(*self._empty.pop())
        try:
            TopologicalSorter({node: list(_in_place_subschemas(node)) for node in self._nodes.values()}).prepare()
        except CycleError:
            raise InvalidSchemaError(
                'a "$ref" leads back to itself for the same value; recurse only within properties or items'
            ) from None

    def _register_ids_and_anchors(self, place: _Place) -> None:
        schema = place.schema
        if isinstance(schema, dict):
            own = schema.get("id" if place.draft == 4 else "$id")
            if isinstance(own, str):
                self._named[place.base, resolve_reference_uri(place.base, own)[1]] = place
            for anchor in (schema.get("$anchor"), schema.get("$dynamicAnchor")):
                if isinstance(anchor, str):
                    self._named[place.base, anchor] = place
            schema = [value for key, value in schema.items() if key not in _DATA]
        for value in schema if isinstance(schema, list) else ():
            if isinstance(value, dict | list):
                self._register_ids_and_anchors(_subschema_location(place, value))

    def _validate_and_get_node(self, place: _Place) -> Node:
        """The node for the root or for the target of a ``$ref``. A target may lie where no draft expects a schema."""
        if id(place.schema) not in self._nodes and isinstance(place.schema, dict):
            jsonschema_rs.meta.validate(place.schema | {"$schema": _DRAFTS[place.draft]})
        return self._get_or_add_node(place)

    def _get_or_add_node(self, place: _Place) -> Node:
        if not isinstance(place.schema, dict):
            return ANYTHING if place.schema else NOTHING
        if id(place.schema) not in self._nodes:
            node = self._nodes[id(place.schema)] = Node(has_default="default" in place.schema)
            node.format = str(place.schema.get("format", ""))
            self._empty.append((node, place))
        return self._nodes[id(place.schema)]

    def _fill_keywords(self, node: Node, place: _Place) -> None:
        reference = place.schema.get("$ref")
        if not isinstance(reference, str | None):  # draft 4 lets that pass
            raise InvalidSchemaError(f'the "$ref" {format_json_preview(reference)} is no string')
        # Up to draft 7 a "$ref" hides its neighbours.
        keywords = (
            {} if reference is not None and place.draft <= 7 else _upgrade_to_draft_2020(place.schema, place.draft)
        )
        for keyword, value in keywords.items():
            if keyword in _ONE:
                keywords[keyword] = self._get_or_add_node(_subschema_location(place, value))
            elif keyword in _LIST:
                keywords[keyword] = [self._get_or_add_node(_subschema_location(place, inner)) for inner in value]
            elif keyword in _BY_NAME:
                keywords[keyword] = {
                    name: self._get_or_add_node(_subschema_location(place, inner)) for name, inner in value.items()
                }
        if reference is not None:
            keywords["allOf"] = [self._resolve_ref(place, reference), *keywords.get("allOf", ())]
        if not keywords.keys() & (_IN_PLACE | {"contains", "$dynamicRef", "$recursiveRef"}):
            for late, plain in (("unevaluatedProperties", "additionalProperties"), ("unevaluatedItems", "items")):
                if late in keywords:
                    keywords.setdefault(plain, keywords.pop(late))
        node.keywords = keywords

    def _resolve_ref(self, place: _Place, reference: str) -> Node:
        address, fragment = resolve_reference_uri(place.base, reference)
        steps = fragment.split("/")[1:] if fragment.startswith("/") else []
        try:
            target = self._named[address, "" if steps else fragment]
            for step in steps:
                key = int(step) if isinstance(target.schema, list) else step.replace("~1", "/").replace("~0", "~")
                target = _subschema_location(target, target.schema[key])
        except LookupError, TypeError, ValueError:
            if address.startswith(("http://json-schema.org/", "https://json-schema.org/")):
                return Node({"$dynamicRef": reference})  # the validator knows the drafts' own schemas
            raise InvalidSchemaError(
                f'the "$ref" {format_json_preview(reference)} leads nowhere. No file or address is ever opened: '
                "register that schema, and list it in the references under this name"
            ) from None
        if not isinstance(target.schema, dict | bool):
            raise InvalidSchemaError(
                f'the "$ref" {format_json_preview(reference)} leads to {format_json_preview(target.schema)}, '
                "not to a schema"
            )
        return self._validate_and_get_node(target)


def _subschema_location(outer: _Place, schema: Any) -> _Place:
    return _Place(schema, base_uri_of(schema, outer.base, outer.draft), outer.draft)


def _upgrade_to_draft_2020(schema: dict[str, Any], draft: int) -> dict[str, Any]:
    keywords = {key: value for key, value in schema.items() if _FIRST_DRAFT.get(key, 9999) <= draft}
    if isinstance(keywords.get("items"), list):
        keywords["prefixItems"], keywords["items"] = keywords["items"], schema.get("additionalItems", True)
    for bound, exclusive in (("minimum", "exclusiveMinimum"), ("maximum", "exclusiveMaximum")):
        if isinstance(keywords.get(exclusive), bool) and keywords.pop(exclusive) and bound in keywords:
            keywords[exclusive] = keywords.pop(bound)
    for name, needs in schema.get("dependencies", {}).items():
        keyword = "dependentRequired" if isinstance(needs, list) else "dependentSchemas"
        keywords[keyword] = keywords.get(keyword, {}) | {name: needs}
    if isinstance(keywords.get("type"), str):
        keywords["type"] = [keywords["type"]]
    if "const" in keywords:
        only = keywords.pop("const")
        keywords["enum"] = (
            [only] if json_equality_key(only) in map(json_equality_key, keywords.get("enum", [only])) else []
        )
    return keywords


def _in_place_subschemas(node: Node) -> Iterator[Node]:
    for keyword in node.keywords.keys() & _IN_PLACE:
        value = node.keywords[keyword]
        yield from [value] if keyword in _ONE else value if keyword in _LIST else value.values()


def json_equality_key(value: Any) -> Any:
    """A key by which JSON's values are equal: 1 equals 1.0, but not true."""
    if isinstance(value, list):
        return tuple(map(json_equality_key, value))
    if isinstance(value, dict):
        return frozenset((name, json_equality_key(inner)) for name, inner in value.items())
    return (bool, value) if isinstance(value, bool) else value
