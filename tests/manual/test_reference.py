"""Everything public is in docs/reference, with a description.

The names come from what users see, not from the generator: ``dir``, ``--help``, pytest's fixtures, a running node.
"""

from __future__ import annotations

import ast
import importlib
import inspect
import os
import re
import subprocess
import sys
from functools import partial
from pathlib import Path

import httpx
import pytest
from click.testing import CliRunner
from prometheus_client.parser import text_string_to_metric_families

import logeion
from docs.tools import reference
from logeion.actors.settings.resources import TABLES
from logeion.cli.main import cli
from logeion.client import Cluster, Consumer, Producer, settings
from logeion.client.producer.producer import REQUEST_BYTES_MAX
from logeion.compat import kafka
from logeion.testing import secured_broker
from logeion.wire.mirrors import MirrorDefinition, Source
from tests.harness.broker import running_broker
from tests.harness.browser import address, token
from tests.harness.polling import until
from tests.harness.tools import ROOT
from tests.progress.stories import play

FOLDER = ROOT / "docs/reference"
PAGES = {path.relative_to(FOLDER).as_posix(): path.read_text(encoding="utf-8") for path in FOLDER.rglob("*.md")}
SLOW_STORIES = (
    "a_service_ends_and_then_the_node_restarts",
    "a_group_is_six_days_behind_with_seven_days_of_retention",
    "a_commit_beyond_the_end",
    "a_client_jumps_to_the_end_twice_without_a_commit",
    "a_queue_loses_its_only_worker",
    "a_queue_piles_up",
    "a_queue_was_forgotten_three_weeks_ago",
    "all_jobs_of_a_queue_die",
    "the_workers_of_a_queue_crash_at_their_first_job",
)
SLOW_METRICS = (
    *("_absent_seconds", "_present_seconds", "_at_risk", "_falling_behind_seconds"),
    *("_beyond_end_offsets", "_skipped_records", "_dead_ratio", "queue_standstill_attempts", "_retired"),
)
MODULES = ["", ".aio", ".client", ".client.instance", ".errors", ".streams", ".testing"]


def rows(text: str) -> dict[str, list[str]]:
    """The other cells of each row that begins with a name."""
    found = re.findall(r"^\| \[?`([^`]+)`.*? \| (.*) \|$", text, re.M)
    return {name: cells.split(" | ") for name, cells in found}


def sections(text: str, marks: str = "##") -> dict[str, str]:
    parts = (part.partition("\n") for part in re.split(rf"^{marks} ", text, flags=re.M)[1:])
    return {title.replace("`", ""): body for title, _, body in parts}


def is_internal(thing: object) -> bool:
    return (thing.__doc__ or "").startswith("Internal: ")


def output(*words: str) -> str:
    result = CliRunner().invoke(cli, words)
    assert result.exit_code == 0, result.output
    return result.output


@pytest.mark.parametrize("module", [f"logeion{name}" for name in MODULES])
def test_every_public_name_member_and_parameter_is_there(module: str) -> None:
    loaded = importlib.import_module(module)
    (page,) = (text for text in PAGES.values() if text.partition("\n")[0].endswith(f"`{module}`"))
    listed = {
        *rows(page),
        *re.findall(r"`(\w+)`", "".join(re.findall(r"^(?:Errors|Described elsewhere): .*", page, re.M))),
    }
    for name in getattr(loaded, "__all__", dir(loaded)):
        thing = getattr(loaded, name)
        if name[0] == "_" or inspect.ismodule(thing) or not getattr(thing, "__module__", module).startswith("logeion"):
            continue
        assert (name in listed) != is_internal(thing), name
        if not inspect.isclass(thing) or issubclass(thing, Exception):
            continue
        home = re.search(rf"\[`{name}`\]\((.*?)#", sections(page)["Names"])[1]
        text = sections(PAGES[f"python/{home}"] if home else page)[f"class {name}"]
        ours = (base for base in thing.__mro__ if base.__module__.startswith("logeion"))
        for member in {member for base in ours for member in vars(base) if member[0] != "_"}:
            entry = sections(text, "###").get(f"{name}.{member}")
            if is_internal(getattr(thing, member, None)):
                assert not entry, f"{name}.{member}"
                continue
            assert entry or f"`{member}`" in text, f"{name}.{member}"
            if entry and callable(method := getattr(thing, member)):
                assert set(inspect.signature(method).parameters) <= {"self", *re.findall(r"(\w+): ", entry)}
                assert "async def" in entry or not inspect.iscoroutinefunction(method)


def test_the_page_of_kafka_pythons_names_lists_each_name_and_method() -> None:
    page = PAGES["python/kafka-python.md"]
    for module in ("logeion.compat.kafka", "logeion.compat.kafka.admin", "logeion.compat.kafka.errors"):
        loaded, text = importlib.import_module(module), sections(page).get(module, page)
        ours = inspect.getmembers(loaded, lambda thing: getattr(thing, "__module__", "").startswith("logeion"))
        classes = [name for name, thing in ours if name[0] != "_" and inspect.isclass(thing)]
        names = [name for name in getattr(loaded, "__all__", classes) if not inspect.ismodule(getattr(loaded, name))]
        assert [name for name in names if f"`{name}`" not in text] == []
    for kind in (kafka.KafkaConsumer, kafka.KafkaProducer, kafka.KafkaAdminClient):
        methods = [name for name, method in inspect.getmembers(kind, inspect.isfunction) if not is_internal(method)]
        text = sections(page)[f"class {kind.__name__}"]
        assert [name for name in methods if name[0] != "_" and f"`{name}`" not in text] == []


def test_no_page_shows_what_is_internal() -> None:
    assert not [page for page, text in PAGES.items() if re.search(r"Internal(:| members)", text)]


@pytest.mark.second_tier
def test_every_fixture_is_there(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "pytest", "--fixtures", "-p", "logeion.testing.plugin"]
    alone = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    shown = subprocess.check_output(command, cwd=tmp_path, env=alone, text=True).partition("defined from logeion")[2]
    ours = {name: scope or "function" for name, scope in re.findall(r"^(\w+)(?: \[(\w+) scope\])? -- ", shown, re.M)}
    assert {name: cells[0] for name, cells in rows(sections(PAGES["python/testing.md"])["Fixtures"]).items()} == ours


def test_every_command_and_flag_is_there() -> None:
    entries, paths = sections(PAGES["commands.md"], "###?"), ["logeion"]
    flag = re.compile(r"(?<![\w-])--?[a-zA-Z][\w-]*")
    for path in paths:
        options, _, below = output(*path.split()[1:], "--help").partition("\nCommands:\n")
        paths += [f"{path} {name}" for name in re.findall(r"^  ([a-z][\w-]*)  ", below.partition("\n\n")[0], re.M)]
        heads = re.findall(r"^  (-.*?)(?:  |$)", options.partition("\nOptions:\n")[2], re.M)
        entry = entries[same[1] if (same := re.search(r"^The same as \[`(.*?)`", entries[path], re.M)) else path]
        shared = flag.findall(entry.partition("(#common-options)")[2].partition("\n")[0])
        cells = re.findall(r"^\| (`.*?) \| ", entry, re.M)
        cells += [
            cell
            for cell in re.findall(r"^\| (`.*?) \| ", entries["Common options"], re.M)
            if {*flag.findall(cell)} & {*shared}
        ]
        assert {*flag.findall(" ".join(heads))} == {"-h", "--help", *flag.findall(" ".join(cells))}, path
    assert set(entries) == {*paths, "Common options"}


@pytest.mark.second_tier
def test_every_setting_is_there() -> None:
    of_nodes = {line.split()[0] for line in output("config", "show", "--origin").splitlines()[1:] if line}
    ours, _, kafkas = PAGES["settings.md"].partition("## Kafka's broker settings")
    assert "log.retention.minutes" in rows(kafkas)
    assert set(rows(ours)) == of_nodes.union(*TABLES.values())
    kinds = [kind for name, kind in vars(settings).items() if name.endswith("Settings")]
    assert set(rows(PAGES["client-options.md"])) == set(settings.ABSENT).union(*(k.__optional_keys__ for k in kinds))


def test_every_alert_is_there() -> None:
    printed = re.findall(r"alert: \"?(\w+)", output("generate", "prometheus"))
    assert printed and set(rows(sections(PAGES["metrics.md"])["Alerts"])) == set(printed)


def test_the_stated_defaults_of_client_options_are_those_of_the_code() -> None:
    """A default stands in a constructor, or where the client looks the option up."""
    source = "".join(path.read_text(encoding="utf-8") for path in (ROOT / "client").rglob("*.py"))
    signatures = {"Connection": Cluster, "Producer": Producer, "Fetching": Consumer}
    in_seconds = {
        "request_timeout_ms": "request_timeout_s",
        "socket_connection_setup_timeout_ms": "connect_timeout_s",
        "default_api_timeout_ms": "deadline_s",
    }
    stated = [
        (title, name, ast.literal_eval(cells[0].strip("`")))
        for title, text in sections(PAGES["client-options.md"]).items()
        for name, cells in rows(text).items()
        if cells[0].startswith("`")
    ]
    assert len(stated) > 30
    for title, name, default in stated:
        if name == "max_request_size":  # a connection only hands it to its producers
            assert default == REQUEST_BYTES_MAX
        elif title in signatures:
            taken = inspect.signature(signatures[title]).parameters
            assert default == (taken[name].default if name in taken else 1000 * taken[in_seconds[name]].default), name
        else:
            written = re.findall(rf'"{name}"[,:] (\(.*?\)|"\w+"|True|False|\d[\d_ *]*)', source)
            assert default in map(eval, written), name


def test_every_entry_has_a_description() -> None:
    generated = (
        r"```.*?```|^(See \[|Base: |Module: |Members: |Supports: |Commands: |Inherited |As in |\[Common|\|)[^\n]*"
    )
    for page, text in PAGES.items():
        for line in re.findall(r"^\| \[?`.*", text, re.M):
            assert re.split(r"Values:|Range:|Type:|Required", line[:-1].rpartition(" | ")[2])[0].strip(), (page, line)
        for title, body in re.findall(r"^#+ ((?:class )?`.*?`)\n(.*?)(?=^##|\Z)", text, re.M | re.S):
            assert re.sub(generated, "", body, flags=re.M | re.S).strip(), (page, title)


@pytest.mark.second_tier
def test_a_node_serves_exactly_these_metrics_with_these_types_and_labels(tmp_path: Path) -> None:
    stated = {
        (title.split()[-1], name, kind, frozenset(re.findall(r"\w+", "".join(labels))))
        for title, text in sections(PAGES["metrics.md"]).items()
        if title not in ("Alerts", "Kinds of findings")
        for name, (kind, *labels, _) in rows(text).items()
    }
    # This one needs a lost node. tests/findings/test_faults.py reads it from a cluster.
    stated.remove(("/metrics", "logeion_muted_alerts", "gauge", frozenset({"alert"})))
    # These need an incident of minutes or days. The stories give them by the node's code, on a simulated clock.
    told = {
        ("/metrics/cluster", series.partition("{")[0], "gauge", frozenset(re.findall(r'(\w+)="', series)))
        for story in SLOW_STORIES
        for series in play(story, scraped=True).series
    }
    served = {metric for metric in told if metric[1].endswith(SLOW_METRICS)}

    def scraped() -> bool:
        for path in ("/metrics", "/metrics/cluster"):
            page = httpx.get(address(node) + path, headers=headers, timeout=60, trust_env=False).raise_for_status()
            for family in text_string_to_metric_families(page.text):
                name = family.name + "_total" * (family.type == "counter")
                served.update((path, name, family.type, frozenset(sample.labels) - {"le"}) for sample in family.samples)
        return served >= stated

    (tmp_path / "store").mkdir()
    tiering = {"tiering.url": (tmp_path / "store").as_uri()}
    with secured_broker(tiering) as node, logeion.connect(**node.admin) as client, running_broker(tmp_path) as source:
        with logeion.connect(source.bootstrap) as there:
            there.admin.create_topic("copied")
        client.admin.create_mirror(MirrorDefinition(name="old", source=Source(source.bootstrap)))
        topic = node.topic(configs={"remote.storage.enable": "true", "retention.ms": "604800000"})
        node.produce(topic, b"first")
        client.admin.commit_group_offsets("readers", {logeion.TopicPartition(topic, 0): 0})
        # The record of the open transaction below is to be a waiting job.
        client.admin.alter_queue("workers", set_values={"share.isolation.level": "read_uncommitted"})
        client.queue(topic, group="workers", safe=False).poll(60).accept().result(60)
        # Some metrics exist only while a group has a problem.
        node.produce(trimmed := node.topic(), b"first")
        node.produce(trimmed, b"second")
        client.admin.commit_group_offsets("overtaken", {logeion.TopicPartition(trimmed, 0): 0})
        client.admin.delete_records(trimmed, 0, 2)
        client.admin.commit_group_offsets("blocked", {logeion.TopicPartition(topic, 0): 1})
        headers = {"authorization": f"Bearer {token(node)}"}
        for mute in ({"subject": "node", "name": "1"}, {"subject": "group", "name": "blocked"}):
            httpx.post(f"{address(node)}/api/mute/add", json=mute, headers=headers, trust_env=False).raise_for_status()
        read = partial(client.consume, topic, enable_auto_commit=False, isolation_level="read_committed")
        with (
            client.producer(transactional_id="open", transaction_timeout_ms=240_000) as producer,
            producer.transaction(),
            read(group="blocked") as blocked,
        ):
            producer.send(topic, b"second").result(60)

            def read_without_commit() -> bool:
                assert not blocked.poll(0.1)
                with read(group="readers") as consumer:
                    assert consumer.poll(60)
                return scraped()

            until(read_without_commit, 60, lambda: stated - served, pause_s=0.2)
    assert served == stated


@pytest.mark.second_tier
def test_the_check_names_changed_missing_and_surplus_pages_and_a_run_mends_them(tmp_path: Path) -> None:
    reference.main([], tmp_path)
    (tmp_path / "commands.md").write_text("changed")
    (tmp_path / "http-api.md").write_text("by hand")
    (tmp_path / "metrics.md").rename(tmp_path / "surplus.md")
    with pytest.raises(SystemExit, match=r": commands\.md, metrics\.md, surplus\.md; run `make reference`"):
        reference.main(["--check"], tmp_path)
    reference.main([], tmp_path)
    reference.main(["--check"], tmp_path)
    assert (tmp_path / "http-api.md").read_text() == "by hand"


def test_a_star_import_of_the_admin_module_gives_the_types_and_errors_of_its_calls() -> None:
    """Earlier releases had no ``__all__`` there, so programs may rely on these names."""
    names: dict[str, object] = {}
    exec("from logeion.compat.kafka.admin import *", names)
    assert {"TopicPartition", "OffsetAndMetadata", "KafkaError", "KafkaTimeoutError"} <= names.keys()
