"""The generated Prometheus of a secured folder, by the steps of docs/operate/monitoring.md."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from tests.console.dashboards import prometheus_in, without_data
from tests.harness.in_process import run


def check_scraping(folder: Path, hosts: Sequence[str]) -> None:
    """Prometheus scrapes each of three or four nodes, and the cluster from two of them."""
    secrets = ("--token-file", folder / "read.token", "--ca-file", folder / "certs/ca.pem")
    config = run("generate", "prometheus", *(f"--scrape={host}:9644" for host in hosts), *secrets)
    (folder / "prometheus.yml").write_text(config.replace("15s", "1s"))
    (folder / "logeion-rules.yml").write_text(run("generate", "prometheus"))
    wanted = [f"sum(up) == {len(hosts) + 2}", f"min(kafka_brokers) == {len(hosts)}"]
    with prometheus_in(folder) as evaluate:
        assert not without_data(evaluate, wanted, 120)
