"""Our authorizer against Apache Kafka's own StandardAuthorizer, on random sets of rules."""

from __future__ import annotations

import subprocess
from collections import Counter
from random import Random

import msgspec
import pytest

from logeion.actors.metadata.security import Acl, AclChanged, SecurityImage
from logeion.actors.rules.authorizer import AclFilter, Authorizer
from tests.harness.peers import KAFKA_LIBS, java_program
from tests.harness.tools import require_file, require_tool

pytestmark = pytest.mark.second_tier

# Few values, so that rules overlap.
NAMES = ("a", "ab", "abc", "abd", "b", "ba", "A", "*", "a*")
USERS = ("User:ada", "User:bob", "Group:ada")
HOSTS = ("127.0.0.1", "127.0.0.2")


def one_set(seed: int) -> list[tuple[str, int | None]]:
    """The lines for Decisions.java, each with our answer if the line is a question."""
    chance = Random(seed)
    pick = chance.choice
    kinds, operations = chance.sample(range(2, 8), 2), [8, *chance.sample(range(3, 16), 3)]
    image, is_open = SecurityImage(), chance.random() < 0.3
    for _ in range(chance.randrange(25)):
        client = pick((*USERS, "User:*", "User:*", "Group:*", "User:root")), pick((*HOSTS, "*", "*"))
        acl = Acl(pick(kinds), pick((3, 4)), pick(NAMES), *client, pick((2, *operations)), pick((2, 3, 3)))
        image.apply(AclChanged(acl=acl))
        if chance.random() < 0.1:
            image.apply(AclChanged(acl=acl, removed=True))
    authorizer = Authorizer(image, ["User:root"], is_open)
    steps: list[tuple[str, Acl | AclFilter, int | None]] = [("acl", acl, None) for acl in image.all_acls()]
    for number in range(20):
        rule = Acl(
            pick(kinds), 3, pick((*NAMES, "abcd")), pick((*USERS * 5, "User:root")), pick(HOSTS), pick(operations), 3
        )
        asked = rule.principal, rule.host, rule.operation, rule.resource_type
        steps.append(("may", rule, authorizer.allows(*asked, rule.name)))
        if number < 4:
            steps.append(("some", rule, authorizer.allows_any_resource(*asked)))
            pattern = pick((1, rule.resource_type)), pick((1, 2, 3, 4)), pick((None, rule.name, rule.name))
            entry = (
                pick((None, rule.principal)),
                pick((None, None, "*")),
                pick((1, 1, rule.operation)),
                pick((1, 1, 2, 3)),
            )
            selection = AclFilter(*pattern, *entry)
            steps.append(("count", selection, len(selection.matching_acls(image))))
    lines = [(" ".join(map(str, (verb, *msgspec.structs.astuple(what)))), ours) for verb, what, ours in steps]
    return [(f"new {is_open}", None), *lines]


@pytest.mark.timeout(300)
@pytest.mark.parametrize("sets", [1_000, pytest.param(10_000, marks=pytest.mark.release)])
def test_decisions_and_filters_equal_kafkas(sets: int) -> None:
    require_tool("javac", "install JDK 25")
    require_file(KAFKA_LIBS, "make tools")
    lines = [(seed, *line) for seed in range(sets) for line in one_set(seed)]
    text = "\n".join(line for _, line, _ in lines)
    done = subprocess.run(java_program("Decisions"), input=text, capture_output=True, text=True, timeout=240)
    assert done.returncode == 0, done.stderr
    questions = [line for line in lines if line[2] is not None]
    different = [
        question for question, kafkas in zip(questions, done.stdout.split(), strict=True) if question[2] != int(kafkas)
    ]
    outcomes = Counter((line.split()[0], bool(ours)) for _, line, ours in questions)
    print(f"{sets} sets, {len(questions)} questions, {len(different)} different answers: {dict(outcomes)}")
    assert not different[:10]
    assert len(outcomes) == 6 and min(outcomes.values()) > sets / 2
