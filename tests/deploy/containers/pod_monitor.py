"""Translates a PodMonitor for Prometheus, in the place of the Prometheus Operator.

The targets are listed, because Debian's Prometheus cannot discover pods.
"""

from __future__ import annotations

import base64
import re

import yaml

from tests.deploy.containers.control_plane import Object
from tests.deploy.containers.deployment import Deployment


def translate_pod_monitor(cluster: Deployment) -> Object:
    """The content of prometheus.yml for a secured cluster."""

    def read_secret(name: str, key: str) -> str:
        return base64.b64decode(cluster.api.request("GET", f"{cluster.path}/secrets/{name}")["data"][key]).decode()

    spec, jobs = yaml.safe_load((cluster.folder / "podmonitor.yaml").read_text())["spec"], []
    for endpoint in spec["podMetricsEndpoints"]:
        (ca_file := cluster.folder.parent / "ca.pem").write_text(read_secret(**endpoint["tlsConfig"]["ca"]["secret"]))
        targets = [
            {
                "targets": [f"{pod['status']['podIP']}:{port['containerPort']}"],
                "labels": {"__meta_kubernetes_pod_name": name},
            }
            for name, pod in cluster.pods().items()
            if spec["selector"]["matchLabels"].items() <= pod["metadata"]["labels"].items()
            for port in pod["spec"]["containers"][0]["ports"]
            if port["name"] == endpoint["port"]
        ]
        rules = [{re.sub("(?=[A-Z])", "_", key).lower(): rule[key] for key in rule} for rule in endpoint["relabelings"]]
        job = {
            "job_name": endpoint["path"],
            "metrics_path": endpoint["path"],
            "scheme": endpoint["scheme"],
            "authorization": {"credentials": read_secret(**endpoint["authorization"]["credentials"])},
            "tls_config": {"ca_file": str(ca_file), "server_name": endpoint["tlsConfig"]["serverName"]},
            "static_configs": targets,
            "relabel_configs": rules,
        }
        jobs.append(job)
    return {"global": {"scrape_interval": "5s"}, "scrape_configs": jobs}
