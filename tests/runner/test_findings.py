"""Real programs that fail: from their exceptions through the runner to the findings."""

from pathlib import Path

import pytest

from logeion.console.jobs import ERRORS_PREFIX, STATUS_PREFIX
from tests.console.users import WITHIN_S, with_users
from tests.harness.command import run_logeion
from tests.harness.jobs import python, running_job
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier

CRASHES = "import logeion; raise KeyError('card 4242, at https://ada:secret@pay.example/')"
# With the file "broken", each order fails.
BILLING = """
import os, logeion
is_broken = os.path.exists("broken")
def bill(order):
    if is_broken:
        raise ConnectionError("the provider is down")
    print("billed", flush=True)
with logeion.connect() as client, client.consume("orders", group="billing", safe=True) as orders:
    orders.run(bill, concurrency=1)
"""
# One event is for a topic that refuses it.
RELAY = """
import sqlite3, logeion
from logeion.database import create_tables, run_relay, save_event
with sqlite3.connect("shop.db") as database:
    create_tables(database)
with database:
    database.execute("BEGIN IMMEDIATE")
    save_event(database, "small", bytes(2000))
with logeion.connect() as client:
    client.admin.create_topic("small", configs={"max.message.bytes": "500"})
    run_relay(client, lambda: sqlite3.connect("shop.db"))
"""


PROCESSOR = """
import logeion
from logeion import streams
pricing = streams.Processor("pricing")
pricing.on(logeion.Topic("prices", value=int))(lambda price, task: 1 / price.value)
streams.run(pricing)
"""


def test_top_has_the_error_of_a_processor_that_has_stopped(broker, client, tmp_path):
    client.admin.create_topic("prices", partitions=1)
    with client.producer() as producer:
        producer.send("prices", b"0")
    with running_job(tmp_path, broker.bootstrap, "pricing", python(PROCESSOR)) as runner:
        assert runner.wait() == 1

    def read_top():
        return " ".join(run_logeion("top", "--once", "-b", broker.bootstrap).stdout.split())

    until(lambda: "prices[0] offset 0: ZeroDivisionError" in read_top(), WITHIN_S, read_top, pause_s=1)


def read_details(http):
    return {row["name"]: row["detail"] for row in http.get("/api/attention").json()["rows"]}


def test_only_a_reader_of_errors_gets_their_texts_and_a_failed_program_can_be_removed(tmp_path):
    with with_users(tmp_path / "nodes") as users:
        with running_job(tmp_path, users.nodes.bootstrap, "pay", python(CRASHES), "--max-restarts=0") as runner:
            assert runner.wait() == 1
        sees, reads = (("read", "topic", prefix + "pay") for prefix in (STATUS_PREFIX, ERRORS_PREFIX))
        for user, acls in {"blind": [reads], "viewer": [sees], "reader": [sees, reads]}.items():
            users.add(user, *acls)
        for node in (1, 2):
            reader = users.log_in("reader", node)
            until(lambda: "KeyError: 'card 4242" in read_details(reader).get("pay", ""), WITHIN_S)  # noqa: B023
        assert "secret" not in read_details(reader)["pay"] and read_details(users.log_in("blind")) == {}
        read_token = Path(users.nodes.details["nodes"][0]["token_file"]).with_name("read.token").read_text().strip()
        for http in (users.log_in("viewer"), monitor := users.http(read_token)):
            assert "The last error: KeyError. " in read_details(http)["pay"]
            assert "4242" not in http.get("/api/jobs").text
        subjects = [monitor.get("/api/attention").json()["rows"][0]["subject"]]
        del monitor.headers["user-agent"]  # as a command of 0.6.0
        assert [*subjects, monitor.get("/api/attention").json()["rows"][0]["subject"]] == ["program", "client"]
        metrics = monitor.get("/metrics/cluster").text
        assert 'logeion_findings{kind="program_failed",level="error"} 1' in metrics and "KeyError" not in metrics
        with users.root.consume(STATUS_PREFIX + "pay", until="end") as reports:
            assert {b"4242" in report.value for report in reports} == {False}
        assert users.with_token().post("/api/mute/add", json={"subject": "program", "name": "p*"}).status_code == 200
        until(lambda: reader.get("/api/attention").json()["muted"] == 1, WITHIN_S)
        assert run_logeion("topic", "delete", "_job-*.pay", "--yes", "-b", users.nodes.bootstrap).returncode == 0
        until(lambda: reader.get("/api/attention").json()["muted"] == 0, WITHIN_S)


@pytest.mark.release
def test_a_bad_release_stops_its_restart_and_top_has_the_errors_of_a_group_and_an_outbox(broker, client, tmp_path):
    client.admin.create_topic("orders", partitions=1)
    with (
        running_job(tmp_path, broker.bootstrap, "relay", python(RELAY), host="a"),
        running_job(tmp_path, broker.bootstrap, "billing", python(BILLING)) as runner,
        client.producer() as producer,
    ):
        producer.send("orders", b"good").result()
        until(lambda: "billed" in runner.log.read_text() and runner.instance(0).figures, WITHIN_S, runner.log_tail)
        assert run_logeion("program", "pause", "billing", "-b", broker.bootstrap).returncode == 0
        (tmp_path / "broken").touch()
        producer.send("orders", b"good too").result()
        assert run_logeion("program", "resume", "billing", "-b", broker.bootstrap).returncode == 0
        until(lambda: runner.status().error, WITHIN_S, runner.log_tail)
        done = run_logeion("program", "restart", "billing", "-b", broker.bootstrap, timeout=120)
        assert done.returncode == 1 and "have failed, the last with ConnectionError" in done.stderr

        def read_top():
            return " ".join(run_logeion("top", "--once", "-b", broker.bootstrap).stdout.split())

        wanted = ("Program billing keeps failing", "Error: the provider is down", "in its outbox", "error: topic small")
        until(lambda: all(map(read_top().__contains__, wanted)), 2 * WITHIN_S, read_top, pause_s=2)
