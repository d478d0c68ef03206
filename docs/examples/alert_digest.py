"""Errors counted in windows of time; what was too much is mailed as one digest.

Services publish their errors. The processor counts them for each service and minute, by the time at which they have
happened, and waits a while for late ones. A table gathers the minutes with too many errors, and a timer mails them
every ten minutes. After a crash a mail may be sent again. Its id is made of its text, so the reader sees only one.

    python docs/examples/alert_digest.py [--bootstrap HOST:PORT] [--smtp HOST:PORT]
"""

from __future__ import annotations

import argparse
import contextlib
import hashlib
import random
import smtplib
import tempfile
from email.message import EmailMessage

import logeion
import logeion.testing
from logeion import streams

MINUTE = streams.MINUTE
LATE, ROUND, TOO_MANY = 2 * MINUTE, 10 * MINUTE, 20
# The key is the service, and the value the reason.
FAILURES = logeion.Topic("failures", key=str, value=str)
Reasons = dict[str, int]


def watch(bootstrap: str, smtp: str | None, folder: str) -> int:
    """Processes what is new. Returns how many mails it has sent."""
    watcher, sent = streams.Processor("watcher", idle=None), []
    alerts = watcher.table("alerts", key=int, value=list[str])

    def closed(window: streams.Window[str, Reasons], task: streams.Task) -> None:
        if (total := sum(window.value.values())) >= TOO_MANY:
            worst, round_ = max(window.value, key=window.value.__getitem__), window.start_ms // ROUND
            line = f"minute {window.start_ms // MINUTE}: {window.key} failed {total} times, most often: {worst}"
            alerts[round_] = [*alerts.get(round_, []), line]
            digest.set(round_, (round_ + 1) * ROUND + LATE + 1)  # when the round's last minute has closed

    @watcher.window("minutes", FAILURES, streams.Tumbling(MINUTE, grace=LATE), start={}, value=Reasons, to=closed)
    def add(reasons: Reasons, reason: str) -> Reasons:
        return reasons | {reason: reasons.get(reason, 0) + 1}

    @watcher.timer("digest", key=int)
    def digest(round_: int, task: streams.Task) -> None:
        send(alerts.pop(round_), smtp)
        sent.append(round_)

    streams.run(watcher, bootstrap, until="end", state_dir=folder)
    return len(sent)


def send(lines: list[str], smtp: str | None) -> None:
    """One mail with these lines: by this server, or onto the terminal."""
    mail = EmailMessage()
    mail["From"], mail["To"] = "watcher@example.com", "operators@example.com"
    mail["Subject"] = f"{len(lines)} minutes with too many failures"
    mail["Message-ID"] = f"<{hashlib.sha256('|'.join(lines).encode()).hexdigest()[:32]}@watcher.example.com>"
    mail.set_content("\n".join(lines) + "\n")
    if smtp is None:
        print(mail)
        return
    host, _, port = smtp.rpartition(":")
    with smtplib.SMTP(host, int(port), timeout=10) as server:
        server.send_message(mail)


def simulate(client: logeion.Client) -> None:
    """Fourteen minutes of failures: two services have a bad minute, and some events come late."""
    dice, events = random.Random(3), []
    for minute in range(14):
        for service in ("shop", "search", "mail"):
            bad = (minute, service) in ((3, "shop"), (7, "mail"))
            for _ in range(40 if bad else dice.randrange(10)):
                reason = "database away" if bad else dice.choice(("timeout", "bad request"))
                events.append((minute * MINUTE + dice.randrange(MINUTE), service, reason))
    events.sort(key=lambda event: event[0] + dice.randrange(LATE // 2))
    with client.producer() as producer:
        for at_ms, service, reason in events:
            producer.send(FAILURES, reason, service, timestamp_ms=at_ms)


def main() -> None:
    options = argparse.ArgumentParser(description="Mail one digest of the minutes with too many failures.")
    options.add_argument("--bootstrap", help="a Kafka; by default one is started for this run")
    options.add_argument("--smtp", help="where to send the mail; by default it is printed")
    chosen = options.parse_args()
    with contextlib.ExitStack() as stack:
        bootstrap = chosen.bootstrap or stack.enter_context(logeion.testing.broker()).bootstrap
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        client = stack.enter_context(logeion.connect(bootstrap))
        # One partition: each partition has its own tables and timers, and would send its own digest.
        with contextlib.suppress(logeion.errors.TopicAlreadyExistsError):
            client.admin.create_topic(FAILURES.name, partitions=1)
        simulate(client)
        print(f"{watch(bootstrap, chosen.smtp, folder)} mail sent")
        print(f"{watch(bootstrap, chosen.smtp, folder)} mails sent when nothing was new")


if __name__ == "__main__":
    main()
