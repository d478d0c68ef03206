"""The same jobs for both engines, exactly once. Quix Streams has a Python of its own.

"filter" sends on the paid orders. "hopping" sums the totals of five minutes, for each minute. "table" keeps each key's
last order, and "restore" sends on what that table has for a key.
"""

from bench.width.programs.timing import timed

MINUTE_MS = 60_000


def with_logeion(job: str, bootstrap: str, source: str, name: str, folder: str, count: int) -> None:
    from logeion import Topic, streams

    orders, output = Topic(source, key=str, value=dict), Topic(name, key=str, value=dict)
    processor = streams.Processor(name, idle=None)
    if job == "filter":

        @processor.on(orders)
        def send_if_paid(order: streams.Record[str, dict], task: streams.Task) -> None:
            if order.value["status"] == "paid":
                task.send(output, order.value, order.key)

    elif job == "hopping":
        windows, sums = streams.Hopping(5 * MINUTE_MS, MINUTE_MS), Topic(name, key=str, value=float)

        @processor.window("sums", orders, windows, start=0.0, to=sums)
        def add(total: float, order: dict) -> float:
            return total + order["total"]

    else:
        last = processor.table("last", key=str, value=dict)

        def keep(order: streams.Record[str, dict], _: streams.Task) -> None:
            last[order.key] = order.value

        def look_up(order: streams.Record[str, dict], task: streams.Task) -> None:
            task.send(output, last[order.key], order.key)

        processor.on(orders)(keep if job == "table" else look_up)
    with timed():
        done = streams.run(processor, bootstrap, state_dir=folder, until="end")
    assert done.records == count


def with_quix(job: str, bootstrap: str, source: str, name: str, folder: str, count: int) -> None:
    from quixstreams import Application
    from quixstreams.dataframe.windows import Sum

    def stop_at_the_end(*_: object) -> None:
        nonlocal count
        count -= 1
        if not count:
            application.stop()

    application = Application(
        bootstrap,
        consumer_group=name,
        auto_offset_reset="earliest",
        processing_guarantee="exactly-once",
        state_dir=folder,
        loglevel="ERROR",
        on_message_processed=stop_at_the_end,
    )
    orders = application.dataframe(application.topic(source, key_deserializer="str"))
    if job == "filter":
        output = orders.filter(lambda order: order["status"] == "paid")
    elif job == "hopping":
        windows = orders.hopping_window(5 * MINUTE_MS, MINUTE_MS).agg(total=Sum("total"))
        output = windows.final().apply(lambda window: window["total"])
    elif job == "table":
        output = orders.update(lambda order, state: state.set("last", order), stateful=True).filter(lambda _: False)
    else:
        output = orders.apply(lambda _, state: state.get("last"), stateful=True).filter(bool)
    output.to_topic(application.topic(name, key_serializer="str"))
    with timed():
        application.run()
    assert not count
