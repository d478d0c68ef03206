"""A program whose handlers use objects that are made for one thread. It prints what each way to run them has shown.

Arguments: ``flask`` or ``django``, the broker's address, and a folder.
"""

from __future__ import annotations

import asyncio
import json
import sys
import threading
import uuid

import logeion
import logeion.aio
from tests.client.queues import jobs

COUNT, WAIT_S = 4, 60


def run_each_way(bootstrap, before, after, judge):
    """Each handler calls ``before``, waits until the others have done so, and calls ``after`` with the result."""

    def in_threads(client, topic, group):
        barrier = threading.Barrier(COUNT)

        def handle(record):
            made = before(record)
            barrier.wait(WAIT_S)
            after(record, made)

        with client.consume(topic, group=group, until="end") as records:
            records.run(handle, concurrency=COUNT)

    async def in_tasks(topic, group, *, is_queue):
        barrier = asyncio.Barrier(COUNT)

        async def handle(record):
            made = before(record)
            await asyncio.wait_for(barrier.wait(), WAIT_S)
            after(record, made)

        async with logeion.aio.connect(bootstrap) as client:
            if is_queue:
                await client.queue(topic, group=group, until="end", max_jobs=COUNT).run(handle)
            else:
                async with client.consume(topic, group=group, until="end") as records:
                    await records.run(handle, concurrency=COUNT)

    with logeion.connect(bootstrap) as client:
        topic = jobs(client, [b"%d" % number for number in range(COUNT)])
        ways = {
            "threads": lambda group: in_threads(client, topic, group),
            "tasks": lambda group: asyncio.run(in_tasks(topic, group, is_queue=False)),
            "queue of asyncio": lambda group: asyncio.run(in_tasks(topic, group, is_queue=True)),
            "queue": lambda group: client.queue(topic, group=group, until="end").run(
                lambda job: after(job, before(job))
            ),
        }
        found = {}
        for name, way in ways.items():
            way(uuid.uuid4().hex)
            found[name] = judge()
    print(json.dumps(found))


def with_flask(bootstrap, folder):
    """The first order is rejected after it has added its row. Prints the stored orders."""
    import flask
    import flask_sqlalchemy

    app = flask.Flask("shop")
    app.config["SQLALCHEMY_DATABASE_URI"] = f"sqlite:///{folder}/shop.db"
    db = flask_sqlalchemy.SQLAlchemy(app)

    class Order(db.Model):
        number = db.Column(db.Integer, primary_key=True)

    def commit(record, _):
        if record.value == b"0":
            raise logeion.RejectError("the card is refused")
        db.session.commit()

    def take_orders():
        numbers = sorted(order.number for order in Order.query)
        Order.query.delete()
        db.session.commit()
        return numbers

    with app.app_context():
        db.create_all()
        run_each_way(bootstrap, lambda record: db.session.add(Order(number=int(record.value))), commit, take_orders)


def with_django(bootstrap, _):
    """Prints the number of backends, whether the caller's is one of them, and whether each handler kept its zone."""
    import asgiref
    from django.conf import settings
    from django.core.cache import caches
    from django.utils import timezone

    settings.configure()
    print(asgiref.__version__)
    own, backends, kept = caches["default"], set(), []  # as a command's system checks do
    timezone.activate("UTC")

    def begin(record):
        backends.add(caches["default"])
        timezone.activate(zone := timezone.get_fixed_timezone(int(record.value)))
        return zone

    def judge():
        found = len(backends), own in backends, all(kept), caches["default"] is own
        backends.clear()
        return found

    run_each_way(bootstrap, begin, lambda _, zone: kept.append(timezone.get_current_timezone() is zone), judge)


if __name__ == "__main__":
    {"flask": with_flask, "django": with_django}[sys.argv[1]](*sys.argv[2:])
