"""Runs the pods of a namespace with ``podman kube play``, in place of kubelet, DNS and a provisioner of volumes.

Kubernetes' controllers decide which pods exist. All that they learn here is a pod's address and its probes' result.
Podman 4.3 lacks fsGroup, the modes of secrets and ``$(VARIABLE)``, so volumes and environment are prepared for it.
"""

from __future__ import annotations

import base64
import copy
import itertools
import json
import os
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

import httpx

from tests.deploy.containers.control_plane import Api, Object
from tests.deploy.containers.podman import HOME, call, inspect, logs, podman
from tests.deploy.pod_environment import environment
from tests.harness.polling import until
from tests.harness.type_errors import SIGN

NETWORK, SUBNET = "pods", "10.244.0"
PROBES = ("startupProbe", "livenessProbe", "readinessProbe")


@dataclass
class Pod:
    """A pod that runs. ``results`` are those of each probe since the container's start."""

    manifest: Object
    address: str
    ready: bool = False
    results: dict[str, list[bool]] = field(default_factory=dict)
    due: dict[str, float] = field(default_factory=dict)

    def __post_init__(self) -> None:
        [self.spec] = self.manifest["spec"]["containers"]
        self.name = self.manifest["metadata"]["name"]
        self.container = f"{self.name}-{self.spec['name']}"

    def answers(self, kind: str, path: str = "") -> bool:
        """Sends a probe's request from outside the pod. Like a kubelet, it checks no certificate."""
        get, timeout_s = self.spec[kind]["httpGet"], self.spec[kind]["timeoutSeconds"]
        [port] = [port["containerPort"] for port in self.spec["ports"] if port["name"] == get["port"]]
        url = f"{get['scheme']}://{self.address}:{port}{path or get['path']}"
        try:
            return httpx.get(url, verify=False, trust_env=False, timeout=timeout_s).is_success
        except httpx.TransportError:
            return False

    def probe(self) -> None:
        for kind in PROBES[1:] if any(self.results.get("startupProbe", ())) else PROBES[:1]:
            probe, results = self.spec[kind], self.results.setdefault(kind, [])
            if time.monotonic() >= self.due.get(kind, 0):
                self.due[kind] = time.monotonic() + probe["periodSeconds"]
                results.append(passed := self.answers(kind))
                needed = probe["successThreshold" if passed else "failureThreshold"]
                if results[-needed:] != [passed] * needed:
                    continue
                if kind == "readinessProbe":
                    self.ready = passed
                else:
                    assert passed, f"a kubelet would kill {self.name} for its {kind}"


class Pods:
    """Works only inside ``until``. Each new pod gets the next of ``addresses``; with ``stale_dns`` no name changes."""

    def __init__(self, api: Api, namespace: str, folder: Path) -> None:
        self.api, self.namespace, self.folder = api, namespace, folder
        self.path = f"/api/v1/namespaces/{namespace}"
        self.running: dict[str, Pod] = {}
        self.stopped: list[str] = []
        self.addresses: Iterator[str] = (f"{SUBNET}.{number}" for number in itertools.count(2))
        self.stale_dns = False
        self._hosts = (HOME / "hosts").read_text()
        podman("network", "create", "--disable-dns", "--subnet", f"{SUBNET}.0/24", NETWORK)

    def close(self) -> None:
        (HOME / "hosts").write_text(self._hosts)

    def until(self, condition: Callable[[], object], what: str) -> None:
        began = time.monotonic()
        until(lambda: self._step() or condition(), 300, what, pause_s=0.3)
        print(f"{what}: {time.monotonic() - began:.0f} s")

    def kill(self, name: str) -> None:
        podman("kill", (pod := self.running[name]).container)
        podman("wait", pod.container)
        pod.ready, pod.results = False, {}
        self._report(pod)

    def _step(self) -> None:
        for claim in self.api.request("GET", f"{self.path}/persistentvolumeclaims")["items"]:
            self._provision(claim)
        for manifest in self.api.request("GET", f"{self.path}/pods")["items"]:
            pod = self.running.get(manifest["metadata"]["name"])
            if pod is None:
                if "nodeName" in manifest["spec"]:
                    self._play(Pod(manifest, next(self.addresses)))
            elif "deletionTimestamp" in manifest["metadata"]:
                self._stop(pod)
            else:
                was_ready = pod.ready
                pod.probe()
                if pod.ready != was_ready:
                    self._report(pod)
        if not self.stale_dns:
            self._publish_names()

    def _provision(self, claim: Object) -> None:
        uid, wanted = claim["metadata"]["uid"], claim["spec"]
        if not (folder := self.folder / uid).exists():
            (folder / "lost+found").mkdir(0o700, parents=True)
            spec = {"capacity": wanted["resources"]["requests"], "accessModes": wanted["accessModes"]}
            spec["claimRef"] = {key: claim["metadata"][key] for key in ("name", "namespace", "uid")}
            spec["hostPath"] = {"path": str(folder)}
            self.api.request("POST", "/api/v1/persistentvolumes", {"metadata": {"name": uid}, "spec": spec})

    def _volume(self, pod: Pod, volume: Object) -> Path:
        """A folder of root and the fsGroup. As with some storage drivers, each mount opens all data to the group."""
        folder = self.folder / pod.manifest["metadata"]["uid"] / volume["name"]
        folder.mkdir(parents=True)
        match volume:
            case {"persistentVolumeClaim": {"claimName": name}}:
                claim = self.api.request("GET", f"{self.path}/persistentvolumeclaims/{name}")
                call("chmod", "-R", "g+rwX", folder := self.folder / claim["spec"]["volumeName"])
            case {"configMap": {"name": name, "defaultMode": mode}}:
                _project(folder, self.api.request("GET", f"{self.path}/configmaps/{name}")["data"], str.encode, mode)
            case {"secret": {"secretName": name, "defaultMode": mode}}:
                _project(folder, self.api.request("GET", f"{self.path}/secrets/{name}")["data"], base64.b64decode, mode)
            case _:
                assert "emptyDir" in volume, volume
        call("chgrp", "-R", pod.manifest["spec"]["securityContext"]["fsGroup"], folder)
        folder.chmod(0o2775)
        return folder

    def _play(self, pod: Pod) -> None:
        spec = copy.deepcopy(pod.manifest["spec"])
        [container] = spec["containers"]
        # Podman would publish the ports on the host, and probe with a curl inside the container.
        for key in ("ports", *PROBES):
            del container[key]
        container["env"] = [{"name": name, "value": value} for name, value in environment(pod.manifest).items()]
        paths = {volume["name"]: self._volume(pod, volume) for volume in spec["volumes"]}
        for name in ("hosts", "resolv.conf"):
            paths[name] = HOME / name
            container["volumeMounts"].append({"name": name, "mountPath": f"/etc/{name}", "readOnly": True})
        spec["volumes"] = [{"name": name, "hostPath": {"path": str(path)}} for name, path in paths.items()]
        spec["restartPolicy"] = "Never"
        played = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": pod.name}, "spec": spec}
        podman("kube", "play", "--no-hosts", "--network", f"{NETWORK}:ip={pod.address}", "-", input=json.dumps(played))
        self.running[pod.name] = pod
        self._report(pod)

    def _stop(self, pod: Pod) -> None:
        podman("stop", "--time", pod.manifest["spec"]["terminationGracePeriodSeconds"], pod.container)
        log = logs(pod.container)
        assert inspect(pod.container)["State"]["ExitCode"] == 0 and not SIGN.search(log), log
        podman("pod", "rm", "--force", pod.name)
        self.stopped.append(self.running.pop(pod.name).name)
        self.api.request("DELETE", f"{self.path}/pods/{pod.name}?gracePeriodSeconds=0")

    def _report(self, pod: Pod) -> None:
        ready = {"type": "Ready", "status": str(pod.ready), "lastTransitionTime": datetime.now(UTC).isoformat()}
        status = {"phase": "Running", "podIP": pod.address, "podIPs": [{"ip": pod.address}], "conditions": [ready]}
        self.api.request("PATCH", f"{self.path}/pods/{pod.name}/status", {"status": status})

    def _publish_names(self) -> None:
        """Writes the names that Kubernetes' DNS gives to the ready endpoints of a headless service."""
        text, path = self._hosts, f"/apis/discovery.k8s.io/v1/namespaces/{self.namespace}/endpointslices"
        for found in self.api.request("GET", f"{path}?labelSelector=service.kubernetes.io/headless")["items"]:
            service = f"{found['metadata']['labels']['kubernetes.io/service-name']}.{self.namespace}.svc.cluster.local"
            for endpoint in found["endpoints"] or ():
                if endpoint["conditions"]["ready"]:
                    text += f"{endpoint['addresses'][0]} {endpoint['hostname']}.{service} {service}\n"
        # The file is mounted, so it cannot be replaced. A fixed length spares its readers an empty file.
        with open(HOME / "hosts", "r+") as file:
            file.write(text.ljust(2000, "\n"))


def _project(folder: Path, files: dict[str, str], decode: Callable[[str], bytes], mode: int) -> None:
    (folder / "..data").mkdir()
    for name, text in files.items():
        os.symlink(f"..data/{name}", folder / name)
        (folder / name).write_bytes(decode(text))
        (folder / name).chmod(mode)
