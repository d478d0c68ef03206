"""The client of bench/typed_sends.py. For each line `[name, count]` it sends that value, and prints the rate."""

import dataclasses
import json
import sys
import time
from datetime import UTC, datetime
from typing import Annotated, Any

import msgspec
import pydantic

import logeion

FIELDS: list[Any] = [("id", int), ("user", str), ("page", str), ("amount", float), ("discount", float | None)]
EVENT = {"id": 123456, "user": "ada", "page": "/teapots", "amount": 19.9, "discount": None}
Event = msgspec.defstruct("Event", FIELDS)
Wide = msgspec.defstruct("Wide", [(f"{name}{number}", kind) for number in range(4) for name, kind in FIELDS])
Visit = msgspec.defstruct("Visit", [("at", datetime), ("tags", list[str]), ("events", list[Event])])
Series = msgspec.defstruct("Series", [("values", list[float])])
Counts = msgspec.defstruct("Counts", [("values", list[int])])
Words = msgspec.defstruct("Words", [("values", list[str])])
Totals = msgspec.defstruct("Totals", [("values", dict[str, int])])
Model = pydantic.create_model("Model", **dict(FIELDS))
Bounded = pydantic.create_model("Bounded", __base__=Model, id=(int, pydantic.Field(gt=0)))
Checked = pydantic.create_model("Checked", __base__=Model, id=(Annotated[int, pydantic.AfterValidator(abs)], ...))
VALUES: dict[str, tuple[Any, Any]] = {
    "int": (123456, "json"),
    "untyped dict": (EVENT, "json"),
    "Struct, 5 fields": (Event(**EVENT), "json"),
    "Struct, 20 fields": (Wide(*[*EVENT.values()] * 4), "json"),
    "Struct with 3 Structs": (Visit(datetime.now(UTC), ["a", "b"], [Event(**EVENT)] * 3), "json"),
    "Struct with 30 Structs": (Visit(datetime.now(UTC), ["a", "b"], [Event(**EVENT)] * 30), "json"),
    "Struct with a dict of 30 ints": (Totals({f"page{number}": number for number in range(30)}), "json"),
    "Struct with 100 floats": (Series([number / 7 for number in range(100)]), "json"),
    "Struct with 100 ints": (Counts(list(range(1000, 1100))), "json"),
    "Struct with 100 strs": (Words(["teapot"] * 100), "json"),
    "Struct, msgpack": (Event(**EVENT), "msgpack"),
    "Struct, Avro": (Event(**EVENT), "avro"),
    "Struct, JSON Schema": (Event(**EVENT), "json-schema"),
    "dataclass": (dataclasses.make_dataclass("Event", FIELDS)(**EVENT), "json"),
    "pydantic": (Model(**EVENT), "json"),
    "pydantic, with a constraint": (Bounded(**EVENT), "json"),
    "pydantic, with a validator": (Checked(**EVENT), "json"),
}


def main(bootstrap: str) -> None:
    with logeion.connect(bootstrap) as client, client.producer() as producer:
        for name, count in map(json.loads, sys.stdin):
            value, codec = VALUES[name]
            topic = logeion.Topic(codec, key=str, value=type(value), codec=codec)
            producer.send(topic, value, key="ada").result(60)
            began = time.process_time()
            for _ in range(count):
                last = producer.send(topic, value, key="ada")
            producer.flush(60)
            last.result(60)
            print(count / (time.process_time() - began), flush=True)


if __name__ == "__main__":
    main(sys.argv[1])
