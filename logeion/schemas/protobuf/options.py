"""Custom options whose files are not imported. Java's parser takes them, and protoc does not. Pure.

Confluent's own options get their import. Any other one becomes a string in an option of ours, the carrier. It stays in
the descriptor as an unknown field, from which the printer restores it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from google.protobuf import text_encoding
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.unknown_fields import UnknownFieldSet

from .messages import all_messages

CARRIER_FILE = "logeion-options.proto"
CONFLUENTS = re.compile(r"confluent\.(file|message|field|enum|enum_value)_meta")
_CARRIER_NUMBER = 535_000_001
_PLACES = ("File", "Message", "Field", "Oneof", "Enum", "EnumValue", "Service", "Method", "ExtensionRange")
_BLOCKS = {"enum": "Enum", "oneof": "Oneof", "service": "Service", "rpc": "Method", "extend": "extend"}
_TOKEN = re.compile(r"""//[^\n]*|/\*.*?(?:\*/|\Z)|("(?:[^"\\\n]|\\.)*"?|'(?:[^'\\\n]|\\.)*'?|[\w.+-]+|\S)""", re.DOTALL)
# One letter for each token of an option: w is a word, s a string, and v a whole value in brackets.
_WELL_FORMED = re.compile(r"\(w\)(w|\(w\))*=(w|s+|v)")


class _Option(NamedTuple):
    place: str
    tokens: list[re.Match[str]]


def build_option_carrier_file() -> FileDescriptorProto:
    file = FileDescriptorProto(name=CARRIER_FILE, dependency=["google/protobuf/descriptor.proto"])
    for place in _PLACES:
        field = file.extension.add(name=f"logeion_{place}", label="LABEL_REPEATED", type="TYPE_BYTES")
        field.number, field.extendee = _CARRIER_NUMBER, f".google.protobuf.{place}Options"
    return file


def read_carried_options(options: Any) -> list[str]:
    """The texts of the options that the carrier holds."""
    fields = [field.data for field in UnknownFieldSet(options) if field.field_number == _CARRIER_NUMBER]
    return [data.decode() for data in fields if isinstance(data, bytes)]


def rewrite_options_for_protoc(text: str, files: Mapping[str, FileDescriptorProto]) -> str:
    """The text with options that protoc knows, on the same lines. ``files`` are those that the text may import."""
    tokens = [token for token in _TOKEN.finditer(text) if token[1]] if "(" in text else []
    options, own = _find_custom_options(tokens)
    imported = set(_visible_extension_names([token[0][1:-1] for token in tokens if token[0][0] in "\"'"], files))
    endings = {name.split(".", cut)[-1] for name in imported for cut in range(name.count(".") + 1)}
    parts, imports, done = [], set(), 0
    for place, words in options:
        name = words[1][0].removeprefix(".")
        known = name in endings or name.rpartition(".")[2] in own
        if CONFLUENTS.fullmatch(name) and (name in imported or not known):
            # Without the dot, protoc would look for the option within a package such as io.confluent.
            parts += [text[done : words[1].start()], f".{name}"]
            done = words[1].end()
            if not known:
                imports.add("confluent/meta.proto")
        elif not known:
            spelled = [word[0] for word in words]
            equals = spelled.index("=")
            option = f"{''.join(spelled[:equals])} {' '.join(spelled[equals:])}"
            carrier = f'(.logeion_{place}) = "{text_encoding.CEscape(option.encode(), False)}"'
            parts += [
                text[done : words[0].start()],
                carrier,
                "\n" * text.count("\n", words[0].start(), words[-1].end()),
            ]
            done = words[-1].end()
            imports.add(CARRIER_FILE)
    return "".join([*parts, text[done:], *(f'\nimport "{name}";' for name in sorted(imports))])


def _visible_extension_names(names: list[str], files: Mapping[str, FileDescriptorProto]) -> Iterator[str]:
    """The full names of the extensions that an import of these files makes visible."""
    left = dict(files)
    while names:
        if (file := left.pop(names.pop(), None)) is not None:
            names += [file.dependency[at] for at in file.public_dependency]
            for scope, owner in ((file.package, file), *all_messages(file)):
                yield from (f"{scope}.{field.name}".lstrip(".") for field in owner.extension)


def _find_custom_options(tokens: list[re.Match[str]]) -> tuple[list[_Option], set[str]]:
    """The well-formed options whose names stand in parentheses, and the names of the text's own extensions."""
    options, own, blocks, first, at = [], set(), ["File"], "", 0
    while at < len(tokens):
        word, before = tokens[at][0], tokens[at - 1][0]
        if first in ("", "local", "export"):
            first = word
        if word == "(" and (before in ("[", ",") or before == first == "option"):
            listed = "EnumValue" if blocks[-1] == "Enum" else "ExtensionRange" if first == "extensions" else "Field"
            end, shape = _scan_option(tokens, at)
            if _WELL_FORMED.fullmatch(shape):
                options.append(_Option(blocks[-1] if before == "option" else listed, tokens[at:end]))
            at = end
            continue
        if word == "=" and blocks[-1] == "extend":
            own |= {before, before.lower()}  # a group's field has its name in lower case
        elif word == "{":
            blocks.append(_BLOCKS.get(first, "Message"))
        elif word == "}" and len(blocks) > 1:
            blocks.pop()
        first = "" if word in ("{", "}", ";") else first
        at += 1
    return options, own


def _scan_option(tokens: list[re.Match[str]], start: int) -> tuple[int, str]:
    """Where the option ends, and its letters for ``_WELL_FORMED``."""
    depth, letters = 0, list[str]()
    for at in range(start, len(tokens)):
        word = tokens[at][0]
        if word[0] in "\"'" and not re.fullmatch(r"(.)(?:[^\\]|\\.)*\1", word):
            return at, ""
        if not depth:
            if word in (";", ",", "]", "}"):
                return at, "".join(letters)
            letters.append("v" if word in "{[" else word if word in "()=" else "s" if word[0] in "\"'" else "w")
        depth += (word in "{[") - (word in "}]")
    return len(tokens), ""
