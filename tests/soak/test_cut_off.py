"""Real nodes that are cut off, or have only lost their quorum. CI runs tests/sim/test_scenarios_cut_off.py."""

from __future__ import annotations

import signal
import subprocess
import sys
import time
from pathlib import Path

import psutil
import pytest

import logeion
from logeion.launcher import PROGRAM
from logeion.wire import apis
from tests.harness.peers import KAFKA_LIBS
from tests.harness.polling import until
from tests.harness.secured import Secrets, SecuredClient
from tests.harness.served import Served, served
from tests.harness.tools import ROOT, require_file
from tests.harness.wire_client import FETCH, METADATA, WITHIN_S, WireClient
from tests.soak.cut_off import SETTINGS, VICTIM, create_on_victim

pytestmark = [pytest.mark.release, pytest.mark.timeout(600)]

# Twice as long as a node needs to find that it is cut off.
WATCH_S = 12.0


def test_all_clients_go_on_while_a_node_is_cut_off_for_two_minutes() -> None:
    require_file(KAFKA_LIBS, "make tools")
    subprocess.run([sys.executable, "-m", "tests.soak.cut_off"], cwd=ROOT, check=True)


def refuses(cluster: Served) -> bool:
    try:
        cluster.view(VICTIM)
    except ConnectionError:
        return True
    return False


def test_the_address_of_a_cut_off_node_still_leads_to_the_others_and_to_the_admin_http(tmp_path: Path) -> None:
    files = Secrets(tmp_path)
    with served(tmp_path, "abc", SETTINGS + files.settings(), voters=3) as cluster:
        cluster.ask("chaos", "partition", str(VICTIM), "--for", "10m", "--yes")
        until(lambda: refuses(cluster), WITHIN_S)
        assert "this node is cut off: it cannot reach nodes [1, 2]" in (tmp_path / f"log-{VICTIM}").read_text()
        (details,) = cluster.commands[VICTIM].read_node_details()["nodes"]
        with SecuredClient(details["endpoints"]["SASL_SSL"]["address"], files.context()) as secured:
            assert not secured.log_in("SCRAM-SHA-256", files.conversation("SCRAM-SHA-256")).error_code
            assert len(secured.ask(METADATA, 12, apis.MetadataRequest(topics=[])).brokers) == 3
        with logeion.connect(cluster.listener(VICTIM)) as client:
            client.admin.create_topic("elsewhere", replication_factor=2)
        subprocess.run([*PROGRAM, "chaos", "heal", "-b", cluster.listener(VICTIM)], check=True, timeout=60)
        until(lambda: not refuses(cluster), WITHIN_S)


def test_a_node_serves_its_clients_while_the_other_voters_hang_or_are_dead(tmp_path: Path) -> None:
    asked = apis.FetchPartition(partition=0, fetch_offset=0, partition_max_bytes=1 << 20)
    fetch = apis.FetchRequest(topics=[apis.FetchTopic(topic="kept", partitions=[asked])])

    def keeps_serving(client: WireClient) -> None:
        end = time.monotonic() + WATCH_S
        while time.monotonic() < end:
            client.produce("kept", 0)
            assert client.ask(FETCH, 12, fetch).responses[0].partitions[0].records
            assert cluster.partition("kept", node=VICTIM).leader == VICTIM
            time.sleep(0.5)

    with served(tmp_path, "abc", voters=3) as cluster, WireClient(cluster.listener(VICTIM)) as client:
        create_on_victim(cluster, "kept", followers=())
        until(lambda: "kept-0" in cluster.view(VICTIM).partitions, WITHIN_S)
        client.produce("kept", 0)
        for node in (1, 2):
            root = psutil.Process(cluster.commands[node].pid)
            for process in (root, *root.children(recursive=True)):
                process.send_signal(signal.SIGSTOP)
        keeps_serving(client)
        cluster.kill(1)
        cluster.kill(2)
        keeps_serving(client)
        cluster.kill(VICTIM)
