"""A runner's machine whose reports a node judges, on a clock of the test's own."""

import json
import math

import msgspec

from logeion.actors.node.findings.causes import format_error
from logeion.actors.node.findings.program_rules import find_program_problems, report_problem
from logeion.console import jobs
from logeion.runner.machine import Limits, Stop
from tests.runner.test_machine import Host

DOWN = {"group": "billing", "name": "ConnectionError", "text": "the provider is down"}


class Program(Host):
    """It reports as the Agent does: at each change, and every five seconds. Its instances obey a stop at once."""

    def __init__(self, host="web1", **limits):
        limits = Limits(**{"most": 3} | limits)
        super().__init__(limits, jobs.RunnerStatus(host=host, run="one", wanted=limits.instances))
        self.reports, self.is_killed = [], False
        self.order()
        self.live(5)

    def say(self, word, fields=None, number=0):
        line = word if fields is None else f"{word} {json.dumps(fields)}"
        self.machine.on_progress_data(number, f"{line}\n".encode(), self.now)

    def live(self, seconds, error=None, every=1, **figures):
        """Instance 0 tells these figures each second, but its counts only ``every`` so many."""
        for _ in range(seconds):
            is_due = int(self.now) % every == 0
            told = {name: value for name, value in figures.items() if is_due or name not in jobs.Figures().counts()}
            self.say("figures 7", told)
            if error:
                self.say("error", error)
            for stop in (effect for effect in self.step(1) if isinstance(effect, Stop)):
                self.end(stop.number, -15)
            self.report()
        return self

    def crash(self, times=1, every=1, status=1, error=None):
        for _ in range(times):
            if error:
                self.say("crash", error)
            self.end(0, status)
            self.live(every)
        return self

    def report(self):
        status, (at_ms, _, last) = self.machine.build_status(), self.reports[0] if self.reports else (-math.inf, "", "")
        value = msgspec.json.encode(status).decode()
        if not self.is_killed and (value != last or 1000 * self.now - at_ms >= jobs.REPORT_MS):
            self.reports.insert(0, (int(1000 * self.now), status.record_key, value))
        self.is_killed |= self.machine.is_finished

    def kill(self, seconds):
        self.is_killed, self.now = True, self.now + seconds
        return self

    def judge(self, *others):
        now_ms = int(1000 * self.now)
        reports = sorted((report for program in (self, *others) for report in program.reports), reverse=True)
        reports = [report for report in reports if report[0] > now_ms - jobs.SHOWN_MS] or reports[:1]
        problems = find_program_problems(jobs.job_from_reports("pay", reports, now_ms), reports, now_ms)
        return [
            report_problem(
                "pay", problem, format_error(problem.error.name, problem.error.text) if problem.error else ""
            )
            for problem in problems
        ]

    @property
    def kinds(self):
        return [finding.kind for finding in self.judge()]


TROUBLES = {
    "program_lost": lambda: Program().kill(21),
    "program_failed": lambda: Program().crash(status=78, error=DOWN),
    "program_crashes": lambda: Program().crash(3, error=DOWN),
    "handlers_fail": lambda: Program().live(6, DOWN, outage_s=25, failed=1),
    "records_given_up": lambda: Program().live(10, DOWN, in_per_s=20, failed=1, given_up=1),
    "outbox_waits": lambda: Program().live(6, DOWN, outbox_s=31),
    "job_hangs": lambda: Program().live(6, job_s=50),
}
