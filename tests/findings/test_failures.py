"""Dead letters and failing jobs, which are findings without a runner."""

import asyncio
from unittest import mock

import pytest

import logeion
from logeion.actors.messages import FAILING_ATTEMPTS, FAILING_MS
from logeion.actors.metadata.image import ConfigChanged
from logeion.actors.node.findings.failure_rules import parse_letter, report_letters
from logeion.actors.node.findings.failures import FailureFindings
from logeion.actors.node.findings.source import Viewer
from logeion.actors.rules.queue_settings import QueueSettings
from logeion.admin_api.shapes import ShownRecord
from logeion.console.labels import format_labels
from logeion.console.search import format_bytes_preview
from logeion.wire.copies import MARK
from tests.console.users import WITHIN_S, with_users
from tests.findings.samples import build_image, build_letter
from tests.harness.polling import until

# Its first three waits add up to 21 s.
SLOW = {"share.delivery.count.limit": "5", "share.retry.delay.ms": "3000"}


def test_a_flood_of_letters_is_an_error_and_a_few_or_older_ones_are_a_warning():
    def judge(count, age_s):
        letters = [parse_letter("dlq.billing", build_letter(offset)) for offset in range(count)]
        return report_letters("dlq.billing", letters, 1000 * age_s, is_cut=False, shows_error=True)

    assert [judge(*case).level for case in ((10, 5), (9, 5), (10, 60))] == ["error", "warning", "warning"]
    assert judge(1, 5).title == "Group billing has 1 new dead letter"
    assert judge(1, 5).detail.endswith("5 s ago. The last error: KeyError: 'vat'.")


def test_only_a_letter_counts_and_one_without_a_known_group_is_a_finding_of_its_topic():
    plain = ShownRecord(partition=0, offset=0, timestamp=0, headers=[("a", format_bytes_preview(b"b", 9))])
    assert parse_letter("dlq.x", plain) is None
    assert parse_letter("dlq.x", build_letter(0, group=None))[:2] == ("topic", "dlq.x")


def test_the_letters_that_a_mirror_copies_are_no_finding():
    monitor, copied = mock.AsyncMock(), ConfigChanged(resource="topic", name="dlq.theirs", key=MARK, value="east")
    monitor.node_state.image, monitor.peers.system.now_ms = build_image(copied, topics=["dlq.theirs", "dlq.ours"]), int
    monitor.search_log.return_value = mock.Mock(records=[build_letter(0)], low=0, high=0)
    monitor.offsets.fetch_group_positions.return_value = None
    [finding] = asyncio.run(FailureFindings(monitor).find_letters(Viewer())).findings
    assert "dlq.ours" in finding.detail


def test_a_queue_whose_jobs_wait_for_a_retry_is_not_empty():
    labels = [format_labels({"activity": "caught_up", "delayed": delayed}, "queue") for delayed in (0, 3)]
    assert labels == ["empty", "waits to retry"]


@pytest.mark.parametrize(
    ("configs", "attempts"),
    [({}, 10), ({"share.retry.delay.ms": "60000"}, 3), (SLOW, 3)],
    ids=["default", "slow", "few"],
)
def test_a_job_keeps_failing_once_its_waits_add_up_to_20_s(configs, attempts):
    assert QueueSettings.from_configs(configs).count_lasting_attempts(FAILING_ATTEMPTS, FAILING_MS) == attempts


def read_details(http):
    return {row["kind"]: row["detail"] for row in http.get("/api/attention").json()["rows"]}


def fail(record):
    raise logeion.RejectError("card 4242 is stolen")


@pytest.mark.second_tier
def test_each_node_finds_letters_and_failing_jobs_until_they_are_gone_and_only_their_readers_see_the_error(tmp_path):
    with with_users(tmp_path) as users, users.root.producer() as producer:
        for topic in ("orders", "mails"):
            users.admin.create_topic(topic, partitions=1)
            producer.send(topic, b"x").result()
        with users.root.consume("orders", group="billing", safe=True, until="end") as orders:
            orders.run(fail, concurrency=1)
        users.admin.alter_queue("mailer", set_values=SLOW)
        with users.root.queue("mails", group="mailer") as queue:
            for job in queue:
                job.release(ConnectionError("no gateway"))
                if job.delivery_count == 3:
                    break
            users.add("blind", ("describe", "topic", "*"))
            users.add("viewer", ("describe", "topic", "*"), ("describe", "group", "*"))
            users.add("reader", ("read", "topic", "*"), ("all", "group", "*"))
            for node in (1, 2):
                http = users.log_in("reader", node)
                until(lambda: {"dead_letters", "jobs_fail"} <= read_details(http).keys(), WITHIN_S)  # noqa: B023
                found = read_details(http)
                assert "card 4242 is stolen" in found["dead_letters"] and "ConnectionError" in found["jobs_fail"]
                assert "gateway" not in found["jobs_fail"], "with ACLs, a queue's letters have no texts"
            hidden = read_details(users.log_in("viewer"))
            assert hidden.keys() == found.keys() and "last error" not in str(hidden)
            assert read_details(users.log_in("blind")) == {}
        users.admin.delete_topic("mails")
        users.admin.redrive("billing")
        until(lambda: not {"dead_letters", "jobs_fail"} & read_details(http).keys(), WITHIN_S)
