"""Repartitioned inputs: in the Driver, among tasks that run in a random order, and on a broker."""

from __future__ import annotations

import random
from collections import defaultdict
from typing import Any

import msgspec
import pytest
from google.protobuf.wrappers_pb2 import Int32Value

import logeion
from logeion import Acl, ConfigError, Topic, TopicPartition, streams
from logeion.client.partitioner import by_murmur2
from logeion.streams import MINUTE, Driver, Processor, StreamsError, Tumbling, machine
from logeion.streams.cluster import repartitioning
from logeion.streams.state.store import Store
from logeion.streams.state.stored_schemas import Schemas
from logeion.streams.task import exchange
from logeion.streams.task.changelogs import load_checkpoint
from logeion.streams.task.inputs import Fetched
from logeion.testing.secured import secured_broker
from logeion.wire.records import Record as RawRecord
from tests.harness.polling import until
from tests.streams.scene import WAIT_S, Scene
from tests.streams.test_life import delete, restore, save

TASKS = 3
IN, OUT = Topic("in", key=str, value=int), Topic("out", key=str, value=int)


class Stock:
    """Orders are grouped by their product, and meet its price and its deliveries. Each result depends on the order."""

    def __init__(self, name: str = "stock", idle: float | None = None) -> None:
        self.topics = [Topic(f"{name}-{part}", key=str, value=str) for part in ("orders", "prices", "supply", "out")]
        self.orders, self.prices, self.supply, self.out = self.topics
        self.processor = app = Processor(name, idle=idle)
        by_product = app.repartition(self.orders, by=lambda order: order.value)
        prices, stock = app.table_of(app.repartition(self.prices)), app.table("stock", key=str, value=int)
        app.on(self.orders)(lambda order, task: task.send(self.out, f"{order.key} at {task.time_ms}"))
        app.on(self.supply)(lambda record, task: stock.__setitem__(record.key, 10))
        app.window("w", by_product, Tumbling(5, grace=0), start="", to=lambda window, task: None)(max)

        @app.on(by_product)
        def sell(order: Any, task: streams.Task) -> None:
            stock[order.key] = left = stock.get(order.key, 0) - 1
            task.send(self.out, f"{left} {order.key} for {prices.get(order.key)} at {task.time_ms}")

    def load(self, dice: random.Random, count: int) -> tuple[list[tuple[Any, str, str, int, int]], list[str]]:
        """The records as (topic, value, key, partition, time), and the sorted results of a plain loop."""
        records, right, prices, stock = [], [], {}, defaultdict(int)
        used = dice.sample(range(TASKS), dice.randint(2, TASKS))
        for at_ms in range(count):
            product, kind, partition = dice.choice("abcdefg"), dice.random(), dice.choice(used)
            if kind < 0.15:
                prices[product] = str(at_ms)
                records.append((self.prices, prices[product], product, partition, at_ms))
            elif kind < 0.3:
                stock[product] = 10
                records.append((self.supply, "", product, by_murmur2(product.encode(), TASKS), at_ms))
            else:
                stock[product] -= 1
                records.append((self.orders, product, "ada", partition, at_ms))
                right += [f"ada at {at_ms}", f"{stock[product]} {product} for {prices.get(product)} at {at_ms}"]
        return records, sorted(right)


class World:
    """Tasks that fetch, work, commit and crash at random, and at very different speeds."""

    def __init__(self, processor: Processor, dice: random.Random) -> None:
        self.processor, self.dice, self.counts, self.wall_ms = processor, dice, streams.Counts(), 10**9
        self.logs: defaultdict[TopicPartition, list[RawRecord]] = defaultdict(list)
        self.stores = [Store(":memory:", processor.changelogs) for _ in range(TASKS)]
        self.speeds = [dice.choice((1, 5)) for _ in range(TASKS)]
        self.read: dict[TopicPartition, int] = {}
        self.machines = [self.started(task) for task in range(TASKS)]

    def started(self, task: int) -> machine.Machine:
        checkpoint = load_checkpoint(self.processor, self.stores[task])
        starts = {name: (checkpoint.offsets.get(name, 0), it.topic.read) for name, it in self.processor.sources.items()}
        self.read |= {TopicPartition(name, task): offset for name, (offset, _) in starts.items()}
        return machine.Machine(
            self.processor,
            task,
            TASKS,
            (Schemas(self.stores[task], self.processor.checkpoints),) * 2,
            checkpoint,
            starts,
        )

    def append(self, topic: str, value: Any, key: Any, partition: int, at_ms: int) -> None:
        log = self.logs[TopicPartition(topic, partition)]
        log.append(RawRecord(len(log), at_ms, key, value))

    def step(self, crashes: float = 0.05) -> None:
        dice, self.wall_ms = self.dice, self.wall_ms + 10
        (task,) = dice.choices(self.machines, self.speeds)
        task.on_end_offsets({where: len(log) for where, log in self.logs.items()}, self.wall_ms)
        hungry = task.inputs_needing_records
        for where in (TopicPartition(name, task.partition) for name in self.processor.sources):
            records = self.logs[where][self.read[where] :][: dice.randrange(12) * (where in hungry)]
            self.read[where] += len(records)
            task.on_fetched(
                where.topic, Fetched(records, self.read[where], len(self.logs[where]) - self.read[where], True)
            )
        task.process_records_and_timers(self.wall_ms, 10**9, lambda: dice.random() < 0.1)
        if dice.random() < crashes:
            self.machines[task.partition] = self.started(task.partition)
        elif task.has_uncommitted_work and dice.random() < 0.7:
            for output in (*task.uncommitted_outputs, *task.build_changelog_records()):
                self.append(output.topic, output.value, output.key, output.partition or 0, output.timestamp_ms)
            self.stores[task.partition].write_rows_and_offsets(task.changed_rows, {})
            task.on_committed(self.counts)

    def results(self, topic: Topic[Any, Any]) -> list[Any]:
        return sorted(topic.decode_value(raw.value) for raw in self.logs[TopicPartition(topic.name, 0)])

    def settle(self) -> None:
        for step in range(5000):
            self.step(crashes=0.05 if step < 300 else 0.002)
            if all(task.at_end and not task.has_uncommitted_work for task in self.machines):
                return
        pytest.fail("the tasks wait for each other")


@pytest.fixture
def small_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machine, "AHEAD_BYTES", 3000)
    monkeypatch.setattr(exchange, "BATCH_BYTES", 1300)
    monkeypatch.setattr(exchange, "ENDS_MAX", 3)


@pytest.mark.second_tier
@pytest.mark.parametrize("seed", range(12))
@pytest.mark.usefixtures("small_batches")
def test_tasks_at_any_speed_and_with_crashes_give_the_results_of_a_plain_loop(seed: int) -> None:
    stock, dice = Stock(), random.Random(seed)
    world, (records, right) = World(stock.processor, dice), stock.load(dice, 200)
    for topic, value, key, partition, at_ms in records:
        world.append(topic.name, *topic.encode(value, key), partition, at_ms)
        if seed % 2:  # the records come while the tasks run
            world.step()
    world.machines = [world.started(task) for task in range(TASKS)]
    world.settle()
    assert (world.results(stock.out), world.counts.late, world.counts.records) == (right, 0, 200)


@pytest.mark.second_tier
@pytest.mark.parametrize("spread_ms", [1, 40])
@pytest.mark.usefixtures("small_batches")
def test_a_replay_of_equal_or_disordered_times_always_gives_the_same(spread_ms: int) -> None:
    found = []
    for seed in range(3):
        stock, dice = Stock(), random.Random(0)
        world = World(stock.processor, random.Random(seed))
        for topic, value, key, partition, at_ms in stock.load(dice, 200)[0]:
            world.append(topic.name, *topic.encode(value, key), partition, at_ms // 70 * 30 + dice.randrange(spread_ms))
        world.settle()
        found.append((world.results(stock.out), world.counts.late))
    assert found[0][0] and found == found[:1] * 3


def grouping(by: Any = lambda record: "all", **options: Any) -> Processor:
    processor = Processor("p", **options)
    processor.window("w", processor.repartition(IN, by=by), Tumbling(10, grace=0), start=0, to=OUT)(int.__add__)
    return processor


@pytest.mark.usefixtures("small_batches")
def test_all_wait_for_a_task_that_does_not_run_within_a_limit_of_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(grouping(idle=0), random.Random(0))
    world.speeds = [task != (by_murmur2(b"all", TASKS) + 1) % TASKS for task in range(TASKS)]
    for at_ms in range(600):
        world.append("in", b"1", None, at_ms % TASKS, at_ms)
    for _ in range(500):
        world.step()
    assert world.results(OUT) == [] and 0 < world.counts.records < 60
    monkeypatch.setattr(exchange, "SPARE_BYTES", -(10**9))
    for _ in range(100):
        world.step()
    assert world.results(OUT)


def test_a_task_without_new_records_becomes_idle_while_the_others_have_some() -> None:
    world = World(grouping(lambda record: record.key, idle=1), random.Random(0))
    busy = next(key for key in (b"b", b"c", b"d") if by_murmur2(key, TASKS) != by_murmur2(b"a", TASKS))
    world.speeds = [1] * TASKS
    world.append("in", b"7", b"a", 0, 0)
    for step in range(400):
        world.append("in", b"0", busy, step % TASKS, step)
        world.step(crashes=0)
    assert 7 in world.results(OUT)


@pytest.mark.parametrize("step_ms", [0, streams.DAY, -streams.DAY])
def test_no_task_becomes_idle_while_a_sender_is_down_also_after_a_wrong_clock(step_ms: int) -> None:
    world = World(grouping(lambda record: record.key, idle=10), random.Random(0))
    owner = by_murmur2(b"a", TASKS)

    def run(steps: int, down: int = -1) -> None:
        world.speeds = [int(task != down) for task in range(TASKS)]
        for _ in range(steps):
            world.wall_ms += 100
            world.step(crashes=0)

    for change_ms in (step_ms, -step_ms):
        world.wall_ms += change_ms
        run(20)
    world.append("in", b"1", b"a", owner, 0)
    run(30)
    world.append("in", b"2", b"a", sender := (owner + 1) % TASKS, 0)
    run(1000, down=sender)
    run(1000)
    assert world.results(OUT) == [3]


def test_the_driver_groups_by_two_fields_and_records_keep_their_place() -> None:
    processor, seen = grouping(), []
    parity = processor.repartition(IN, by=lambda record: record.value % 2 or None, key=int, name="parity")
    processor.on(parity, time=lambda record: record.value)(lambda record, task: seen.append((record, task.time_ms)))
    driver = Driver(processor, TASKS)
    for number in range(TASKS):
        driver.send(IN, number, "a", partition=number, timestamp_ms=5, headers=[("h", None)])
        driver.crash()
    driver.advance(MINUTE)
    assert [(record.key, record.value) for record in driver.output(OUT)] == [("all", 3)]
    assert seen == [(streams.Record("in", n, 0, 5, n % 2 or None, n, [("h", None)]), n) for n in range(TASKS)]
    with pytest.raises(TypeError, match="send to Topic"):
        driver.send(parity, 1, 1)


def test_a_tombstone_reaches_a_repartitioned_table_from_any_partition() -> None:
    processor = grouping()
    table = processor.table_of(processor.repartition(Topic("names", key=str)))
    driver = Driver(processor, TASKS)
    for partition, (key, value) in enumerate((("a", b"1"), ("b", b"2"), ("a", None))):
        driver.send(Topic("names", key=str), value, key, partition=partition, headers=[("\udcff", b"")])
    assert driver.table(table) == {"b": b"2"}


@pytest.mark.parametrize("value", [b"x", b"0", b"1", b"2", pytest.param(b"3" + b" " * 1_047_000, id="large")])
def test_a_record_that_fails_before_or_after_it_is_sent_follows_on_error(value: bytes) -> None:
    def by(record: Any) -> Any:
        return {1: 1, 2: None, 3: "a"}[record.value]

    driver = Driver(grouping(by), TASKS)
    with pytest.raises(streams.ProcessingError, match=r"in\[2\] offset 0"):
        driver.send(Topic("in"), value, b"k", partition=2)
    driver.processor = grouping(by, on_error="dead-letter:dead")
    driver.crash()
    assert [(letter.key, letter.value) for letter in driver.output(Topic("dead"))] == [(b"k", value)]


@pytest.mark.parametrize(
    ("define", "said"),
    [
        (lambda p: p.repartition(IN), "a name="),
        (lambda p: p.repartition(OUT, key=len), "as by="),
        (lambda p: p.repartition(OUT, by="field"), "plain function"),
        (lambda p: p.repartition(p.repartition(OUT)), "repartitioned already"),
        (lambda p: p.table_of(p.repartition(OUT), everywhere=True), "the topic itself"),
        (lambda p: p.table_of(p.repartition(IN, name="t")), "uses topic 'in' already"),
    ],
)
def test_a_wrong_repartition_is_refused_at_once(define: Any, said: str) -> None:
    with pytest.raises(ConfigError, match=said):
        define(grouping())


@pytest.mark.parametrize(
    "change", [{0: 2}, {}, {2: 9, 4: 99}, {3: [[50, 0, "new", None, 0, 0, None, None, []]], 4: 99}]
)
def test_a_batch_of_another_format_state_or_version_stops_the_processor(change: dict[int, Any]) -> None:
    driver, topic = Driver(grouping(on_error="skip")), Topic("p-repartition")
    fields = dict(enumerate(msgspec.msgpack.decode(driver.output(topic)[0].value))) | change
    with pytest.raises(StreamsError, match="run the version"):
        driver.send(topic, msgspec.msgpack.encode(list(fields.values())))


def counting(*, repartitions: bool, table: str = "t", **options: Any) -> Processor:
    processor = Processor("p", **options)
    counts = processor.table(table, key=str, value=int)
    source = processor.repartition(IN) if repartitions else IN
    processor.on(source)(lambda record, task: counts.__setitem__(record.key, counts.get(record.key, 0) + 1))
    return processor


@pytest.mark.parametrize(("repair", "count"), [({"table": "new"}, 1), ({"check_keys": False}, 2)])
def test_a_repartition_is_neither_added_nor_removed_unnoticed(repair: dict[str, Any], count: int) -> None:
    driver = Driver(counting(repartitions=False), TASKS)
    driver.send(IN, 0, "a")
    driver.processor = counting(repartitions=True)
    with pytest.raises(StreamsError, match="keys may leave their state in 't'"):
        driver.crash()
    for options in (repair, repair | {"check_keys": True}):
        driver.processor = counting(repartitions=True, **options)
        driver.crash()
    driver.send(IN, 0, "a")
    assert driver.table(driver.processor.states[0]) == {"a": count}
    driver.processor = counting(repartitions=False)
    with pytest.raises(StreamsError, match="keep that repartition"):
        driver.crash()


def test_a_handler_that_moves_to_a_second_repartition_loses_no_record_on_its_way() -> None:
    def copying(*, moved: bool, divisor: int = 1) -> Processor:
        processor = grouping(check_keys=False)
        source = processor.repartition(IN, name="second") if moved else IN
        processor.on(source)(lambda record, task: task.send(OUT, record.value // divisor))
        return processor

    driver = Driver(copying(moved=False, divisor=0), TASKS)
    with pytest.raises(streams.ProcessingError):
        driver.send(IN, 7, "a")
    driver.processor = copying(moved=True)
    with pytest.raises(StreamsError, match="for a handler that this version lacks"):
        driver.crash()
    for moved in (False, True):
        driver.processor = copying(moved=moved)
        driver.crash()
    assert [record.value for record in driver.output(OUT)] == [7]


@pytest.mark.parametrize("key", [7, (7, "a")])
@pytest.mark.parametrize(("codec", "value"), [("protobuf", Int32Value(value=1)), ("avro", 1)])
def test_new_keys_of_a_stream_need_not_fit_its_codec(codec: Any, value: Any, key: Any) -> None:
    processor, topic, seen = Processor("p"), Topic("in", value=type(value), codec=codec), []
    by_key = processor.repartition(topic, by=lambda record: key, key=int if key == 7 else tuple[int, str])
    processor.window("w", by_key, Tumbling(10, grace=0), start=0, to=lambda window, _: seen.append(window.key))(
        lambda n, _: n
    )
    driver = Driver(processor, TASKS)
    driver.send(topic, value)
    driver.advance(MINUTE)
    assert seen == [key]


# On a broker


def fill(scene: Scene, records: list[Any]) -> None:
    with scene.client.producer() as producer:
        for topic, value, key, partition, at_ms in records:
            producer.send(topic, value, key, partition=partition, timestamp_ms=at_ms)


@pytest.mark.second_tier
def test_runs_to_the_end_and_two_services_give_the_results_of_a_plain_loop(scene: Scene, monkeypatch: Any) -> None:
    monkeypatch.setattr(machine, "AHEAD_BYTES", 20_000)
    stock = Stock(scene.name)
    batches, (records, right) = Topic(stock.processor.exchange), stock.load(random.Random(1), 900)
    scene.create(*stock.topics, partitions=TASKS)

    def deleted() -> dict[TopicPartition, int]:
        return {TopicPartition(batches.name, n): scene.admin.delete_records(batches.name, n, 0) for n in range(TASKS)}

    for part in (records[:300], [], records[300:600]):
        fill(scene, part)
        assert scene.run(stock.processor).records == len(part)
        assert not any(msgspec.msgpack.decode(batch)[3] for batch in scene.values(batches))
    fill(scene, records[600:])
    monkeypatch.setattr(repartitioning, "DELETE_S", 0.5)
    processes = [scene.start(stock.processor, host) for host in "ab"]
    assert sorted(scene.values(stock.out, len(right))) == right
    until(
        lambda: deleted() == {tp: at for tp, at in scene.admin.group_offsets(scene.name).items() if tp in deleted()},
        WAIT_S,
    )
    assert [process.stop().late for process in processes] == [0, 0]
    for topic in stock.processor.changelogs:
        scene.admin.delete_topic(topic)
    with pytest.raises(StreamsError, match=f"topic delete {batches.name}"):
        scene.run(stock.processor)


@pytest.mark.second_tier
def test_two_runs_with_different_ends_do_not_wait_for_each_other(scene: Scene, monkeypatch: Any) -> None:
    stock = Stock(scene.name)
    records, right = stock.load(random.Random(5), 200)
    scene.create(*stock.topics, partitions=TASKS)
    with monkeypatch.context() as patch:
        patch.setattr(machine, "AHEAD_BYTES", 0)  # nothing is sent before both have their tasks
        fill(scene, records[:100])
        first = scene.start(stock.processor, until="end")
        until(lambda: scene.admin.group_offsets(scene.name), WAIT_S)
        fill(scene, records[100:])
        second = scene.start(stock.processor, "b", until="end")
        scene.shares(1, 2)
    assert sum(process.ended.result(WAIT_S).records for process in (first, second)) == 200
    assert len(scene.values(stock.out, len(right))) == len(right)


@pytest.mark.second_tier
def test_time_passes_through_a_chain_of_processors_that_repartition(scene: Scene) -> None:
    source, middle, totals = (Topic(f"{scene.name}-{name}", key=str, value=int) for name in ("in", "middle", "totals"))
    scene.create(source, middle, totals, partitions=TASKS)
    first, second = Processor(f"{scene.name}-first"), Processor(scene.name, idle=0.1)
    first.feeds(middle)
    by_parity = first.repartition(source, by=lambda record: "ac"[record.timestamp_ms % 2])
    first.on(by_parity)(lambda record, task: task.send(middle, 1, "x"))
    second.window("w", second.repartition(middle, by=lambda _: "all"), Tumbling(10, grace=0), start=0, to=totals)(
        int.__add__
    )
    fill(scene, [(source, 1, None, at_ms % TASKS, at_ms) for at_ms in range(35)])
    scene.run(first)
    assert (scene.run(second).late, scene.values(totals, 3)) == (0, [10] * 3)
    first.idle_s = 0.1
    for processor in (first, second):
        scene.start(processor)
    assert scene.values(totals, 4)[3] == 5


class User(msgspec.Struct):
    id: int


@pytest.mark.second_tier
def test_avro_keys_of_two_schema_ids_meet_after_the_repair(logeion_registry: Any, tmp_path: Any) -> None:
    bootstrap, seen = logeion_registry.bootstrap, []
    with logeion.connect(bootstrap) as client, Scene(bootstrap, client, tmp_path) as scene:
        friends, visits = (Topic(f"{scene.name}-{name}", key=User, value=User, codec="avro") for name in "ab")
        other = msgspec.defstruct("User", [("id", int)], namespace={"__avro_name__": "elsewhere.User"})
        foreign = Topic(visits.name, key=other, value=User, codec="avro")
        scene.create(friends, visits, partitions=TASKS)
        fill(scene, [(friends, User(n), User(n), None, 0) for n in range(12)])
        fill(scene, [(foreign, User(0), other(n), None, 1) for n in range(12)])

        def join(through: Any) -> None:
            processor = Processor(scene.name)
            friend = processor.table_of(through(processor, friends), history=MINUTE)
            processor.on(through(processor, visits))(lambda visit, task: seen.append(friend[visit.key].id))
            seen.clear()
            scene.run(processor)

        with pytest.raises(StreamsError, match="do not meet"):
            join(lambda _, topic: topic)
        join(Processor.repartition)
    assert sorted(seen) == list(range(12))


@pytest.mark.second_tier
def test_protobuf_keys_meet_whether_a_writer_or_a_function_gives_them(logeion_registry: Any, tmp_path: Any) -> None:
    bootstrap, seen = logeion_registry.bootstrap, []
    with logeion.connect(bootstrap) as client, Scene(bootstrap, client, tmp_path) as scene:
        names = Topic(f"{scene.name}-names", key=Int32Value, value=Int32Value, codec="protobuf")
        visits = Topic(f"{scene.name}-visits", key=str, value=int)
        scene.create(names, visits, partitions=TASKS)
        fill(scene, [(names, Int32Value(value=n), Int32Value(value=n), n % TASKS, 0) for n in range(12)])
        fill(scene, [(visits, n, "a", None, 1) for n in range(12)])
        processor = Processor(scene.name)
        table = processor.table_of(processor.repartition(names))
        by_user = processor.repartition(visits, by=lambda visit: Int32Value(value=visit.value), key=Int32Value)
        processor.on(by_user)(lambda visit, task: seen.append(table[visit.key].value))
        scene.run(processor)
    assert sorted(seen) == list(range(12))


@pytest.mark.second_tier
def test_a_missing_right_delete_costs_only_a_warning(tmp_path: Any, caplog: pytest.LogCaptureFixture) -> None:
    with secured_broker() as broker, logeion.connect(**broker.admin) as client, Scene("", client, tmp_path) as scene:
        user = broker.user("ada")
        rights = [(right, "topic") for right in ("create", "read", "write")]
        rights += [("read", "group"), ("write", "transactional-id")]
        client.admin.create_acls([Acl("ada", right, kind, "*") for right, kind in rights])
        scene.create(IN, OUT, partitions=TASKS)
        fill(scene, [(IN, 1, None, at_ms % TASKS, at_ms) for at_ms in range(11)])
        streams.run(grouping(), until="end", state_dir=tmp_path, **user)
        assert scene.values(OUT, 1) == [10] and "needs the Delete permission: TopicAuthorizationFailed" in caplog.text


@pytest.mark.second_tier
def test_a_restore_keeps_the_records_that_were_on_their_way(scene: Scene) -> None:
    stock, broken = Stock(scene.name), Stock(scene.name)
    broken.processor.on(broken.orders)(lambda order, task: 1 / (task.time_ms < 150))
    records, right = stock.load(random.Random(2), 300)
    scene.create(*stock.topics, partitions=TASKS)
    fill(scene, records[:100])
    scene.run(stock.processor)
    fill(scene, records[100:200])
    with pytest.raises(streams.ProcessingError):
        scene.run(broken.processor)
    save(scene)
    delete(scene)
    restore(scene)
    fill(scene, records[200:])
    scene.run(stock.processor)
    assert sorted(scene.values(stock.out, len(right))) == right
