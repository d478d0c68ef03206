"""The parts of traces, logs, faults, scenarios and the shell, without a cluster."""

import logging
import math
import shlex
from types import SimpleNamespace

import click
import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace
from prompt_toolkit.document import Document

from logeion.actors import messages as m
from logeion.actors.lanes import network_faults, traces
from logeion.actors.lanes.stream import Frame
from logeion.actors.lanes.taps import LEASE_S, Taps
from logeion.actors.launch.options import Options, load_settings
from logeion.actors.node.chaos import targets
from logeion.actors.runtime.output.recent_log import RecentLog, redact_bytes
from logeion.admin_api.steering import CHAOS_VERBS, ActorDetail, Fault, NodeTree, Target, Tree
from logeion.cli.actors.tree_lines import format_tree_lines
from logeion.cli.scenarios.file import read_scenario
from logeion.cli.scenarios.report import Played, Seen, make_report
from logeion.cli.shells.completer import ShellCompleter
from logeion.cli.shells.prompt import History
from tests.harness.tools import ROOT


class Loop:
    """Time passes only by ``advance``."""

    def __init__(self):
        self.now, self.timers = 0.0, {}

    def time(self):
        return self.now

    def call_at(self, when, *call):
        self.timers[key := object()] = when, call
        return SimpleNamespace(cancel=lambda: self.timers.pop(key, None))

    def call_later(self, delay, *call):
        return self.call_at(self.now + delay, *call)

    def advance(self, seconds):
        self.now += seconds
        for key, (when, (function, *arguments)) in list(self.timers.items()):
            if when <= self.now:
                del self.timers[key]
                function(*arguments)


def hello(actor, node, **more):
    return m.Hello(actor=actor, kind=actor.partition("/")[0], node=node, pid=100, **more)


def fault(verb, *affected):
    return Fault(id="", verb=verb, targets=list(affected), text="", at_ms=0, delay_ms=500)


def row(actor, **more):
    return ActorDetail(
        kind="coordinator",
        id=actor,
        node=1,
        pid=7,
        topic=None,
        partition=None,
        epoch=3,
        state="running",
        restarts=0,
        **more,
    )


LEADER = hello("partition/t-0", 1)


class HeldLane:
    owner, peer, closed = LEADER, hello("replica/t-0", 2), False

    def __init__(self, verb):
        self.got, self.loop = [], Loop()
        self.faults = network_faults.NetworkFaults(self.loop)
        self.faults.set_faults([fault(verb, Target(1))])

    def arrive(self, data):
        scratch = bytearray(data)
        assert self.faults.hold_if_delayed(self, 0, m.Ping(), Frame(memoryview(scratch), None))
        scratch[:] = bytes(len(data))

    def receive_message(self, number, message, frame, released):
        self.got.append(bytes(frame.view))

    def close(self, reason):
        self.closed = True


def test_delayed_messages_keep_their_order_and_their_bytes():
    lane = HeldLane("delay")
    for data in (b"a", b"b", b"c"):
        lane.loop.advance(0.25)
        lane.arrive(data)
    assert lane.got == [b"a"]
    lane.faults.set_faults([])
    assert lane.got == [b"a", b"b", b"c"] and not lane.loop.timers


@pytest.mark.parametrize(("seconds", "held_max", "lost"), [(1, 10_000, False), (3, 10_000, True), (1, 100, True)])
def test_a_partition_loses_messages_only_with_their_lane(monkeypatch, seconds, held_max, lost):
    monkeypatch.setattr(network_faults, "HELD_MAX", held_max)
    lane = HeldLane("partition")
    lane.arrive(b"a")
    lane.arrive(b"b")
    lane.loop.advance(seconds)
    assert not lane.got
    lane.faults.set_faults([])
    assert (lane.closed, lane.got) == (lost, [] if lost else [b"a", b"b"])


@pytest.mark.parametrize(
    ("affected", "peer", "expected"),
    [
        (fault("partition", Target(2)), hello("replica/t-0", 2), math.inf),
        (fault("partition", Target(2)), hello("replica/t-0", 3), 0),
        (fault("partition", Target(1), Target(2)), hello("replica/t-0", 2), 0),
        (fault("partition", Target(2)), hello("node/2", 2, to=m.STEERING), 0),
        (fault("partition", Target(2, "worker/2.1", 100)), hello("replica/t-0", 2), math.inf),
        (fault("partition", Target(2, "replica/u-0", 100)), hello("replica/t-0", 2), 0),
        (fault("delay", Target(1)), hello("gateway/1", 1), 0),
        (fault("delay", Target(1, LEADER.actor)), hello("gateway/1", 1), 0.5),
        (fault("delay", Target(1, LEADER.actor)), hello("node/1", 1), 0),
    ],
)
def test_a_fault_affects_only_the_lanes_of_its_targets(affected, peer, expected):
    assert network_faults.injected_delay_s([affected], LEADER, peer) == expected


def test_only_up_allows_faults_by_default():
    assert (
        load_settings(Options()).config.chaos.enabled and not load_settings(Options(guarded=True)).config.chaos.enabled
    )


@pytest.mark.parametrize("secret", ["hunter2", b"hunter2", ["hunter2"], {"hunter2": "hunter2"}, (b"hunter2",)])
def test_a_trace_shows_no_text_but_names(secret):
    for kind in m.AnyMessage.__args__:
        fields = {name: "name" if name in traces.SHOWN_TEXTS else secret for name in kind.__struct_fields__}
        shown = traces.summarize_message(kind(**fields))
        assert shown.startswith(kind.__name__) and "hunter" not in shown


def test_a_trace_shows_a_short_list_of_numbers():
    assert traces._format_field("isr", [1, 2], 0) == "[1,2]"


@pytest.mark.plain_build
def test_a_trace_counts_what_it_leaves_out_and_ends_when_it_is_not_read(monkeypatch):
    loop, taps = Loop(), Taps()
    monkeypatch.setattr(traces, "time", SimpleNamespace(monotonic=loop.time, time_ns=lambda: 0))
    taps.start_or_read_trace(loop, LEADER.actor, 0)
    for _ in range(traces.LINES_PER_S + 7):
        taps.trace_message("in", HeldLane, 1, m.Ping(), ())
    loop.advance(1)
    last, note = taps.start_or_read_trace(loop, LEADER.actor, traces.LINES_PER_S - 1)
    assert last.text == "#1 Ping" and note.text.startswith("7 more") and taps.on
    loop.advance(LEASE_S)
    assert not taps.on and not taps.traces


@given(st.binary())
def test_a_log_line_quotes_no_bytes(data):
    assert redact_bytes(f"topic 'b' has {data!r} at 3") == "topic 'b' has <bytes> at 3"


def test_the_last_error_names_the_exception_without_its_bytes():
    errors, logger = [], logging.Logger("alone")
    logger.addHandler(recent := RecentLog("worker/1.1", errors.append))
    logger.critical("actor ends actor=partition/t-10", exc_info=KeyError(b"private"))
    assert [error.summary for error in errors] == ["KeyError: <bytes>"]
    assert recent.lines_for_actor("partition/t-10", 0) and not recent.lines_for_actor("partition/t-1", 0)


@given(st.text(st.sampled_from("a@1/:² "), max_size=6))
def test_any_group_can_be_named_with_its_node(group):
    target = Target(1, f"coordinator/{group}", 7)
    assert (
        targets.resolve_target(
            target.qualified_name, [NodeTree(node=1, state="running", actors=[row(target.actor)])], 1
        )
        == target
    )
    assert (targets.actor_search_text(target.qualified_name), targets.parse_node_id(target.qualified_name)) == (
        target.actor,
        1,
    )


def test_long_and_hostile_names_fit_a_narrow_terminal():
    actor = row("coordinator/\x1b[2J" + "x" * 200 + "-17", last_error="boom\n" * 40, last_error_ms=0)
    lines = format_tree_lines(
        Tree(chaos=False, faults=[], nodes=[NodeTree(node=1, state="running", actors=[actor])]), 80, 24
    )
    assert all(line.cell_len <= 80 and line.plain.isprintable() for line in lines) and "x-17" in lines[2].plain


def test_the_tree_shows_each_actor_below_its_parent():
    family = {"supervisor/1": None, "worker/1.1": "supervisor/1", "node/1": "supervisor/1", "replica/a-0": "worker/1.1"}
    actors = [replace(row(name), kind=name.partition("/")[0], parent=parent) for name, parent in family.items()]
    lines = format_tree_lines(
        Tree(chaos=False, faults=[], nodes=[NodeTree(node=1, state="running", actors=actors)]), 80, 24
    )
    names = [line.plain.partition("running")[0].rstrip() for line in lines[1:]]
    assert names == ["node 1", "└ supervisor/1", "  ├ node/1", "  └ worker/1.1", "    └ replica/a-0"]


def test_a_report_finds_what_is_lost_doubled_or_swapped_and_gives_each_gap_to_its_step():
    seen = Seen([0.9, 0.99, 2.5, 2.6], [0.9, 1.0, 1.1], written={0: 0, 1: 2, 2: 1, 3: 3}, kept={0: 0, 1: 2, 2: 1, 3: 1})
    report = make_report([Played(0, "none"), Played(1, "kill"), Played(2, "heal")], [seen], [(1.5, "Late")], 2.7, None)
    assert [(step.write_gap_ms, step.read_gap_ms) for step in report.steps] == [(90, 100), (1510, 1600), (100, 0)]
    assert report.problems == ["1 record lost", "1 record doubled", "1 record out of order"]
    assert [builtin["errors"] for builtin in msgspec.to_builtins(report.steps)] == [{}, {"Late": 1}, {}]


def test_the_example_scenarios_have_every_verb():
    scenarios = [read_scenario(ROOT / f"docs/examples/{name}.toml") for name in ("failover", "hosts")]
    assert {step.do for scenario in scenarios for step in scenario.step} == set(CHAOS_VERBS)


@pytest.mark.parametrize(
    ("content", "words"),
    [
        (b"", "step"),
        (b"[[step", "end of document"),
        (b"\xff", "utf-8"),
        (b'step = [{do = "kil"}]', "one of kill"),
        (b'step = [{do = "kill"}]', r"needs a target.*step\[0\]"),
        (b'step = [{do = "kill", target = 1, second = 1}]', "unknown field `second`"),
        (b'step = [{do = "kill", target = 1, seconds = nan}]', "seconds"),
    ],
)
def test_a_wrong_scenario_is_refused_with_its_place(tmp_path, content, words):
    (tmp_path / "wrong.toml").write_bytes(content)
    with pytest.raises(click.UsageError, match=words):
        read_scenario(tmp_path / "wrong.toml")


def completions(line):
    completer = ShellCompleter(lambda kind: [f"my {kind}", "my \x1b[2J"])
    return [completion.text.strip() for completion in completer.get_completions(Document(line), None)]


@pytest.mark.parametrize(
    ("line", "offered"),
    [
        ("cha", ["chaos"]),
        ("prog", ["program"]),
        ("jo", []),
        ("program res", ["restart", "resume"]),
        ("program restart billing --ho", ["--host"]),
        ("help actor res", ["restart", "resume"]),
        ("tree --pro", ["--problems", "--profile"]),
        ("tree -o ", ["table", "json"]),
        ("consume orders -g 'my g", ["'my group'"]),
        ("chaos pause --for 5s 1 ", ["'my target'"]),
        ("cluster unregister ", ["'my node'"]),
        ("queue redrive ", ["'my queue'"]),
        ("queue redrive mail --to ", ["'my topic'"]),
        ("topic grow orders ", []),
    ],
)
def test_completion_knows_what_each_place_takes(line, offered):
    assert completions(line) == offered


@given(st.lists(st.sampled_from(["watch", "1", "chaos", "kill", "-o", "'", '"', " ", " ", "\\"]), max_size=8))
def test_completion_offers_whole_words_for_any_line(parts):
    assert all(len(shlex.split(completion)) == 1 for completion in completions("".join(parts)))


def test_the_history_is_private_and_keeps_no_password(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    for line in ("tree", "profile set prod sasl.password=x", " topic ls"):
        History().store_string(line)
    assert list(History().load_history_strings()) == ["tree"]
    assert (tmp_path / "logeion/history").stat().st_mode & 0o077 == 0
