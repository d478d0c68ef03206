"""The environment that a kubelet gives a pod's container, as far as the generated pods use it."""

from __future__ import annotations

import math
import re
from typing import Any

INDEX, ZONE = "apps.kubernetes.io/pod-index", "topology.kubernetes.io/zone"


def environment(pod: dict[str, Any]) -> dict[str, str]:
    [container] = pod["spec"]["containers"]
    assert pod["spec"]["enableServiceLinks"] is False
    fields = {f"metadata.labels['{key}']": value for key, value in pod["metadata"]["labels"].items()}
    found: dict[str, str] = {}
    for variable in container["env"]:
        match variable:
            case {"valueFrom": {"fieldRef": {"fieldPath": path}}}:
                value = fields.get(path, "")
            case {"valueFrom": {"resourceFieldRef": {"resource": "requests.cpu", "divisor": "1"}}}:
                value = str(math.ceil(float(container["resources"]["requests"]["cpu"].replace("m", "e-3"))))
            case _:
                value = re.sub(r"\$\((\w+)\)", lambda reference: found[reference[1]], variable["value"])
        found[variable["name"]] = value
    return found
