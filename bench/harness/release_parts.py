"""The make targets of `make release-check`, by part. Each has a row in reliability.md."""

from __future__ import annotations

# These simulators also publish their numbers of seeds and faults.
WORLDS = ("cluster", "transaction", "queue", "mirror", "tiering")
SIMULATORS = (*WORLDS, "group", "consumer", "raft", "readers", "planted")
PARTS = {
    "tests": ["long-tests", "bench-micro"],
    "sim": [f"sim-{name}" for name in SIMULATORS],
    "chaos": ["chaos", "service-faults"],
    "kills": [
        "client-kills",
        "transaction-kills",
        "queue-kills",
        "registry-kills",
        "stream-kills",
        "mirror-kills",
        "tiering-kills",
        "database-kills",
    ],
    "upgrades": ["upgrades", "rolling"],
    "matrix": ["matrix"],
    "containers": ["containers"],
    "dist": ["dist-check"],
}
