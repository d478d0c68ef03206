"""Our verdicts on pairs of Avro schemas, and our printed schemas, against those of Apache Avro's Java library."""

from __future__ import annotations

import subprocess
from collections import Counter

import pytest

from logeion.schemas import find_incompatibilities, parse_schema
from tests.harness.peers import AVRO_LIBS, KAFKA_LIBS, QUICK_JVM, java_program
from tests.harness.tools import require_file, require_tool
from tests.schemas.avro_pairs import pair

pytestmark = pytest.mark.second_tier

PAIRS = 2_000
RULES = [
    "NAME_MISMATCH",
    "FIXED_SIZE_MISMATCH",
    "MISSING_ENUM_SYMBOLS",
    "READER_FIELD_MISSING_DEFAULT_VALUE",
    "TYPE_MISMATCH",
    "MISSING_UNION_BRANCH",
    "AMBIGUOUS_ALIAS",
]


def javas_lines(pairs: list[tuple[str, str]]) -> list[str]:
    require_tool("javac", "apt-get install default-jdk-headless")
    require_file(KAFKA_LIBS, "make tools")
    require_file(AVRO_LIBS, "make tools")
    lines = "".join(f"{reader}\t{writer}\n" for reader, writer in pairs)
    command = java_program("AvroVerdicts", jvm=QUICK_JVM)
    done = subprocess.run(command, input=lines, capture_output=True, text=True, timeout=200)
    assert done.returncode == 0, (done.stderr, pairs[done.stdout.count("\n")])
    return done.stdout.splitlines()


FIELDS = [
    '"type": {"type": "array", "doc": "a", "default": [], "items": {"doc": "b", "type": "int"}} /* c */',
    '"type": {"type": "map", "name": "m", "namespace": "n", "aliases": ["o"], "values": "int", "size": 1}',
    '"type": {"scale": 2, "z": 1, "type": "bytes", "doc": "a", "precision": 4, "logicalType": "decimal"}',
    '"z": null, "doc": null, "order": "DESCENDING", "type": "int"',
    '"order": "Ascending", "doc": "", "aliases": [], "type": "double", "default": 1e3',
    '"type": {"type": "enum", "name": "E", "doc": null, "symbols": ["A"]}',
    '"type": {"type": "fixed", "doc": "a", "name": "F", "size": 1, "z": {"b": 1, "a": 2}}',
    '"type": ["null", "F"]}, {"name": "b", "type": {"type": "fixed", "name": "F", "size": 1}',
]


@pytest.mark.oracle
@pytest.mark.second_tier
def test_a_file_is_found_by_what_java_prints_for_it() -> None:
    files = ['{"type": "record", "name": "a.R", "fields": [{"name": "a", ' + field + "}]}" for field in FIELDS]
    for file, line in zip(files, javas_lines([(file, file) for file in files]), strict=True):
        assert (
            parse_schema("AVRO", line.split("\t")[1]).text in parse_schema("AVRO", file).equivalent_texts(False).offers
        )


@pytest.mark.oracle
def test_the_verdicts_and_the_printed_schemas_equal_those_of_java() -> None:
    pairs = [pair(seed) for seed in range(PAIRS)]
    seen: Counter[str] = Counter()
    for texts, line in zip(pairs, javas_lines(pairs), strict=True):
        javas, printed = line.split("\t")
        reader, writer = (parse_schema("AVRO", text) for text in texts)
        ours = {reason.rule for reason in find_incompatibilities("BACKWARD", reader, [(1, writer)])}
        assert bool(ours) == bool(javas), texts
        # Java blames the union where we name the field within its branch, and looks into a type of the wrong name.
        # It calls a missing field a TYPE_MISMATCH if the field is an enum with a default.
        allowed = set(javas.replace("TYPE_MISMATCH", "TYPE_MISMATCH READER_FIELD_MISSING_DEFAULT_VALUE").split())
        assert ours <= allowed or "UNION" in javas or "ALIAS" in javas, texts
        assert reader.text == printed
        seen.update(set(javas.split()) or {"compatible"})
    print(dict(seen))
    assert 0.35 * PAIRS < seen["compatible"] < 0.65 * PAIRS
    assert all(seen[rule] >= 10 for rule in RULES), seen
