"""What an operator sees of tiered storage: ``topic describe``, health, metrics, alerts and the console."""

from __future__ import annotations

import json
import os
import subprocess

import httpx
import pytest

import logeion
from logeion.actors import messages as m
from logeion.actors.metadata.features import OFFERED_WITH_STORE
from logeion.actors.storage.tier_report import WAITING_MAX_MS, build_tiers_response
from logeion.cli.generate import prometheus
from logeion.log.config import COPY_LAG, NO_COPIES, TIERED
from tests.actors.controller.controller_world import World
from tests.harness.browser import chromium
from tests.harness.cluster import PATIENT, running_cluster
from tests.harness.command import run_logeion
from tests.harness.polling import until
from tests.harness.tools import require_tool


def test_a_report_names_silence_the_largest_lags_and_a_long_wait_unless_uploads_are_off():
    world = World(0)
    world.register(1, features=OFFERED_WITH_STORE)
    world.beat(1)
    assert not build_tiers_response(world.image, 1, None).problems
    topic = world.topic("t", [1], **{TIERED: "true"})
    world.up(2)
    assert "tiering/1 does not answer" in build_tiers_response(world.image, 1, None).problems[0]
    assert "node 2 has no store" in build_tiers_response(world.image, 2, None).problems[0]

    def problems(**fields: object) -> list[str]:
        fields |= {"topic_id": topic, "log_start": 0, "local_start": 0, "local_bytes": 9}
        statuses = [m.TierStatus(partition=at, lag_bytes=at, **fields) for at in range(9)]
        return build_tiers_response(world.image, 1, m.TieringDescribed(partitions=statuses)).problems

    first, *_, last = problems(error="it is full")
    assert first == "t-8 on node 1 has 8 bytes to upload: it is full" and last.startswith("4 more partitions")
    assert not problems(waiting_ms=WAITING_MAX_MS)
    assert "for 15 minutes" in problems(waiting_ms=WAITING_MAX_MS + 1)[0]
    world.configure("t", NO_COPIES, "true")
    assert not problems(waiting_ms=WAITING_MAX_MS + 1)


@pytest.mark.second_tier
def test_the_alerts_fire_for_a_failing_store_and_a_stuck_upload_but_not_for_one_that_catches_up(tmp_path):
    lags = {"stuck": "5+0x40", "idle": "0+0x40", "gaining": "900-9x40"}
    series = {f'logeion_tiering_lag_bytes{{topic="{name}"}}': values for name, values in lags.items()}
    series |= {f'logeion_tiering_problems{{node="{count}"}}': f"{count}+0x40" for count in (0, 1)}
    firing = ('{alertname="LogeionTieringLags",topic="stuck"}', '{alertname="LogeionTieringFails",node="1"}')
    check = {
        "expr": 'sum without (alertstate, severity) (ALERTS{alertstate="firing"})',
        "eval_time": "40m",
        "exp_samples": [{"labels": labels, "value": 1} for labels in firing],
    }
    given = [{"series": name, "values": values} for name, values in series.items()]
    test = {"interval": "1m", "input_series": given, "promql_expr_test": [check]}
    (tmp_path / "rules.yml").write_text(prometheus.render_alert_rules())
    (tmp_path / "test.yml").write_text(json.dumps({"rule_files": ["rules.yml"], "tests": [test]}))
    promtool = require_tool("promtool", "apt-get install prometheus")
    subprocess.run([promtool, "test", "rules", "test.yml"], cwd=tmp_path, check=True)


@pytest.mark.second_tier
def test_sizes_and_a_failing_store_are_shown_and_the_process_runs_only_while_it_is_needed(tmp_path):
    from playwright.sync_api import expect

    from tests.console.pages import watched

    store = tmp_path / "store"
    store.mkdir()
    environment = PATIENT | {"LOGEION_TIERING__URL": store.as_uri()}
    with (
        running_cluster(tmp_path / "nodes", 2, environment=environment) as cluster,
        logeion.connect(cluster.bootstrap) as client,
        client.producer() as producer,
        httpx.Client(base_url=f"http://{cluster.admin(1)}", timeout=30) as http,
    ):

        def run(*words: str) -> str:
            return run_logeion(*words, "-b", cluster.bootstrap).stdout

        def write() -> None:
            for partition in (0, 1):
                producer.send("t", os.urandom(5_000), partition=partition).result(30)

        def shows(name: str, values: list[int]) -> None:
            def found() -> list[int]:
                lines = http.get("/metrics/cluster").text.splitlines()
                return [int(line.split()[-1]) for line in lines if line.startswith(f"logeion_tiering_{name}")]

            until(lambda: found() == values, 60, f"{name} is {values}", pause_s=0.1)

        client.admin.create_topic("t", partitions=2, replication_factor=1)
        write()
        size = sum(file.stat().st_size for file in cluster.data.glob("*/t-0/*.log"))
        assert "remote" not in run("topic", "describe", "t") and not cluster.actors("tiering")

        client.admin.alter_topic("t", set_values={TIERED: "true", COPY_LAG: "1", "local.retention.ms": "1"})
        shows("local_bytes", [0, 0])
        shows("remote_end_offset", [1, 1])
        shows("problems", [0, 0])
        assert len(cluster.actors("tiering")) == 2
        rows = json.loads(run("topic", "describe", "t", "-o", "json"))["partitions"]
        assert [(row["start"], row["local_start"], row["remote_bytes"]) for row in rows] == [(0, 1, size)] * 2
        assert run("topic", "describe", "t").partition("retention:")[0].split()[-6:] == [
            "0",
            "B",
            "5.1",
            "kB",
            "0",
            "B",
        ]

        away = store.rename(tmp_path / "away")
        write()
        shows("lag_bytes", [size, size])
        shows("problems", [1, 1])
        said = run("cluster", "health")
        assert said.startswith("unhealthy") and said.count(f"{size:,} bytes to upload") == 2 and str(store) in said
        assert "! Tiered storage fails on node" in run("top", "--interval", "0.5s")
        with chromium() as browser, watched(browser, f"http://{cluster.admin(1)}") as page:
            page.goto("/")
            expect(page.locator("#page")).to_contain_text(f"{size:,} bytes to upload")
            page.goto("/#/topic?name=t")
            expect(page.locator(".tiles")).to_contain_text("Local size10.1 kBRemote size10.1 kB")
            expect(page.get_by_role("columnheader", name="To upload")).to_be_visible()

        client.admin.delete_topic("t")
        shows("pending_removals", [1])
        away.rename(store)
        until(lambda: not cluster.actors("tiering"), 120, "the objects are removed", pause_s=0.1)
        until(lambda: http.get("/api/overview").json()["healthy"], 60, pause_s=0.1)
