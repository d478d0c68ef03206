"""The decisions of a queue's worker, without a broker."""

from __future__ import annotations

from collections.abc import Sequence

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from logeion.client.errors import ConnectionLostError
from logeion.client.letters.redrive import parse_dead_letter, record_to_resend
from logeion.client.letters.sources import LetterSource
from logeion.client.queues.locks import Lock, LockReader, QueuePartition
from logeion.client.queues.machine import BURST_S, LEFT_S, OVERDUE_S, WorkerMachine
from logeion.client.queues.session import Flight
from logeion.client.queues.waiting import WaitingJobs
from logeion.wire import apis, errors
from logeion.wire.apis import ACK_ACCEPT, ACK_GAP, ACK_REJECT, ACK_RELEASE, ACK_RENEW
from logeion.wire.reasons import REQUEST_REASONS_MAX, Reason
from logeion.wire.records import Record, build_batch

A, B = QueuePartition("id", 0, "jobs"), QueuePartition("id", 1, "jobs")
LOCK_S = 30.0


def batch(offsets: Sequence[int]) -> bytes:
    return bytes(build_batch([Record(offset, 0, None, b"job") for offset in offsets], base_offset=offsets[0]))


def worker(max_jobs: int, *sources: QueuePartition) -> WorkerMachine:
    """A worker whose program asks for a job. Node 0 leads A, and node 1 leads B."""
    machine = WorkerMachine("group", "member", max_jobs=max_jobs, max_bytes=2**20, job_timeout_s=3600.0)
    machine.set_partition_leaders({source: source.partition for source in sources})
    machine.askers = 1
    return machine


def answer(machine: WorkerMachine, flight: Flight, now: float, offsets: Sequence[int] = (), refused: int = 0) -> None:
    """Answers with these jobs, and with the code ``refused`` for the acknowledgements."""
    if isinstance(flight.request, apis.ShareAcknowledgeRequest):
        done = apis.ShareAcknowledgeTopicResponse("id", [apis.ShareAcknowledgePartitionData(flight.node, refused)])
        machine.on_response(flight, apis.ShareAcknowledgeResponse(responses=[done]), now)
        return
    data = apis.ShareFetchPartitionData(flight.node, acknowledge_error_code=refused)
    if offsets:
        data.records, data.acquired_records = batch(offsets), [apis.AcquiredRecords(offsets[0], offsets[-1], 1)]
    topics = [apis.ShareFetchTopicResponse("id", [data])]
    machine.on_response(flight, apis.ShareFetchResponse(0, 0, None, int(LOCK_S * 1000), topics), now)


def only(machine: WorkerMachine, now: float) -> Flight:
    (flight,) = machine.build_due_requests(now)
    return flight


def acks(flight: Flight) -> list[tuple[int, ...]]:
    rows = (
        row
        for topic in flight.request.topics
        for partition in topic.partitions
        for row in partition.acknowledgement_batches
    )
    return [(row.first_offset, row.last_offset, *row.acknowledge_types) for row in rows]


def running(count: int, fetched: int = 0) -> tuple[WorkerMachine, list[Lock]]:
    """A worker with ``count`` running jobs, whose program asks for no more."""
    machine = worker(fetched or count, A)
    answer(machine, only(machine, 0), 0, range(fetched or count))
    machine.askers = 0
    return machine, [lock for _ in range(count) if (lock := machine.take_job(0))]


def test_a_worker_asks_one_broker_at_a_time_and_only_for_what_it_may_hold() -> None:
    machine, asked = worker(3, A, B), []
    for offsets in ((), (), (), (7, 8)):
        flight = only(machine, 0)
        assert machine.build_due_requests(0) == []
        asked.append((flight.node, flight.request.max_wait_ms, flight.request.max_records))
        answer(machine, flight, 0, offsets)
    assert asked == [(0, 0, 3), (1, 0, 3), (0, 250, 3), (1, 250, 3)]
    assert machine.take_job(0) and machine.build_due_requests(0) == [] and machine.take_job(0)
    flight = only(machine, 0)
    assert (flight.node, flight.request.max_records) == (0, 1)
    answer(machine, flight, 0, [0])
    assert machine.take_job(0) and machine.build_due_requests(0) == []


def test_a_silent_broker_does_not_stop_the_others_and_its_late_job_waits() -> None:
    machine = worker(1, A, B)
    silent = only(machine, 0)
    assert machine.next_wakeup_time(0) == OVERDUE_S
    answer(machine, only(machine, OVERDUE_S), OVERDUE_S, [5])
    first = machine.take_job(2)
    answer(machine, silent, 2, [9])
    assert first is not None and machine.take_job(2) is None
    machine.end_job(first, ACK_ACCEPT, 2)
    assert machine.take_job(2).first == 9


def test_outcomes_travel_with_the_next_fetch_in_ascending_ranges() -> None:
    machine, locks = running(4)
    for index, outcome in ((3, ACK_REJECT), (1, ACK_ACCEPT), (0, ACK_ACCEPT), (2, ACK_RELEASE)):
        machine.end_job(locks[index], outcome, 1)
    machine.askers = 1
    flight = only(machine, 1)
    assert isinstance(flight.request, apis.ShareFetchRequest) and flight.request.share_session_epoch == 1
    assert acks(flight) == [(0, 1, ACK_ACCEPT), (2, 2, ACK_RELEASE), (3, 3, ACK_REJECT)]
    answer(machine, flight, 1, [2])
    assert all(lock.settled and lock.error is None for lock in locks) and machine.take_job(1).first == 2


def test_the_outcomes_of_a_burst_leave_in_one_request_at_its_end() -> None:
    machine, _ = running(0, fetched=4)
    assert machine.take_job_in_burst(1) is None
    machine.begin_burst(1)
    for _ in range(3):
        machine.end_job(machine.take_job_in_burst(1), ACK_ACCEPT, 1)
        assert machine.build_due_requests(1) == []
    assert machine.next_wakeup_time(1) == 1 + BURST_S and machine.take_job_in_burst(1 + BURST_S) is None
    assert acks(only(machine, 1 + BURST_S)) == [(0, 2, ACK_ACCEPT)]


@pytest.mark.parametrize("cause", ["ask", "stop", "renewal"])
def test_a_burst_ends_early(cause: str) -> None:
    machine, (lock,) = running(1, fetched=3)
    now = LOCK_S / 3 if cause == "renewal" else 1
    machine.begin_burst(now - BURST_S / 2)
    machine.end_job(lock, ACK_ACCEPT, now)
    if cause == "ask":
        machine.add_job_waiter(60)
    elif cause == "stop":
        machine.stop_fetching()
    assert machine.take_job_in_burst(now) is None and acks(only(machine, now))[0] == (0, 0, ACK_ACCEPT)


@pytest.mark.parametrize("cause", ["retry", "error", "lost lock"])
def test_a_burst_leaves_unusual_jobs_to_the_loop(cause: str) -> None:
    machine, _ = running(0, fetched=2)
    renewal = only(machine, 10)
    machine.begin_burst(10)
    assert machine.take_job_in_burst(10).first == 0
    if cause == "retry":
        list(renewal.acknowledged[A])[1].delivery_count = 2
    elif cause == "error":
        machine.error = errors.ConfigError("for the program")
    else:
        machine.on_request_failed(renewal, ConnectionLostError("reset"), 10)
    assert machine.take_job_in_burst(10) is None and machine.running_count == 1


def test_a_job_is_either_taken_or_withdrawn_and_a_surplus_job_waits_for_room() -> None:
    waiting, locks = WaitingJobs(2), [Lock(0, A, offset, offset) for offset in range(6)]
    for lock in locks:
        waiting.add(lock)
    assert waiting.take_job() is locks[0]
    assert [waiting.remove(locks[offset]) for offset in (0, 2, 1)] == [False, True, True]
    assert (waiting.take_job(), waiting.take_job(), waiting.running_count) == (locks[3], None, 2)
    waiting.on_job_ended()
    assert (waiting.remove_all(), waiting.running_count, waiting.room) == (locks[4:], 1, 1)


def test_running_and_waiting_jobs_are_renewed_until_the_program_has_left() -> None:
    machine, (lock,) = running(1, fetched=2)
    assert machine.next_wakeup_time(0) == LOCK_S / 3
    for now in (10, 20, 30, 40):
        flight = only(machine, now)
        assert flight.request.is_renew_ack and acks(flight) == [(0, 1, ACK_RENEW)]
        answer(machine, flight, now)
    machine.end_job(lock, ACK_ACCEPT, 40)
    answer(machine, only(machine, 40), 40)
    for now in range(50, 200 + int(LEFT_S), 10):
        if now == 200:
            machine.add_job_waiter(now)
            machine.remove_job_waiter(now)
        flight = only(machine, now)
        assert acks(flight) == [(1, 1, ACK_RENEW)]
        answer(machine, flight, now)
    assert acks(only(machine, 210 + LEFT_S)) == [(1, 1, ACK_RELEASE)] and machine.take_job(600) is None
    assert "released" in machine.drain_events().warnings[0]


def unstarted(flight: Flight) -> list[bool]:
    return [row.unstarted for row in flight.request.topics[0].partitions[0].acknowledgement_batches]


def test_a_stop_releases_only_the_jobs_that_the_program_never_got_as_unstarted() -> None:
    machine, (failed, _, unread) = running(3, fetched=5)
    machine.end_job(failed, ACK_RELEASE, 1)
    machine.release_undelivered_job(unread)
    machine.stop_fetching()
    flight = only(machine, 1)
    assert acks(flight) == [(0, 0, ACK_RELEASE), (2, 4, ACK_RELEASE)] and unstarted(flight) == [False, True]
    assert machine.running_count == 1


def test_the_jobs_of_a_fetch_that_ends_after_the_close_are_released_before_the_session() -> None:
    machine = worker(2, A)
    fetch = only(machine, 0)
    machine.close()
    answer(machine, fetch, 1, [0, 1])
    flight = only(machine, 1)
    assert acks(flight) == [(0, 1, ACK_RELEASE)] and unstarted(flight) == [True]
    machine.on_request_failed(flight, ConnectionLostError("gone"), 2)
    assert machine.all_sessions_closed and not machine.drain_events().warnings


def test_a_fetch_waits_no_longer_than_the_program() -> None:
    machine = worker(1, A)
    machine.remove_job_waiter(0)
    machine.add_job_waiter(0.125)
    assert only(machine, 0).request.max_wait_ms == 125


def test_one_lost_lock_does_not_take_its_neighbours_along() -> None:
    machine, locks = running(3)
    for lock in locks:
        machine.end_job(lock, ACK_ACCEPT, 1)
    while flights := machine.build_due_requests(1):
        wrong = any(first <= 1 <= last for first, last, _ in acks(flights[0]))
        answer(machine, flights[0], 1, refused=errors.InvalidRecordStateError.code * wrong)
    assert [(lock.settled, lock.error is not None) for lock in locks] == [(True, False), (True, True), (True, False)]
    (warning,) = machine.drain_events().warnings
    assert "may not be accepted" in warning and "jobs[0] offset 1" in warning


def test_a_job_whose_renewal_is_refused_can_still_be_accepted() -> None:
    machine, (lock,) = running(1)
    answer(machine, only(machine, 10), 10, refused=errors.InvalidRecordStateError.code)
    assert "cannot be renewed" in machine.drain_events().warnings[0] and machine.build_due_requests(20) == []
    machine.end_job(lock, ACK_ACCEPT, 21)
    answer(machine, only(machine, 21), 21)
    assert lock.settled and lock.error is None


def test_an_acknowledgement_is_repeated_after_a_passing_error() -> None:
    machine, (lock,) = running(1)
    machine.end_job(lock, ACK_ACCEPT, 1)
    answer(machine, only(machine, 1), 1, refused=errors.RequestTimedOutError.code)
    assert machine.build_due_requests(1) == [] and not lock.settled
    answer(machine, only(machine, machine.next_wakeup_time(1)), 2)
    assert lock.settled and lock.error is None


def test_a_moved_leader_loses_the_lock_and_its_partition_is_forgotten() -> None:
    machine, (lock,) = running(1)
    answer(machine, only(machine, 10), 10, refused=errors.NotLeaderOrFollowerError.code)
    assert lock.error is not None and machine.drain_events().refresh
    machine.end_job(lock, ACK_ACCEPT, 11)
    assert lock.settled and len(machine.drain_events().warnings) == 1
    machine.set_partition_leaders({B: 0})
    machine.askers = 1
    assert only(machine, 11).request.forgotten_topics_data == [apis.ShareForgottenTopic("id", [0])]


@pytest.mark.parametrize("error", [ConnectionLostError("gone"), errors.ShareSessionNotFoundError()])
def test_a_lost_session_takes_its_locks_along_and_begins_again(error: errors.LogeionError) -> None:
    machine, (ended, runs) = running(2, fetched=3)
    machine.end_job(ended, ACK_ACCEPT, 1)
    machine.on_request_failed(only(machine, 1), error, 1)
    news = machine.drain_events()
    assert ended.settled and ended.error and runs.error and machine.take_job(1) is None and machine.error is None
    assert news.disconnect == [0] and len(news.warnings) == 1
    machine.askers = 1
    flight = only(machine, machine.next_wakeup_time(1))
    assert (flight.request.share_session_epoch, flight.request.max_records, acks(flight)) == (0, 2, [])


def test_an_old_delivery_cannot_end_the_new_delivery_of_its_record() -> None:
    machine = worker(2, A)
    answer(machine, only(machine, 0), 0, [0])
    old = machine.take_job(0)
    answer(machine, only(machine, 1), 1, [0])
    new = machine.take_job(1)
    machine.askers = 0
    machine.end_job(old, ACK_REJECT, 1)
    assert old.error is not None and new.error is None and machine.build_due_requests(1) == []


def test_closing_waits_for_the_outcomes_and_reports_those_that_stay_unanswered() -> None:
    machine, (first, second) = running(2)
    machine.end_job(first, ACK_ACCEPT, 1)
    machine.close()
    answer(machine, only(machine, 1), 1)
    assert only(machine, 1).request.share_session_epoch == apis.CLOSE_SHARE_SESSION and not machine.all_sessions_closed
    machine.end_job(second, ACK_ACCEPT, 1)
    machine.abandon_sessions()
    assert (
        machine.all_sessions_closed
        and first.error is None
        and second.settled
        and len(machine.drain_events().warnings) == 1
    )


@settings(max_examples=60)
@given(st.sets(st.integers(0, 30), min_size=1), st.sets(st.integers(0, 34), min_size=1), st.booleans())
def test_each_acquired_offset_gets_one_lock(stored: set[int], acquired: set[int], damaged: bool) -> None:
    parts = [part for third in range(3) if (part := [offset for offset in sorted(stored) if offset // 11 == third])]
    records = bytearray(b"".join(map(batch, parts)))
    records[-1] ^= damaged
    ranges: list[apis.AcquiredRecords] = []
    for offset in sorted(acquired):
        if not ranges or ranges[-1].last_offset + 1 < offset:
            ranges.append(apis.AcquiredRecords(offset))
        ranges[-1].last_offset = offset
    data = apis.ShareFetchPartitionData(records=bytes(records), acquired_records=ranges)
    locks, error = LockReader().read(0, A, data)
    assert [offset for lock in locks for offset in range(lock.first, lock.last + 1)] == sorted(acquired)
    unreadable = set(parts[-1]) if damaged else set()
    assert {lock.record.offset for lock in locks if lock.record} == acquired & stored - unreadable
    gaps = {offset for lock in locks if lock.outcome == ACK_GAP for offset in range(lock.first, lock.last + 1)}
    assert not gaps & stored and all(offset < max(stored) for offset in gaps)
    assert error is not None if acquired & unreadable else damaged or error is None


def test_a_dead_letter_is_completed_only_by_its_own_original() -> None:
    notes = {"group": b"mail", "topic": b"jobs", "partition": b"2", "offset": b"7"}
    headers: list[tuple[str, bytes | None]] = [(f"__dlq.errors.{name}", value) for name, value in notes.items()]
    mail = LetterSource("mail", "dlq.mail", True, frozenset())
    letter = parse_dead_letter(Record(value=b"job", headers=headers), mail)
    assert letter is not None and (letter.place, letter.offset) == (("jobs", 2), 7)
    original = Record(7, value=b"job", headers=[("own", b"1")])
    assert record_to_resend(letter, original) is original and record_to_resend(
        letter, Record(7, value=b"other")
    ) == Record(value=b"job")
    assert parse_dead_letter(Record(headers=headers), mail._replace(name="other")) is None
    assert parse_dead_letter(Record(headers=[*headers, ("__dlq.errors.offset", b"x")]), mail) is None


@pytest.mark.parametrize("attempt", [1, 2])
@pytest.mark.parametrize("first", ["timer", "outcome", "timeout"])
def test_a_loop_that_stood_still_beyond_the_lock_names_the_setting(first: str, attempt: int) -> None:
    machine, (lock,) = running(1, fetched=2)
    lock.delivery_count, renewal = attempt, only(machine, 10)
    if first == "timeout":
        machine.on_request_failed(renewal, ConnectionLostError("no answer"), 45)
    else:
        answer(machine, renewal, 10)
    if first == "outcome":
        machine.end_job(lock, ACK_ACCEPT, 45)
    assert machine.build_due_requests(45) == [] and machine.take_job(45) is None, (
        "the job that was fetched ahead is lost too"
    )
    assert machine.drain_events().errors == [lock.error] and "share.record.lock.duration.ms=70000" in str(lock.error)
    assert machine.error is None, "one pause of the process does not end its loop"
    machine.askers = 1
    answer(machine, only(machine, 50), 50, [0])
    again = machine.take_job(50)
    again.delivery_count = attempt
    machine.build_due_requests(95)
    assert again.error is not None and machine.error is (again.error if attempt > 1 else None)


def test_a_loop_that_stood_still_within_the_lock_renews_it() -> None:
    machine, (lock,) = running(1)
    for now in (29, 58):
        answer(machine, flight := only(machine, now), now)
        assert acks(flight) == [(0, 0, ACK_RENEW)] and lock.error is None


def test_each_reason_has_its_range_and_those_beyond_a_requests_limit_go_with_the_next() -> None:
    most = REQUEST_REASONS_MAX
    machine, locks = running(most + 1)
    for lock in locks:
        machine.end_job(lock, ACK_REJECT, 0, Reason(text="later" if lock.first else "first"))
    flight = only(machine, 0)
    assert acks(flight) == [(0, 0, ACK_REJECT), (1, most - 1, ACK_REJECT)]
    answer(machine, flight, 0)
    assert acks(only(machine, 0)) == [(most, most, ACK_REJECT)]


def test_a_retry_from_the_kept_batch_has_the_stored_headers() -> None:
    reader, data = LockReader(), apis.ShareFetchPartitionData(0)
    data.records, data.acquired_records = batch([0]), [apis.AcquiredRecords(0, 0, 1)]
    for _ in range(2):
        [lock], _ = reader.read(0, A, data)
        assert lock.record is not None and lock.record.headers == []
        lock.record.headers.append(("seen", b""))


def pass_time(machine: WorkerMachine, start: int, end: int) -> None:
    """Confirms the renewals and releases until ``end``. Then the program asks for a job."""
    machine.askers = 0
    for now in range(start, end + 1, 10):
        for flight in machine.build_due_requests(now):
            answer(machine, flight, now)
    machine.askers = 1


def test_a_limited_number_of_overdue_jobs_give_up_their_places(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("logeion.client.queues.running.OVERDUE_MAX", 2)
    machine, locks = worker(1, A), []
    for offset, now in enumerate((0, 3600, 7200)):
        answer(machine, only(machine, now), now, [offset])
        lock = machine.take_job(now)
        assert lock is not None
        locks.append(lock)
        pass_time(machine, now, now + 3600)
        assert machine.find_hanging_job(now + 3600) == (locks[0], offset == 2)
    assert machine.build_due_requests(10_800) == [] and any(
        "2 jobs still run" in text for text in machine.drain_events().warnings
    )
    machine.end_job(locks[0], ACK_ACCEPT, 10_800)
    assert only(machine, 10_800).request.max_records == 1
    for lock in locks[1:]:
        machine.end_job(lock, ACK_ACCEPT, 10_800)
    assert machine.running_count == 0 and machine.find_hanging_job(10_800) == (None, False)


def test_a_job_that_has_lost_its_lock_keeps_its_place_until_its_timeout() -> None:
    machine, [lock] = running(1)
    machine.on_request_failed(only(machine, 10), ConnectionLostError("cut"), 10)
    machine.build_due_requests(100)
    assert (machine.running_count, machine.next_wakeup_time(100), machine.find_hanging_job(100)) == (
        1,
        3600,
        (None, False),
    )
    machine.build_due_requests(3600)
    assert (machine.running_count, machine.find_hanging_job(3600)) == (0, (lock, True))


def test_a_job_that_blocks_the_loop_hangs_only_after_its_timeout() -> None:
    machine, [lock] = running(1)
    assert (machine.find_hanging_job(3599), machine.find_hanging_job(3600)) == ((None, False), (lock, True))


def holding(delay_s: float) -> tuple[WorkerMachine, Lock]:
    """A worker that has postponed job 0 at the time 0, at a broker that cannot delay jobs."""
    machine = worker(1, A)
    answer(machine, only(machine, 0), 0, [0])
    lock = machine.take_job(0)
    machine.postpone_job(lock, delay_s, 0)
    return machine, lock


def test_a_held_job_keeps_its_lock_leaves_room_for_others_and_comes_back_on_time() -> None:
    machine, first = holding(12)
    assert first.settled and "cannot delay jobs" in machine.drain_events().warnings[0]
    fetch = only(machine, 0)
    assert acks(fetch) == [] and fetch.request.max_records == 1
    answer(machine, fetch, 1)
    renewal = only(machine, 11)
    assert acks(renewal) == [(0, 0, ACK_RENEW)] and machine.take_job(11) is None
    answer(machine, renewal, 11)
    fetch = only(machine, 11.75)
    assert fetch.request.max_wait_ms == 250
    answer(machine, fetch, 12, [1])
    machine.end_job(healthy := machine.take_job(12), ACK_ACCEPT, 12)
    again = machine.take_job(12)
    assert (healthy.first, again.first, again.delivery_count, again.settled) == (1, 0, 1, False)


def test_a_held_job_is_released_at_a_stop_and_when_the_program_has_left_its_loop() -> None:
    stopped, _ = holding(3600)
    stopped.stop_fetching()
    assert acks(flight := only(stopped, 1)) == [(0, 0, ACK_RELEASE)] and unstarted(flight) == [True]
    left, _ = holding(3600)
    left.askers = 0
    for now in range(10, int(LEFT_S), 10):
        answer(left, only(left, now), now)
    assert acks(only(left, LEFT_S)) == [(0, 0, ACK_RELEASE)]


def test_a_held_job_ends_with_its_session() -> None:
    machine, _ = holding(1)
    machine.on_request_failed(only(machine, 0), ConnectionLostError("gone"), 0)
    answer(machine, only(machine, 5), 5)
    assert machine.take_job(5) is None and not machine.held.count_by_partition()


def test_each_postponed_job_travels_with_its_own_delay_of_at_most_twelve_hours() -> None:
    machine = worker(3, A)
    machine.on_connected(0, postpones_jobs=True)
    answer(machine, only(machine, 0), 0, [0, 1, 2])
    for delay_s in (0, 2.5, 1e308):
        machine.postpone_job(machine.take_job(0), delay_s, 0)
    batches = only(machine, 0).request.topics[0].partitions[0].acknowledgement_batches
    assert [row.postponed_ms for row in batches] == [1, 2_500, 12 * 3_600_000]
