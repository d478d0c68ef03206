"""When instances start and stop, what a progress pipe says, and what readers make of reports."""

from __future__ import annotations

import signal

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from logeion.console import jobs
from logeion.console.jobs import InstanceStatus, Pause, Restart, RunnerStatus, Scale
from logeion.runner.machine import SETTLE_S, SILENT_SETTLE_S, Clear, Effect, Limits, RunnerMachine, Say, Start, Stop
from logeion.runner.progress import LOOPS_MAX, Watch


class Host:
    """A machine whose cluster answers at once, and whose programs start at once."""

    def __init__(self, limits: Limits, earlier: RunnerStatus | None = None, living: dict[int, int] | None = None):
        self.now, self.reached, self.launches = 0.0, True, True
        earlier = earlier or RunnerStatus(host="a", run="one", wanted=limits.instances)
        self.machine = RunnerMachine(limits, earlier, living or {}, self.now, 100)

    def step(self, seconds: float = 0.0) -> list[Effect]:
        self.now += seconds
        effects = self.machine.step(self.now)
        for clear in [effect for effect in effects if isinstance(effect, Clear)]:
            self.machine.on_cleanup_done(clear.number, reached=self.reached)
        effects += self.machine.step(self.now)
        for number, instance in self.machine.instances.items():
            if self.launches and instance.incarnation and not instance.pid:
                self.machine.on_instance_launched(number, instance.incarnation, self.now)
        return [effect for effect in effects if not isinstance(effect, Say)]

    def end(self, number: int, status: int | None) -> list[Effect]:
        self.machine.on_instance_exited(number, self.machine.instances[number].incarnation, status, self.now)
        return self.step()

    def order(self, *orders: jobs.Order) -> list[Effect]:
        self.machine.on_operator_commands(orders)
        return self.step()

    def states(self) -> list[str]:
        return [instance.state for instance in self.machine.build_status().instances]


def running(**limits: object) -> Host:
    host = Host(msgspec.convert({"instances": 2, "most": 3} | limits, Limits))
    host.order()
    host.step(SETTLE_S)
    assert set(host.states()) == {"running"}
    return host


def test_nothing_starts_before_the_orders_are_known_or_while_the_job_is_paused() -> None:
    host = Host(Limits())
    assert host.step(100) == []
    assert host.order(Pause(True)) == [Clear(0, False)] and host.states() == ["paused"]
    assert host.order(Pause(False)) == [Start(0, 101)]


def test_a_runner_that_may_not_read_orders_starts_and_one_that_loses_the_right_stays_as_it_is() -> None:
    host = Host(Limits())
    host.machine.on_operator_commands(None)
    assert host.step() == [Clear(0, True), Start(0, 101)]
    host.order(Pause(True))
    host.machine.on_operator_commands(None)
    assert host.end(0, 0) == [Clear(0, False)]


def test_a_crash_loop_is_never_given_up_and_its_pause_grows_until_the_instance_has_run_for_a_minute() -> None:
    host, pauses = running(), []
    for seconds in [*200 * [0], 60]:
        host.step(seconds)
        host.end(0, 1)
        pauses.append(round(max(0.0, host.machine.instances[0].due - host.now), 1))
        host.step(pauses[-1] + 0.001)
        assert host.states()[0] == "starting"
    assert pauses == [0, 0, 0, 0.1, 0.2, 0.4, 0.8, 1.6, 3.2, *191 * [5], 0]


def test_a_crash_loop_with_a_limit_backs_off_lets_the_group_go_on_and_fails_alone() -> None:
    host, pauses, returns = running(max_restarts=10), [], []
    while host.states()[0] != "failed":
        returns.append(host.end(0, -signal.SIGSEGV)[0] == Clear(0, True))
        pauses.append(round(max(0.0, host.machine.instances[0].due - host.now), 1))
        host.step(pauses[-1] + 0.001)
    assert pauses == [0, 0, 0, 0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 5, 0]
    assert returns == 7 * [True] + 4 * [False]
    assert host.step(1000) == [] and host.states() == ["failed", "running"] and not host.machine.is_finished
    error = host.machine.build_status().instances[0].last_error
    assert error == "the process was killed by SIGSEGV, and is given up: it ended 11 times within 60 s"


def test_the_exit_codes_0_and_78_are_final_and_end_the_runner_with_the_last_instance() -> None:
    host = running()
    assert host.end(0, 0) == [Clear(0, False)] and not host.machine.is_finished
    assert host.end(1, 78) == [Clear(1, False)] and host.machine.is_finished
    assert (host.machine.build_status().state, host.states()) == ("stopped", ["finished", "failed"])


def test_no_instance_starts_while_the_cluster_cannot_be_reached() -> None:
    host = running()
    host.reached = False
    assert not any(isinstance(effect, Start) for effect in host.end(0, 1))
    host.machine.on_cleanup_done(0, reached=True)
    assert host.step() == [Start(0, 103)]


def test_a_pause_during_a_short_back_off_lets_the_group_go_on() -> None:
    host = running(instances=1, max_restarts=1)
    assert host.end(0, 1) == [Clear(0, True)]
    assert host.order(Pause(True)) == [Clear(0, False)] and host.step(100) == []


def test_a_stop_waits_for_its_limit_and_then_kills() -> None:
    host = running(instances=1)
    host.machine.stop()
    assert host.step() == [Stop(0, 101)] and host.step(29) == []
    assert host.step(1) == [Stop(0, 101, force=True)] and host.step(1) == []
    host.reached = False
    assert host.end(0, None) == [Clear(0, False)] and host.machine.is_finished


def test_a_restart_goes_one_at_a_time_and_waits_for_progress_from_an_instance_that_reported_it() -> None:
    host = running()
    host.machine.on_progress_data(0, b"alive\n", host.now)
    assert host.order(Restart("a", "one", 1)) == [Stop(0, 101)]
    assert host.end(0, -signal.SIGTERM) == [Clear(0, True), Start(0, 103)]
    assert host.step(2 * SETTLE_S) == []
    host.machine.on_progress_data(0, b"alive\n", host.now)
    assert host.step() == [Stop(1, 102)]
    host.end(1, 0)
    assert host.machine.build_status().restarting
    host.step(SETTLE_S)
    assert not host.machine.build_status().restarting and host.states() == ["running", "running"]


def test_a_restart_waits_for_a_program_that_starts_late() -> None:
    host = running()
    host.order(Restart("a", "one", 1))
    host.launches = False
    host.end(0, 0)
    assert host.step(2 * SETTLE_S) == []
    host.machine.on_instance_launched(0, 7, host.now)
    assert host.step(SETTLE_S - 1) == [] and host.states() == ["starting", "running"]
    assert host.step(1) + host.step() == [Stop(1, 102)]


def test_a_restart_goes_on_if_a_pid_never_becomes_known() -> None:
    host = running()
    host.order(Restart("a", "one", 1))
    host.launches = False
    host.end(0, 0)
    assert host.step(SILENT_SETTLE_S) + host.step() == [Stop(1, 102)]


def test_a_restart_begins_with_a_failed_instance_and_stops_at_a_crash() -> None:
    host = running()
    host.end(1, 78)
    assert host.order(Restart("a", "one", 1)) == [Start(1, 103)]
    host.end(1, 2)
    assert host.step(100) == []
    assert host.machine.build_status().restart_error == "the restart was given up: instance 1 exited with 2"


def test_a_restart_is_obeyed_once_and_only_by_its_run_also_after_the_agents_end() -> None:
    host = running(instances=1)
    assert host.order(Restart("a", "an earlier run", 1)) == []
    host.order(Restart("a", "one", 1))
    host.end(0, 0)
    host.step(SETTLE_S)
    assert host.order(Restart("a", "one", 1)) == []
    successor = Host(Limits(), host.machine.build_status(), {0: 102})
    assert successor.order(Restart("a", "one", 1)) == []
    assert successor.order(Restart("a", "one", 2)) == [Stop(0, 102)]


def test_a_scale_keeps_to_the_limit_and_ends_with_another_n() -> None:
    host = running()
    assert host.order(Scale(100, [2])) == [Clear(2, True), Start(2, 103)]
    assert host.order(Scale(100, [5])) == [Stop(2, 103)]
    assert host.end(2, 0) == [Clear(2, False)] and len(host.states()) == 2


def test_an_instance_that_hangs_or_takes_too_much_is_killed_and_the_cause_is_kept() -> None:
    host = running(memory=10**6)
    host.machine.on_progress_data(0, b"alive 5 the loop\n", host.now)
    host.machine.on_memory_measured(1, 10**6)
    assert host.step(5) == []
    host.machine.on_memory_measured(1, 2 * 10**6)
    assert set(host.step(0.1)) == {Stop(0, 101, force=True), Stop(1, 102, force=True)}
    host.end(0, None), host.end(1, None)
    assert [instance.last_error for instance in host.machine.build_status().instances] == [
        "the process has made no progress for 5 s (the loop)",
        "the process took 2 MB, more than --max-memory",
    ]


@pytest.mark.parametrize(
    ("option", "lines", "hung"),
    [
        (None, b"hello\nalive", False),
        (None, b"alive\n", False),
        (None, b"alive 1 a\nalive 99 b\n", True),
        (None, b"alive 1 a\ndone a\n", False),
        (5.0, b"alive 99\n", True),
        (0.0, b"alive 1\n", False),
    ],
)
def test_what_counts_as_hung_after_ten_seconds(option: float | None, lines: bytes, hung: bool) -> None:
    watch = Watch(option)
    watch.on_progress_data(lines, 0.0)
    assert bool(watch.hang_reason(10.0)) == hung


@settings(max_examples=60)
@given(st.lists(st.sampled_from([b"alive", b"done", b" ", b"1", b".", b"\n", b"x" * 300]) | st.binary(max_size=3)))
def test_a_pipe_says_the_same_in_any_pieces(pieces: list[bytes]) -> None:
    whole, cut = Watch(None), Watch(None)
    whole.on_progress_data(b"".join(pieces), 0.0)
    for piece in pieces:
        cut.on_progress_data(piece, 0.0)
    assert (whole.spoke, whole.hang_reason(1e13)) == (cut.spoke, cut.hang_reason(1e13))


def test_the_loops_of_a_pipe_have_a_limit() -> None:
    watch = Watch(None)
    watch.on_progress_data(b"".join(b"alive 99 %d\n" % number for number in range(LOOPS_MAX)) + b"alive 1 more\n", 0.0)
    assert not watch.hang_reason(10.0)


def report(seconds_ago: int, host: str, run: str = "one") -> tuple[int, str, str]:
    status = RunnerStatus(host=host, run=run, instances=[InstanceStatus(number=0, state="running")])
    return -1000 * seconds_ago, status.record_key, msgspec.json.encode(status).decode()


def test_a_silent_runner_is_lost_and_later_forgotten() -> None:
    job = jobs.job_from_reports("pay", [report(1, "a"), report(6, "a"), report(30, "b"), report(999, "c")], 0)
    assert [(runner.host, runner.state) for runner in job.runners] == [("a", "running"), ("b", "lost")]
    assert (job.running, job.wanted, job.problem) == (1, 1, "b: the runner has stopped reporting")


def test_two_runners_with_one_name_are_told_from_a_runner_that_was_started_again() -> None:
    assert not jobs.job_from_reports("pay", [report(1, "a", "new"), report(2, "a", "new"), report(3, "a")], 0).problem
    assert (
        "--host"
        in jobs.job_from_reports("pay", [report(1, "a", "new"), report(2, "a"), report(6, "a", "new")], 0).problem
    )


@pytest.mark.parametrize("value", ["", "[" * 100_000, "{}", '{"host":"a","run":"one","problem":"\\u001b[2J"}'], ids=len)
def test_a_record_that_is_no_report_and_no_order_is_skipped(value: str) -> None:
    assert jobs.job_from_reports("pay", [(0, "a/one", value), report(1, "a")], 0).running == 1
    assert jobs.decode_runner_command(value.encode()) is None
