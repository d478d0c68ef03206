"""Counts the store's requests in a day of the real Tiering code, with a clock that skips each wait.

python -m tests.tiering.requests
"""

from __future__ import annotations

from collections import Counter

from tests.tiering.upload_rig import Host, Rig


def count(*, quiet: bool) -> Counter[str]:
    """The requests for one partition with three replicas, on its second day. A quiet one uploads each hour."""
    rig, seen = Rig(), Counter[str]()
    rig.configure("retention.ms", -1)
    leader = Host(rig).become("leader")
    followers = [Host(rig).become("follower") for _ in range(2)]
    rig.bucket.fault = lambda kind, key: seen.update([kind])
    for hour in range(48):
        if hour == 24:
            seen.clear()
            rig.bucket.replaced = 0
        if quiet or not hour:
            leader.write(1)
        rig.run(10)
        for follower in followers:
            # The worst case: its local retention always waits for more than is uploaded.
            follower.copy(leader, leader.log.end_offset)
            follower.wanted_end, follower.announced_end = leader.log.end_offset + 1, leader.told.remote_end
        rig.run(3590)
    rig.close()
    # On S3, each replacement of a manifest reads one byte first.
    return seen + Counter(get=rig.bucket.replaced)


def table() -> str:
    """The rows of the manual."""
    rows = {"idle": count(quiet=False), "quiet: one upload an hour": count(quiet=True)}
    return "\n".join(
        f"| {state} | " + " | ".join(f"{1000 * seen[kind]:,}" for kind in ("put", "get", "list")) + " |"
        for state, seen in rows.items()
    )


if __name__ == "__main__":
    print(table())
