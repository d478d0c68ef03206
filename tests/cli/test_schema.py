"""``logeion schema``, and schemas in ``produce`` and ``consume``, against a real node. Commands run in this process."""

from __future__ import annotations

import io
import json
import sys
import uuid
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from prompt_toolkit.completion import CompleteEvent
from prompt_toolkit.document import Document

import logeion
import logeion.testing
from logeion.cli.kit.common import CliError
from logeion.cli.main import main
from logeion.cli.schemas.importing import sort_by_references
from logeion.cli.shells.completer import ShellCompleter
from logeion.cli.shells.names import LiveNames
from logeion.cli.shells.session import Session
from logeion.schemas.framing import VALUE_HEADER, encode_schema_prefix
from logeion.testing.running import Registry, Running
from tests.client.fronts import HANG_UP, front_of
from tests.harness.registry import Rest, record

PRICE = {"type": "bytes", "logicalType": "decimal", "precision": 30, "scale": 2}
FIELDS = [{"name": "item", "type": "string"}, {"name": "price", "type": PRICE}]
ORDER = json.dumps({"type": "record", "name": "Order", "fields": FIELDS})


class Done(NamedTuple):
    code: Any
    out: str
    err: str


class Shell:
    """Runs commands in a new folder. NAME in a command stands for a name of this test's own."""

    def __init__(self, registry: Registry, capture: pytest.CaptureFixture[bytes]) -> None:
        self.name, self.rest, self.bootstrap = f"t{uuid.uuid4().hex[:8]}", Rest(registry.url), registry.bootstrap
        self._capture = capture

    def run(self, line: str, *more: str) -> Done:
        with pytest.raises(SystemExit) as end:
            main([*line.replace("NAME", self.name).split(), *more])
        out, err = (text.decode("utf-8", "replace").replace(self.name, "NAME") for text in self._capture.readouterr())
        return Done(end.value.code, out, err)

    def ok(self, line: str, *more: str) -> str:
        done = self.run(line, *more)
        assert done.code == 0, done
        return done.out

    def fails(self, line: str, code: int, *said: str) -> None:
        done = self.run(line)
        assert done.code == code and all(text in done.out + done.err for text in said), done


@pytest.fixture
def shell(
    logeion_registry: Registry,
    capfdbinary: pytest.CaptureFixture[bytes],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> Shell:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "stdin", io.StringIO())
    monkeypatch.setenv("LOGEION_BOOTSTRAP", logeion_registry.bootstrap)
    monkeypatch.setenv("LOGEION_PROFILE", "")
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    Path("order.avsc").write_text(ORDER)
    return Shell(logeion_registry, capfdbinary)


def test_a_subject_from_its_first_version_to_its_deletion(shell: Shell) -> None:
    Path("1.avsc").write_text(record("Order", "a"), encoding="utf-16")
    Path("2.json").write_text(record("Order", "a", "b"), encoding="utf-8-sig")
    Path("bad").write_text(record("Order", "a", required="c"))
    assert "first version" in shell.ok("schema check NAME/x 1.avsc")
    assert "version 1 of NAME/x" in shell.ok("schema register NAME/x 1.avsc")
    shell.fails("schema diff NAME/x", 3, "no version before 1")
    shell.fails("schema check NAME/x bad", 10, "not compatible with NAME/x (BACKWARD)", "field c", "default")
    shell.fails("schema register NAME/x bad", 10, "field c")
    assert "did you mean 'NAME/x'" in shell.run("schema check NAME/y bad").err
    assert json.loads(shell.ok("schema check NAME/x 2.json -o json"))["compatible"]
    second = json.loads(shell.ok("schema register NAME/x 2.json -o json"))
    assert "this is version 1" in shell.ok("schema check NAME/x 1.avsc")
    assert shell.ok("schema ls NAME*").split()[4:] == ["NAME/x", "AVRO", "2", str(second["id"])]
    shown = shell.run("schema show NAME/x")
    assert json.loads(shown.out) == json.loads(record("Order", "a", "b")) and "version 2 of 1, 2" in shown.err
    assert shell.ok(f"schema show --id {second['id']}") == shown.out
    changes = [line for line in shell.ok("schema diff NAME/x").splitlines()[2:] if line[0] in "+-"]
    assert changes == ['+    {"name": "b", "type": "int", "default": 0}']
    assert shell.ok("schema diff NAME/x 2.json --exit-code") == ""
    shell.fails("schema diff NAME/x 1 bad --exit-code", 10, '+    {"name": "c"')
    shell.ok("schema register NAME/x bad --compatibility NONE")
    assert json.loads(shell.ok("schema show NAME/x -v 3 -o json"))["compatibility"] == "NONE"

    shell.ok("schema delete NAME/x -v 3")
    shell.fails("schema show NAME/x -v 3", 3, "has no version 3")
    assert "2 versions" in shell.ok("schema delete NAME/x")
    shell.fails("schema delete NAME/x", 3, "deleted already")
    shell.fails("schema delete NAME/x --permanent", 2, "--yes")
    shell.ok("schema delete NAME/x --permanent --yes")
    shell.fails("schema delete NAME/x", 3, "there is no subject")


@pytest.mark.second_tier
def test_many_subjects_are_listed_and_completed(shell: Shell) -> None:
    names = [f"{shell.name}-{number:02}" for number in range(12)]
    for name in names:
        shell.rest.register(name, '"int"')
    shell.rest.register(names[0], '"long"')
    listed = json.loads(shell.ok("schema ls NAME-* -o json"))
    assert [row["version"] for row in listed] == [2] + 11 * [1]
    completer = ShellCompleter(LiveNames(Session(shell.bootstrap, 30, "table")).names_of_kind)
    for line in ("schema diff ", "produce t --key-subject "):
        offers = completer.get_completions(Document(f"{line}{shell.name}-1"), CompleteEvent())
        assert [offer.text.strip() for offer in offers] == names[10:]


@pytest.mark.second_tier
def test_a_class_or_a_topic_is_a_schema(shell: Shell, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    program = "import msgspec, logeion\nclass Order(msgspec.Struct):\n    id: int\n%s"
    program += "\ntopic = logeion.Topic('t', key=int, value=Order, codec='json-schema')"
    Path("shop").mkdir()
    Path("shop/events.py").write_text(program % "")
    shell.ok("schema register NAME shop.events:Order")
    shell.ok("schema register NAME-key shop/events.py:topic")
    assert json.loads(shell.ok("schema show NAME-key"))["type"] == "integer"
    Path("shop/events.py").write_text(program % "    owner: str")
    shell.fails("schema check NAME shop.events:Order", 10, "owner")
    shell.fails("schema check NAME shop.events:Ordre", 2, "no attribute 'Ordre'")
    shell.fails("schema check NAME shop.events:logeion.Topic", 1, "Avro has no type for Topic")


@pytest.mark.second_tier
def test_what_is_no_schema_is_named(shell: Shell) -> None:
    for text, code, said in (
        (b"", 1, "is empty"),
        (b'{"type":', 1, "not JSON"),
        (b'{"type": "string"}', 2, "--type"),
        (b'\n{"doc": "\xe4"}', 1, "line 2"),
        (b'{"type": "record"}', 1, "name"),
    ):
        Path("file").write_bytes(text)
        shell.fails("schema check NAME file", code, said)
    assert shell.run("schema register --compatibility NONE", "", "order.avsc").code == 2
    assert shell.rest.get("/config")["compatibilityLevel"] == "BACKWARD"
    shell.fails("schema check NAME missing.avsc", 2, "cannot read missing.avsc")


@pytest.mark.second_tier
def test_lines_go_through_a_schema_and_back(shell: Shell) -> None:
    shell.ok("schema register NAME-value order.avsc")
    shell.rest.register(f"{shell.name}-key", '"long"')
    first = '{"item": "tea\\u001b ü", "price": "12345678901234567.89"}'
    lines = '1|{"price": 12345678901234567.89, "item": "tea\\u001b ü"}\r\n\r\n2|null\r\n3|{"item": 5, "price": 1}\r\n'
    Path("in").write_text(lines)
    shell.fails("produce NAME in --subject NAME", 3, "did you mean 'NAME-value'")
    shell.fails(
        "produce NAME in -K | --subject NAME-value --key-subject NAME-key", 1, "line 4 of in: field item", "2 records"
    )
    assert shell.ok("consume NAME -f %k=%v;") == f"1={first};2=;"
    assert shell.ok("consume NAME -g NAME -n 1") == first + "\n"
    assert shell.ok("consume NAME --raw").startswith("\0")

    Path("copy").write_text(saved := shell.ok("consume NAME -o json"))
    assert json.loads(saved.splitlines()[0])["value"] == json.loads(first)
    shell.ok("produce NAME-same copy --input json")
    assert shell.ok("consume NAME-same --raw") == shell.ok("consume NAME --raw")
    shell.rest.register(f"{shell.name}-other", ORDER.replace("}}]", '}}, {"name": "n", "type": "int", "default": 7}]'))
    shell.ok("produce NAME-other copy --input json --subject NAME-other")
    assert json.loads(shell.ok("consume NAME-other -n 1"))["n"] == 7


@pytest.mark.second_tier
@pytest.mark.parametrize(
    ("line", "said"),
    [
        ('{"item": "a", "item": "b", "price": 1}', "item is given twice"),
        ('{"item": "a", "price": 1.001}', "field price"),
        ('{"item": "a", "price": NaN}', "NaN is not JSON"),
        ('{"item": "a", "price": 1e999}', "too large"),
        ("{", "jq -c"),
        ("[" * 100_000, "too deeply"),
    ],
    ids=range(6),
)
def test_a_line_that_would_change_is_refused(shell: Shell, line: str, said: str) -> None:
    shell.rest.register(shell.name, ORDER)
    Path("in").write_text(line)
    shell.fails("produce NAME in --subject NAME", 1, "line 1 of in", said, "0 records published")


@pytest.mark.second_tier
def test_protobuf_with_a_reference_and_json_schema(shell: Shell) -> None:
    Path("money.proto").write_text('syntax = "proto3"; message Money { int32 cents = 1; }')
    Path("order").write_text('syntax = "proto3"; import "money.proto"; message A {} message B { Money price = 1; }')
    Path("open.json").write_text('{"type": "object", "required": ["price"]}')
    Path("in").write_text('{"price": {"cents": 5}}\n')
    shell.ok("schema register NAME-money money.proto")
    shell.ok("schema register NAME-proto order --reference money.proto=NAME-money")
    shell.ok("schema register NAME-json open.json")
    assert shell.ok("schema diff NAME-proto order") == ""
    shell.fails("produce NAME in --subject NAME-proto --message C", 1, "no message")
    shell.ok("produce NAME in --subject NAME-proto --message B")
    shell.ok("produce NAME in --subject NAME-json --schema-version 1")
    assert shell.ok("consume NAME") == 2 * Path("in").read_text()


@pytest.mark.second_tier
def test_protobuf_without_a_path_is_the_first_message(shell: Shell) -> None:
    text = 'syntax = "proto3"; message Order { string item = 1; } message Other {}'
    start = encode_schema_prefix(shell.rest.register(shell.name, text, schemaType="PROTOBUF")["id"])
    with logeion.connect(shell.bootstrap) as client, client.producer() as producer:
        producer.send(shell.name, start + b"\x0a\6teapot")
        producer.send(shell.name, start)
    assert shell.run("consume NAME") == (0, '{"item": "teapot"}\n{"item": ""}\n', "")


@pytest.mark.second_tier
def test_other_bytes_stay_as_they_are(shell: Shell, logeion_registry: Registry, logeion_broker: Running) -> None:
    found = shell.rest.register(shell.name, '"string"')
    values = [bytes(8), encode_schema_prefix(2**31 - 1) + b"a", encode_schema_prefix(found["id"]) + b"\x7e", b"\0"]
    for bootstrap in (shell.bootstrap, logeion_broker.bootstrap):
        with logeion.connect(bootstrap) as client, client.producer() as producer:
            for value in values:
                producer.send(shell.name, value)
            producer.send(shell.name, b"\2a", headers=[(VALUE_HEADER, encode_schema_prefix(found["guid"]))])
    raw = b"".join(value + b"\n" for value in values).decode("utf-8", "replace")
    done = shell.run("consume NAME")
    assert (done.code, done.out, done.err.count("note:")) == (0, raw + '"a"\n', 1)
    assert shell.run(f"consume NAME -b {logeion_broker.bootstrap}") == (0, raw + "\2a\n", "")
    shell.fails(f"schema ls -b {logeion_broker.bootstrap}", 2, "--registry URL")


@pytest.mark.second_tier
def test_numbers_as_keys_cost_few_requests(shell: Shell, logeion_registry: Registry) -> None:
    with logeion.connect(shell.bootstrap) as client, client.producer() as producer:
        for number in range(400):
            producer.send(shell.name, b"v", (10**6 + number // 2 << 24).to_bytes(8))
    with front_of(logeion_registry.url) as front:
        done = shell.run(f"consume NAME --registry {front.url}")
        assert (done.out, len(front.asked)) == (400 * "v\n", 100) and "as with --raw" in done.err


@pytest.mark.second_tier
def test_the_registry_of_an_option_or_a_profile(shell: Shell, logeion_registry: Registry) -> None:
    shell.rest.register(shell.name, '"int"')
    Path("in").write_text("1\n")
    shell.ok("produce NAME in --subject NAME")
    with front_of(logeion_registry.url) as front:
        shell.ok(f"profile set p schema.registry.url={front.url.replace('//', '//ada:s3cret@')}")
        assert "s3cret" not in shell.ok("profile show p")
        assert "NAME" in shell.ok("schema ls NAME --profile p") and front.asked[0][2] == "Basic YWRhOnMzY3JldA=="
        front.answer = (401, b"no")
        shell.fails("schema ls --profile p", 6, "basic.auth.user.info")
        shell.ok(f"schema ls --profile p --registry {logeion_registry.url}")
        front.answer = HANG_UP
        shell.fails("schema check NAME order.avsc --profile p", 5, "cannot be reached")
        shell.fails(f"consume NAME -g NAME -n 1 --registry {front.url}", 5, "--raw")
    assert shell.ok("consume NAME -g NAME -n 1") == "1\n", "the group has not passed the record"
    shell.fails("schema ls --registry nonsense", 2, "http://HOST:PORT")


@pytest.mark.second_tier
def test_an_import_keeps_the_logins_apart_and_continues_after_a_failure(shell: Shell) -> None:
    with logeion.testing.broker({"registry.port": "0"}) as old, logeion.testing.broker({"registry.port": "0"}) as new:
        source, target = Rest(old.registry_url()), Rest(new.registry_url())
        for subject in "abc":
            source.register(subject, record(subject))
        source.ok("DELETE", "/subjects/a")
        Path("target.properties").write_text(f"schema.registry.url={new.registry_url()}\nbasic.auth.user.info=t:secret")
        with front_of(old.registry_url()) as front:
            command = f"schema import {front.url} --command-config target.properties"
            front.answer = 401, b'{"error_code": 401}'
            shell.fails(command, 6, "--source-token")
            assert {login for *_, login in front.asked} == {None} and target.get("/mode") == {"mode": "READWRITE"}

            front.answer, front.asked = None, []
            target.ok("PUT", "/mode/c", {"mode": "READONLY"})
            shell.fails(f"{command} --source-token abc", 1, "stopped at version 1 of c")
            assert {(method, login) for method, _, login in front.asked} == {("GET", "Bearer abc")}
            assert target.get("/mode") == {"mode": "IMPORT"}

            target.ok("DELETE", "/mode/c")
            target.ok("DELETE", "/subjects/a")  # as after a run that stopped later
            assert json.loads(shell.ok(f"{command} -o json")) == {"versions": 3}
            shell.fails(command, 1, "already has subjects")
        for path in ("/schemas", "/schemas?deleted=true", "/mode"):
            assert target.get(path) == source.get(path)
    shell.fails("schema import ,", 2, "SOURCE_URL is empty")
    shell.fails("schema import 8081", 2, "not the URL")


@pytest.mark.second_tier
def test_an_import_changes_nothing_in_a_target_with_subjects_of_its_own(shell: Shell) -> None:
    with logeion.testing.broker({"registry.port": "0"}) as old, logeion.testing.broker({"registry.port": "0"}) as new:
        source, target = Rest(old.registry_url()), Rest(new.registry_url())
        source.register("a", record("a"))
        target.register("trial", record("b"))
        target.ok("DELETE", "/subjects/trial")  # its id stays taken
        command = f"schema import {old.registry_url()} --registry {new.registry_url()}"
        for mode in ("READWRITE", "IMPORT"):
            target.ok("PUT", "/mode", {"mode": mode})
            shell.fails(command, 1, "already has subjects, such as 'trial'")
            assert target.get("/mode") == {"mode": mode}
        shell.ok(f"schema delete trial --permanent --yes --registry {new.registry_url()}")
        shell.ok(command)
        assert target.get("/schemas") == source.get("/schemas")


@pytest.mark.parametrize(("version", "said"), [(1, "cycle"), (2, "missing version 2 of 'a'"), ("x", "invalid answer")])
def test_an_import_refuses_broken_references(version: object, said: str) -> None:
    with pytest.raises(CliError, match=said):
        sort_by_references({("a", 1): {"references": [{"name": "A", "subject": "a", "version": version}]}})
