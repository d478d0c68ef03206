"""Kubernetes' real etcd, API server, controller manager and scheduler, on the sandbox's loopback."""

from __future__ import annotations

import contextlib
import json
import ssl
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx

from logeion.certificates import LOOPBACK, Authority
from tests.deploy.containers.podman import HOME, call
from tests.harness.polling import until

Object = dict[str, Any]
SERVER, ETCD = "https://127.0.0.1:6443", "http://127.0.0.1:2379"
SERVICES = "10.96.0.0/24"
CONTROLLERS = (
    "statefulset,disruption,endpointslice,serviceaccount,persistentvolume-binder,pvc-protection,garbagecollector"
)


class Api:
    """A client with all rights. Its files are in ``folder``."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.kubeconfig, self.authority = folder, folder / "kubeconfig", Authority(folder)
        admin = self.authority.issue_certificate("admin", subject="CN=admin,O=system:masters")
        parts = {
            "cluster": {"server": SERVER, "certificate-authority": self.authority.cert_file},
            "user": {"client-certificate": admin.cert_file, "client-key": admin.key_file},
            "context": {"cluster": "test", "user": "test"},
        }
        config = {f"{kind}s": [{"name": "test", kind: part}] for kind, part in parts.items()}
        self.kubeconfig.write_text(json.dumps(config | {"current-context": "test"}, default=str))
        tls = ssl.create_default_context(cafile=self.authority.cert_file)
        tls.load_cert_chain(*admin)
        self.http = httpx.Client(base_url=SERVER, verify=tls, trust_env=False, timeout=60)

    def kubectl(self, *words: object) -> str:
        return call("kubectl", "--kubeconfig", self.kubeconfig, "--cache-dir", self.folder / "cache", *words)

    def request(self, method: str, path: str, body: Object | None = None) -> Object:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        answer = self.http.request(method, path, json=body, headers={"content-type": kind})
        assert answer.is_success, answer.text
        return answer.json()

    def has(self, path: str) -> bool:
        try:
            return self.http.get(path).is_success
        except httpx.TransportError:
            return False

    def add_namespace(self, name: str) -> None:
        """A namespace with the strictest level of Pod Security."""
        labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
        self.request("POST", "/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})
        until(lambda: self.has(f"/api/v1/namespaces/{name}/serviceaccounts/default"), 180, "the controller manager")

    def add_host(self, name: str, cores: int, *taints: Object) -> None:
        """A Node object for the scheduler. It has no address."""
        metadata = {"name": name, "labels": {"kubernetes.io/hostname": name}}
        status = {"capacity": {"cpu": cores, "memory": f"{cores}Gi", "pods": 100}}
        self.request("POST", "/api/v1/nodes", {"metadata": metadata, "spec": {"taints": taints}, "status": status})

    def apply(self, folder: Path) -> str:
        return self.kubectl("apply", "-k", folder, "--validate=strict", "--warnings-as-errors")


@contextlib.contextmanager
def control_plane(folder: Path) -> Iterator[Api]:
    assert HOME.exists(), "the control plane runs only in the sandbox; try: make containers"
    api = Api(folder)
    certificate, key = api.authority.issue_certificate("server", hosts=LOOPBACK)
    for_kubelet = api.authority.issue_certificate("api-server", subject="CN=api-server,O=system:masters")
    with contextlib.ExitStack() as stack, api.http:

        def start(program: str, flags: str) -> None:
            log = stack.enter_context(open(folder / f"{program}.log", "wb"))
            process = stack.enter_context(subprocess.Popen([program, *flags.split()], stdout=log, stderr=log))
            stack.callback(process.kill)

        start("etcd", f"--data-dir={folder}/etcd --listen-client-urls={ETCD} --advertise-client-urls={ETCD}")
        start(
            "kube-apiserver",
            f"""--etcd-servers={ETCD} --bind-address=127.0.0.1 --advertise-address=127.0.0.1
            --endpoint-reconciler-type=none --service-cluster-ip-range={SERVICES} --cert-dir={folder}
            --tls-cert-file={certificate} --tls-private-key-file={key} --client-ca-file={api.authority.cert_file}
            --kubelet-client-certificate={for_kubelet.cert_file} --kubelet-client-key={for_kubelet.key_file}
            --kubelet-preferred-address-types=InternalIP --feature-gates=PodTopologyLabelsAdmission=true
            --service-account-issuer={SERVER} --service-account-key-file={certificate}
            --service-account-signing-key-file={key} --disable-admission-plugins=TaintNodesByCondition""",
        )
        until(lambda: api.has("/readyz"), 180, lambda: (folder / "kube-apiserver.log").read_text()[-3000:], pause_s=0.5)
        client = f"--kubeconfig={api.kubeconfig} --leader-elect=false --secure-port=0"
        start("kube-controller-manager", f"{client} --controllers={CONTROLLERS}")
        start("kube-scheduler", client)
        yield api
