"""Which programs get a finding, what it says, and when it ends."""

import asyncio
from unittest import mock

import pytest

from logeion.actors import messages as m
from logeion.actors.metadata.image import ConfigChanged
from logeion.actors.node.findings import program_rules
from logeion.actors.node.findings.causes import Cause, explain_findings
from logeion.actors.node.findings.programs import ProgramFindings
from logeion.actors.node.findings.source import Viewer
from logeion.actors.node.monitor.figures.program_reports import Reported
from logeion.actors.node.monitor.lag.verdicts import Offsets
from logeion.client.queues.hangs import LongJobs
from logeion.console import jobs
from logeion.console.jobs import Pause, Restart, Scale
from logeion.findings.finding import Finding
from logeion.progress.facts import Member
from logeion.progress.verdict import History
from logeion.wire.copies import MARK
from tests.findings.programs import DOWN, TROUBLES, Program
from tests.findings.samples import build_image, with_isr

LATER = {"group": "billing", "name": "RetryLaterError", "text": "429"}
DAY_S = 86_400


@pytest.mark.parametrize("kind", TROUBLES)
def test_each_trouble_is_one_finding_with_its_error(kind):
    [finding] = TROUBLES[kind]().judge()
    assert (finding.kind, finding.subject, finding.command) == (kind, "program", ["program", "ls", "pay"])
    has_error = "The last error: ConnectionError: the provider is down." in finding.detail
    assert "web1" in finding.detail and has_error == (kind not in ("program_lost", "job_hangs"))


@pytest.mark.parametrize("kind", ["program_crashes", "handlers_fail", "records_given_up", "outbox_waits", "job_hangs"])
def test_a_finding_ends_with_its_cause(kind):
    assert TROUBLES[kind]().live(65 if kind == "records_given_up" else 35, in_per_s=20).kinds == []


@pytest.mark.parametrize(
    "healthy",
    [
        lambda: Program().live(400),
        lambda: Program().live(90, DOWN, in_per_s=10, failed=1, retries=1),
        lambda: Program().live(90, DOWN, every=40, in_per_s=0.05, failed=1),
        lambda: Program().live(30, in_per_s=10).live(12, DOWN, in_per_s=10, failed=50, outage_s=12).live(5),
        lambda: Program().live(30, LATER, overdue_s=0),
        lambda: Program().live(30, LATER, overdue_s=0).live(6, DOWN, every=6, failed=1, overdue_s=0),
        lambda: Program().crash(2, status=-9),
        lambda: Program().crash(status=0).kill(DAY_S),
        lambda: Program().live(10, outbox_s=5),
    ],
    ids=["idle", "retries mend", "rare", "blip", "later", "later and a retry", "two kills", "finished", "busy outbox"],
)
def test_a_healthy_program_has_no_finding(healthy):
    assert healthy().kinds == []


def test_nothing_that_an_operator_does_is_a_finding():
    program = Program(instances=2)
    for order in (*(Restart("web1", "one", number) for number in range(1, 6)), Scale(1, [2]), Pause(True)):
        program.machine.on_operator_commands([order])
        assert all(program.live(1).kinds == [] for _ in range(12))
    assert program.states() == ["paused"] * 2 and program.kill(60).kinds == []


def test_a_failed_instance_counts_until_it_is_restarted_or_its_runner_is_stopped():
    restarted, stopped = (Program(instances=2).crash(status=78).live(400) for _ in range(2))
    assert restarted.kinds == ["program_failed"]
    restarted.machine.on_operator_commands([Restart("web1", "one", 1)])
    stopped.machine.stop()
    assert restarted.live(2).kinds == stopped.live(2).kinds == []


@pytest.mark.parametrize("kind", ["program_lost", "program_failed"])
def test_a_program_that_no_longer_runs_stays_a_finding_until_a_runner_reports(kind):
    program = TROUBLES[kind]().kill(DAY_S)
    assert program.kinds == [kind]
    successor = Program("web2")
    successor.now = program.now
    assert program.judge(successor.live(1)) == []


def test_a_lost_host_is_a_warning_for_five_minutes_while_others_go_on():
    lost, other = Program().kill(30), Program("web2").live(30)
    assert [(finding.title, finding.level) for finding in lost.judge(other)] == [
        ("Program pay has lost a host", "warning")
    ]
    assert lost.kill(300).judge(other.live(300)) == []


def test_a_slow_crash_loop_is_one_finding_and_a_kill_shows_no_earlier_error():
    program = Program().crash(3, every=62, error=DOWN)
    assert program.kinds == ["program_crashes"]
    assert "SIGKILL" in (detail := program.crash(status=-9).judge()[0].detail) and "Error" not in detail


def test_many_failures_are_a_finding_although_retries_go_on():
    program = Program().live(40, DOWN, in_per_s=10, failed=3)
    assert program.kinds == ["handlers_fail"] and program.live(20, in_per_s=10).kinds == []


def test_an_outage_stays_a_finding_when_it_ends_a_relay():
    assert Program().live(6, DOWN, outage_s=60, failed=1).crash().live(6, DOWN, outage_s=3).kinds == ["handlers_fail"]
    successor = Program().live(6, DOWN, outage_s=60, failed=1).crash()
    assert successor.live(15).kinds == ["handlers_fail"] and successor.live(20).kinds == []


def test_a_record_that_is_postponed_again_and_again_is_a_warning():
    [finding] = Program().live(6, LATER, overdue_s=30).judge()
    assert finding.level == "warning" and "RetryLaterError: 429" in finding.detail


def test_a_postponed_record_hides_no_outage():
    both = Program().live(6, LATER, overdue_s=0, outage_s=25).judge()
    hosts = Program().live(6, LATER, overdue_s=30).judge(Program("web2").live(6, DOWN, outage_s=25))
    assert [finding.title for finding in both + hosts] == ["Program pay keeps failing"] * 2


def test_only_a_job_that_runs_far_longer_than_those_before_is_unusual():
    assert [watch_job(before_s, ended) for before_s, ended in ((1, 10), (1, 9), (6, 10))] == [True, False, False]


def watch_job(before_s, ended):
    long_jobs = LongJobs()
    long_jobs.find_unusual_start(0, ended, before_s)
    return long_jobs.find_unusual_start(10, ended, 60) == 10


def of_group(kind, detail="It needs more or faster consumers."):
    return Finding(kind, "error", "billing", "Group billing", detail, [], records=7)


def test_a_reader_takes_the_cause_from_its_program_and_letters_are_told_once():
    [outage], [letters] = TROUBLES["handlers_fail"]().judge(), TROUBLES["records_given_up"]().judge()
    for kind in ("stuck", "falling_behind", "no_progress"):
        [found] = explain_findings([of_group(kind)], {"billing": Cause(outage, "E: down")}, ())
        assert found.detail == "Program pay keeps failing. The last error: E: down. Its lag is 7."
    found = explain_findings([letters, of_group("dead_letters", "Two.")], {"billing": Cause(letters, "E")}, ())
    assert [finding.detail for finding in found] == ["Two. The last error: E."]


def test_a_queue_whose_jobs_fail_is_not_told_to_add_workers():
    failing = of_group("jobs_fail", "Often. The last error: E: down.")
    found = explain_findings([of_group("falling_behind"), failing], {}, ())
    assert [its.detail for its in found] == ["Group billing. The last error: E: down. Its lag is 7.", failing.detail]


def ask_node(program, *records, up_s=60, member="pay.web1.0-x", has_left=False, findings=()):
    """The programs' findings, and what becomes of the other ``findings``."""
    monitor, now_ms = mock.Mock(), int(1000 * program.now)
    monitor.node_state.image = build_image(*records, topics=["_job-status.pay"])
    monitor.started_ms = now_ms - 1000 * up_s
    group = m.GroupPositions("billing", 1, {}, assignees=[m.Assignee(Member(member, "", ""), {})])
    if has_left:
        group = m.GroupPositions("billing", 0, {}, histories=[("id", 0, History(last_member=Member(member, "", "")))])
    source = ProgramFindings(monitor, mock.Mock(get_or_refresh=mock.AsyncMock(return_value=Offsets(groups=[group]))))
    monitor.peers.system.now_ms.return_value = now_ms
    reported = Reported(jobs.job_from_reports("pay", program.reports, now_ms), program.reports)
    source.reports.recent.get_or_refresh = mock.AsyncMock(return_value=[reported])

    async def ask():
        return await source.find(Viewer()), await source.add_causes(Viewer(), list(findings))

    return asyncio.run(ask())


def test_a_runner_is_not_lost_while_the_cluster_could_not_take_its_reports():
    lost = TROUBLES["program_lost"]()
    assert len(ask_node(lost)[0].findings) == 1
    assert ask_node(lost, up_s=5)[0] == ask_node(lost, with_isr(1, topic="_job-status.pay"))[0] == ([], False)


def test_a_program_of_another_cluster_is_not_lost_when_its_mirror_stands_still():
    copied = ConfigChanged(resource="topic", name="_job-status.pay", key=MARK, value="east")
    assert ask_node(TROUBLES["program_lost"](), copied)[0] == ([], True)


def test_the_reports_of_a_program_that_failed_long_ago_are_not_all_decoded():
    program = Program().live(5, DOWN, failed=1).live(400, in_per_s=5)
    with mock.patch.object(program_rules, "decode_report", wraps=jobs.decode_report) as decode:
        assert program.kinds == [] and decode.call_count == 1


def test_a_group_that_waits_as_its_own_handler_has_asked_is_not_stuck():
    waiting, stuck = Program().live(6, LATER, overdue_s=0), [of_group("stuck")]
    assert ask_node(waiting, findings=stuck)[1] == []
    assert ask_node(waiting.live(6, DOWN, every=6, failed=1, overdue_s=0), findings=stuck)[1] == []
    assert ask_node(waiting, findings=stuck, member="other.web1.0-x")[1] == stuck


def test_a_stuck_group_whose_call_does_not_return_may_hang_but_a_long_call_alone_is_no_finding():
    program = Program()
    program.say("alive 300 the handler of orders[0] offset 7")
    program.live(42)
    own, (stuck, behind) = ask_node(program, findings=[of_group("stuck"), of_group("falling_behind")])
    assert not own.findings and behind == of_group("falling_behind")
    assert stuck.detail.startswith("Program pay may hang on web1: its work on one record has taken 40 s.")
    program.say("done the handler of orders[0] offset 7")
    assert ask_node(program.live(6), findings=[of_group("stuck")])[1] == [of_group("stuck")]


def test_a_group_without_a_consumer_gets_the_error_of_its_failed_program():
    (finding,) = ask_node(Program().crash(status=78, error=DOWN).live(6), findings=[of_group("no_consumer")])[1]
    assert "Program pay has failed. The last error: ConnectionError" in finding.detail


def test_a_job_that_has_run_to_its_end_is_not_missed_but_a_service_that_exits_with_0_is():
    job, absent = Program(), [of_group("no_consumer")]
    job.say("ends")
    assert ask_node(job.crash(status=0), has_left=True, findings=absent)[1] == []
    assert ask_node(job, has_left=True, member="other.web1.0-x", findings=absent)[1] == absent
    assert ask_node(Program().crash(status=0), has_left=True, findings=absent)[1] == absent


def restart(error=None, *, works=False, seconds=25, **figures):
    """The report after a restart of two instances that had work, of which the first then does this."""
    program = Program(instances=2)
    program.say("works")
    program.machine.on_operator_commands([Restart("web1", "one", 1)])
    program.live(2)
    if works:
        program.say("works")
    return program.live(seconds, error, **figures).machine.build_status()


def test_a_restart_stops_at_a_release_whose_handlers_all_fail():
    for status in (restart(DOWN, failed=1), restart(DOWN, outage_s=5)):
        assert status.restart_error.endswith("of instance 0 have failed, the last with ConnectionError")
        assert (status.restarting, status.instances[1].pid) == (False, 102)


def test_a_restart_goes_on_after_a_success_or_without_records():
    partial_outage = restart(DOWN, works=True, seconds=10, failed=9, outage_s=12)
    for status in (partial_outage, restart(), restart(LATER, overdue_s=0), restart(DOWN, every=20, failed=1)):
        assert (status.restarting, status.restart_error) == (False, "") and status.instances[1].pid != 102


@pytest.mark.parametrize("is_total", [True, False])
def test_a_restart_goes_on_only_if_the_old_release_has_stopped_working_too(is_total):
    program = Program(instances=2)
    program.say("works")
    program.live(8, DOWN, failed=9)
    if not is_total:
        program.say("works")
    program.machine.on_operator_commands([Restart("web1", "one", 1)])
    status = program.live(25, DOWN, failed=9).machine.build_status()
    assert (status.restarting, not status.restart_error, status.instances[1].pid != 102) == (False, is_total, is_total)


def test_the_status_topic_gets_no_text_of_an_error():
    status = TROUBLES["handlers_fail"]().crash(error=DOWN).machine.build_status()
    public = status.without_error_texts()
    assert "provider" in repr(status) and "provider" not in repr(public) and public.crash.name == "ConnectionError"
