"""Metrics and alerts for certificates, logins, ACLs and quotas."""

import json
import os
import re
import subprocess
import time
from contextlib import suppress

import httpx
import pytest

import logeion
from logeion.actors.node.monitor.figures.mirror_figures import STATES
from logeion.cli.generate import prometheus
from tests.harness.broker import reader_headers
from tests.harness.polling import until
from tests.harness.secured import Secrets, SecuredClient, addresses_of, secured_broker
from tests.harness.tools import require_tool

pytestmark = pytest.mark.second_tier

EXPIRY = "logeion_certificate_expiry_timestamp_seconds"
LOGINS = "kafka_server_socket_server_metrics_failed_authentication_total"


def test_a_node_tells_when_its_certificates_expire_and_counts_what_it_refuses(tmp_path):
    files = Secrets(tmp_path)
    with secured_broker(files, "max_reauth_ms = 600000\n[acls]\nenabled = true\nallow_if_no_acl = true\n") as broker:
        addresses = addresses_of(broker)

        def value(name, label=""):
            url = broker.details["nodes"][0]["console"].rstrip("/") + "/metrics"
            page = httpx.get(url, headers=reader_headers(broker.details["nodes"][0]), timeout=30).text
            return sum(map(float, re.findall(rf"^{name}\{{.*{label}.* (\S+)$", page, re.MULTILINE)))

        assert 0 < value(EXPIRY, "expired.pem") < time.time() < value(EXPIRY, "node.pem") <= value(EXPIRY, "ca.pem")
        # The empty password stands for the right one.
        for mechanism, passwords in (("PLAIN", ["", "bad"]), ("SCRAM-SHA-256", ["bad"]), ("OAUTHBEARER", ["bad"])):
            with SecuredClient(addresses["SASL_PLAINTEXT"]) as refused, suppress(logeion.errors.KafkaError):
                for password in passwords:
                    refused.log_in(mechanism, files.conversation(mechanism, password=password))
        with SecuredClient(addresses["SSL"], files.context()) as without_certificate:
            assert without_certificate.is_closed()
        until(lambda: (value(LOGINS, '"SASL_PLAINTEXT"'), value(LOGINS, '"SSL"')) == (3, 1), 30, "the failed logins")

        assert value("logeion_acl_denials_total") == value("logeion_quota_pauses_total") == 0
        with logeion.connect(broker.bootstrap, client_id="greedy") as client, client.producer() as producer:
            client.admin.create_acls([logeion.Acl("*", "all", "topic", "secret", deny=True)])
            with pytest.raises(logeion.errors.TopicAuthorizationFailedError):
                client.admin.topic("secret")
            client.admin.set_quota({"producer_byte_rate": 100_000}, client_id="greedy")
            producer.send("open", os.urandom(200_000)).result(30)
        until(lambda: value("logeion_acl_denials_total") and value("logeion_quota_pauses_total"), 30, "the refusals")


def test_the_alerts_fire_for_what_needs_an_operator_and_for_nothing_else(tmp_path):
    series = {f'{EXPIRY}{{file="{days}"}}': f"{days * 86_400}+0x10" for days in (0, 20, 300)}
    series |= {f'{LOGINS}{{listener="often"}}': "0+5x10", f'{LOGINS}{{listener="seldom"}}': "0+1x10"}
    series["logeion_partitions_stalled"] = "1+0x10"
    # Each mirror's state, problems, end and lag. The busy one always lags a little, but by less than five minutes.
    for name, (state, problems, end, lag) in {
        "busy": ("copying", 0, "0+100x10", 300),
        "slow": ("copying", 0, "0+100x10", 700),
        "cut": ("retrying", 0, "5+0x10", 0),
        "partial": ("copying", 1, "5+0x10", 0),
        "dead": ("stopped", 0, "5+0x10", 0),
    }.items():
        for each in STATES:
            series[f'logeion_mirror_partitions{{mirror="{name}",state="{each}"}}'] = f"{int(each == state)}+0x10"
        series[f'logeion_mirror_problems{{mirror="{name}"}}'] = f"{problems}+0x10"
        series[f'logeion_mirror_end_offset{{mirror="{name}",topic="t",partition="0"}}'] = end
        series[f'logeion_mirror_lag{{mirror="{name}",topic="t",partition="0"}}'] = f"{lag}+0x10"
    firing = [
        'alertname="LogeionMirrorLags",mirror="slow"',
        'alertname="LogeionMirrorFails",mirror="cut"',
        'alertname="LogeionMirrorFails",mirror="partial"',
        'alertname="LogeionMirrorStopped",mirror="dead",state="stopped"',
        'alertname="LogeionCertificateAlmostExpired",file="0"',
        'alertname="LogeionCertificateExpiresSoon",file="20"',
        'alertname="LogeionLoginsFail",listener="often"',
        'alertname="LogeionPartitionsStalled"',
    ]
    check = {
        "expr": 'sum without (alertstate, severity) (ALERTS{alertstate="firing"})',
        "eval_time": "10m",
        "exp_samples": [{"labels": f"{{{labels}}}", "value": 1} for labels in firing],
    }
    given = [{"series": name, "values": values} for name, values in series.items()]
    test = {"interval": "1m", "input_series": given, "promql_expr_test": [check]}
    (tmp_path / "rules.yml").write_text(prometheus.render_alert_rules())
    (tmp_path / "test.yml").write_text(json.dumps({"rule_files": ["rules.yml"], "tests": [test]}))
    promtool = require_tool("promtool", "apt-get install prometheus")
    subprocess.run([promtool, "test", "rules", "test.yml"], cwd=tmp_path, check=True)
