"""The lives of readers. A *healthy* one must raise no alert. A *failing* one is in regular use, and must raise one."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from logeion.progress.facts import COMMAND_CLIENT

from .reader import DAY, FOREVER, GROUP, HOUR, MINUTE, QUEUE, STANDALONE, Reader

ALL = (GROUP, QUEUE, STANDALONE)
Tell = Callable[[Reader], None]


class Life(NamedTuple):
    tell: Tell
    kind: str
    is_healthy: bool


LIVES: list[Life] = []


def _register(kinds: tuple[str, ...], *, is_healthy: bool) -> Callable[[Tell], Tell]:
    def add(tell: Tell) -> Tell:
        LIVES.extend(Life(tell, kind, is_healthy) for kind in kinds)
        return tell

    return add


def healthy(*kinds: str) -> Callable[[Tell], Tell]:
    return _register(kinds or ALL, is_healthy=True)


def failing(*kinds: str) -> Callable[[Tell], Tell]:
    return _register(kinds or ALL, is_healthy=False)


def begin_service(reader: Reader, *kept_s: float, behind_s: float = 0.0) -> None:
    """A new service or an old one, on a topic with one of these retentions."""
    reader.keep(reader.random.choice(kept_s or (HOUR, 6 * HOUR, DAY, 7 * DAY, FOREVER)))
    ran_s, pause_s = reader.random.choice([(0, None), (20 * DAY, None), (3 * DAY, 30), (HOUR, 30)])
    reader.begin(ran_s=ran_s, pause_s=pause_s, behind_s=behind_s)


def run_job(reader: Reader, period_s: float, runs: int) -> None:
    """Each run reads what has come since the last, within 1 to 20 minutes. The job has run before the start, too."""
    reader.speed, reader.deploy_s = reader.rate * period_s / reader.random.uniform(MINUTE, 20 * MINUTE), FOREVER
    reader.begin(ran_s=5 * MINUTE, pause_s=period_s)
    for number in range(1, runs + 1):
        reader.stop()
        reader.run(number * period_s - reader.now + reader.random.uniform(0, MINUTE))
        reader.start()
        reader.run(period_s, until_caught_up=True)
    reader.stop()


def begin_old_burst(reader: Reader, left_s: float, work_s: float) -> None:
    """The reader needs ``work_s`` for an import that retention deletes in ``left_s``. Other records are rare."""
    reader.retention_s = reader.random.choice([DAY, 7 * DAY, 30 * DAY])
    reader.rate = reader.random.choice([0, reader.speed * MINUTE / reader.retention_s])
    reader.begin(ran_s=DAY, pause_s=30, behind_s=reader.retention_s - left_s, burst=round(reader.speed * work_s))


def begin_sink(reader: Reader) -> float:
    """It commits a partition when its file is full or old. One is busy, and one is quiet. Returns that age."""
    reader.partitions, reader.commit_s, reader.rate = 2, reader.random.uniform(3, 8), max(reader.rate, 1)
    reader.speed, file_s = 5 * reader.rate, reader.random.choice([40, 2 * MINUTE, 5 * MINUTE, 13 * MINUTE])
    reader.keep(reader.random.choice([DAY, 7 * DAY, FOREVER]))
    reader.begin(ran_s=DAY)
    reader.logs[1].share, reader.logs[1].file_s = reader.random.uniform(3, 30) / file_s / reader.rate, file_s
    return file_s


# No alert


@healthy()
def a_service_that_keeps_up(reader: Reader) -> None:
    begin_service(reader)
    reader.run(1.5 * HOUR)


@healthy(GROUP, STANDALONE)
def a_commit_each_minute(reader: Reader) -> None:
    reader.commit_s = MINUTE
    a_service_that_keeps_up(reader)


@healthy()
def frequent_deploys(reader: Reader) -> None:
    reader.deploy_s = 15 * MINUTE
    a_service_that_keeps_up(reader)


@healthy()
def a_coordinator_that_moves(reader: Reader) -> None:
    begin_service(reader)
    for _ in range(4):
        reader.run(reader.random.uniform(MINUTE, 30 * MINUTE))
        reader.restart_node()
    reader.run(20 * MINUTE)


@healthy()
def a_quiet_topic(reader: Reader) -> None:
    begin_service(reader, HOUR, 7 * DAY, FOREVER)
    reader.rate = reader.random.choice([0, 1 / HOUR, 1 / (5 * MINUTE)])
    reader.run(2 * HOUR)


@healthy()
def a_slow_but_steady_consumer(reader: Reader) -> None:
    """It stays behind by the same time, which is under two hours."""
    reader.speed, reader.deploy_s = reader.rate, reader.random.choice([FOREVER, 2 * HOUR])
    begin_service(reader, 6 * HOUR, 7 * DAY, FOREVER, behind_s=reader.random.uniform(2 * MINUTE, 1.5 * HOUR))
    reader.run(2 * HOUR)


@healthy()
def a_consumer_that_takes_a_minute_for_each_record(reader: Reader) -> None:
    reader.speed, reader.rate = 1 / MINUTE, 1 / (3 * MINUTE)
    begin_service(reader, DAY, FOREVER, behind_s=2 * HOUR)
    reader.run(1.5 * HOUR)


@healthy()
def a_burst_that_is_worked_off(reader: Reader) -> None:
    """Up to two hours of the usual traffic come within 20 minutes."""
    usual, draw = reader.rate, reader.random
    reader.speed = usual * draw.uniform(1.5, 4)
    begin_service(reader, 6 * HOUR, 7 * DAY, FOREVER)
    reader.run(15 * MINUTE)
    burst_s = draw.choice([10, 5 * MINUTE, 20 * MINUTE])
    reader.rate += usual * draw.uniform(20 * MINUTE, 2 * HOUR) / burst_s
    deploy_s, reader.deploy_s = reader.deploy_s, FOREVER
    reader.run(burst_s)
    reader.rate, reader.deploy_s = usual, deploy_s
    reader.run(2 * HOUR, until_caught_up=True)


@healthy()
def an_old_burst_that_is_finished_in_time(reader: Reader) -> None:
    left_s = reader.random.uniform(HOUR, 3 * HOUR)
    begin_old_burst(reader, left_s, left_s * reader.random.uniform(0.1, 0.5))
    reader.run(left_s, until_caught_up=True)


@healthy(GROUP)
def a_sink_with_a_quiet_partition(reader: Reader) -> None:
    """For a while the quiet partition is busy too, so its files are full at once."""
    file_s = begin_sink(reader)
    quiet = reader.logs[1]
    reader.run(5 * file_s + 10 * MINUTE)
    share, quiet.share, quiet.file_s = quiet.share, 1, 0
    reader.run(5 * MINUTE)
    quiet.share, quiet.file_s = share, file_s
    reader.run(3 * file_s + 10 * MINUTE)


@healthy()
def a_replay_that_gains(reader: Reader) -> None:
    """It begins ten minutes after the oldest record that retention keeps."""
    reader.speed = reader.rate * reader.random.uniform(1.5, 30)
    begin_service(reader, 6 * HOUR, 7 * DAY, FOREVER)
    reader.takes_turns = reader.kept_s == FOREVER
    reader.run(15 * MINUTE)
    reader.stop()
    reader.run(30)
    reader.reset(reader.kept_s - 10 * MINUTE)
    reader.run(30)
    reader.start()
    reader.run(1.5 * HOUR, until_caught_up=True)


@healthy()
def a_nightly_job(reader: Reader) -> None:
    reader.keep(reader.random.choice([2 * DAY, 7 * DAY, FOREVER]))
    run_job(reader, DAY, 3)


@healthy()
def an_hourly_job(reader: Reader) -> None:
    reader.keep(reader.random.choice([3 * HOUR, DAY, FOREVER]))
    run_job(reader, HOUR, 4)


@healthy()
def a_monthly_job_whose_topic_keeps_everything(reader: Reader) -> None:
    run_job(reader, 30 * DAY, 2)


@healthy(GROUP)
def a_finished_consume(reader: Reader) -> None:
    """Retention deletes what comes after it, but nobody waits for that."""
    reader.client_id, reader.deploy_s = COMMAND_CLIENT, FOREVER
    reader.keep(reader.random.choice([HOUR, 7 * DAY]))
    reader.begin(behind_s=10 * MINUTE)
    reader.run(reader.random.choice([5, MINUTE, 30 * MINUTE]))
    reader.stop()
    reader.run(2 * reader.kept_s)


@healthy(GROUP, STANDALONE)
def a_lag_of_only_transaction_markers(reader: Reader) -> None:
    reader.retention_s = reader.random.choice([HOUR, FOREVER])
    reader.begin(ran_s=DAY)
    reader.run(10 * MINUTE)
    reader.rate = 0
    reader.run(5 * MINUTE)
    for log in reader.logs:
        log.markers = reader.random.choice([1, 1, 3])
    reader.run(1.5 * HOUR)


@healthy(GROUP)
def a_new_service_at_the_end_of_a_quiet_topic(reader: Reader) -> None:
    reader.keep(reader.random.choice([HOUR, 7 * DAY, FOREVER]))
    reader.begin()
    reader.rate = 0
    reader.run(1.5 * HOUR)


@healthy(GROUP)
def a_member_that_never_commits(reader: Reader) -> None:
    reader.commit_s, reader.deploy_s = FOREVER, FOREVER
    reader.keep(reader.random.choice([HOUR, 7 * DAY, FOREVER]))
    reader.begin()
    reader.run(1.5 * HOUR)


@healthy(QUEUE)
def delayed_retries(reader: Reader) -> None:
    reader.retry_share, reader.retry_s = reader.random.choice([0.05, 1]), reader.random.uniform(MINUTE, HOUR)
    begin_service(reader, DAY, FOREVER)
    reader.run(45 * MINUTE)
    reader.rate *= reader.random.choice([0, 1])
    reader.run(45 * MINUTE)


@healthy(QUEUE)
def a_rare_dead_letter(reader: Reader) -> None:
    reader.dead_share = reader.random.choice([0.001, 0.02])
    reader.random.choice([a_service_that_keeps_up, a_quiet_topic])(reader)


# An alert, and before any loss


def serve_until_failure(reader: Reader, *kept_s: float) -> None:
    begin_service(reader, *kept_s)
    reader.run(reader.random.uniform(20 * MINUTE, HOUR))
    reader.healthy_until = reader.now


@failing()
def a_service_that_ends(reader: Reader) -> None:
    serve_until_failure(reader, HOUR, 6 * HOUR, 7 * DAY, 30 * DAY)
    reader.stop(killed=reader.random.random() < 0.5)
    reader.run(2 * reader.kept_s)


@failing()
def a_consumer_that_hangs(reader: Reader) -> None:
    """A group's client may leave after its poll interval."""
    leaves = reader.kind != QUEUE and reader.random.random() < 0.5
    serve_until_failure(reader, *((HOUR, 7 * DAY) if leaves else (HOUR, 2 * HOUR)))
    reader.hangs = True
    if leaves:
        reader.run(5 * MINUTE)
        reader.stop()
    reader.run(2 * reader.kept_s)


@failing()
def a_crash_loop(reader: Reader) -> None:
    serve_until_failure(reader, HOUR, 2 * HOUR)
    reader.hangs, pause_s = True, reader.random.choice([10, MINUTE, 5 * MINUTE])
    while not reader.is_over:
        reader.stop()
        reader.run(pause_s)
        reader.start()
        reader.run(reader.random.choice([0, 3]))


@failing()
def a_consumer_that_is_too_slow(reader: Reader) -> None:
    """It is already behind by so much that the loss comes within 1 to 3 hours."""
    share, kept_s = reader.random.choice([0.1, 0.5, 0.8, 0.9]), reader.random.choice([2 * HOUR, DAY, 7 * DAY])
    reader.speed, reader.rate = share * max(reader.rate, 1), max(reader.rate, 1)
    left_s = max((1 - share) * reader.random.uniform(HOUR, 3 * HOUR), 15 * MINUTE)
    begin_service(reader, kept_s, behind_s=max(0, kept_s - left_s))
    reader.run(8 * HOUR)


@failing()
def an_old_burst_that_cannot_be_finished(reader: Reader) -> None:
    """Its consumer may have been away, and then a start must not look like the cure."""
    left_s = reader.random.uniform(30 * MINUTE, HOUR)
    begin_old_burst(reader, left_s, 10 * MINUTE + left_s * reader.random.uniform(1.3, 4))
    if reader.random.random() < 0.5:
        reader.stop()
        reader.run(10 * MINUTE)
        reader.start()
    reader.run(2 * HOUR)


@failing()
def an_old_burst_that_more_consumers_save(reader: Reader) -> None:
    begin_old_burst(reader, 2 * HOUR, reader.random.uniform(3 * HOUR, 5 * HOUR))
    reader.run(30 * MINUTE)
    reader.speed, reader.safe_at = 10 * reader.speed, reader.now
    reader.run(HOUR)


@failing()
def a_consumer_that_stays_hours_behind(reader: Reader) -> None:
    reader.rate = max(reader.rate, 1)
    reader.speed = reader.rate * reader.random.uniform(0.96, 1.02)
    begin_service(reader, 7 * DAY, FOREVER, behind_s=reader.random.uniform(3 * HOUR, DAY))
    reader.run(2 * HOUR)


@failing(GROUP)
def a_sink_whose_quiet_partition_hangs(reader: Reader) -> None:
    file_s = begin_sink(reader)
    reader.run(4 * file_s)
    reader.healthy_until, reader.logs[1].is_paused = reader.now, True
    reader.run(5 * file_s + HOUR)


@failing()
def a_forgotten_reader(reader: Reader) -> None:
    """It has run twice for seconds, or was a service. Its findings must last for their time, and then end."""
    ran_s = reader.random.choice([5, DAY] if reader.kind == STANDALONE else [5, DAY, 40 * DAY])
    reader.keep(reader.random.choice([2 * DAY, 7 * DAY, 10 * DAY]))
    reader.begin(ran_s=ran_s, pause_s=30)
    reader.run(MINUTE)
    reader.stop()
    reader.retired_at = reader.now + max(14 * DAY, 2 * reader.kept_s, ran_s)
    reader.run(reader.retired_at + 5 * DAY - reader.now)


@failing()
def traffic_that_outgrows_the_consumer(reader: Reader) -> None:
    serve_until_failure(reader, HOUR, 2 * HOUR)
    reader.speed, reader.rate = 1.5 * reader.rate, 3 * reader.rate
    reader.run(8 * HOUR)


@failing(GROUP, STANDALONE)
def one_partition_that_is_paused(reader: Reader) -> None:
    reader.partitions = 2
    serve_until_failure(reader, HOUR, 2 * HOUR)
    reader.logs[1].is_paused = True
    reader.run(4 * HOUR)


@failing(GROUP, STANDALONE)
def a_transaction_that_stays_open(reader: Reader) -> None:
    serve_until_failure(reader, HOUR, 2 * HOUR)
    reader.logs[0].open_at = reader.logs[0].end
    reader.run(4 * HOUR)


@failing()
def a_nightly_job_that_no_longer_runs(reader: Reader) -> None:
    reader.keep(reader.random.choice([2 * DAY, 7 * DAY, 30 * DAY]))
    run_job(reader, DAY, 2)
    reader.healthy_until = reader.now
    reader.run(2 * reader.kept_s)


@failing()
def a_monthly_job_whose_topic_keeps_a_week(reader: Reader) -> None:
    reader.keep(7 * DAY)
    run_job(reader, 30 * DAY, 1)


@failing(QUEUE)
def jobs_that_die(reader: Reader) -> None:
    serve_until_failure(reader)
    reader.dead_share = reader.random.choice([0.5, 1])
    reader.run(HOUR)


# A topic without a chosen retention, with the records of a month


@healthy()
def a_replay_of_old_records_that_outruns_the_disk(reader: Reader) -> None:
    reader.speed, reader.deploy_s = reader.rate * reader.random.uniform(500, 2000), FOREVER
    reader.begin(ran_s=DAY, pause_s=30, behind_s=30 * DAY)
    reader.leave_retention_to_disk(reader.random.choice([2 * HOUR, DAY, 100 * DAY]))
    reader.run(2 * HOUR, until_caught_up=True)


@failing(GROUP, QUEUE)
def a_service_that_ends_while_the_disk_has_room(reader: Reader) -> None:
    """It is absent, but never at risk: the disk has room, or loses only what the reader has read."""
    reader.begin(ran_s=40 * DAY, pause_s=30)
    reader.leave_retention_to_disk(reader.random.choice([HOUR, 100 * DAY]))
    reader.stop()
    reader.safe_at = 0
    reader.run(9 * DAY)


@failing()
def a_service_that_stays_away_until_the_disk_needs_its_records(reader: Reader) -> None:
    """By then it may count as forgotten."""
    reader.begin(ran_s=reader.random.choice([DAY, 100 * DAY]), pause_s=30, behind_s=reader.random.uniform(1, 25) * DAY)
    reader.leave_retention_to_disk(reader.random.uniform(1, 10) * DAY)
    reader.stop()
    reader.restart_s = reader.random.choice([FOREVER, 3 * DAY])
    reader.run(45 * DAY)


@failing()
def a_flood_that_takes_the_records_of_a_slow_consumer(reader: Reader) -> None:
    reader.speed = reader.rate = max(reader.rate, 1)
    reader.begin(ran_s=DAY, pause_s=30, behind_s=reader.random.uniform(10, 20) * DAY)
    reader.leave_retention_to_disk(20 * DAY)
    reader.run(10 * MINUTE)
    reader.rate *= reader.random.uniform(400, 1000)
    reader.run(3 * HOUR)
