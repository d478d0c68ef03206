"""One real host of Kubernetes: kubelet, containerd, kube-proxy and CoreDNS. No image is pulled."""

from __future__ import annotations

import contextlib
import ipaddress
import json
import shutil
import tarfile
import uuid
from collections.abc import Iterator
from pathlib import Path

from tests.deploy.containers.confinement import confined
from tests.deploy.containers.control_plane import SERVICES, Api
from tests.deploy.containers.podman import IMAGE, call, podman
from tests.deploy.pod_environment import ZONE
from tests.harness.polling import until

NAME, ADDRESS, BRIDGE, PODS = "host", "10.244.0.1", "pods", "10.244.0.0/24"
PAUSE, STORAGE_CLASS = "localhost/pause:local", "local"
# The manual's name for a host, as clients outside Kubernetes know it.
OUTSIDE = "kafka.example"
CONTAINERD = """
version = 2
grpc.address = "{folder}/containerd.sock"
[plugins."io.containerd.internal.v1.opt"]
path = "{folder}/opt"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{pause}"
restrict_oom_score_adj = true
# A profile would be loaded for the whole machine.
disable_apparmor = true
cni = {{bin_dir = "/usr/lib/cni", conf_dir = "{folder}/cni"}}
"""
# The sandbox's own programs ask 127.0.0.1. Nothing is forwarded.
COREFILE = """
. {{
    bind 127.0.0.1 {address}
    hosts /dev/null {outside} {{
        {address} {outside}
    }}
    kubernetes cluster.local {{
        kubeconfig {kubeconfig} test
        ttl 30
    }}
    cache 30
}}
"""


class Host:
    """What a cloud does for a host of Kubernetes. Its settings, logs and volumes are in ``folder``."""

    def __init__(self, api: Api, folder: Path) -> None:
        self.api, self.folder = api, folder

    def ctr(self, *words: object) -> str:
        return call("ctr", "--address", self.folder / "containerd.sock", "--namespace", "k8s.io", *words)

    def add_volume(self) -> None:
        name = uuid.uuid4().hex
        (self.folder / name / "lost+found").mkdir(0o700, parents=True)
        here = {"key": "kubernetes.io/hostname", "operator": "In", "values": [NAME]}
        spec = {
            "capacity": {"storage": "10Gi"},
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": STORAGE_CLASS,
            "local": {"path": str(self.folder / name)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}},
        }
        self.api.request("POST", "/api/v1/persistentvolumes", {"metadata": {"name": name}, "spec": spec})

    def set_zone(self, zone: str | None) -> None:
        self.api.request("PATCH", f"/api/v1/nodes/{NAME}", {"metadata": {"labels": {ZONE: zone}}})

    def set_next_address(self, address: str) -> None:
        """The next pod gets this address, if it is free."""
        (self.folder / "addresses" / BRIDGE / "last_reserved_ip.0").write_text(str(ipaddress.ip_address(address) - 1))

    def read_logs(self) -> str:
        return "\n".join(f"--- {path.name}\n{path.read_text()[-3000:]}" for path in self.folder.glob("*.log"))


def _write_settings(api: Api, folder: Path) -> None:
    kubelet = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "authentication": {"x509": {"clientCAFile": str(api.authority.cert_file)}},
        "containerRuntimeEndpoint": f"unix://{folder}/containerd.sock",
        "cgroupDriver": "cgroupfs",
        "failSwapOn": False,
        "oomScoreAdj": 0,
        "clusterDNS": [ADDRESS],
        "clusterDomain": "cluster.local",
        "resolvConf": "",
        "volumePluginDir": f"{folder}/plugins",
        "podLogsDir": f"{folder}/pods",
    }
    ipam = {"type": "host-local", "subnet": PODS, "routes": [{"dst": SERVICES}], "dataDir": f"{folder}/addresses"}
    bridge = {"type": "bridge", "bridge": BRIDGE, "isGateway": True, "hairpinMode": True, "ipam": ipam}
    (folder / "cni").mkdir()
    (folder / "cni/pods.conf").write_text(json.dumps({"cniVersion": "0.4.0", "name": BRIDGE, **bridge}))
    (folder / "kubelet.json").write_text(json.dumps(kubelet))
    (folder / "containerd.toml").write_text(CONTAINERD.format(folder=folder, pause=PAUSE))
    (folder / "Corefile").write_text(COREFILE.format(address=ADDRESS, outside=OUTSIDE, kubeconfig=api.kubeconfig))


def _load_images(host: Host) -> None:
    with tarfile.open(archive := host.folder / "image.tar", "w", dereference=True) as tar:
        tar.add(shutil.which("catatonit"), "pause")
    podman("import", "--change", 'ENTRYPOINT ["/pause", "-P"]', archive, PAUSE)
    for image in (PAUSE, IMAGE):
        archive.unlink()
        podman("save", "--output", archive, image)
        host.ctr("images", "import", archive)
    archive.unlink()


@contextlib.contextmanager
def running_host(api: Api, folder: Path) -> Iterator[Host]:
    host, client = Host(api, folder), f"--kubeconfig={api.kubeconfig} --hostname-override={NAME}"
    _write_settings(api, folder)
    # With 0, kube-proxy leaves a setting of the kernel as it is.
    script = f"""
        containerd --config containerd.toml >containerd.log 2>&1 &
        coredns >coredns.log 2>&1 &
        timeout 120 sh -c 'until test -S containerd.sock; do sleep 0.1; done' || exit
        kubelet {client} --config=kubelet.json --node-ip={ADDRESS} >kubelet.log 2>&1 &
        kube-proxy {client} --cluster-cidr={PODS} --oom-score-adj=0 --conntrack-max-per-core=0 \
            --conntrack-tcp-timeout-established=0 --conntrack-tcp-timeout-close-wait=0 >kube-proxy.log 2>&1 &
    """
    # A bridge without a MAC address of its own takes that of a pod, and changes it when the pod ends.
    call("ip", "link", "add", BRIDGE, "address", "02:00:00:00:00:01", "up", "type", "bridge")
    try:
        call("ip", "address", "add", f"{ADDRESS}/24", "dev", BRIDGE)
        call("ip", "route", "add", SERVICES, "dev", BRIDGE)
        with confined(script, folder):
            _load_images(host)
            until(lambda: "KubeletReady" in api.http.get("/api/v1/nodes").text, 120, host.read_logs, pause_s=0.5)
            storage = {"provisioner": "kubernetes.io/no-provisioner", "allowVolumeExpansion": True}
            path = "/apis/storage.k8s.io/v1/storageclasses"
            api.request("POST", path, {"metadata": {"name": STORAGE_CLASS}, **storage})
            yield host
    finally:
        call("ip", "link", "delete", BRIDGE)
