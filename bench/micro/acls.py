"""What 1,000 ACLs cost a request: `python -m bench.micro.acls`.

Two brokers run side by side, one without an authorizer and one with the ACLs. They get the cheapest requests in short
turns, so that the machine's changing speed hits both alike. Each round starts both brokers anew, because two equal
processes differ by a percent or two. The check is also timed alone, which is more exact than the difference.
"""

from __future__ import annotations

import argparse
import contextlib
import statistics
import tempfile
import time
import timeit
from collections.abc import Callable, Iterator
from pathlib import Path

import logeion
from bench.harness import report
from bench.harness.processes import tree
from logeion.actors.gateway.core.rights import TOPIC, WRITE, Access, Rights
from logeion.actors.metadata import security as stored
from logeion.actors.rules.authorizer import Authorizer
from logeion.actors.settings.config import AclsSection
from logeion.client.acls import fields_of
from tests.harness.broker import running_broker
from tests.harness.wire_client import WireClient

NAME, TURN = "team-7.orders", 100
ACLS = [
    logeion.Acl("ANONYMOUS", "all", "topic", "team-7.", prefixed=True),
    *(logeion.Acl(f"user-{n}", "read", "topic", NAME) for n in range(333)),
    *(logeion.Acl("ANONYMOUS", "write", "topic", f"team-{n}.", prefixed=True) for n in range(333)),
    *(logeion.Acl("*", "read", "topic", f"team-{n}.secret", deny=True) for n in range(333)),
]
REQUESTS: dict[str, Callable[[WireClient], object]] = {
    "Produce": lambda client: client.produce(NAME, 0),
    "Fetch": lambda client: client.fetch({(NAME, 1): 0}).responses[0].partitions[0].records[0],
}


@contextlib.contextmanager
def broker_with(acls: bool) -> Iterator[tuple[WireClient, list[int]]]:
    """A connection, and the CPU clocks of the broker's processes, numbered as by Linux's clock_getcpuclockid."""
    with tempfile.TemporaryDirectory(prefix="logeion-bench-") as folder:
        settings = Path(folder, "node.toml")
        settings.write_text('[storage]\nflush = "os"\n' + acls * "[acls]\nenabled = true\nallow_if_no_acl = true\n")
        with running_broker(Path(folder), "--config", str(settings)) as broker:
            with WireClient(broker.bootstrap) as client, logeion.Admin(bootstrap_servers=broker.bootstrap) as admin:
                admin.create_acls(ACLS if acls else ())
                client.create(NAME, 2)
                client.produce(NAME, 1)
                yield client, [~pid << 3 | 2 for pid in tree(broker.pid)]


def turn(request: Callable[[WireClient], object], client: WireClient, clocks: list[int]) -> float:
    """The broker's CPU time for one request, in µs."""

    def used_ns() -> int:
        return sum(map(time.clock_gettime_ns, clocks))

    before = used_ns()
    for _ in range(TURN):
        request(client)
    return (used_ns() - before) / TURN / 1000


def check_alone() -> dict[str, float]:
    """The µs of a check that was made before, and of a first one."""
    image = stored.SecurityImage()
    for kind, name, pattern_type, *entry in map(fields_of, ACLS):
        image.apply(stored.AclChanged(acl=stored.Acl(kind, pattern_type, name, *entry)))
    access, authorizer = Access(AclsSection(enabled=True), image, time.monotonic), Authorizer(image, (), False)
    client = Rights(access, "User:ANONYMOUS", "127.0.0.1")
    calls = {
        "repeated": lambda: access.denial(client, WRITE, TOPIC, NAME),
        "first": lambda: authorizer.allows(client.principal, client.host, WRITE, TOPIC, NAME),
    }
    return {name: statistics.median(timeit.repeat(call, number=10_000)) * 100 for name, call in calls.items()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--turns", type=int, default=30, help=f"of {TURN} requests, for each broker in each round")
    options = parser.parse_args()
    rounds: dict[str, list[tuple[float, float]]] = {name: [] for name in REQUESTS}
    for _ in range(options.rounds):
        with broker_with(False) as plain, broker_with(True) as guarded:
            for name, request in REQUESTS.items():
                pairs = [(turn(request, *plain), turn(request, *guarded)) for _ in range(options.turns)]
                more = statistics.median(100 * (after / before - 1) for before, after in pairs)
                rounds[name].append((statistics.median(before for before, _ in pairs), more))
    alone = check_alone()
    report.append("acls", vars(options), rounds | {"check_us": alone})
    rows = []
    for name, figures in rounds.items():
        costs, percents = zip(*figures, strict=True)
        rows.append([name, statistics.median(costs), statistics.median(percents), min(percents), max(percents)])
    print(report.heading(f"{len(ACLS)} ACLs"))
    print(report.table(["request", "CPU µs without", "% more with ACLs", "lowest round", "highest round"], rows))
    print(f"\nThe check alone: {alone['repeated']:.2f} µs; the first of a client and topic: {alone['first']:.1f} µs.")


if __name__ == "__main__":
    main()
