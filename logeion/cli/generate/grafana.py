"""``logeion generate grafana``: a dashboard for the metrics of ``/metrics`` and ``/metrics/cluster``."""

from __future__ import annotations

import json
import re
from typing import Any

import click

from .prometheus import TARGET_LABELS

_SOURCE = {"type": "prometheus", "uid": "${datasource}"}
_MANAGER, _CONTROLLER = "kafka_server_replicamanager", "kafka_controller_kafkacontroller"
_TOPICS = "kafka_server_brokertopicmetrics"


def _rate_query(label: str, metric: str) -> str:
    return f"sum by ({label}) (rate({metric}[$__rate_interval]))"


def _increase_query(label: str, metric: str) -> str:
    return f"sum by ({label}) (increase({metric}[$__rate_interval]))"


# Single figures: title, query, and whether any value above zero is a problem.
FIGURES: list[tuple[str, str, bool]] = [
    ("Nodes", f"max({_CONTROLLER}_activebrokercount)", False),
    ("Fenced nodes", f"max({_CONTROLLER}_fencedbrokercount)", True),
    ("Offline partitions", f"max({_CONTROLLER}_offlinepartitionscount)", True),
    ("Under min ISR", f"sum({_MANAGER}_underminisrpartitioncount)", True),
    ("Under-replicated", f"sum({_MANAGER}_underreplicatedpartitions)", True),
    ("Hanging transactions", f"sum({_MANAGER}_partitionswithlatetransactionscount)", True),
]
# Rows of charts: title, Grafana's unit, and query. The first label after "by" names a line.
CHARTS: dict[str, list[tuple[str, str, str]]] = {
    "Clients": [
        ("Records produced", "cps", f"topk(10, {_rate_query('topic', f'{_TOPICS}_messagesin_total')})"),
        ("Bytes produced", "Bps", _rate_query("instance", f"{_TOPICS}_bytesin_total")),
        ("Bytes fetched", "Bps", _rate_query("instance", f"{_TOPICS}_bytesout_total")),
        (
            "Largest lags",
            "short",
            f"topk(10, sum by (consumergroup) (max without ({TARGET_LABELS}) (kafka_consumergroup_lag_sum)))",
        ),
        ("Refused batches", "cps", _rate_query("instance", f"{_TOPICS}_failedproducerequests_total")),
        ("Connections", "short", "sum by (instance) (kafka_server_socket_server_metrics_connection_count)"),
    ],
    "Partitions": [
        ("Leaders", "short", f"sum by (instance) ({_MANAGER}_leadercount)"),
        ("ISR shrinks", "short", _increase_query("instance", f"{_MANAGER}_isrshrinks_total")),
        ("Largest topics, all replicas", "bytes", "topk(10, sum by (topic) (kafka_log_log_size))"),
    ],
    "Actors": [
        ("Failures", "short", _increase_query("kind", "logeion_actor_failures_total")),
        ("Most restarts", "short", "topk(10, sum by (actor) (logeion_actor_restarts_total))"),
        (
            "Gap after a failure, p99",
            "s",
            f"histogram_quantile(0.99, {_rate_query('kind, le', 'logeion_actor_gap_seconds_bucket')})",
        ),
        ("Waiting messages", "short", "sum by (kind) (logeion_actor_waiting_messages)"),
        ("Time in handlers", "percentunit", _rate_query("kind", "logeion_actor_handler_seconds_total")),
        ("Leader elections", "short", _increase_query("instance", "logeion_leader_elections_total")),
    ],
    "Hosts": [
        ("CPU", "percentunit", _rate_query("instance", "process_cpu_seconds_total")),
        ("Memory", "bytes", "sum by (instance) (logeion_memory_bytes)"),
        ("Free disk", "bytes", "sum by (instance) (logeion_disk_free_bytes)"),
        (
            "Fsync, p99",
            "s",
            f"histogram_quantile(0.99, {_rate_query('instance, le', 'logeion_disk_sync_seconds_bucket')})",
        ),
    ],
}


@click.command()
def grafana() -> None:
    """Print a Grafana dashboard as JSON: health, traffic, lag, actors and hosts.

    \b
    Example:
      logeion generate grafana > logeion.json
    """
    click.echo(json.dumps(build_dashboard(), indent=2))


def build_dashboard() -> dict[str, Any]:
    """The dashboard. A person chooses the data source and the cluster's jobs at its top."""
    panels = [
        _panel_layout("stat", title, 4 * number, 0, 4, 4) | _figure_fields(query, bad)
        for number, (title, query, bad) in enumerate(FIGURES)
    ]
    y = 4
    for row, charts in CHARTS.items():
        panels.append(_panel_layout("row", row, 0, y, 24, 1))
        for number, (title, unit, query) in enumerate(charts):
            place = _panel_layout("timeseries", title, number % 3 * 8, y + 1 + number // 3 * 8, 8, 8)
            panels.append(place | _panel_query_fields(query, {"unit": unit, "min": 0}))
        y += 1 + len(charts) // 3 * 8
    jobs = {
        "name": "job",
        "type": "query",
        "datasource": _SOURCE,
        "query": 'label_values({__name__=~"logeion_memory_bytes|kafka_brokers"}, job)',
        "refresh": 2,
        "multi": True,
        "includeAll": True,
        "current": {"text": "All", "value": "$__all"},
    }
    return {
        "title": "Logeion",
        "uid": "logeion",
        "schemaVersion": 39,
        "refresh": "30s",
        "time": {"from": "now-1h", "to": "now"},
        "templating": {"list": [{"name": "datasource", "type": "datasource", "query": "prometheus"}, jobs]},
        "panels": [{"id": number, **panel} for number, panel in enumerate(panels, 1)],
    }


def _panel_layout(kind: str, title: str, x: int, y: int, width: int, height: int) -> dict[str, Any]:
    return {"type": kind, "title": title, "gridPos": {"x": x, "y": y, "w": width, "h": height}}


def _figure_fields(query: str, bad: bool) -> dict[str, Any]:
    """A figure is green only if it is known now. Grafana paints missing data in the colour of the first step."""
    steps = [("red", None), ("green", 0), ("red", 1)] if bad else [("red", None), ("green", 1)]
    thresholds = {"mode": "absolute", "steps": [{"color": color, "value": value} for color, value in steps]}
    # Without a controller, the nodes that are left report zeros.
    known = f"{query} and on () {_CONTROLLER}_activecontrollercount == 1"
    # For a range query, Grafana would show the last value of the whole hour.
    return _panel_query_fields(known, {"thresholds": thresholds, "noValue": "unknown"}, instant=True, range=False)


def _panel_query_fields(query: str, defaults: object, **options: bool) -> dict[str, Any]:
    label = re.search(r"by \((\w+)", query)
    target = {
        "refId": "A",
        "expr": re.sub(r"\b(?:kafka|logeion|process)_\w+", r'\g<0>{job=~"$job"}', query),
        "legendFormat": "{{" + label[1] + "}}" if label else "",
        **options,
    }
    return {"datasource": _SOURCE, "targets": [target], "fieldConfig": {"defaults": defaults, "overrides": []}}
