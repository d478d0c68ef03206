"""A member as the manual of 0.6.0 has it: ``deployed_member.py BOOTSTRAP GROUP MEMBER FORM TOPIC…``.

It runs on that release and on this code. For each record it stores a receipt in the topic ``<group>-receipts``.
"""

import json
import signal
import sys
import time

import logeion
import logeion.client

bootstrap, group, member, form, *topics = sys.argv[1:]
options = {"safe": True} if form.endswith("-safe") else {}


def store_receipt(record, **more):
    time.sleep(0.01)  # nothing may happen
    receipt = {"place": [record.topic, record.partition, record.offset], "member": member} | more
    producer.send(f"{group}-receipts", json.dumps(receipt).encode()).result()


def is_split(assignment):
    """Whether a partition lacks the partition with its number in the other topic."""
    return len(assignment) != len(topics) * len({tp.partition for tp in assignment})


print(logeion.client.__file__, flush=True)
with logeion.connect(bootstrap) as client, client.producer() as producer:
    if form.startswith("queue"):
        with client.queue(*topics, group=group, **options) as jobs:
            jobs.run(store_receipt)
    elif form.startswith("run"):
        with client.consume(*topics, group=group, **options) as records:
            records.run(store_receipt, concurrency=8)
    else:
        with client.consume(*topics, group=group) as records:
            if form != "loop-without-handler":
                signal.signal(signal.SIGTERM, lambda *_: records.close())
            for record in records:
                store_receipt(record, is_split=is_split(records.assignment))
