"""A program's figures, from its counters through the progress pipe to ``program ls`` and ``top``."""

from __future__ import annotations

import json
import re

import msgspec
import pytest

from logeion.admin_api.steering import Tree
from logeion.cli.actors.tree_lines import format_tree_lines
from logeion.client import telemetry, troubles
from logeion.client.figures import PAUSES, Reporter
from logeion.console import jobs
from logeion.console.jobs import Figures, InstanceStatus, RunnerStatus
from logeion.runner.machine import SAMPLE_S, Limits, Stop
from logeion.runner.progress import PROCESSES_MAX
from tests.harness import otlp
from tests.harness.command import READY_S
from tests.harness.jobs import python, running_job
from tests.harness.polling import until
from tests.runner.test_machine import Host, running
from tests.runner.test_steering import says

# The first start ends by a failed job. The second runs a processor that feeds itself.
BUSY = """
import pathlib, sys, time, logeion
from logeion import streams
if not pathlib.Path("failed").exists():
    pathlib.Path("failed").touch()
    for job in logeion.connect().queue("busy", group="workers"):
        with job:
            raise ValueError
processor, topic = streams.Processor("busy"), logeion.Topic("busy")
@processor.on(topic)
def again(record, task):
    assert "opentelemetry" not in sys.modules
    time.sleep(0.02)
    task.send(topic, record.value)
streams.run(processor)
"""
# Its first record is rejected, and its second meets an outage.
WAITS = """
import logeion
from logeion.client.handlers import retrier
retrier.OUTAGE_S = 1.0
def handle(record):
    raise ConnectionError if record.offset else logeion.RejectError
with logeion.connect() as client, client.consume("waits", group="waits", safe=True) as records:
    records.run(handle, concurrency=1)
"""
SENDS = """
import logeion
with logeion.connect() as client, client.producer() as producer:
    producer.send("traced", b"x")
"""


def tell(host: Host, number: int, pid: int, **figures: float) -> None:
    host.machine.on_progress_data(number, f"figures {pid} {json.dumps(figures)}\n".encode(), host.now)


def shown(host: Host) -> Figures | None:
    status = host.machine.build_status()
    return jobs.job_from_reports("pay", [(0, status.record_key, msgspec.json.encode(status).decode())], 0).figures


def test_a_process_tells_recent_rates_and_each_failure_once(tmp_path, monkeypatch):
    class LagSource:
        def left(self):
            return {("g", "t", "0"): 3, ("g", "t", "1"): 4}

    for metric in telemetry.METRICS:
        monkeypatch.setattr(metric, "_totals" if isinstance(metric, telemetry.Counter) else "_sources", {})
    troubles._forget_after_fork()  # the handlers of earlier tests
    pipe, source = tmp_path / "pipe", LagSource()
    reporter = Reporter(str(pipe), 0)

    def told(now, last=False):
        pipe.write_text("")
        reporter.write_report(now, last=last)
        return msgspec.json.decode(pipe.read_text().split(" ", 2)[2], type=Figures)

    assert told(1) == Figures()
    telemetry.CONSUMED.add(10, "g", "t")
    telemetry.CONSUMED.add(30, "untimed", "t")
    telemetry.HANDLER_TIME.add(0.5, "g")
    telemetry.SENT.add(6, "t", "")
    telemetry.SENT.add(2, "t", "DeadlineError")
    telemetry.FAILED.add(1, "g", "t", "ValueError")
    telemetry.LATE.add(5, "g")
    telemetry.LAG.add_source(source.left)
    assert told(2) == Figures(in_per_s=20, out_per_s=3, lag=7, failed=3, late=5, handler_ms=50)
    telemetry.RESTORE_LEFT.add_source(source.left)
    assert told(4) == Figures(in_per_s=10, out_per_s=1.5, lag=7, restoring=7, handler_ms=50)
    assert [told(5 + second) for second in range(PAUSES)][-1] == Figures(lag=7, restoring=7)
    assert told(20, last=True) == Figures()
    telemetry.RETRIES.add(4, "g", "t")
    telemetry.DEAD_LETTERS.add(2, "g", "t")
    telemetry.OUTAGE_TIME.add_source(source.left)
    assert told(21) == Figures(lag=7, restoring=7, retries=4, dead_letters=2, outage_s=4)


def test_retries_and_letters_add_up_and_the_longest_outage_counts_while_it_is_told():
    host = running()
    tell(host, 0, 7, retries=5, dead_letters=1, outage_s=12)
    tell(host, 0, 7, retries=2, outage_s=13)
    tell(host, 1, 9, retries=1, dead_letters=1, outage_s=30)
    host.step(SAMPLE_S)
    assert shown(host) == Figures(retries=8, dead_letters=2, outage_s=30)
    host.step(SAMPLE_S)
    assert shown(host) == Figures(retries=8, dead_letters=2)


def test_figures_add_up_cause_no_reports_of_their_own_and_expire():
    host = running()
    tell(host, 0, 7, in_per_s=30, handler_ms=1, lag=5, failed=1)
    tell(host, 0, 8, out_per_s=4)
    tell(host, 1, 9, in_per_s=99, failed=1)
    tell(host, 1, 9, in_per_s=10, handler_ms=5, lag=1, failed=1)
    host.step()
    assert shown(host) is None
    host.step(SAMPLE_S)
    assert shown(host) == Figures(in_per_s=40, out_per_s=4, lag=6, failed=3, handler_ms=2)
    host.step(SAMPLE_S)
    assert shown(host) == Figures(failed=3)


def test_only_the_counts_outlive_an_instance_and_an_agent():
    host = running()
    tell(host, 0, 7, in_per_s=30, lag=5, failed=1, late=2)
    host.step(SAMPLE_S)
    successor = Host(Limits(instances=2), host.machine.build_status(), {0: 101, 1: 102})
    host.end(0, 1)
    assert shown(host) == shown(successor) == Figures(failed=1, late=2)


def test_figures_do_not_hide_a_hang():
    host = running()
    host.machine.on_progress_data(0, b"alive 2\n", host.now)
    host.step(1.5)
    tell(host, 0, 7, in_per_s=1)
    assert host.step(1) == [Stop(0, 101, force=True)]


@pytest.mark.parametrize("text", [b"", b"[]", b'{"lag": -1}', b'{"in_per_s": NaN}', b'{"in_per_s": 1e99}', b"\xff"])
def test_a_malformed_line_is_ignored(text):
    host = running()
    host.machine.on_progress_data(0, b"figures 7 %s\n" % text, host.now)
    host.step(SAMPLE_S)
    assert shown(host) is None


def test_no_figures_make_a_report_unreadable():
    host, most = running(), dict.fromkeys(Figures.__struct_fields__, jobs.COUNT_MAX)
    for pid in range(PROCESSES_MAX + 1):
        tell(host, 0, pid, **most | {"restoring": 1, "of_a_later_release": 1})
    host.step(SAMPLE_S)
    assert shown(host) == Figures(**most | {"restoring": PROCESSES_MAX})
    full = InstanceStatus(number=127, state="starting", pid=2**22, last_error="x" * jobs.ERROR_MAX, figures=shown(host))
    status = RunnerStatus(host="a", run="b", instances=[full] * jobs.INSTANCES_MAX)
    assert len(msgspec.json.encode(jobs.fit_report(status))) < jobs.REPORT_BYTES - 1_000


def test_the_report_of_an_older_runner_has_no_figures():
    old = '{"host": "a", "run": "b", "instances": [{"number": 0, "state": "running"}]}'
    job = jobs.job_from_reports("pay", [(0, "a/b", old)], 0)
    assert (job.running, job.figures) == (1, None)


@pytest.mark.parametrize(("outage_s", "problem"), [(0, ""), (12, "a: instance 1 waits for an outage to end")])
def test_a_wait_for_an_outage_is_the_problem_of_a_program_that_still_runs(outage_s, problem):
    instances = [
        jobs.InstanceStatus(number=0, state="running"),
        jobs.InstanceStatus(number=1, state="running", figures=Figures(retries=3, outage_s=outage_s)),
    ]
    report = msgspec.json.encode(jobs.RunnerStatus(host="a", run="b", wanted=2, instances=instances)).decode()
    job = jobs.job_from_reports("pay", [(0, "a/b", report)], 0)
    assert (job.state, job.problem.partition(": its log")[0]) == ("running", problem)
    *_, first, second = format_tree_lines(Tree(chaos=False, faults=[], nodes=[]), 200, 24, [job])
    assert ("outage" in first.plain, "waits for an outage" in second.plain) == (False, bool(outage_s))


@pytest.mark.parametrize(
    ("state", "problem"), [("running", "b: instance 0: exit code 1"), ("lost", "b: the runner has stopped reporting")]
)
def test_a_wait_for_an_outage_does_not_hide_the_problem_of_another_host(state, problem):
    waiting = InstanceStatus(number=0, state="running", figures=Figures(outage_s=12))
    failed = InstanceStatus(number=0, state="failed", last_error="exit code 1")
    runners = [
        RunnerStatus(host="a", run="r", instances=[waiting]),
        RunnerStatus(host="b", run="r", state=state, instances=[failed]),
    ]
    reports = [(0, runner.record_key, msgspec.json.encode(runner).decode()) for runner in runners]
    assert jobs.job_from_reports("pay", reports, 0).problem == problem


@pytest.mark.second_tier
def test_a_program_shows_its_figures_without_any_set_up(broker, client, tmp_path):
    client.admin.create_topic("busy", partitions=1)
    with client.producer() as producer:
        producer.send("busy", b"x")
    with running_job(tmp_path, broker.bootstrap, "busy", python(BUSY)) as runner:
        until(
            lambda: (its := runner.instance(0).figures) and its.handler_ms and its.out_per_s, READY_S, runner.log_tail
        )
        assert runner.instance(0).figures.handler_ms >= 10
        for line in ("program ls", "program ls busy", "top --once -i 0.5"):
            wanted = r"RESTARTS +IN/S +OUT/S +LAG +FAILED.*\nbusy.* 1 +[1-9]\d* +[1-9]\d* +\d+ +1 "
            until(lambda: re.search(wanted, says(broker.bootstrap, line)), 20, lambda: says(broker.bootstrap, line))  # noqa: B023


@pytest.mark.second_tier
def test_a_service_shows_its_retries_its_dead_letters_and_its_wait_for_an_outage(broker, client, tmp_path):
    client.admin.create_topic("waits", partitions=1)
    with client.producer() as producer:
        for value in (b"bad", b"good"):
            producer.send("waits", value)
    wanted = r"LAG +FAILED +RETRIES +DEAD-LETTERS +OUTAGE-S.*\nwaits.* 1 +[1-9]\d* +[1-9]\d* +1 +[1-9]"
    with running_job(tmp_path, broker.bootstrap, "waits", python(WAITS)) as runner:
        until(lambda: runner.instance(0).figures, READY_S, runner.log_tail)
        until(lambda: re.search(wanted, says(broker.bootstrap, "program ls waits")), READY_S, runner.log_tail)
        assert "instance 0 waits for an outage to end" in says(broker.bootstrap, "program ls")


@pytest.mark.second_tier
@pytest.mark.parametrize("around", ["runner", "program"])
def test_opentelemetry_instrument_traces_the_program_and_not_the_runner(around, broker, tmp_path):
    with otlp.receiving() as receiver:
        wrapper = receiver.python("OTEL_METRIC_EXPORT_INTERVAL=100")[:-1]
        outer, inner = (wrapper, []) if around == "runner" else ([], wrapper)
        with running_job(tmp_path, broker.bootstrap, around, inner + python(SENDS), wrapper=outer) as runner:
            assert runner.wait() == 0, runner.log_tail()
    assert [span.name for _, span in receiver.spans()] == ["send traced"]
    assert telemetry.SENT.name in {name for _, name in receiver.metrics()}
    assert not [path for path, body in receiver.posted if jobs.STATUS_PREFIX.encode() in body]
    assert "Traceback" not in runner.log.read_text()
