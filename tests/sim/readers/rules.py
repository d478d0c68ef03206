"""The generated alerts about groups and queues, evaluated as Prometheus does, but quickly enough for many readers."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from functools import cache
from typing import NamedTuple

import yaml

from logeion.cli.generate.prometheus import render_alert_rules
from logeion.progress.figures import GROUP_FIGURES, QUEUE_FIGURES
from logeion.progress.verdict import Verdict

MISSING = float("nan")
_UNITS = {"m": 60, "h": 3600, "d": 86_400}


class Rule(NamedTuple):
    name: str
    holds: Callable[[Callable[[str], float]], bool]
    for_s: int
    keep_s: int
    of_partition: bool


def _to_seconds(duration: str) -> int:
    return int(duration[:-1]) * _UNITS[duration[-1]]


@cache
def load_rules(prefix: str) -> list[Rule]:
    """The rules that read metrics with this prefix. A rule with more than thresholds, "and" and "or" is refused."""
    rules = []
    for rule in yaml.safe_load(render_alert_rules())["groups"][0]["rules"]:
        # No reader is muted here.
        if prefix not in (expression := rule["expr"].partition(" unless on ")[0]):
            continue
        # A sum or maximum over partitions passes a threshold if one partition does: sums are compared with 0.
        code = re.sub(r"(max|sum) without \([^)]*\) |increase|\[1h]", "", expression)
        code = re.sub(rf"{prefix}_(\w+)", r"read('\1')", code)
        code = re.sub(r"unless (read\('\w+'\))", r"* (not \1 > 0)", code)
        assert re.fullmatch(r"(read\('\w+'\)|[<>]=?|and|or|not|[\d.()* ])+", code), f"cannot evaluate {expression}"
        waits = _to_seconds(rule["for"]), _to_seconds(rule["keep_firing_for"])
        of_partition = not re.search(r"without \([^)]*partition", expression)
        rules.append(Rule(rule["alert"], eval(f"lambda read: {code}"), *waits, of_partition))
    return rules


class Alerts:
    """The alerts of one reader. ``fired`` has each time at which one began to fire.

    ``repeated`` has those that fired again, each with the time at which it had ended.
    """

    def __init__(self, *, is_queue: bool) -> None:
        self._rules = load_rules("logeion_queue" if is_queue else "logeion_consumergroup")
        self._figures = QUEUE_FIGURES if is_queue else GROUP_FIGURES
        self._pending: dict[tuple[str, int], float] = {}
        self._firing_until: dict[tuple[str, int], float] = {}
        self._ended_at: dict[tuple[str, int], float] = {}
        self.fired: list[tuple[float, str]] = []
        self.repeated: list[tuple[float, str]] = []

    @property
    def firing(self) -> set[str]:
        """The names of those that fire now."""
        return {name for name, _ in self._firing_until}

    def evaluate(self, verdicts: Sequence[Verdict], deleted_jobs: int, now: float) -> None:
        """One scrape. ``deleted_jobs`` is the increase of that counter. A node that is down gives no verdicts."""
        true: dict[tuple[str, int], Rule] = {}
        for row in verdicts:
            values = {name: value for name, read in self._figures.items() if (value := read(row)) is not None}
            values["deleted_records_total"] = deleted_jobs

            def read_metric(name: str, values: dict[str, float] = values) -> float:
                assert name in values or name in self._figures, f"there is no figure {name}"
                return values.get(name, MISSING)

            for rule in self._rules:
                if rule.holds(read_metric):
                    true[rule.name, row.partition if rule.of_partition else -1] = rule
        self._pending = {key: self._pending.get(key, now) for key in true}
        for key, until in list(self._firing_until.items()):
            if until < now and key not in true:
                self._ended_at[key] = self._firing_until.pop(key)
        for key, rule in true.items():
            if key in self._firing_until or now - self._pending[key] >= rule.for_s:
                if key not in self._firing_until:
                    self.fired.append((now, rule.name))
                    self.repeated += [(self._ended_at[key], rule.name)] if key in self._ended_at else []
                self._firing_until[key] = now + rule.keep_s
