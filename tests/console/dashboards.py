"""Has Prometheus evaluate every query of Grafana dashboards against a real cluster.

    python -m tests.console.dashboards strimzi-kafka.json kafka_exporter_overview.json

The files come from their projects. Without files, the dashboard of `logeion generate grafana` is evaluated.
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import httpx

from logeion.cli.generate import grafana, prometheus
from logeion.testing.clusters import Cluster
from tests.harness.browser import address, running
from tests.harness.group_offsets import commit
from tests.harness.ports import free_ports
from tests.harness.tools import require_tool

# The labels that Prometheus gives a broker in Kubernetes, and the choices at the top of the dashboards.
LABELS = {
    "namespace": "test",
    "strimzi_io_cluster": "one",
    "strimzi_io_name": "one-kafka",
    "kubernetes_pod_name": "one-kafka-0",
    "pod": "one-kafka-0",
    "container": "kafka",
}
VARIABLES = {"kubernetes_namespace": "test", "strimzi_cluster_name": "one", "__rate_interval": "1m"}
# The metrics of a JVM and of Kubernetes.
FOREIGN = re.compile(r"\b(jvm|container|kubelet)_")

Evaluate = Callable[[str], list[Any]]


def queries(dashboard: dict[str, Any]) -> Iterator[tuple[str, str]]:
    """Each panel's title with each of its queries. A variable without a value means all."""
    for panel in dashboard.get("panels", ()):
        yield from queries(panel)
        for target in panel.get("targets", ()):
            query = target["expr"].replace('job="$job"', 'job="logeion-cluster"')
            yield panel["title"], re.sub(r"\$\{?(\w+)\}?", lambda name: VARIABLES.get(name[1], ".*"), query)


@contextmanager
def scraping(cluster: Cluster, folder: Path) -> Iterator[Evaluate]:
    """Prometheus with the generated configuration and rules."""
    read_token = Path(cluster.details["nodes"][0]["token_file"]).with_name("read.token")
    text = prometheus.render_scrape_config([address(cluster, node) for node in cluster.nodes], str(read_token))
    text = text.replace("15s", "1s").replace("- targets:", f"- labels: {json.dumps(LABELS)}\n        targets:")
    (folder / "prometheus.yml").write_text(text)
    (folder / prometheus.RULES_FILE).write_text(prometheus.render_alert_rules())
    with prometheus_in(folder) as evaluate:
        yield evaluate


@contextmanager
def prometheus_in(folder: Path) -> Iterator[Evaluate]:
    """Prometheus with the folder's prometheus.yml."""
    where = f"127.0.0.1:{free_ports(1)[0]}"
    command = [require_tool("prometheus", "apt-get install prometheus"), f"--web.listen-address={where}"]
    command += ["--config.file=prometheus.yml", "--storage.tsdb.path=series", "--log.level=warn"]

    def evaluate(query: str) -> list[Any]:
        assert server.poll() is None, "Prometheus has refused its configuration"
        with suppress(httpx.TransportError):
            answer = client.get("/api/v1/query", params={"query": query})
            if answer.status_code != 503:
                return [
                    series
                    for series in answer.raise_for_status().json()["data"]["result"]
                    if series["value"][1] != "NaN"
                ]
        return []

    with (
        subprocess.Popen(command, cwd=folder) as server,
        httpx.Client(base_url=f"http://{where}", trust_env=False) as client,
    ):
        try:
            yield evaluate
        finally:
            server.kill()


def without_data(evaluate: Evaluate, wanted: list[str], within_s: float = 40.0) -> list[str]:
    """The queries that return nothing in time."""
    deadline = time.monotonic() + within_s
    while (wanted := [query for query in wanted if not evaluate(query)]) and time.monotonic() < deadline:
        time.sleep(0.5)
    return wanted


def use(cluster: Cluster, evaluate: Evaluate) -> None:
    """Produce, fetch and commit, and sync a record and kill a leader while Prometheus looks."""
    topic = cluster.topic()
    cluster.produce(topic, "one")
    cluster.records(topic)
    commit(cluster.bootstrap, [("watched", topic, 0)])
    nodes = len(cluster.nodes)
    assert not without_data(evaluate, [f"sum(up) == {nodes + min(nodes, prometheus.count_cluster_targets(nodes))}"])
    cluster.produce(cluster.topic(configs={"logeion.flush": "ack"}), "synced")
    cluster.kill(cluster.actor(f"partition/{topic}-0"))


def main(files: list[str]) -> int:
    dashboards = [json.loads(Path(file).read_text()) for file in files] or [grafana.build_dashboard()]
    failed = False
    with tempfile.TemporaryDirectory() as folder, running(Path(folder)) as cluster:
        with scraping(cluster, Path(folder)) as evaluate:
            use(cluster, evaluate)
            for dashboard in dashboards:
                failed |= report(dashboard, evaluate)
    return int(failed)


def report(dashboard: dict[str, Any], evaluate: Evaluate) -> bool:
    """Prints the queries without data; returns whether one of them applies."""
    found = list(queries(dashboard))
    applying = [query for _, query in found if not FOREIGN.search(query)]
    empty = without_data(evaluate, applying)
    print(
        f"{dashboard['title']}: {len(found)} queries, {len(applying)} apply, {len(applying) - len(empty)} return data"
    )
    for title, query in found:
        if not evaluate(query):
            print(f"  {title}: {'NO DATA for ' + query if query in applying else 'needs a JVM or Kubernetes'}")
    return bool(empty)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
