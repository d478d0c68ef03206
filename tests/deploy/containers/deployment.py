"""A folder of ``logeion generate kubernetes``, and its pods under the kubelet."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, TextIO

from logeion.cli.kit import profiles
from tests.deploy.containers.control_plane import Object
from tests.deploy.containers.kubelet import STORAGE_CLASS, Host
from tests.deploy.containers.podman import IMAGE, call
from tests.harness.in_process import run
from tests.harness.polling import until
from tests.harness.type_errors import SIGN


class Deployment:
    """``home`` is the operator's directory, and its name is the namespace."""

    def __init__(self, host: Host, home: Path) -> None:
        self.host, self.api, self.folder, self.namespace = host, host.api, home / "deploy", home.name
        self.path = f"/api/v1/namespaces/{self.namespace}"
        self._logs: dict[Path, TextIO] = {}

    def generate(self, *flags: str, replicas: int = 3) -> None:
        self.api.add_namespace(self.namespace)
        self.api.kubectl("config", "set-context", "--current", "--namespace", self.namespace)
        flags += ("--namespace", self.namespace, "--image", IMAGE, "--storage-class", STORAGE_CLASS)
        run("generate", "kubernetes", "--out", self.folder, "--replicas", str(replicas), *flags)
        if replicas > 1:
            # Four pods must fit on two cores.
            self.edit("logeion.yaml", 'cpu: "1"', "cpu: 400m")
        for _ in range(replicas):
            self.host.add_volume()

    def edit(self, name: str, old: str, new: str) -> None:
        text = (self.folder / name).read_text()
        assert old in text
        (self.folder / name).write_text(text.replace(old, new))

    def apply(self) -> None:
        self.api.apply(self.folder)

    def scale(self, replicas: int) -> None:
        self.api.kubectl("scale", "statefulset/logeion", f"--replicas={replicas}")

    def shell(self, script: str) -> str:
        environment = os.environ | {"KUBECONFIG": str(self.api.kubeconfig), "HOME": str(self.folder.parent)}
        return call("sh", "-ec", script, cwd=self.folder.parent, env=environment)

    def command(self, line: str) -> str:
        return self.api.kubectl("exec", "logeion-1", "--", "logeion", *line.split())

    def client_settings(self) -> dict[str, Any]:
        """The settings of a client inside Kubernetes, with the manual's bootstrap server."""
        secure = (profile := self.folder / "admin.properties").exists()
        settings = dict(profiles.load_profile(str(profile)).properties) if secure else {}
        settings.pop("admin.token", None)
        service = f"logeion-nodes.{self.namespace}.svc.cluster.local"
        return settings | {"bootstrap.servers": f"{service}:{9093 if secure else 9092}"}

    def pods(self) -> dict[str, Object]:
        # The kubelet deletes the log of a replaced pod, but an open file stays readable.
        with contextlib.suppress(FileNotFoundError):
            for path in set(self.host.folder.glob(f"pods/{self.namespace}_*/*/*.log")) - self._logs.keys():
                self._logs[path] = path.open()
        return {pod["metadata"]["name"]: pod for pod in self.api.request("GET", f"{self.path}/pods")["items"]}

    def containers(self) -> dict[str, Object]:
        """The status of each pod's container."""
        return {name: pod["status"].get("containerStatuses", [{}])[0] for name, pod in self.pods().items()}

    def addresses(self) -> dict[str, str]:
        return {name: pod["status"]["podIP"] for name, pod in self.pods().items() if "podIP" in pod["status"]}

    def may_evict(self, name: str) -> bool:
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        answer = self.api.http.post(f"{self.path}/pods/{name}/eviction?dryRun=All", json=eviction)
        assert answer.is_success or "disruption budget" in answer.text, answer.text
        return answer.is_success

    def until(self, condition: Callable[[], object], what: str) -> None:
        began = time.monotonic()
        until(condition, 600, lambda: f"{what}\n{self.api.kubectl('events')}\n{self.host.read_logs()}", pause_s=0.5)
        print(f"{time.strftime('%X')} {what}: {time.monotonic() - began:.0f} s")

    def await_ready(self, what: str, pods: int = 3) -> None:
        self.until(lambda: [status.get("ready") for status in self.containers().values()] == [True] * pods, what)

    def update(self, what: str) -> None:
        """Applies the folder, and waits until the update has replaced each pod and has ended."""
        old = set(self.addresses().values())
        self.apply()
        self.until(lambda: len(set(self.addresses().values()) - old) == len(old), f"new pods for {what}")
        path = f"/apis/apps/v1/namespaces/{self.namespace}/statefulsets/logeion"
        self.await_ready("the last new pod", len(old))
        self.until(lambda: self.api.request("GET", path)["status"]["availableReplicas"] == len(old), "the update's end")
        assert not any(status["restartCount"] for status in self.containers().values())

    def close(self) -> None:
        """Removes the pods, prints their logs, and looks for TypeErrors in them."""
        self.api.kubectl("delete", "statefulsets,services", "--all")
        self.until(lambda: not self.pods(), "the end of all pods")
        texts = []
        for path, file in self._logs.items():
            with file:
                texts.append(file.read())
            print(f"--- {path.parts[-3]}\n{texts[-1][-6000:]}")
        assert texts and not any(map(SIGN.search, texts))
