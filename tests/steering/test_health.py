"""Health says whether leaders could take records, not only whether the metadata names leaders."""

import json

from tests.steering.conftest import eventually


def stalled(run):
    """The errors by partition, from ``cluster health``."""
    code, out, _ = run.attempt("cluster health --timeout 2 -o json")
    found = json.loads(out)["stalled"] if code == 10 else ()
    return {f"{one['topic']}-{one['partition']}": one["error"] for one in found}


def test_a_leader_that_does_not_answer_is_named_and_the_check_writes_nothing(cluster, run):
    run("topic create silent --partitions 6 --replication-factor 1")
    run("cluster health --wait 40")
    run("actor pause partition/silent-4 --for 10m --yes")
    eventually(lambda: stalled(run) == {"silent-4": "REQUEST_TIMED_OUT"}, lambda: stalled(run))
    run("actor resume partition/silent-4")
    run("cluster health --wait 40")
    assert {one["end"] for one in run.json("topic describe silent")["partitions"]} == {0}
