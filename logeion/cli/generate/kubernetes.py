"""``logeion generate kubernetes``: a folder for ``kubectl apply -k``, with a StatefulSet and all that it needs."""

from __future__ import annotations

import json
import re
import secrets
import shlex
import textwrap
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click

from logeion.certificates import LOOPBACK
from logeion.cli.generate import layout
from logeion.cli.generate.layout import ADMIN_PORT, CLUSTER_PORT, KAFKA_PORT, SECURED_PORT, render_template
from logeion.cli.generate.prometheus import count_cluster_targets
from logeion.cli.generate.secured import CERTS, issue_node_certificates, render_secured_files
from logeion.cli.kit.terminal import print_out
from logeion.console import tokens

LOCAL_IMAGE = "logeion:local"
HOST_MAX = 253
_LABEL = r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?"
_DOTTED = rf"(?=.{{1,{HOST_MAX}}}$){_LABEL}(\.{_LABEL})*"
# Kubernetes adds 11 characters to a StatefulSet's name, in a label of at most 63.
_NAME = rf"(?=[a-z].{{0,51}}$){_LABEL}"
_IMAGE = r"([A-Za-z0-9.-]+(:\d+)?/)?[a-z0-9][a-z0-9._-]*(/[a-z0-9._-]+)*(:\w[\w.-]{0,127})?(@sha256:[0-9a-f]{64})?"
_SIZE = r"(?=[0.]*[1-9])\d{1,6}(\.\d{1,3})?[MGT]i?"


@dataclass(frozen=True)
class Cluster:
    """The command's options, and the names that follow from them."""

    name: str
    namespace: str
    replicas: int
    image: str
    storage: str
    storage_class: str | None
    cluster_domain: str
    secure: bool
    registry_port: int | None

    @property
    def headless_service_domain(self) -> str:
        """The headless service, under which each pod has its name."""
        return f"{self.name}-nodes.{self.namespace}.svc.{self.cluster_domain}"

    @property
    def hosts(self) -> list[str]:
        return [f"{self.name}-{node}.{self.headless_service_domain}" for node in range(1, self.replicas + 1)]

    @property
    def service_dns_names(self) -> list[str]:
        """Each way in which a pod can name the two services."""
        endings = ("", f".{self.namespace}", f".{self.namespace}.svc", f".{self.namespace}.svc.{self.cluster_domain}")
        return [service + ending for service in (self.name, f"{self.name}-nodes") for ending in endings]

    @property
    def labels_yaml(self) -> str:
        return f'{{app.kubernetes.io/name: logeion, app.kubernetes.io/instance: "{self.name}"}}'

    @property
    def kafka_port(self) -> int:
        return SECURED_PORT if self.secure else KAFKA_PORT

    @property
    def bootstrap_servers(self) -> str:
        return ",".join(f"{host}:{self.kafka_port}" for host in self.hosts[:3])


def _regex_validator(pattern: str, wanted: str) -> Callable[[click.Context, click.Parameter, str | None], str | None]:
    def validate_against_pattern(context: click.Context, parameter: click.Parameter, text: str | None) -> str | None:
        if text is not None and not re.fullmatch(pattern, text, re.ASCII):
            raise click.BadParameter(f"{text!r}: use {wanted}")
        return text

    return validate_against_pattern


@click.command()
@layout.secure_option
@click.option(
    "--image", default=LOCAL_IMAGE, show_default=True, help="The image that you have built from the Dockerfile.",
    callback=_regex_validator(_IMAGE, "an image's name, such as registry.example/logeion:1"),
)  # fmt: skip
@click.option(
    "--name", default="logeion", show_default=True, help="The name of the StatefulSet and of its service.",
    callback=_regex_validator(_NAME, "up to 52 lowercase letters, digits and inner hyphens, with a letter first"),
)  # fmt: skip
@click.option(
    "--namespace", default="default", show_default=True, help="The namespace, which is part of the nodes' host names.",
    callback=_regex_validator(_LABEL, "up to 63 lowercase letters, digits and inner hyphens"),
)  # fmt: skip
@click.option(
    "--replicas", default=3, show_default=True, type=click.IntRange(1, 100),
    help="The number of nodes: 3 or more, or 1 for a small pod for development.",
)  # fmt: skip
@click.option(
    "--storage", default="10Gi", show_default=True, metavar="SIZE", help="The size of each node's volume.",
    callback=_regex_validator(_SIZE, "a size as Kubernetes writes it, such as 500Mi, 100Gi or 2Ti"),
)  # fmt: skip
@click.option(
    "--storage-class", help="The volumes' StorageClass, instead of the default one.",
    callback=_regex_validator(_DOTTED, "a name that `kubectl get storageclass` lists"),
)  # fmt: skip
@click.option(
    "--cluster-domain", default="cluster.local", show_default=True, help="The DNS domain of the Kubernetes cluster.",
    callback=_regex_validator(rf"(?!(.*\.)?\d+$){_DOTTED}", "a lowercase DNS name without a final dot"),
)  # fmt: skip
@layout.out_option
@layout.registry_port_option
def kubernetes(out: Path, secure: bool | None, **options: Any) -> None:
    """Write a StatefulSet with its services, disruption budget, settings and secrets.

    `kubectl apply -k FOLDER` applies them. To change the cluster later, edit the files and apply them again.
    """
    cluster = Cluster(secure=secure is not False, **options)
    layout.check_registry_port(cluster.registry_port, cluster.secure)
    if cluster.replicas == 2:
        raise click.UsageError("--replicas: two nodes stop when either fails; use 3 or more, or 1 for development")
    if len(cluster.hosts[-1]) > HOST_MAX:
        raise click.UsageError(f"the pods' host names exceed {HOST_MAX} characters: shorten --name or --namespace")
    texts, mounted = _render_secured_files(cluster, out) if cluster.secure else _render_plaintext_files(cluster)
    if cluster.replicas == 1:
        texts["node.toml"] = texts["node.toml"].replace('"min.insync.replicas" = "2"', '"min.insync.replicas" = "1"')
    texts["cluster.secret"] = secrets.token_hex(32) + "\n"
    texts["client.properties"] += f"admin.token={texts['admin.token']}"
    texts["logeion.yaml"] = _render_manifest(cluster)
    texts["podmonitor.yaml"] = _render_pod_monitor(cluster)
    texts["kustomization.yaml"] = render_template("kustomization.yaml", name=cluster.name, namespace=cluster.namespace)
    texts["kustomization.yaml"] += "".join(f"      - {name}\n" for name in ("cluster.secret", *mounted))
    layout.check_files_absent(
        out, texts, "edit the files there and apply them again, or name another folder with --out"
    )
    if cluster.secure:
        # All pods mount the same secret. Loopback is for `kubectl port-forward`.
        names = [f"*.{cluster.headless_service_domain}", *cluster.service_dns_names, *LOOPBACK]
        issue_node_certificates(out, {1: names})
        texts["kustomization.yaml"] += (
            f"  # For Prometheus.\n  - name: {cluster.name}-metrics\n    options: {{disableNameSuffixHash: true}}\n"
            f"    files: [{tokens.READ}, {CERTS}/ca.pem]\n"
            "\n# All pods share these certificates. To renew them, run this in the folder, and apply it:\n"
            f"# logeion generate certs --renew --node '{','.join(names)}'\n"
        )
    layout.write_new_files(out, texts)
    _print_next_steps(cluster, out)


def _render_plaintext_files(cluster: Cluster) -> tuple[dict[str, str], list[str]]:
    """The texts of settings, token and profile, and the names of the files in the pods' secret."""
    first = layout.render_node_settings("node.toml", cluster.hosts, cluster.registry_port, secret="cluster.secret")[
        "node-1.toml"
    ]
    http = '\n[http]\n# Probes come from outside the pod.\nbind = ["0.0.0.0"]\n'
    http += f'token_file = "admin.token"\nhosts = {json.dumps(cluster.service_dns_names)}\n'
    texts = {
        "node.toml": _settings_for_all_pods(first) + http,
        "client.properties": f"bootstrap.servers={cluster.bootstrap_servers}\n",
    }
    return texts | {"admin.token": secrets.token_hex(32) + "\n"}, ["admin.token", "client.properties"]


def _render_secured_files(cluster: Cluster, out: Path) -> tuple[dict[str, str], list[str]]:
    """The same for a secured cluster. A mounted secret has no folders."""
    of_hosts = render_secured_files(
        out, cluster.hosts, cluster.bootstrap_servers, cluster.registry_port, installer=True
    )
    texts = {name: text for name, text in of_hosts.items() if not name.startswith("node-")}
    texts["node.toml"] = _settings_for_all_pods(of_hosts["node-1.toml"]).replace(f'"{CERTS}/', '"')
    texts["client.properties"] = texts["client.properties"].replace(f"/{CERTS}/", "/")
    return texts, of_hosts["node-1.files"].split()


def _settings_for_all_pods(settings: str) -> str:
    head = "# The settings of all pods. Each gets its id, its host name and node.workers from logeion.yaml.\n"
    return head + re.sub(r"(?m)^(#|id =|advertise =).*\n", "", settings)


def _render_manifest(cluster: Cluster) -> str:
    ports = {"kafka": cluster.kafka_port, "admin": ADMIN_PORT}
    if cluster.registry_port:
        ports["registry"] = cluster.registry_port
    of_pod = ports | {"cluster": CLUSTER_PORT}
    text = render_template(
        "kubernetes.yaml",
        **vars(cluster),
        labels=cluster.labels_yaml,
        requests="{cpu: 100m, memory: 512Mi}" if cluster.replicas == 1 else '{cpu: "1", memory: 1Gi}',
        min_ready_s=0 if cluster.replicas == 1 else 30,
        subdomain=cluster.headless_service_domain,
        scheme="HTTPS" if cluster.secure else "HTTP",
        kafka_port=cluster.kafka_port,
        cluster_port=CLUSTER_PORT,
        service_ports="\n".join(f"    - {{name: {name}, port: {port}}}" for name, port in ports.items()),
        container_ports="\n".join(f"{'':12}- {{name: {name}, containerPort: {port}}}" for name, port in of_pod.items()),
    )
    return text + (f'        storageClassName: "{cluster.storage_class}"\n' if cluster.storage_class else "")


def _render_pod_monitor(cluster: Cluster) -> str:
    lines = ["port: admin"]
    if cluster.secure:
        lines += (
            "scheme: https",
            "authorization:",
            f"  credentials: {{name: {cluster.name}-metrics, key: {tokens.READ}}}",
            "tlsConfig:",
            "  # Prometheus connects to a pod's address, which the certificate does not have.",
            f"  serverName: {cluster.headless_service_domain}",
            "  ca:",
            f"    secret: {{name: {cluster.name}-metrics, key: ca.pem}}",
        )
    connection = textwrap.indent("\n".join(lines), " " * 6)
    values = {"labels": cluster.labels_yaml, "cluster_targets": count_cluster_targets(cluster.replicas)}
    return render_template("podmonitor.yaml", **vars(cluster), **values, connection=connection)


def _print_next_steps(cluster: Cluster, out: Path) -> None:
    kubectl = f"kubectl -n {cluster.namespace}"
    where = "load it into each host" if cluster.image == LOCAL_IMAGE else "push it"
    print_out(f"Build the image {cluster.image} from the clone's Dockerfile, and {where}. Then:")
    if cluster.namespace != "default":
        print_out(f"  kubectl create namespace {cluster.namespace}")
    print_out(f"  kubectl apply -k {shlex.quote(str(out))}")
    print_out(f"  {kubectl} rollout status statefulset/{cluster.name}")
    print_out(f"  {kubectl} exec {cluster.name}-1 -- logeion cluster health")
    print_out(f"Clients in Kubernetes connect to {cluster.headless_service_domain}:{cluster.kafka_port}.")
    if cluster.secure:
        print_out(
            f"They trust {out / CERTS / 'ca.pem'}. The password of the user admin is in {out / 'admin.properties'}."
        )
    else:
        print_out("They need no password: every pod can read and delete all records.")
    print_out("Keep the folder: it has the cluster's secrets.")
