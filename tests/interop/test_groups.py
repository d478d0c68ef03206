"""Consumer groups as every foreign client lives in them: share, commit, leave, come back, and be missed."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.harness.members.driver import PATIENCE_S, MemberProcess, until_owned, until_told
from tests.harness.peers import NODE_MODULES, TOOLS, java_program
from tests.harness.polling import until
from tests.harness.tools import ROOT, marked, require_file
from tests.interop.clients import Record
from tests.interop.conftest import need_java, need_kcat, need_node

PARTITIONS = 4
pytestmark = [pytest.mark.second_tier, pytest.mark.timeout(6 * PATIENCE_S)]
MakeTopic = Callable[..., str]
Start = Callable[..., MemberProcess]


class KcatMember(MemberProcess):
    """kcat -G: it commits by itself, tells what it owns on standard error, and leaves at SIGTERM."""

    def __init__(self, errors: Path, **options: Any) -> None:
        command = ["kcat", "-b", options["bootstrap"], "-G", options["group"], *options["topics"]]
        command += ["-u", "-J", "-X", "auto.offset.reset=earliest"]
        command += ["-X", "heartbeat.interval.ms=300", "-X", "auto.commit.interval.ms=100"]
        super().__init__(command, errors)

    def parse(self, line: str) -> list[dict[str, Any]]:
        shown = json.loads(line)
        return [
            {
                "event": "record",
                "topic": shown["topic"],
                "partition": shown["partition"],
                "offset": shown["offset"],
                "value": shown["payload"],
            }
        ]

    @property
    def owned(self) -> set[tuple[str, int]]:
        # kcat writes a line in pieces, so what follows the last line break does not count yet.
        lines = [line for line in self.errors.read_text().split("\n")[:-1] if "rebalanced" in line]
        if not lines or "assigned: " not in lines[-1]:
            return set()
        found = set()
        for part in lines[-1].partition("assigned: ")[2].split(", "):
            topic, _, number = part.partition(" [")
            found.add((topic, int(number.rstrip("]"))))
        return found

    def close(self, seconds: float = PATIENCE_S) -> None:
        self.process.terminate()
        until(lambda: self.process.poll() is not None, seconds, self.story())
        self.end()


def in_environment(name: str, errors: Path, **options: Any) -> MemberProcess:
    """A member whose client has an environment of its own."""
    python = require_file(TOOLS / name / "bin/python", "make tools")
    options["folder"] = str(errors.with_suffix(".state"))
    command = [str(python), "-m", f"tests.harness.members.{name}_", json.dumps(options)]
    return MemberProcess(command, errors, {"PYTHONPATH": str(ROOT)})


@pytest.fixture
def start(bootstrap: str, tmp_path: Path) -> Iterator[Start]:
    """Start a member of this kind; all are ended with the test."""
    members: list[MemberProcess] = []

    def make(kind: str, **options: Any) -> MemberProcess:
        errors = tmp_path / f"{kind}-{len(members)}.err"
        options["bootstrap"] = bootstrap
        client, _, protocol = kind.partition(" ")
        if protocol == "848":
            options["protocol"] = "consumer"
        match client:
            case "kafkajs":
                need_node()
                program = ROOT / "tests/interop/kafkajs/member.js"
                command = ["node", str(program), json.dumps(options)]
                member = MemberProcess(command, errors, {"NODE_PATH": str(NODE_MODULES)})
            case "java":
                need_java()
                member = MemberProcess(java_program("Member", json.dumps(options)), errors)
            case "kcat":
                need_kcat()
                member = KcatMember(errors, **options)
            case "faststream" | "quixstreams":
                member = in_environment(client, errors, **options)
            case _:
                module = {"kafka-python": "kafka_python", "aiokafka": "aiokafka_", "confluent": "confluent"}[client]
                member = MemberProcess.python(module, errors, **options)
        members.append(member)
        return member

    yield make
    for member in members:
        member.end()


ALL = (
    "kafka-python",
    "aiokafka",
    "confluent",
    "confluent 848",
    "kafkajs",
    "kcat",
    "java",
    "java 848",
    "faststream",
    "quixstreams",
)
# These commit by themselves, and cannot be told to.
BY_THEMSELVES = ("kcat", "faststream", "quixstreams")


@pytest.fixture
def produce(client_named: Callable[[str], Any]) -> Callable[[str, int, int], None]:
    """``count`` numbers from ``first`` on, dealt to the partitions."""

    def send(topic: str, first: int, count: int, partitions: int = PARTITIONS) -> None:
        for partition in range(partitions):
            dealt = [Record(value=str(n).encode()) for n in range(first, first + count) if n % partitions == partition]
            client_named("confluent-kafka").produce(topic, partition, dealt)

    return send


def everything(topic: str) -> set[tuple[str, int]]:
    return {(topic, partition) for partition in range(PARTITIONS)}


def until_taken(members: list[MemberProcess], values: range, seconds: float = PATIENCE_S) -> None:
    wanted = {str(value) for value in values}
    until_told(lambda: {value for member in members for value in member.values} >= wanted, seconds, members)


@pytest.mark.parametrize("kind", marked(pytest.mark.release, ALL, but={*ALL} - {"java"}))
def test_members_share_commit_leave_and_come_back(
    kind: str, start: Start, make_topic: MakeTopic, produce: Callable[..., None]
) -> None:
    topic = make_topic(partitions=PARTITIONS)
    produce(topic, 0, 100)
    options = {"group": f"group-of-{topic}", "topics": [topic]}
    first = start(kind, **options)
    until_owned([first], everything(topic))
    until_taken([first], range(100))
    if kind not in BY_THEMSELVES:
        first.commit()
    second = start(kind, **options)
    until_owned([first, second], everything(topic))
    assert len(first.owned) == len(second.owned) == 2
    produce(topic, 100, 100)
    until_taken([first, second], range(100, 200))
    assert not set(second.values) & {str(n) for n in range(100)} or kind in BY_THEMSELVES, (
        "given again what was committed"
    )
    if kind not in BY_THEMSELVES:
        first.commit()
        second.commit()
    first.close()
    until_owned([second], everything(topic))
    produce(topic, 200, 100)
    until_taken([second], range(200, 300))
    if kind not in BY_THEMSELVES:
        second.commit()
    second.close()
    produce(topic, 300, 100)
    third = start(kind, **options)
    until_taken([third], range(300, 400))
    assert set(third.values) == {str(n) for n in range(300, 400)}, "resumed where the group had stopped"
    third.close()


AT_DEFAULTS = ("kafka-python", "aiokafka", "confluent", "confluent 848", "kafkajs", "java", "java 848")


@pytest.mark.parametrize("kind", AT_DEFAULTS)
def test_the_first_record_reaches_a_new_group_at_defaults(
    kind: str, start: Start, make_topic: MakeTopic, produce: Callable[..., None]
) -> None:
    topic = make_topic(partitions=PARTITIONS)
    produce(topic, 0, 10)
    member = start(kind, group=f"first-of-{topic}", topics=[topic], heartbeat_ms=0)
    until_told(lambda: member.records, PATIENCE_S, [member])


COOPERATIVE = ("kafka-python", "confluent", "java")


@pytest.mark.parametrize(
    "kind", marked(pytest.mark.release, (*COOPERATIVE, "confluent 848"), but=["confluent", "confluent 848"])
)
def test_a_member_keeps_what_it_need_not_give_up(kind: str, start: Start, make_topic: MakeTopic) -> None:
    topic = make_topic(partitions=PARTITIONS)
    options = {"group": f"cooperative-{topic}", "topics": [topic]}
    if kind in COOPERATIVE:
        options["strategy"] = "cooperative-sticky"
    first = start(kind, **options)
    until_owned([first], everything(topic))
    seen = len(first.of("owns"))
    second = start(kind, **options)
    until_owned([first, second], everything(topic))
    kept = first.owned
    for event in first.of("owns")[seen:]:
        assert kept <= {(name, number) for name, number in event["partitions"]}, "gave up what it could have kept"
    second.close()
    until_owned([first], everything(topic))


@pytest.mark.parametrize(
    "kind",
    marked(
        pytest.mark.release, ("kafka-python", "confluent", "java", "confluent 848"), but=["confluent", "confluent 848"]
    ),
)
def test_a_static_member_that_comes_back_in_time_moves_nobody(kind: str, start: Start, make_topic: MakeTopic) -> None:
    topic = make_topic(partitions=PARTITIONS)
    options = {"group": f"static-{topic}", "topics": [topic], "session_ms": int(PATIENCE_S * 1000)}
    stays = start(kind, **options, instance="stays")
    goes = start(kind, **options, instance="goes")
    until_owned([stays, goes], everything(topic))
    its = goes.owned
    assigned = len(stays.of("assigning"))
    if kind == "confluent 848":
        goes.close()  # of this protocol a static member says that it leaves for a while
    else:
        goes.kill()
    back = start(kind, **options, instance="goes")
    until_told(lambda: back.owned == its, PATIENCE_S, [back, stays])
    assert len(stays.of("assigning")) == assigned, "the others did not notice"


@pytest.mark.parametrize(
    "kind",
    marked(
        pytest.mark.release,
        ("kafka-python", "aiokafka", "confluent", "confluent 848", "java", "java 848"),
        but=["kafka-python", "confluent 848"],
    ),
)
def test_a_pattern_takes_in_a_topic_that_comes_later(
    kind: str, start: Start, make_topic: MakeTopic, client_named: Callable[[str], Any]
) -> None:
    topic = make_topic(partitions=1)
    member = start(kind, group=f"pattern-{topic}", pattern=f"{topic}.*")
    until_told(lambda: member.owned == {(topic, 0)}, PATIENCE_S, [member])
    maker = client_named("confluent-kafka")
    maker.create_topic(f"{topic}-later", 1, {})
    try:
        until_told(lambda: member.owned == {(topic, 0), (f"{topic}-later", 0)}, PATIENCE_S, [member])
    finally:
        maker.delete_topic(f"{topic}-later")


def test_what_a_dead_member_owned_is_owned_again(start: Start, make_topic: MakeTopic) -> None:
    topic = make_topic(partitions=PARTITIONS)
    pairs = []
    for kind in ("aiokafka", "confluent"):
        options = {"group": f"dead-{kind}-{topic}", "topics": [topic], "session_ms": 6_000}
        pairs.append((start(kind, **options), start(kind, **options)))
    for pair in pairs:
        until_owned(list(pair), everything(topic))
    for _, victim in pairs:
        victim.kill()
    for survivor, _ in pairs:
        until_owned([survivor], everything(topic))


@pytest.mark.parametrize(
    ("kind", "options"),
    # With a java.util.regex.Pattern, Java's client matches the names itself, and joins with an empty subscription.
    [("java 848", {}), ("java 848", {"client_matches": True}), ("confluent 848", {})],
    ids=["java 848", "java 848 Pattern", "confluent 848"],
)
def test_a_quoted_pattern_that_matches_no_topic_yet_waits_for_the_first(
    kind: str, options: dict[str, bool], start: Start, make_topic: MakeTopic, client_named: Callable[[str], Any]
) -> None:
    topic = f"{make_topic(partitions=1)}.later"
    member = start(kind, group=f"early-{topic}", pattern=rf"\Q{topic}\E", **options)
    until_told(lambda: member.of("subscribing"), PATIENCE_S, [member])
    maker = client_named("confluent-kafka")
    watcher = start("confluent 848", group=f"early-{topic}", topics=[topic.removesuffix(".later")])
    until_told(lambda: watcher.owned, PATIENCE_S, [watcher, member])  # the group has had time to refuse the first one
    maker.create_topic(topic, 1, {})
    try:
        until_told(lambda: member.owned == {(topic, 0)}, PATIENCE_S, [member])
    finally:
        maker.delete_topic(topic)


@pytest.mark.parametrize("new", marked(pytest.mark.release, ["java 848", "confluent 848"], but=["confluent 848"]))
@pytest.mark.parametrize(
    "old",
    marked(
        pytest.mark.release,
        ["kafka-python", "aiokafka", "confluent", "kafkajs", "java", "java cooperative"],
        but=["java"],
    ),
)
def test_a_live_group_moves_to_the_other_protocol_and_back(
    old: str, new: str, start: Start, make_topic: MakeTopic, produce: Callable[..., None]
) -> None:
    topic = make_topic(partitions=PARTITIONS)
    options: dict[str, Any] = {"group": f"moves-{topic}", "topics": [topic], "commits": True}
    told = options | ({"strategy": "cooperative-sticky"} if old.endswith("cooperative") else {})
    old = old.removesuffix(" cooperative")
    members = [start(old, **told), start(old, **told)]
    until_owned(members, everything(topic))
    gone: list[MemberProcess] = []
    sent = 0
    for kind in (new, new, old, old):
        produce(topic, sent, 100)
        sent += 100
        until_taken(gone + members, range(sent))
        leaver = members.pop(0)
        leaver.close()
        gone.append(leaver)
        members.append(start(kind, **(told if kind == old else options)))
        until_owned(members, everything(topic))
    produce(topic, sent, 100)
    until_taken(gone + members, range(sent + 100))
    values = [value for member in gone + members for value in member.values]
    assert len(values) == len(set(values)), "a record was given again: its offset was lost, or it had two owners"
    assert [member.of("error") for member in gone + members] == [[]] * 6
    for member in members:
        member.close()
