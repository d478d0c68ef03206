"""What an operator sees when nodes of this release meet those that are too old for a rolling upgrade."""

from __future__ import annotations

import subprocess

from logeion.actors.metadata.features import WAY_TO_UPGRADE
from tests.harness.polling import until
from tests.harness.served import Served

TOO_OLD = "a release before 0.6.0"


def _has_refusal(text: str) -> bool:
    text = " ".join(text.split())
    return TOO_OLD in text and WAY_TO_UPGRADE in text


def check_command_refuses(cluster: Served) -> None:
    """All nodes are too old. ``cluster upgrade`` touches none of them."""
    mark = cluster.folder / "touched"
    assert _has_refusal(cluster.ask("cluster", "upgrade", "--yes", "--run", f"touch '{mark}'", code=1))
    assert not mark.exists()


def check_new_node_ends(cluster: Served, node: int) -> None:
    """This node is stopped and has the new release. The others run, and are too old."""
    line = [*cluster.program(node), "serve", "--check", "--config", str(cluster.config(node))]
    checked = subprocess.run(line, capture_output=True, text=True, timeout=120)
    assert checked.returncode and _has_refusal(checked.stderr), checked.stderr
    cluster.launch(node)
    cluster.ended(node, code=1)
    assert _has_refusal(cluster.tail(node)), cluster.tail(node)


def check_old_node_is_kept_out(cluster: Served, *nodes: int) -> None:
    """These nodes are stopped and too old. The others run the new release, and have a quorum. They end stopped."""
    others = [node for node in cluster.nodes if node not in nodes]
    for node in nodes:
        cluster.launch(node)
    for node in nodes:
        log = cluster.commands[node].log
        refusal = f"node {node} runs {TOO_OLD}"
        until(lambda: refusal in log.read_text(), 60, f"node {node} is told why it is refused")  # noqa: B023
        assert any(refusal in cluster.commands[other].log.read_text() for other in others)
    until(lambda: sorted(cluster.view(others[0]).brokers) == others, 60, "only the new nodes serve")
    for node in nodes:
        cluster.kill(node)  # an orderly stop would wait ten seconds for the quorum
