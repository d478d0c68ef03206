"""Random .proto files, with all that the printer must keep."""

from __future__ import annotations

from itertools import count
from random import Random

SCALARS = "int32 int64 uint32 uint64 sint32 sint64 fixed32 fixed64 sfixed32 sfixed64 bool string bytes float double"
DEFAULTS = {
    "string": [r'"a\"b\\c\n"', '"zwölf"', '""', r'"\x01?"'],
    "bytes": [r'"\000\377x"', "'\"'"],
    "double": ["inf", "-inf", "nan", "1e300", "-0.5"],
    "float": ["0.1", "3"],
    "bool": ["true"],
    "sint64": ["-9223372036854775808"],
}
HEADS = {"proto2": 'syntax = "proto2";', "proto3": 'syntax = "proto3";', "2023": 'edition = "2023";'}
IMPORTS = ("google/protobuf/timestamp.proto", "google/type/date.proto", "confluent/meta.proto")


class Maker:
    def __init__(self, seed: int) -> None:
        self.chance = Random(seed)
        self.syntax = list(HEADS)[seed % len(HEADS)]
        self.numbers = count(1)
        self.types = [*SCALARS.split(), "google.protobuf.Timestamp", "google.type.Date"]

    def some(self, *choices: str) -> list[str]:
        return [choice for choice in choices if self.chance.random() < 0.3]

    def file(self) -> str:
        lines = [HEADS[self.syntax], *self.some("package shop.v1;", 'option java_package = "a.b";')]
        lines += [f'import {self.chance.choice(["", "public "])}"{name}";' for name in IMPORTS]
        lines += ['import "google/protobuf/descriptor.proto";', *self.some("option optimize_for = CODE_SIZE;")]
        lines += ["extend google.protobuf.FieldOptions { repeated double weights = 50000; }"]
        if self.syntax == "2023":
            lines += self.some("option features.utf8_validation = NONE;", "option features.enum_type = CLOSED;")
        lines += [self.chance.choice([self.message, self.message, self.enum])(2) for _ in range(6)]
        lines += ["message Last {}", "service S { rpc A(stream Last) returns (Last) { option deprecated = true; }"]
        return "\n".join([*lines, "rpc B(Last) returns (stream Last); }"])

    def enum(self, depth: int) -> str:
        name = f"E{next(self.numbers)}"
        self.types += [name] * (depth == 2)
        lines = [f"{name}_ZERO = 0;", f"{name}_B = 7 [deprecated = true];", f"{name}_A = -1;"]
        lines += self.some(f"option allow_alias = true; {name}_SAME = 7;", "reserved 2, 9 to max;", self.reserved())
        return f"enum {name} {{ {' '.join(lines)} }}"

    def reserved(self) -> str:
        return "reserved old, older;" if self.syntax == "2023" else 'reserved "old", "older";'

    def message(self, depth: int) -> str:
        name = f"M{next(self.numbers)}"
        self.types += [name] * (depth == 2)
        lines = [self.body(depth), *self.some('option (confluent.message_meta).doc = "ä";', self.reserved())]
        lines += self.some("reserved 9000, 9002 to 9005;")
        if self.syntax != "proto3" and self.chance.random() < 0.3:
            lines += ["extensions 10000 to max;", f"extend {name} {{ repeated int32 more = 10000; }}"]
            if self.syntax == "proto2":
                lines.insert(0, f"extend {name} {{ optional group Extra = 10001 {{ optional int32 x = 1; }} }}")
        return f"message {name} {{\n" + "\n".join(lines) + "\n}"

    def body(self, depth: int) -> str:
        chance, lines = self.chance, []
        for _ in range(chance.randint(0, 6)):
            kind = chance.choice(["field"] * 3 + ["map", "oneof"] + ["message", "enum", "group"] * bool(depth))
            number = next(self.numbers)
            if kind == "map":
                lines.append(f"map<string, {chance.choice(self.types)}> by_name{number} = {2000 - number};")
            elif kind == "oneof":
                lines.append(f"oneof o{number} {{ {self.field('')} {self.field('')} }}")
            elif kind == "group" and self.syntax == "proto2":
                lines.append(f"repeated group G{number} = {number} {{ {self.body(depth - 1)} }}")
            elif kind in ("message", "enum"):
                lines.append(getattr(self, kind)(depth - 1))
            else:
                labels = {"proto2": ["optional", "required"], "proto3": ["", "optional"], "2023": [""]}[self.syntax]
                lines.append(self.field(chance.choice([*labels, "repeated"])))
        return "\n".join(lines)

    def field(self, label: str) -> str:
        number, kind = next(self.numbers), self.chance.choice(self.types)
        meta = '(confluent.field_meta) = { tags: ["PII", "b"] params { key: "k" value: "v\\"" } }'
        options = self.some(f'json_name = "j {number}"', "deprecated = true", meta, "(weights) = 1, (weights) = -inf")
        if kind in DEFAULTS and label != "repeated" and self.syntax != "proto3":
            options.append(f"default = {self.chance.choice(DEFAULTS[kind])}")
        return f"{label} {kind} my_field_{number} = {number}" + (f" [{', '.join(options)}];" if options else ";")
